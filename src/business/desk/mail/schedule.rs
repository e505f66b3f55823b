//! Decides, without I/O, what a person must be told now.
//!
//! Invariants:
//! - An item is announced once, has one reminder for each deadline, and messages keep the person's
//!   interval. Tested by `each_item_is_told_once_and_in_time_through_outages`.

use std::collections::{BTreeMap, BTreeSet};

use consortium_crypto::Digest;
use serde::{Deserialize, Serialize};

use crate::api::EmailChoice;

/// The pause after a refusal, which is long enough for a server that uses greylisting.
const RETRY_S: u64 = 15 * 60;
/// Above this number, even an incomplete inbox makes the desk forget the items that it lacks.
const REMEMBERED_MAX: usize = 10_000;

/// An item on which the person can act, or the end of their proposal.
#[derive(Clone, Copy)]
pub(super) struct Waiting {
    pub(super) id: Digest,
    pub(super) due_s: Option<i64>,
}

/// Items by their ids, each with its deadline if the person is reminded of that.
pub(super) type Notices = BTreeMap<Digest, Option<i64>>;

/// What one person has been told.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct History {
    told: Notices,
    /// When each item's record was written, according to the last inbox that had the item.
    written: BTreeMap<Digest, String>,
    /// Whether the last inbox had all items.
    pub(super) was_complete: bool,
    attempted_s: u64,
    /// Why the address was refused at the last attempt.
    pub(super) refusal: Option<String>,
}

impl History {
    /// Forgets the items that have left the inbox, so that one which returns is announced again.
    pub(super) fn retain(&mut self, present: &BTreeSet<Digest>, is_complete: bool) {
        if is_complete || self.told.len() > REMEMBERED_MAX {
            self.told.retain(|id, _| present.contains(id));
        }
        self.written.retain(|id, _| self.told.contains_key(id));
        self.was_complete = is_complete;
    }

    /// Notes when the record of an item was `written`. If that has changed while the desk was not
    /// watching, the task may have been done and opened again, so it is announced again.
    pub(super) fn note_write(&mut self, id: Digest, written: &str, was_watching: bool) {
        let known = self.written.insert(id, written.to_owned());
        if !was_watching && known.is_some_and(|known| known != written) {
            self.told.remove(&id);
        }
    }

    /// Returns the contents of the message that is due now, if any.
    pub(super) fn next(
        &self,
        waiting: &[Waiting],
        choice: &EmailChoice,
        now_s: u64,
    ) -> Option<Notices> {
        let interval_s = u64::from(choice.interval_minutes) * 60;
        let pause_s = if self.refusal.is_some() {
            RETRY_S
        } else {
            interval_s
        };
        // A time from a clock that was far ahead must not stop all email.
        if now_s.abs_diff(self.attempted_s) < pause_s {
            return None;
        }

        let untold = |horizon_s: u64| {
            let is_near = |due_s: &i64| choice.reminder_hours > 0 && *due_s <= horizon_s as i64;
            let mut notices = Notices::new();
            for item in waiting {
                let reminder = item.due_s.filter(is_near);
                let told = self.told.get(&item.id);
                if told.is_none() || (reminder.is_some() && told != Some(&reminder)) {
                    notices.insert(item.id, reminder);
                }
            }
            notices
        };
        let horizon_s = now_s + u64::from(choice.reminder_hours) * 3600;
        if untold(horizon_s).is_empty() {
            return None;
        }

        // No message may follow within the interval, so this one has the reminders of that time.
        Some(untold(horizon_s + interval_s))
    }

    pub(super) fn record(&mut self, outcome: Result<Notices, String>, now_s: u64) {
        self.attempted_s = now_s;
        self.refusal = None;
        match outcome {
            Ok(notices) => self.told.extend(notices),
            Err(reason) => self.refusal = Some(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::sha256;

    use super::*;

    const HOUR_S: u64 = 3600;
    const START_S: u64 = 1_800_000_000;

    /// An item with what its person has received.
    struct Observed {
        item: Waiting,
        opened_s: u64,
        is_announced: bool,
        is_reminded: bool,
    }

    #[test]
    fn each_item_is_told_once_and_in_time_through_outages() {
        let reminders: usize = (0..100).map(simulate).sum();
        assert!(reminders > 100, "only {reminders} reminders were checked");
    }

    /// Runs one round each hour, and returns the number of reminders that followed an announcement.
    fn simulate(seed: u64) -> usize {
        let mut state = sha256(&[&seed.to_be_bytes()]);
        let mut below = |limit: u8| {
            state = sha256(&[state.as_bytes()]);
            state.0[0] % limit
        };
        let choice = EmailChoice {
            address: None,
            interval_minutes: [0, 60, 240, 1440][usize::from(below(4))],
            reminder_hours: [0, 1, 48][usize::from(below(3))],
        };
        let interval_s = u64::from(choice.interval_minutes) * 60;
        let lead_s = u64::from(choice.reminder_hours) * HOUR_S;
        let has_faults = below(2) == 0;

        let mut history = History::default();
        let mut open = BTreeMap::<Digest, Observed>::new();
        let mut sent_s = 0;
        let mut reminders = 0;
        for now_s in (0..300).map(|hour| START_S + hour * HOUR_S) {
            let is_complete = !has_faults || below(5) > 0;
            let is_refused = has_faults && below(3) == 0;

            // There are few ids, so items close and open again.
            let id = Digest([below(8); 32]);
            if is_complete && below(5) == 0 && open.remove(&id).is_none() {
                let due_s = now_s + u64::from(below(100)) * HOUR_S;
                let due_s = (below(4) > 0).then_some(due_s as i64);
                let observed = Observed {
                    item: Waiting { id, due_s },
                    opened_s: now_s,
                    is_announced: false,
                    is_reminded: false,
                };
                open.insert(id, observed);
            }
            let mut waiting = Vec::from_iter(open.values().map(|observed| observed.item));
            waiting.retain(|_| is_complete || below(2) == 0);
            history.retain(&waiting.iter().map(|item| item.id).collect(), is_complete);

            let may_send = now_s >= sent_s + interval_s;
            match history.next(&waiting, &choice, now_s) {
                None => {}
                Some(_) if is_refused => history.record(Err("450".into()), now_s),
                Some(notices) => {
                    assert!(may_send && !notices.is_empty(), "seed {seed}");
                    for (id, reminder) in &notices {
                        let observed = open.get_mut(id).unwrap();
                        assert!(!observed.is_reminded, "seed {seed}");
                        assert!(!observed.is_announced || reminder.is_some(), "seed {seed}");
                        if let Some(due_s) = *reminder {
                            assert!(lead_s > 0, "seed {seed}");
                            assert!(due_s as u64 <= now_s + lead_s + interval_s, "seed {seed}");
                        }
                        reminders += usize::from(observed.is_announced);
                        observed.is_announced = true;
                        observed.is_reminded = reminder.is_some();
                    }
                    sent_s = now_s;
                    history.record(Ok(notices), now_s);
                    history = serde_json::from_value(serde_json::json!(history)).unwrap();
                }
            }

            // Only a fault or the interval excuses a delay, and the interval only for a new item.
            for observed in open.values() {
                let was_possible = may_send && is_complete && !is_refused;
                if was_possible || (!has_faults && observed.opened_s <= sent_s) {
                    let is_near = |due_s| lead_s > 0 && due_s as u64 <= now_s + lead_s;
                    let needs_reminder = observed.item.due_s.is_some_and(is_near);
                    assert!(observed.is_announced, "seed {seed}");
                    assert!(observed.is_reminded || !needs_reminder, "seed {seed}");
                }
            }
        }
        reminders
    }

    #[test]
    fn a_task_that_may_have_been_reopened_unseen_is_announced_again() {
        let id = Digest::ZERO;
        let mut history = History::default();
        for (written, was_watching, is_announced) in [
            ("Monday", true, true),
            ("Monday", false, false),
            ("Tuesday", true, false),
            ("Friday", false, true),
        ] {
            history.retain(&BTreeSet::new(), false);
            history.note_write(id, written, was_watching);
            let waiting = [Waiting { id, due_s: None }];
            let notices = history.next(&waiting, &EmailChoice::default(), START_S);
            assert_eq!(notices.is_some(), is_announced, "{written}");
            history.record(Ok(notices.unwrap_or_default()), 0);
        }
    }

    #[test]
    fn a_new_deadline_gets_a_reminder_even_after_the_clock_was_far_ahead() {
        let id = Digest::ZERO;
        let mut history = History::default();
        history.record(Ok(Notices::from([(id, Some(1))])), 2 * START_S);

        let next = |due_s| history.next(&[Waiting { id, due_s }], &EmailChoice::default(), START_S);
        assert_eq!(next(Some(1)), None);
        assert_eq!(next(Some(2)), Some(Notices::from([(id, Some(2))])));
    }
}
