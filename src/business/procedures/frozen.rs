//! Finds the entries that rules would freeze.
//!
//! Nobody knows how an entry will be changed later, so this tries the mildest change, which writes
//! the same value again. An entry counts as frozen if a rule then fails with an error, or is false
//! for a reason that neither the signers nor the rest of the transaction could alter.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_client::Page;
use consortium_client::confidential::PRIVATE;
use consortium_client::entries::StoredForm;
use consortium_records::unstable::is_total_key;
use consortium_records::{Closing, Entry, LIMIT_MAX, Next, Phase, Query, Range, Version};
use consortium_rules::{Context, Reason, RuleSet, Steps, Stopped, Stored};

use crate::ledger::{Ledger, RequestError, Scan};

/// The entries that are tried unless the user asks for all, so that a change is not held up.
const ENTRIES_MAX: usize = 10_000;
/// The same for the other keys that the rules read, each of which takes a request.
const LOOKUPS_MAX: usize = 500;
/// The other keys that are fetched for one entry. The rules are evaluated again after each.
pub(crate) const ENTRY_LOOKUPS_MAX: usize = 64;

/// A write that leaves the value of a key unchanged.
#[derive(Default)]
pub struct Rewrite {
    pub key: Bytes,
    pub value: Bytes,
    pub now: i64,
    pub height: i64,
    signers: Vec<String>,
    is_signed_by_all: bool,
    /// The other keys that have been fetched.
    known: BTreeMap<Bytes, Option<Bytes>>,
    /// A key that a rule has asked for, but that has not been fetched.
    missing: Option<Bytes>,
    /// Whether a rule has asked for a total, which may not exist yet, or for the time of a write.
    is_undecided: bool,
}

impl Rewrite {
    /// Returns a rewrite in the block after the state of `page`.
    pub fn after_page(page: &Page) -> Self {
        Self {
            now: (page.time_us / 1_000_000) as i64,
            height: page.height.0 as i64 + 1,
            ..Self::default()
        }
    }

    /// Returns the result of each rule.
    pub fn results(&mut self, rules: &RuleSet) -> Vec<Result<(), Reason>> {
        let steps = Steps::for_operation(self.key.len() + self.value.len());
        rules.try_in(self, steps).results
    }

    /// Describes the first rule that rejects the write whether everybody or nobody signs it.
    fn obstacle(&mut self, rules: &RuleSet) -> Option<String> {
        self.is_signed_by_all = false;
        let by_nobody = self.results(rules);
        self.is_signed_by_all = true;
        let by_all = self.results(rules);

        let mut all = rules.rules().iter().zip(by_nobody).zip(by_all);
        all.find_map(|((rule, by_nobody), by_all)| {
            let message = rule.message();
            match (by_nobody.err()?, by_all.err()?) {
                (Reason::False, _) | (_, Reason::False) if rule.depends_on_transaction() => None,
                (Reason::False, _) | (_, Reason::False) => {
                    Some(format!("rule \"{message}\" is not met"))
                }
                (_, reason) => Some(format!("rule \"{message}\" fails: {reason}")),
            }
        })
    }
}

/// Returns what rules see of a stored value.
pub(crate) fn stored<'a>(key: &[u8], value: Option<&'a [u8]>) -> Stored<'a> {
    let is_hidden = |value| {
        key.starts_with(PRIVATE.as_bytes()) || StoredForm::of(key, value) == StoredForm::Digest
    };
    if value.is_some_and(is_hidden) {
        Stored::Hidden
    } else {
        value.into()
    }
}

impl Context for Rewrite {
    fn key(&self) -> &[u8] {
        &self.key
    }

    fn old_value(&self) -> Stored<'_> {
        stored(&self.key, Some(&self.value))
    }

    fn new_value(&self) -> Stored<'_> {
        self.old_value()
    }

    fn now(&self) -> i64 {
        self.now
    }

    fn height(&self) -> i64 {
        self.height
    }

    fn signed(&self, _: &str) -> bool {
        self.is_signed_by_all
    }

    fn signers(&self) -> Vec<String> {
        self.signers.clone()
    }

    fn get(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        if key == self.key {
            return Ok(self.old_value());
        }
        if is_total_key(key) {
            self.is_undecided = true;
            return Err(Stopped);
        }
        let Some(value) = self.known.get(key) else {
            self.missing = Some(Bytes::copy_from_slice(key));
            return Err(Stopped);
        };
        Ok(stored(key, value.as_deref()))
    }

    fn written(&mut self, _: &[u8]) -> Result<Option<i64>, Stopped> {
        self.is_undecided = true;
        Err(Stopped)
    }

    fn after(&mut self, key: &[u8]) -> Result<Stored<'_>, Stopped> {
        self.get(key)
    }
}

/// What trying rules on the entries of a space has found.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub tried: usize,
    pub frozen: usize,
    /// Why some entries were not tried.
    pub gap: Option<Gap>,
    lookups: usize,
}

/// The reason why some entries were not tried.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Gap {
    #[error("the space is too large for a quick check")]
    Large,
    #[error("for some of them, the rules read too many other keys")]
    TooManyLookups,
    #[error("for the others, the rules read a total or the time of a write")]
    Undecided,
    #[error(transparent)]
    Request(#[from] RequestError),
}

/// Tries `rules` on the entries under `prefix`, and passes each frozen key to `on_frozen` with the
/// reason. Unless `is_thorough` is set, it tries a limited number.
pub async fn find(
    ledger: &Ledger,
    rules: &RuleSet,
    prefix: &Bytes,
    is_thorough: bool,
    mut on_frozen: impl FnMut(&Bytes, String),
) -> Report {
    let mut report = Report::default();
    if rules.rules().iter().all(|rule| rule.is_for_forget()) {
        return report;
    }

    let tried = report.try_all(ledger, rules, prefix, is_thorough, &mut on_frozen);
    if let Err(gap) = tried.await {
        report.gap = Some(gap);
    }
    report
}

impl Report {
    async fn try_all(
        &mut self,
        ledger: &Ledger,
        rules: &RuleSet,
        prefix: &Bytes,
        is_thorough: bool,
        on_frozen: &mut impl FnMut(&Bytes, String),
    ) -> Result<(), Gap> {
        let scan = Scan::start(ledger).await?;
        let dropped = dropped_closings(&scan, prefix).await?;

        let mut next = Some(prefix.clone());
        while let Some(from) = next {
            // Closed entries never change again, and the members no longer have them.
            if let Some(closing) = dropped.iter().find(|each| from.starts_with(&each.prefix)) {
                next = closing.end().filter(|end| end.starts_with(prefix));
                continue;
            }

            let mut range = Range::of(prefix.clone());
            range.from = from;
            let query = Query::List(range, None).limited(LIMIT_MAX);
            let Some(page) = scan.first(query).await? else {
                break;
            };

            let mut write = Rewrite::after_page(&page);
            for entry in &page.answer.entries {
                if !is_thorough && (self.tried >= ENTRIES_MAX || self.lookups >= LOOKUPS_MAX) {
                    return Err(Gap::Large);
                }

                match self.try_one(&scan, rules, entry, &mut write).await {
                    Ok(Some(why)) => on_frozen(&entry.key, why),
                    Ok(None) => {}
                    Err(gap) => self.gap = Some(gap),
                }
            }
            next = match page.answer.next {
                Some(Next::Key(key)) => Some(key),
                _ => None,
            };
        }
        Ok(())
    }

    /// Returns why `entry` is frozen, if it is.
    async fn try_one(
        &mut self,
        scan: &Scan<'_>,
        rules: &RuleSet,
        entry: &Entry,
        write: &mut Rewrite,
    ) -> Result<Option<String>, Gap> {
        let Some(
            version @ Version {
                value: Some(value), ..
            },
        ) = &entry.version
        else {
            return Ok(None);
        };

        write.key = entry.key.clone();
        write.value = value.clone();
        write.signers = version.signers().map(str::to_owned).collect();
        if write.known.len() > LOOKUPS_MAX {
            write.known.clear();
        }

        for _ in 0..=ENTRY_LOOKUPS_MAX {
            let obstacle = write.obstacle(rules);
            let missing = write.missing.take();
            if std::mem::take(&mut write.is_undecided) {
                return Err(Gap::Undecided);
            }
            let Some(missing) = missing else {
                self.tried += 1;
                self.frozen += usize::from(obstacle.is_some());
                return Ok(obstacle);
            };

            self.lookups += 1;
            let value = scan.value(missing.clone()).await?;
            write.known.insert(missing, value);
        }

        Err(Gap::TooManyLookups)
    }
}

/// Returns the closings under `prefix` whose entries the members have begun to drop.
pub(crate) async fn dropped_closings(
    scan: &Scan<'_>,
    prefix: &Bytes,
) -> Result<Vec<Closing>, RequestError> {
    let mut closings = scan.closings(prefix.clone()).await?;
    closings.retain(|closing| closing.phase >= Phase::Dropping);
    Ok(closings)
}

#[cfg(test)]
mod tests {
    use consortium_rules::Revision;

    use super::*;

    #[test]
    fn an_entry_is_frozen_only_if_no_signer_or_transaction_can_help() {
        for (source, expected) in [
            ("new.cents < 0", None),
            ("old == null || new.cents > 0", Some("is not met")),
            (
                "new.due == old.due",
                Some("fails: the field \"due\" is missing"),
            ),
            ("new.cents == old.cents + 1", None),
            ("new.cents > 0 || signed('bank')", None),
            ("!signed('bank')", None),
            ("'bank' in signers && size(changes) == 2", None),
            ("onForget(false)", None),
        ] {
            let mut rules = RuleSet::new(Revision::NEWEST);
            rules.add("a", source).expect("a valid rule");
            let mut write = Rewrite {
                value: Bytes::from_static(br#"{"cents": -5}"#),
                ..Rewrite::default()
            };
            let expected = expected.map(|why| format!("rule \"a\" {why}"));
            assert_eq!(write.obstacle(&rules), expected, "{source}");
        }
    }
}
