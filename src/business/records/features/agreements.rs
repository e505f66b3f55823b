//! Executes the operations that propose, accept and reject agreements, and expires agreements.
//!
//! The last acceptance executes the transaction on the state as it is then, with the proposer's
//! rights and at the proposer's expense. If the transaction is rejected, so is that acceptance, and
//! the agreement stays open. The texts are part of certified results, so they must not change.
//!
//! Invariants:
//! - All checks happen before the first change. Tested by
//!   `a_transaction_that_fails_leaves_the_agreement_open`.
//! - An agreement executes at most once, and only with a valid acceptance for each party. Enforced
//!   by `open_agreement` and `accept`.
//! - Each agreement has exactly one deadline row. It is in its members' lists while it is open.
//!   Tested by `closed_agreements_are_dropped_after_30_days_and_refunded`.
//! - The proposer pays in advance for everything that the parties can add to the agreement's rows.
//!   Tested by `the_last_acceptance_executes_once_and_the_version_names_all_signers`.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::{Outcome, Signer};
use consortium_blocks::{Feature, is_signer_name};
use consortium_crypto::Digest;

use super::step::Step;
use super::write_limits::{check_agrees, check_not_read_only};
use crate::encoding::agreement::{Agreement, AgreementState, Party, Proposal};
use crate::encoding::code::{Code, refused};
use crate::encoding::erasable::proposed_rows;
use crate::encoding::paid::{Paid, Stamp};
use crate::encoding::rows::{self, AGREEMENT, DEADLINE, member_of};
use crate::encoding::space::Who;
use crate::encoding::transaction::Transaction;
use crate::encoding::update::Update;
use crate::state::draft::Draft;

/// The maximum number of open proposals of one member and its clients that name one other member
/// or its clients. It keeps a member from flooding another's list.
const OPEN_MAX: usize = 256;
/// How long an agreement is retained after it was closed, which is 30 days.
const RETAINED_US: u64 = 30 * 86_400 * 1_000_000;
/// The proposer's charge for each party and for itself, which covers a stamp and a row in a list.
const PARTY_BYTES: u64 = 512;
/// The proposer's charge for each forgettable value, which members store while the agreement is
/// open. It covers the longest value and its row.
const PROPOSED_VALUE_BYTES: u64 = 130 << 10;
/// The maximum length of the names of all signers, which a version stores after a u8 length.
const SIGNERS_BYTES_MAX: usize = u8::MAX as usize;
/// The work of expiring agreements before a block, and what each of its operations adds to that.
const EXPIRY_WORK: u64 = 4 << 20;
const EXPIRY_WORK_PER_OPERATION: u64 = 1 << 10;
/// The cost of decoding a stored update for each of its keys, as work and as steps.
const DECODING_WORK_PER_CHANGE: u64 = 256;
const DECODING_STEPS_PER_CHANGE: u64 = 4;

impl Step<'_, '_> {
    /// Records a proposal, and returns its id in hex. `operation` is the encoded operation.
    pub(crate) fn propose(
        &mut self,
        proposal: Proposal,
        operation: &[u8],
    ) -> Result<Bytes, Outcome> {
        let Some((key, name)) = self.signer.key().zip(self.signer.name()) else {
            let why = "only a member or a named client can propose an agreement";
            return Err(refused(Code::Denied, why));
        };
        self.check_not_removed(None)?;

        let mut parties = Vec::from_iter(proposal.parties);
        parties.sort_by_cached_key(ToString::to_string);
        for who in &parties {
            self.check_party(who)?;
            check_not_read_only(self.signers, who)?;
        }
        join_names(std::iter::once(name).chain(parties.iter().map(Who::to_string)))?;

        let transaction = proposal.transaction;
        match &proposal.update {
            Some(update) => self.check_proposed_update(update)?,
            None => self.check_proposed(&transaction)?,
        }

        let lifetime_us = u64::from(proposal.seconds) * 1_000_000;
        let parties = parties.into_iter().map(|who| Party {
            who,
            acceptance: None,
        });
        let terms = proposal.update.as_ref();
        let person = self.person_of(terms.map_or(&transaction, |update| &update.transaction));
        let proposer = Stamp {
            person: person.map(str::to_owned),
            ..self.stamp()
        };
        let agreement = Agreement {
            id: Agreement::id_of(key, self.block.height, operation),
            proposer,
            deadline_us: self.block.timestamp_us.saturating_add(lifetime_us),
            state: AgreementState::Open,
            closed_by: None,
            parties: parties.collect(),
            transaction,
            update: proposal.update,
        };

        // Members would drop a value that exceeds its class, after the parties have accepted it.
        let mut conditions = agreement.ordinary_terms().conditions.iter();
        if proposed_bytes(&agreement) > 0 && conditions.any(|(key, _)| key.starts_with(b"_size/")) {
            return Err(rejection(
                "the values of an agreement cannot have a size class",
            ));
        }

        self.check_lists(&agreement)?;
        self.touch_indexes(&agreement)?;
        self.touch(&agreement.row(), false)?;
        if self.draft.row(&agreement.row()).is_some() {
            return Err(rejection("this block already has the same proposal"));
        }

        let mut paid = Paid::new(agreement.row(), self.signer, agreement.to_content());
        paid.amount += PARTY_BYTES * (agreement.parties.len() as u64 + 1);
        paid.amount += proposed_bytes(&agreement);
        let update_row = update_row(&agreement);
        if let Some((row, body)) = &update_row {
            self.touch(row, true)?;
            paid.amount += (row.len() + body.len()) as u64;
        }
        let numbers = self.plan_numbers(agreement.ordinary_terms())?;
        self.take_paid(std::slice::from_ref(&paid))?;

        self.reserve_numbers(&numbers, &agreement.proposer);
        self.draft.set_paid(&paid);
        if let Some((row, body)) = update_row {
            self.draft.set(row, Some(body));
        }
        for row in open_rows(&agreement) {
            self.draft.set(row, Some(Bytes::new()));
        }
        for (row, key) in proposed_rows(&agreement) {
            self.draft.set(row, Some(Bytes::copy_from_slice(key)));
        }

        self.note_spaces(&agreement);
        Ok(agreement.id.to_string().into())
    }

    /// Checks that the signer may make the changes of a proposed transaction.
    pub(super) fn check_proposed(&mut self, transaction: &Transaction) -> Result<(), Outcome> {
        self.check_agreed_keys(transaction)?;
        self.meter.keys(transaction.changes.len())?;
        for (key, new) in &transaction.changes {
            self.check_write(key, new.as_deref())?;
        }
        self.check_erasures(transaction)
    }

    /// Records the signer's acceptance, and executes the `terms` if no other one is missing. The
    /// terms of an ordinary transaction have no sets.
    pub(crate) fn accept(&mut self, id: &Digest, mut terms: Update) -> Result<Bytes, Outcome> {
        let (mut paid, mut agreement) = self.open_agreement(id)?;
        if agreement.update.is_some() && terms.sets.is_empty() {
            return Err(rejection(
                "the agreement sets fields of records, which this client has not shown: read and \
                 accept it with a client that supports format 5",
            ));
        }

        let mut guards = Vec::new();
        if self.has(Feature::Editions) {
            guards = terms.transaction.take_guards(agreement.ordinary_terms());
        }

        let mut own_stamp = self.stamp();
        if self.person_of(&terms.transaction).is_some() {
            let agreed = agreement.ordinary_terms();
            own_stamp.person = terms.transaction.take_added_person(agreed);
        }

        let sets = agreement.sets();
        if *agreement.ordinary_terms() != terms.transaction || !sets.eq(&terms.sets) {
            return Err(rejection("the agreement has another transaction"));
        }
        let transaction = terms.outline();

        let is_party = |party: &Party| party.who.writes_as(self.signer);
        if !agreement.parties.iter().any(is_party) {
            let why = "the signer is not a party to the agreement";
            return Err(refused(Code::Denied, why));
        }
        // A client could otherwise stand in for its own member, and agree with itself.
        if self.signer.key() == Some(&agreement.proposer.client) {
            let why = "the proposer cannot accept for another party";
            return Err(refused(Code::Denied, why));
        }

        let Some(proposer) = self.still_named(&agreement.proposer) else {
            return Err(rejection(
                "the proposer's key has lost its name, so the agreement must be proposed again",
            ));
        };
        check_agrees(self.signers, &proposer, &transaction)?;
        self.check_same_spaces(&agreement)?;
        self.check_guards(&guards)?;

        let mut acceptors = Vec::new();
        let mut people = Vec::new();
        for party in &mut agreement.parties {
            // An acceptance lapses if its key has lost its name or may no longer agree to this.
            let earlier = party
                .acceptance
                .as_ref()
                .and_then(|stamp| self.still_named(stamp));
            let acceptor = match earlier {
                Some(earlier) if check_agrees(self.signers, &earlier, &transaction).is_ok() => {
                    earlier
                }
                _ if is_party(party) => {
                    party.acceptance = Some(own_stamp.clone());
                    self.signer.clone()
                }
                _ => {
                    party.acceptance = None;
                    continue;
                }
            };
            if !acceptors.contains(&acceptor) {
                acceptors.push(acceptor);
                let stamp = party.acceptance.as_ref();
                people.push(stamp.and_then(|stamp| stamp.person.clone()));
            }
        }

        let all_signers = std::iter::once(&proposer).chain(&acceptors);
        let names = join_names(all_signers.flat_map(Signer::name))?;

        let missing = Vec::from_iter(agreement.missing().map(Who::to_string));
        if !missing.is_empty() {
            paid.content = agreement.to_content();
            self.draft.set_paid(&paid);
            return Ok(format!("waiting for {}", missing.join(",")).into());
        }

        // A forgettable space can have been created since the proposal.
        self.check_agreed_keys(&transaction)?;
        self.touch_indexes(&agreement)?;
        self.draft.acceptors_people = people;
        let values = self.execute_terms(terms, &proposer, &acceptors);
        self.draft.acceptors_people.clear();
        let values = values?;

        let result = format!("executed {} {names}", agreement.proposer.client);
        agreement.state = AgreementState::Executed;
        agreement.closed_by = Some(own_stamp);
        self.draft.close_agreement(paid, &agreement);
        Ok([result.as_bytes(), &values].concat().into())
    }

    /// Checks that each key in `guards` has the given version.
    fn check_guards(&mut self, guards: &[(Bytes, u64)]) -> Result<(), Outcome> {
        for (index, (key, number)) in guards.iter().enumerate() {
            self.meter.keys(1)?;
            let head = self.head(key, false)?;
            if *number != head.map_or(0, |head| head.version.number) {
                let why = format!("guard {index} does not hold");
                return Err(refused(Code::Unmet, why));
            }
        }
        Ok(())
    }

    /// Executes the `terms` of an agreement with the rights of its `proposer`. Returns the new
    /// values of the records whose fields they set.
    pub(crate) fn execute_terms(
        &mut self,
        mut terms: Update,
        proposer: &Signer,
        acceptors: &[Signer],
    ) -> Result<Bytes, Outcome> {
        if self.has(Feature::Updates) {
            terms.transaction = terms.transaction.without_title();
        }

        let mut agreed = Step {
            draft: self.draft,
            spaces: self.spaces,
            removals: self.removals,
            meter: self.meter.rest(),
            block: self.block,
            signer: proposer,
            cosigners: acceptors,
            signers: self.signers,
            returned: self.returned,
            failed_key: self.failed_key,
        };
        if !terms.sets.is_empty() {
            return agreed.update(terms);
        }

        agreed.transact(terms.transaction)?;
        Ok(Bytes::new())
    }

    /// Closes an open agreement for one of its parties, or for its proposer.
    pub(crate) fn reject(&mut self, id: &Digest) -> Result<(), Outcome> {
        let (paid, mut agreement) = self.open_agreement(id)?;

        let proposer = agreement.proposer.signer.as_deref().unwrap_or_default();
        // A member can withdraw for its client, whose key may be lost.
        let names = [proposer, member_of(proposer)];
        let is_proposer = self
            .signer
            .name()
            .is_some_and(|name| names.contains(&&*name));
        let is_party = |party: &Party| party.who.writes_as(self.signer);
        if !is_proposer && !agreement.parties.iter().any(is_party) {
            let why = "the signer is neither the proposer nor a party to the agreement";
            return Err(refused(Code::Denied, why));
        }

        check_agrees(self.signers, self.signer, &agreement.outline())?;
        self.touch_indexes(&agreement)?;

        agreement.state = AgreementState::Rejected;
        agreement.closed_by = Some(self.stamp());
        self.draft.close_agreement(paid, &agreement);
        Ok(())
    }

    fn check_party(&self, who: &Who) -> Result<(), Outcome> {
        let is_possible = !matches!(who, Who::Client(_, name) if !is_signer_name(name));
        let is_of_member = who
            .member()
            .is_some_and(|member| self.signers.is_company(member));
        if !is_possible || !is_of_member {
            return Err(rejection(format!(
                "{who} is neither a member nor a member's client"
            )));
        }
        if self.signer.name() == Some(who.to_string()) {
            return Err(rejection(format!(
                "{who} is the proposer, which accepts by proposing: name only the other parties"
            )));
        }

        Ok(())
    }

    /// Rejects keys whose followers or whose storage expect writes to be ordinary operations.
    fn check_agreed_keys(&self, transaction: &Transaction) -> Result<(), Outcome> {
        for (key, _) in &transaction.changes {
            if self.is_table_key(key) {
                return Err(rejection("an agreement cannot change a shared table"));
            }

            // Members store the proposed values only of confidential spaces.
            if let Some(space) = self.spaces.of(key)
                && space.rules.is_forgettable
                && self.spaces.confidential.at(&space.prefix).is_none()
            {
                let why = "an agreement cannot change a forgettable space";
                return Err(space.refused(Code::Agreement, why));
            }
        }
        Ok(())
    }

    /// Checks that the lists of the parties' members have room for another proposal of the signer.
    fn check_lists(&mut self, agreement: &Agreement) -> Result<(), Outcome> {
        let account = self.signer.account();
        for member in members(agreement) {
            if member == account {
                continue;
            }

            let prefix = rows::open_agreements(member, account);
            let work = self.draft.scan_work(&prefix, u64::MAX);
            self.meter.long(work)?;

            let mut count = 0;
            self.draft.rows_of(&prefix, |_, _| {
                count += 1;
                count < OPEN_MAX
            });

            if count >= OPEN_MAX {
                return Err(rejection(format!(
                    "{account} has {OPEN_MAX} open proposals for {member}: withdraw some, or wait \
                     until they are answered"
                )));
            }
        }
        Ok(())
    }

    /// Counts the work of adding `agreement` to the lists and deadlines, or of closing it.
    fn touch_indexes(&mut self, agreement: &Agreement) -> Result<(), Outcome> {
        let mut rows = open_rows(agreement);
        let dropped_us = self.block.timestamp_us.saturating_add(RETAINED_US);
        rows.push(rows::deadline(dropped_us, &agreement.id));
        rows.extend(self.draft.agreed_spaces_row(&agreement.id));

        self.meter.keys(rows.len())?;
        for row in &rows {
            self.touch(row, true)?;
        }
        Ok(())
    }

    fn open_agreement(&mut self, id: &Digest) -> Result<(Paid, Agreement), Outcome> {
        let row = rows::row(AGREEMENT, id.as_bytes());
        self.touch(&row, true)?;

        let found = self.draft.agreement(&row);
        let (paid, mut agreement) = found.ok_or_else(|| rejection("no agreement has this id"))?;
        match agreement.state_at(self.block.timestamp_us) {
            AgreementState::Open => {}
            AgreementState::Executed => {
                return Err(rejection("the agreement has already executed"));
            }
            AgreementState::Rejected => return Err(rejection("the agreement was rejected")),
            AgreementState::Expired => return Err(rejection("the agreement has expired")),
        }

        if self.has(Feature::Updates)
            && let Some(row) = agreement.update_row()
        {
            // A short rejection must pay for decoding the many keys of a long update.
            self.touch(&row, false)?;
            self.meter
                .parsing(DECODING_STEPS_PER_CHANGE * agreement.changes_count() as u64)?;
            self.draft.load_update(&mut agreement);
        }
        Ok((paid, agreement))
    }

    /// Returns the signer of `stamp`, unless its key has lost that name since. A stolen key can
    /// thus be revoked before what it signed takes effect.
    fn still_named(&self, stamp: &Stamp) -> Option<Signer> {
        let name = stamp.signer.as_deref()?;
        // `name_of` does not know the names that were given in this block.
        let is_new = stamp.height == self.block.height && stamp.time_us == self.block.timestamp_us;
        if !is_new && self.signers.name_of(&stamp.client).name().as_deref() != Some(name) {
            return None;
        }

        let key = stamp.client;
        let member = member_of(name).into();
        Some(match name.split_once('/') {
            Some((_, client)) => Signer::Client {
                key,
                member,
                name: client.into(),
            },
            None => Signer::Member { key, member },
        })
    }
}

impl Draft {
    fn agreement(&self, row: &Bytes) -> Option<(Paid, Agreement)> {
        let paid = self.paid(row)?;
        let agreement = Agreement::read(row, &paid.content);
        Some((paid, agreement.expect("a stored agreement must decode")))
    }

    /// Reads the update of `agreement` if it has one, and returns the work that this took.
    fn load_update(&self, agreement: &mut Agreement) -> u64 {
        let Some(body) = agreement.update_row().and_then(|row| self.row(&row)) else {
            return 0;
        };

        let read = agreement.read_update(&body);
        read.expect("a stored update must decode");
        body.len() as u64 + DECODING_WORK_PER_CHANGE * agreement.changes_count() as u64
    }

    /// Stores an agreement that is no longer open, and schedules its removal.
    fn close_agreement(&mut self, mut paid: Paid, agreement: &Agreement) {
        let seen = self.agreed_spaces_row(&agreement.id);
        for row in open_rows(agreement).into_iter().chain(seen) {
            self.set(row, None);
        }

        self.set(drop_row(agreement), Some(Bytes::new()));
        paid.amount -= proposed_bytes(agreement);
        paid.content = agreement.to_content();
        self.set_paid(&paid);
    }

    /// Removes the agreement in `row` with its other rows, and returns the work that this took.
    pub(crate) fn drop_agreement(&mut self, row: &Bytes) -> u64 {
        let Some((_, mut agreement)) = self.agreement(row) else {
            return 0;
        };
        let loading_work = self.load_update(&mut agreement);

        let mut others = if agreement.state == AgreementState::Open {
            let seen = self.agreed_spaces_row(&agreement.id);
            open_rows(&agreement).into_iter().chain(seen).collect()
        } else {
            vec![drop_row(&agreement)]
        };
        if agreement.update.is_some() {
            others.extend(agreement.update_row());
        }

        let work: u64 = others
            .iter()
            .chain([row])
            .map(|row| self.row_work(row))
            .sum();

        for other in others {
            self.set(other, None);
        }
        self.remove_paid(row);
        loading_work + work
    }

    /// Closes the agreements whose deadline has passed, and drops those that have been closed for
    /// long enough. This runs before each block, and does a bounded amount of work.
    pub(crate) fn expire_agreements(&mut self, now_us: u64, operations: usize) {
        let mut left = EXPIRY_WORK + EXPIRY_WORK_PER_OPERATION * operations as u64;
        let mut from = Bytes::from_static(&[DEADLINE]);
        while left > 0 {
            let mut due = None;
            self.state.tree.scan_from(&from, &[DEADLINE], |row, _| {
                due = rows::read_deadline(&row).filter(|(at, _)| *at <= now_us);
                false
            });

            let Some((at_us, id)) = due else {
                return;
            };
            from = [&rows::deadline(at_us, &id), &[0][..]].concat().into();
            left = left.saturating_sub(self.expire_agreement(&id).max(1));
        }
    }

    /// Closes or drops one agreement, and returns the work that this took.
    fn expire_agreement(&mut self, id: &Digest) -> u64 {
        let row = rows::row(AGREEMENT, id.as_bytes());
        let (paid, mut agreement) = match self.agreement(&row) {
            Some((paid, agreement)) if agreement.state == AgreementState::Open => (paid, agreement),
            _ => return self.drop_agreement(&row),
        };

        let loading_work = self.load_update(&mut agreement);
        agreement.state = AgreementState::Expired;
        let rows = open_rows(&agreement).into_iter();
        let rows = rows.chain([row, drop_row(&agreement)]);
        let work: u64 = rows.map(|row| self.row_work(&row)).sum();

        self.close_agreement(paid, &agreement);
        loading_work + work
    }
}

/// Returns the members of the proposer and of the parties.
fn members(agreement: &Agreement) -> BTreeSet<&str> {
    let parties = agreement
        .parties
        .iter()
        .filter_map(|party| party.who.member());
    let proposer = agreement.proposer.signer.as_deref().map(member_of);
    parties.chain(proposer).collect()
}

/// Returns the rows that exist while `agreement` is open: its deadline, its places in lists, and
/// those for its forgettable values.
fn open_rows(agreement: &Agreement) -> Vec<Bytes> {
    let account = member_of(agreement.proposer.signer.as_deref().unwrap_or_default());
    let lists = members(agreement).into_iter();
    let lists = lists.map(|member| rows::open_agreement(member, account, &agreement.id));
    let deadline = rows::deadline(agreement.deadline_us, &agreement.id);
    let values = proposed_rows(agreement).map(|(row, _)| row);
    lists.chain([deadline]).chain(values).collect()
}

/// Returns the row that stores the update of `agreement` with its body, if it has an update.
fn update_row(agreement: &Agreement) -> Option<(Bytes, Bytes)> {
    let mut body = Vec::new();
    let written = agreement.update.as_ref()?.write(&mut body);
    written.expect("a decoded update must be within the size limits");
    Some((agreement.update_row()?, body.into()))
}

fn proposed_bytes(agreement: &Agreement) -> u64 {
    PROPOSED_VALUE_BYTES * proposed_rows(agreement).count() as u64
}

/// Returns the row that schedules the removal of a closed agreement.
fn drop_row(agreement: &Agreement) -> Bytes {
    let closed_by = agreement.closed_by.as_ref();
    let closed_us = closed_by.map_or(agreement.deadline_us, |stamp| stamp.time_us);
    rows::deadline(closed_us.saturating_add(RETAINED_US), &agreement.id)
}

/// Returns the signer's name for the versions that an agreement writes.
fn join_names(names: impl Iterator<Item = String>) -> Result<String, Outcome> {
    let joined = Vec::from_iter(names).join(",");
    if joined.len() > SIGNERS_BYTES_MAX {
        return Err(rejection(
            "the names of an agreement's signers can have at most 255 bytes together",
        ));
    }

    Ok(joined)
}

pub(super) fn rejection(why: impl Into<Bytes>) -> Outcome {
    refused(Code::Agreement, why)
}
