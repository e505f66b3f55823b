//! Remembers how the recent agreements and drafts have ended.
//!
//! The ledger lists only open agreements. The desk therefore keeps a note for each proposal that it
//! has made or listed, and looks up those that have left the list when somebody reads the inbox.
//!
//! Invariants:
//! - A note has no value that can be erased, and names people only as the ledger does. Enforced by
//!   `lasting_subject` and `lasting_title`.
//! - It loses a draft's title that quotes an erased value of another space. Enforced by
//!   `review_draft`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use consortium_blocks::time;
use consortium_crypto::Digest;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::{Deserialize, Serialize};

use super::case::{Case, DECIDED_RETENTION, RETENTION, may};
use super::inbox::LOADS_AT_ONCE;
use super::subject::{Topic, lasting_title};
use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::api::{Ended, Ending, Signer};
use crate::desk::Desk;
use crate::inbox::lasting;
use crate::problem::Problem;
use crate::spaces::ActiveRulebook;
use crate::store::{Shelf, key_of};

/// The most ended proposals in an inbox, and the most that the desk keeps for one author. The
/// partners count as one author, so that no flood hides a person's own.
const ENDED_MAX: usize = 100;

/// The author of each undecided proposal, if it is one of the desk's people or programs.
pub(crate) type Authors = BTreeMap<Digest, Option<String>>;

#[derive(Default, Serialize, Deserialize)]
struct Note {
    author: Option<String>,
    /// When it ended, or else when the desk learned of it.
    time_s: u64,
    /// The prefixes of its spaces, because a later rulebook can give their names to others.
    prefixes: Vec<Vec<u8>>,
    ended: Option<Ended>,
}

impl Desk {
    /// Notes that `author` has made the proposal `id`.
    pub(super) async fn follow(&self, id: Digest, author: &str) -> Result<(), Problem> {
        let note = self.open_note(Some(author.to_owned()));
        self.save_note(&id, &note).await
    }

    /// Notes that `case` has just ended at this desk, and which `people` have ended it.
    pub(super) async fn note_ending(
        &self,
        case: &Case,
        ending: Ending,
        people: Option<&str>,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Problem> {
        let id = case.sealed.id;
        let known: Option<Note> = self.store.get(Shelf::Proposal, &id)?;
        let author = known.map_or_else(|| self.author_of(&case.sealed), |note| note.author);

        let mut note = self.open_note(author);
        let closed_by = people.map(|people| Signer {
            name: self.signer.clone(),
            person: Some(people.to_owned()),
            person_name: None,
        });
        self.end(&mut note, case, ending, closed_by, rulebook);
        self.save_note(&id, &note).await
    }

    /// Returns the ended proposals that the caller may read, their own and the newest first.
    pub(crate) async fn list_ended(
        &self,
        caller: &Caller,
        undecided: Authors,
        rulebook: &ActiveRulebook,
    ) -> Result<Vec<Ended>, Problem> {
        let mut notes = Box::pin(self.update_notes(undecided, rulebook)).await?;
        let person = Some(&caller.identity.person);
        notes.sort_by_key(|note| (note.author.as_ref() != person, Reverse(note.time_s)));

        let readable = notes.into_iter().filter(|note| {
            let names = note.prefixes.iter().map(|prefix| rulebook.name_for(prefix));
            let spaces = names.map(str::to_owned).collect();
            may(caller, Right::ReadWhole, rulebook, &spaces)
        });
        let shown = readable.filter_map(|note| {
            let mut ended = note.ended?;
            ended.is_own = note.author.as_ref() == person;
            ended.is_news = ended.is_own;
            if let Some(signer) = &mut ended.closed_by {
                ended.is_news &= signer.name != self.signer || signer.person.as_ref() != person;
                *signer = self.show_signer(&signer.name, signer.person.as_deref());
            }
            Some(ended)
        });
        Ok(shown.take(ENDED_MAX).collect())
    }

    /// Brings the notes up to date, and returns those of the proposals that have ended.
    async fn update_notes(
        &self,
        undecided: Authors,
        rulebook: &ActiveRulebook,
    ) -> Result<Vec<Note>, Problem> {
        let mut notes = BTreeMap::from_iter(self.store.all::<Note>(Shelf::Proposal)?);
        let mut edits = Vec::new();
        for (id, author) in undecided {
            let author = match notes.remove(&id) {
                // The request that makes a proposal notes it, with its true author.
                None if author.is_some() => continue,
                None => None,
                // It only seemed to have expired, because the desk's clock was ahead.
                Some(Note {
                    author,
                    ended: Some(ended),
                    ..
                }) if ended.ending == Ending::Expired => author,
                Some(_) => continue,
            };
            let key = key_of(Shelf::Proposal, &id);
            let note = self.open_note(author);
            let encoded = self.store.encode(&key, &note, self.lifetime_of(&note));
            edits.push((key, Some(encoded.into())));
        }

        // Those that have yet to be looked up have ended last.
        let mut gone = Vec::from_iter(notes);
        gone.sort_by_key(|(_, note)| (note.ended.is_some(), Reverse(note.time_s)));
        let mut counts = HashMap::<_, usize>::new();
        let mut kept = Vec::new();
        for (id, note) in gone {
            let count = counts.entry(note.author.clone()).or_default();
            *count += 1;
            if *count > ENDED_MAX {
                edits.push((key_of(Shelf::Proposal, &id), None));
            } else {
                kept.push((id, note));
            }
        }

        // A full disk fails the health check, and must not keep people from their inboxes.
        if !edits.is_empty() {
            self.store.edit(edits).await.ok();
        }

        let complete = async |(id, note): (Digest, Note)| match note.ended {
            Some(_) => Ok(Some(note)),
            None => Box::pin(self.look_up(id, rulebook)).await,
        };
        let notes = stream::iter(kept).map(complete).buffered(LOADS_AT_ONCE);
        let notes: Vec<_> = notes.try_collect().await?;
        Ok(notes.into_iter().flatten().collect())
    }

    /// Completes the note of a proposal that has left the list, if it has ended recently.
    async fn look_up(
        &self,
        id: Digest,
        rulebook: &ActiveRulebook,
    ) -> Result<Option<Note>, Problem> {
        // A request that is ending it knows more than the ledger.
        let _turn = self.lock_case(&id).await;
        let mut note: Note = self.store.get(Shelf::Proposal, &id)?.unwrap_or_default();
        if note.ended.is_some() {
            return Ok(Some(note));
        }

        // A draft that has been sent leads to an agreement, which has its own note.
        let loaded = self.load(id, rulebook).await;
        let loaded = loaded.or_else(|problem| lasting(problem).map(|_| None))?;
        let Some(case) = loaded.filter(|case| case.sealed.id == id) else {
            self.store.remove(Shelf::Proposal, &id).await.ok();
            return Ok(None);
        };
        let Some(ending) = case.ending() else {
            return Ok(None);
        };

        let stamp = case.sealed.closed_by.as_ref();
        note.time_s = stamp.map_or(case.sealed.deadline_us, |stamp| stamp.time_us) / 1_000_000;
        let closed_by = stamp.map(|stamp| Signer {
            person_name: None,
            ..self.show_stamp(stamp)
        });
        self.end(&mut note, &case, ending, closed_by, rulebook);
        self.save_note(&id, &note).await.ok();
        Ok((!self.lifetime_of(&note).is_zero()).then_some(note))
    }

    pub(super) fn noted_title(&self, id: &Digest) -> Result<Option<String>, Problem> {
        let note: Option<Note> = self.store.get(Shelf::Proposal, id)?;
        Ok(note.and_then(|note| note.ended?.title))
    }

    pub(super) async fn remove_noted_title(&self, id: &Digest) -> Result<(), Problem> {
        let mut note: Note = self.store.get(Shelf::Proposal, id)?.unwrap_or_default();
        let title = note.ended.as_mut().and_then(|ended| ended.title.take());
        if title.is_some() {
            self.save_note(id, &note).await?;
        }
        Ok(())
    }

    async fn save_note(&self, id: &Digest, note: &Note) -> Result<(), Problem> {
        let lifetime = self.lifetime_of(note);
        self.store.put(Shelf::Proposal, id, note, lifetime).await
    }

    fn open_note(&self, author: Option<String>) -> Note {
        Note {
            author,
            time_s: self.store.corrected_now_s(),
            ..Note::default()
        }
    }

    fn end(
        &self,
        note: &mut Note,
        case: &Case,
        ending: Ending,
        by: Option<Signer>,
        rulebook: &ActiveRulebook,
    ) {
        let prefix_of = |name: &String| rulebook.named(name).map(|space| space.prefix.to_vec());
        let prefixes = case.spaces.iter().map(prefix_of);
        note.prefixes = prefixes.map(Option::unwrap_or_default).collect();

        let topic = Topic::of(case, &self.company, rulebook);
        note.ended = Some(Ended {
            id: case.sealed.id,
            ending,
            ended: time::write(note.time_s * 1_000_000),
            closed_by: by,
            title: lasting_title(case, rulebook),
            subject: topic.lasting_subject(&self.mirror, rulebook),
            is_private: case.draft.is_some() || topic.is_key_private,
            is_own: false,
            is_news: false,
        });
    }

    fn lifetime_of(&self, note: &Note) -> Duration {
        if note.ended.is_none() {
            return RETENTION + DECIDED_RETENTION;
        }
        let age_s = self.store.corrected_now_s().saturating_sub(note.time_s);
        DECIDED_RETENTION.saturating_sub(Duration::from_secs(age_s))
    }
}
