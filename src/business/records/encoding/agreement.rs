//! Agreements, which are transactions that execute only when several parties have accepted them.
//!
//! This module defines the types and their canonical encoding. `agreements` executes them.
//!
//! An agreement on an update keeps a placeholder where others keep their transaction, and the
//! update has a row of its own. Clients of format 4 can therefore still read all lists.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::read::{Bound, Cursor, check_end, cursor_over, unknown};
use consortium_crypto::{Digest, Domain, Hasher, PublicKey};

use super::form::{FormError, read_some, require};
use super::paid::Stamp;
use super::rows::{self, AGREED_UPDATE, AGREEMENT};
use super::space::Who;
use super::transaction::{TRANSACT, Transaction};
use super::update::{FieldSet, Update};

/// The maximum number of parties that must accept a proposal.
pub const PARTIES_MAX: usize = 8;
/// The longest time for which a proposal can stay open, which is 90 days.
pub const PROPOSAL_SECONDS_MAX: u32 = 90 * 86_400;
/// The maximum number of conditions and changes in an agreement.
const AGREED_KEYS_MAX: usize = 256;

const AGREED: Bound = Bound {
    field: "the agreement's transaction",
    min: 1,
    max: 64 << 10,
};

/// A transaction that is to execute once all parties have accepted it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Proposal {
    /// The members and named clients that must accept, apart from the proposer.
    pub parties: BTreeSet<Who>,
    /// How many seconds the parties have.
    pub seconds: u32,
    /// The transaction, which executes with the proposer's rights. If there is an `update`, this is
    /// only a placeholder with the title.
    pub transaction: Transaction,
    /// The update that executes instead of `transaction`. See [`Proposal::of_update`].
    pub update: Option<Update>,
}

/// How far an agreement has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AgreementState {
    /// It waits for some of its parties.
    Open,
    /// All parties have accepted, and the transaction has executed.
    Executed,
    /// A party has rejected it, or the proposer has withdrawn it.
    Rejected,
    /// Its deadline passed while it was open.
    Expired,
}

/// A proposal as the ledger stores it, with the parties' answers.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Agreement {
    /// The id, which commits to the proposer, the height and the proposal.
    pub id: Digest,
    /// Who proposed it, and when. The proposer counts as having accepted.
    pub proposer: Stamp,
    /// The time from which it can no longer be accepted, in microseconds since the Unix epoch.
    pub deadline_us: u64,
    /// The recorded state. Use [`Agreement::state_at`] to take the deadline into account.
    pub state: AgreementState,
    /// Who rejected it, or whose acceptance executed it.
    pub closed_by: Option<Stamp>,
    /// The parties, sorted by name.
    pub parties: Vec<Party>,
    /// The transaction. For an agreement on an update, this is only a placeholder with the title.
    pub transaction: Transaction,
    /// The update that executes instead of `transaction`. Only
    /// [`Query::AgreementTerms`](super::query::Query::AgreementTerms) reads it. See
    /// [`Agreement::lacks_update`].
    pub update: Option<Update>,
}

/// A party to an agreement.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Party {
    /// A member, for which any of its named clients can answer too, or one named client.
    pub who: Who,
    /// Who accepted for this party, and when.
    pub acceptance: Option<Stamp>,
}

impl Proposal {
    /// Describes a proposal that `parties` can accept within `seconds`.
    pub fn new(parties: BTreeSet<Who>, seconds: u32, transaction: Transaction) -> Self {
        Self {
            parties,
            seconds,
            transaction,
            update: None,
        }
    }

    /// Describes a proposal to execute `update`. It requires format 5.
    pub fn of_update(parties: BTreeSet<Who>, seconds: u32, update: Update) -> Self {
        Self {
            parties,
            seconds,
            transaction: update.placeholder(),
            update: Some(update),
        }
    }

    /// Describes a proposal to execute `terms`, which is one for an update only if they have sets.
    pub fn of_terms(parties: BTreeSet<Who>, seconds: u32, terms: Update) -> Self {
        if terms.sets.is_empty() {
            return Self::new(parties, seconds, terms.transaction);
        }
        Self::of_update(parties, seconds, terms)
    }

    /// Gives the proposal a title, which is never encrypted. Add all conditions before this.
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] unless the title has 1 to 200 bytes.
    pub fn with_title(mut self, title: &str) -> Result<Self, FormError> {
        self.transaction = self.transaction.with_title(title)?;
        if let Some(mut update) = self.update {
            update.transaction = update.transaction.with_title(title)?;
            self.update = Some(update);
        }
        Ok(self)
    }

    /// Returns the title. It is the proposer's text, so escape it before you show it.
    pub fn title(&self) -> Option<&str> {
        self.transaction.title()
    }

    fn check(&self) -> Result<(), FormError> {
        let has_parties = (1..=PARTIES_MAX).contains(&self.parties.len());
        require(has_parties, "an agreement must have 1 to 8 parties")?;
        let has_time = (1..=PROPOSAL_SECONDS_MAX).contains(&self.seconds);
        require(has_time, "a proposal must last from 1 second to 90 days")
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        self.check()?;
        Who::write_all(&self.parties, out)?;
        out.extend_from_slice(&self.seconds.to_le_bytes());
        let Some(update) = &self.update else {
            return write_agreed(&self.transaction, out);
        };

        let is_unchanged = self.transaction == update.placeholder();
        require(
            is_unchanged,
            "the proposal has both a transaction and an update",
        )?;
        update.write(out)
    }

    pub(crate) fn read_with_update(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let parties = Who::read_all(cursor)?;
        let proposal = Self::of_update(parties, cursor.u32()?, Update::read(cursor)?);
        proposal.check()?;
        Ok(proposal)
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let proposal = Self::new(Who::read_all(cursor)?, cursor.u32()?, read_agreed(cursor)?);
        proposal.check()?;
        Ok(proposal)
    }
}

impl AgreementState {
    pub(super) const ALL: [Self; 4] = [Self::Open, Self::Executed, Self::Rejected, Self::Expired];

    /// Returns `open`, `executed`, `rejected` or `expired`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Executed => "executed",
            Self::Rejected => "rejected",
            Self::Expired => "expired",
        }
    }
}

impl Agreement {
    /// Returns what `proposal` would be if the key `client` with the name `signer` had proposed it
    /// at `time_us`, so that it can be shown before it is sent.
    pub fn draft(
        id: Digest,
        proposal: Proposal,
        client: PublicKey,
        signer: String,
        time_us: u64,
    ) -> Self {
        let parties = proposal.parties.into_iter().map(|who| Party {
            who,
            acceptance: None,
        });
        Self {
            id,
            proposer: Stamp {
                height: 0,
                time_us,
                client,
                signer: Some(signer),
                person: None,
            },
            deadline_us: time_us.saturating_add(u64::from(proposal.seconds) * 1_000_000),
            state: AgreementState::Open,
            closed_by: None,
            parties: parties.collect(),
            transaction: proposal.transaction,
            update: proposal.update,
        }
    }

    /// Returns the id that the encoded `propose` operation gets if `proposer` signs it and it
    /// executes at `height`.
    pub fn id_of(proposer: &PublicKey, height: u64, operation: &[u8]) -> Digest {
        let mut hasher = Hasher::new(Domain::Operation);
        hasher.update(b"agreement\0").update(proposer.as_bytes());
        hasher.update(&height.to_le_bytes()).update(operation);
        hasher.finish()
    }

    /// Returns the state at the block time `time_us`. The ledger may record an expiry later than
    /// the deadline.
    pub fn state_at(&self, time_us: u64) -> AgreementState {
        if self.state == AgreementState::Open && time_us >= self.deadline_us {
            AgreementState::Expired
        } else {
            self.state
        }
    }

    /// Returns the title. It is the proposer's text, so escape it before you show it.
    pub fn title(&self) -> Option<&str> {
        self.transaction.title()
    }

    /// Returns whether `transaction` has the form of a placeholder, but the update was not read. In
    /// that case, ask [`Query::AgreementTerms`](super::query::Query::AgreementTerms).
    pub fn lacks_update(&self) -> bool {
        self.update.is_none() && self.transaction.placeholder_changes().is_some()
    }

    /// Returns the number of keys that the agreement changes, even if it lacks its update.
    pub fn changes_count(&self) -> usize {
        let of_update = self.transaction.placeholder_changes();
        of_update.unwrap_or(self.transaction.changes.len())
    }

    /// Returns the ordinary conditions and changes, which for an update are only a part of it.
    pub fn ordinary_terms(&self) -> &Transaction {
        match &self.update {
            Some(update) => &update.transaction,
            None => &self.transaction,
        }
    }

    /// Returns the sets of the agreement's update. It has none without an update.
    pub fn sets(&self) -> impl Iterator<Item = &FieldSet> {
        self.update.iter().flat_map(|update| &update.sets)
    }

    /// Returns the agreement's transaction, or the [outline](Update::outline) of its update.
    pub fn outline(&self) -> Cow<'_, Transaction> {
        match &self.update {
            Some(update) => Cow::Owned(update.outline()),
            None => Cow::Borrowed(&self.transaction),
        }
    }

    /// Returns the parties that have not accepted.
    pub fn missing(&self) -> impl Iterator<Item = &Who> {
        let missing = self
            .parties
            .iter()
            .filter(|party| party.acceptance.is_none());
        missing.map(|party| &party.who)
    }

    /// Returns the `from` with which the list of `member` starts at this agreement.
    pub fn position_in_list(&self, member: &str) -> Bytes {
        let account = rows::member_of(self.proposer.signer.as_deref().unwrap_or_default());
        rows::open_agreement(member, account, &self.id).slice(1..)
    }

    pub(crate) fn row(&self) -> Bytes {
        rows::row(AGREEMENT, self.id.as_bytes())
    }

    /// Returns the key of the row that has the agreement's update, if it may have one.
    pub(crate) fn update_row(&self) -> Option<Bytes> {
        self.transaction.placeholder_changes()?;
        Some(rows::row_under(AGREED_UPDATE, self.id.as_bytes()))
    }

    /// Takes the update from the `body` of its row.
    pub(crate) fn read_update(&mut self, body: &[u8]) -> Result<(), FormError> {
        let cursor = &mut cursor_over(body);
        self.update = Some(Update::read(cursor)?);
        Ok(check_end(cursor.rest())?)
    }

    pub(crate) fn to_content(&self) -> Bytes {
        let write_stamp = |stamp: &Option<Stamp>, out: &mut Vec<u8>| {
            out.push(stamp.is_some().into());
            if let Some(stamp) = stamp {
                stamp.write(out);
            }
        };

        let mut out = Vec::new();
        self.proposer.write(&mut out);
        out.extend_from_slice(&self.deadline_us.to_le_bytes());
        out.push(self.state as u8);
        write_stamp(&self.closed_by, &mut out);

        out.push(self.parties.len() as u8);
        for party in &self.parties {
            let written = party.who.write(&mut out);
            written.expect("an accepted party's name must be within the size limit");
            write_stamp(&party.acceptance, &mut out);
        }

        let written = write_agreed(&self.transaction, &mut out);
        written.expect("an accepted transaction must be within the size limits");
        out.into()
    }

    pub(crate) fn read(row: &[u8], content: &[u8]) -> Result<Self, FormError> {
        let mut key = cursor_over(row);
        let cursor = &mut cursor_over(content);
        key.u8()?;

        let proposer = Stamp::read(cursor)?;
        let deadline_us = cursor.u64()?;
        let state = cursor.u8()?;
        let known = AgreementState::ALL.get(usize::from(state));
        let closed_by = read_some(cursor, Stamp::read)?;
        let mut parties = Vec::new();
        for _ in 0..cursor.u8()? {
            parties.push(Party {
                who: Who::read(cursor)?,
                acceptance: read_some(cursor, Stamp::read)?,
            });
        }

        let agreement = Self {
            id: Digest(key.array()?),
            proposer,
            deadline_us,
            state: *known.ok_or(unknown("state of an agreement", state))?,
            closed_by,
            parties,
            transaction: read_agreed(cursor)?,
            update: None,
        };

        check_end(key.rest())?;
        check_end(cursor.rest())?;
        Ok(agreement)
    }
}

fn check_agreed(operation: &[u8]) -> Result<(), FormError> {
    let count = Transaction::count_keys(operation);
    require(
        count.is_some_and(|count| count <= AGREED_KEYS_MAX),
        "an agreement must be a transaction with at most 256 conditions and changes",
    )
}

fn check_changes(transaction: &Transaction) -> Result<(), FormError> {
    let has_change = !transaction.changes.is_empty();
    require(has_change, "an agreement must change at least one key")
}

/// Writes a part that contains `transaction` as a whole operation.
pub(crate) fn write_agreed(transaction: &Transaction, out: &mut Vec<u8>) -> Result<(), FormError> {
    let mut operation = vec![TRANSACT];
    transaction.write(&mut operation)?;
    check_agreed(&operation)?;
    check_changes(transaction)?;
    Ok(AGREED.write(&operation, out)?)
}

pub(crate) fn read_agreed(cursor: &mut Cursor<'_>) -> Result<Transaction, FormError> {
    let operation = AGREED.read(cursor)?;
    check_agreed(operation)?;

    let mut inner = cursor_over(&operation[1..]);
    let transaction = Transaction::read(&mut inner)?;
    check_end(inner.rest())?;
    check_changes(&transaction)?;
    Ok(transaction)
}
