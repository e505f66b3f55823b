//! Looks after one book: finds its archive, checks it, repairs it, and tells the ledger.

use std::sync::Arc;

use consortium_books::{
    Archive, BookError, Books, Folder, Inventory, Lineage, Rebuilt, rebuild_book,
};
use consortium_crypto::Digest;
use consortium_records::{Closing, Query, Range};
use tokio::task::block_in_place;

use super::decision::{
    Check, Confirmed, Holder, Home, Shortfall, Sighting, choose_check, choose_home, choose_kind,
    is_duty, must_confirm,
};
use super::report::{Event, Kind, Problem};
use super::state::State;
use super::{Connect, Keeper, now_seconds};
use crate::closing::{
    AccessError, Copier, describe_former, describe_keepers, each_page, former_copies, keepers,
    location_of, other_copies,
};
use crate::ledger::Ledger;
use crate::procedure::Reporter;

/// One book of the member, as the ledger has it.
pub(super) struct Visit<'a> {
    pub(super) ledger: &'a Ledger,
    pub(super) state: &'a State,
    pub(super) member: &'a str,
    pub(super) content: &'a Digest,
    pub(super) closing: &'a Closing,
    /// Stands for the grants of its space, if that is confidential.
    pub(super) grants: Option<Digest>,
}

/// What a thorough check has found out so far. It is still needed if the check fails.
#[derive(Default)]
struct Findings {
    /// A description of the missing or damaged part.
    damage: Option<String>,
    /// Whether that is still so.
    is_damaged: bool,
    lacks_only_values: bool,
}

impl Findings {
    fn found(&mut self, damage: impl ToString) {
        self.damage.get_or_insert_with(|| damage.to_string());
        self.is_damaged = true;
    }
}

impl<C: Connect> Keeper<C> {
    pub(super) async fn visit(
        &mut self,
        visit: &Visit<'_>,
        report: Reporter<'_, Event>,
    ) -> Result<(), Problem> {
        let looks = Vec::from_iter((0..self.archives.len()).map(|index| self.look(visit, index)));
        let sightings = looks.iter().map(Result::as_ref);
        let sightings = sightings.map(|look| *look.unwrap_or(&Sighting::Unreachable));
        let sightings = Vec::from_iter(sightings);

        let on_ledger = visit.state.location(visit.closing);
        let confirmed = on_ledger.map_or(Confirmed::NoCopy, |location| {
            let mut all = self.archives.iter();
            let found = all.position(|archive| {
                let record = self.records.get(&archive.url, visit.content);
                record.is_some_and(|record| record.location.as_deref() == Some(location))
                    || archive.is_at(location, visit.member)
            });
            found.map_or(Confirmed::Elsewhere, Confirmed::At)
        });

        // The confirmations that a successor inherits are about its predecessor's values.
        let may_abandon = !visit.closing.is_forgettable || self.genesis.successor_of.is_some();
        let visited = match choose_home(confirmed, &sightings, may_abandon) {
            Home::At(index) => {
                let kept = self.keep(visit, index, confirmed, report).await;
                kept.map_err(|problem| problem.in_archive(&self.archives[index].url))
            }
            Home::Shared => {
                self.records.moved(visit.content, None);
                let is_awaited = !is_duty(visit.closing, visit.member);
                if is_awaited || matches!(confirmed, Confirmed::At(_)) {
                    self.confirm(visit, None, report).await?;
                }
                Ok(())
            }
            Home::Unreachable(index) => {
                match self.deleted_location(visit.state, visit.closing, index) {
                    Some(location) => {
                        Err(self.give_up_bucket(visit, index, location, report).await)
                    }
                    None => looks[index].clone().map(drop),
                }
            }
            Home::Unknown => {
                let location = on_ledger.unwrap_or_default();
                Err(Problem::new(Kind::UnknownArchive, location))
            }
        };

        // Erasures do not reach the book in such an archive, even if the member keeps it elsewhere.
        let mut problems = looks.into_iter().filter_map(Result::err);
        let damage = problems.find(|problem| problem.kind == Kind::DamagedClaim);
        damage.map_or(visited, Err)
    }

    /// Finds out whose copy of the book the archive `index` has.
    fn look(&mut self, visit: &Visit<'_>, index: usize) -> Result<Sighting, Problem> {
        let archive = &mut self.archives[index];
        let url = archive.url.clone();
        let unreachable = |reason| not_checked(reason).in_archive(&url);
        let record = self.records.get(&archive.url, visit.content);
        let was_kept = record.is_some_and(|record| record.was_kept);
        let Some(books) = archive.open().map_err(unreachable)? else {
            return Ok(Sighting::Seen {
                holder: Holder::Nobody,
                is_used: was_kept,
            });
        };

        let prefix = &visit.closing.prefix;
        let folder = block_in_place(|| books.folder(visit.content, prefix, self.lineage));
        if let Err(error @ BookError::Invalid { .. }) = &folder {
            return Err(Problem::new(Kind::DamagedClaim, error).in_archive(&url));
        }

        let look = || {
            let folder = folder?;
            Ok(Sighting::Seen {
                holder: visit.holder(books.keeper(&folder)?.as_deref()),
                is_used: was_kept || books.has_index(visit.content)?,
            })
        };
        block_in_place(look).map_err(|error: BookError| unreachable(archive.failed(&error)))
    }

    /// Keeps the book in the archive `index`.
    async fn keep(
        &mut self,
        visit: &Visit<'_>,
        index: usize,
        confirmed: Confirmed,
        report: Reporter<'_, Event>,
    ) -> Result<(), Problem> {
        let url = self.archives[index].url.clone();
        let books = self.archives[index].create().map_err(not_checked)?;
        let found = visit.inventory(&books, self.lineage).map_err(not_checked)?;
        let record = self.records.get(&url, visit.content).cloned();
        let record = record.unwrap_or_default();

        let location = location_of(&books.location(), visit.member);
        let on_ledger = visit.state.location(visit.closing);
        let earlier = record.location.as_deref();
        let must_confirm = must_confirm(confirmed, &location, on_ledger, earlier);
        let mut check = choose_check(visit.content, &record, &found, visit.grants, now_seconds());
        if must_confirm {
            check = Check::Thorough;
        }
        if check == Check::Nothing {
            return Ok(());
        }

        // A copy that is interrupted must still get the erasures, and be discarded if need be.
        self.records.change(&url, visit.closing, visit.state.height);
        self.remember(&url);

        let is_confirmed = confirmed == Confirmed::At(index);
        let had_copy = is_confirmed || record.was_kept;
        let mut findings = Findings::default();
        if found.index.is_none() {
            findings.found(BookError::Absent);
        } else if found.anchor.is_none() && record.was_kept {
            findings.found("its anchor is missing");
        } else if found.has_damaged_claim {
            // The copy itself is intact, so a failure to repair this must not withdraw it.
            findings.damage = Some("its claim was damaged".into());
        }

        let is_vouched_for = is_confirmed && found.index.is_some() && found.anchor.is_some();
        let checked = self.check(visit, &books, check, is_vouched_for, &mut findings);
        let checked = checked.await;

        let record = self.records.change(&url, visit.closing, visit.state.height);
        match checked {
            Ok(true) => {}
            // Another member has claimed the copy first, which the next visit will see.
            Ok(false) => return Ok(()),
            Err(reason) if !findings.is_damaged => return Err(not_checked(reason)),
            Err(reason) => {
                record.inventory = None;
                record.was_kept = had_copy;
                return Err(self
                    .give_up(visit, index, confirmed, &findings, reason, report)
                    .await);
            }
        }

        record.was_kept = true;
        record.inventory = Some(visit.inventory(&books, self.lineage).map_err(not_checked)?);
        record.grants = visit.grants;
        if check == Check::Thorough {
            record.checked_seconds = now_seconds();
        }
        self.records.moved(visit.content, Some(&url));
        if had_copy && let Some(reason) = findings.damage {
            let prefix = visit.closing.prefix.clone();
            report(Event::Repaired { prefix, reason });
        }

        if must_confirm {
            self.confirm(visit, Some(location.clone()), report).await?;
        }
        let record = self.records.change(&url, visit.closing, visit.state.height);
        record.location = Some(location);
        Ok(())
    }

    /// Withdraws a copy that cannot be repaired, and returns the problem.
    async fn give_up(
        &mut self,
        visit: &Visit<'_>,
        index: usize,
        confirmed: Confirmed,
        findings: &Findings,
        mut reason: String,
        report: Reporter<'_, Event>,
    ) -> Problem {
        let record = self.records.get(&self.archives[index].url, visit.content);
        let former = former_copies(visit.closing, &visit.state.voters);
        let keepers = keepers(visit.closing, &visit.state.voters, &[visit.member]);
        let kind = choose_kind(Shortfall {
            was_kept: record.is_some_and(|record| record.was_kept),
            lacks_only_values: findings.lacks_only_values,
            has_keeper: !keepers.is_empty(),
            has_former_keeper: !former.is_empty(),
        });

        if kind == Kind::Lost
            && !findings.lacks_only_values
            && let Some(damage) = &findings.damage
        {
            reason = format!("{damage}; {reason}");
        }
        if let Some(Err(why)) = &self.others
            && visit.state.voters.len() > 1
        {
            reason = format!("{reason}; the other members could not be asked: {why}");
        }
        if !keepers.is_empty() {
            reason = format!("{reason}; {}", describe_keepers(&keepers));
        }
        if !former.is_empty() {
            reason = format!("{reason}; {}", describe_former(&former));
        }
        if matches!(confirmed, Confirmed::At(_))
            && let Err(problem) = self.confirm(visit, None, report).await
        {
            reason = format!("{reason}; it cannot be withdrawn: {}", problem.reason);
        }
        Problem::new(kind, reason)
    }

    /// Withdraws the copy at `location`, whose bucket has been deleted, and returns the problem.
    async fn give_up_bucket(
        &mut self,
        visit: &Visit<'_>,
        index: usize,
        location: String,
        report: Reporter<'_, Event>,
    ) -> Problem {
        let url = self.archives[index].url.clone();
        let is_confirmed = visit.state.location(visit.closing) == Some(location.as_str());

        // After the withdrawal, only this record shows that the bucket has existed.
        let record = self.records.change(&url, visit.closing, visit.state.height);
        record.was_kept = true;
        record.inventory = None;
        record.location = Some(location);

        let mut reason = "the store says that it does not exist".to_owned();
        if is_confirmed && let Err(problem) = self.confirm(visit, None, report).await {
            reason = format!("{reason}; it cannot be withdrawn: {}", problem.reason);
        }
        Problem::new(Kind::BucketGone, reason).in_archive(&url)
    }

    /// Returns the known archives, other than `books`, that have the book.
    fn other_copies(&mut self, visit: &Visit<'_>, books: &Books) -> Vec<Arc<Books>> {
        let all = self.archives.iter_mut();
        let opened = all.filter_map(|archive| archive.open().ok().flatten());
        other_copies(opened, books, visit.content)
    }

    /// Checks and completes the copy in `books`. Returns `false` if it is another member's.
    /// `is_vouched_for` says that the member has confirmed it, and that it looks complete.
    async fn check(
        &mut self,
        visit: &Visit<'_>,
        books: &Arc<Books>,
        check: Check,
        is_vouched_for: bool,
        findings: &mut Findings,
    ) -> Result<bool, String> {
        let copier = Copier::start(visit.ledger, books, visit.closing).await;
        let copier = &copier.map_err(text)?;
        let claim = || visit.claim(books, copier.folder(), is_vouched_for);
        if !block_in_place(claim).map_err(text)? {
            return Ok(false);
        }

        if check == Check::Anchor {
            copier.update_anchor().map_err(text)?;
            return Ok(true);
        }

        match copier.verify_pages(&mut drop) {
            Ok(()) => {}
            Err(error @ (BookError::Absent | BookError::Invalid { .. })) => {
                findings.found(error);
                self.repair_pages(visit, books, copier).await?;
            }
            Err(error) => return Err(text(error)),
        }

        // The pages are worth reading even if values are lost, so they get their anchor either way.
        let mut values = Ok(());
        if visit.closing.is_forgettable {
            let may_adopt = is_vouched_for && !findings.is_damaged;
            values = self
                .check_values(books, visit, copier, may_adopt, findings)
                .await;
        }
        copier.update_anchor().map_err(text)?;
        values.map(|()| true)
    }

    /// Writes the pages from the first source that has them: its member's other archives, that
    /// member, the others, or the job's own archive of blocks. It reports no progress, because the
    /// job that runs the keeper reports to the member from another thread, however long this takes.
    async fn repair_pages(
        &mut self,
        visit: &Visit<'_>,
        books: &Books,
        copier: &Copier<'_>,
    ) -> Result<(), String> {
        let archives = self.other_copies(visit, books);
        let mut copied = copier.copy_pages(visit.ledger, &archives, &mut drop).await;
        if matches!(copied, Err(AccessError::Unproved(_)))
            && let Some(others) = self.others()
        {
            copied = copier.copy_pages(&others, &archives, &mut drop).await;
        }

        match copied {
            Ok(()) => {}
            Err(AccessError::Unproved(_)) => {
                let rebuilt = block_in_place(|| self.rebuild(visit, books));
                rebuilt.map_err(|reason| {
                    format!("no member that could be reached serves it, and {reason}")
                })?;
            }
            Err(error) => return Err(text(error)),
        }
        copier.verify_pages(&mut drop).map_err(text)
    }

    fn rebuild(&self, visit: &Visit<'_>, books: &Books) -> Result<(), String> {
        let url = &self.archives[0].url;
        let blocks = Archive::open(url, self.genesis.clone(), &self.genesis_file).map_err(text)?;
        let erased = visit.state.erasures.of(visit.closing).keys();
        let is_erased = |key: &[u8]| erased.has(key);

        let rebuilt = rebuild_book(&blocks, visit.closing, books, &is_erased, &mut |_, _| {});
        match rebuilt.map_err(text)? {
            Rebuilt::Written { .. } => Ok(()),
            Rebuilt::Unavailable { reason } => Err(reason),
        }
    }

    /// Completes the values. Only a person may accept that some are missing, so the copy may lack
    /// no more than the archive says. A stored book can lack that number, so `may_adopt`
    /// accepts a book without it as it is.
    async fn check_values(
        &mut self,
        books: &Books,
        visit: &Visit<'_>,
        copier: &Copier<'_>,
        may_adopt: bool,
        findings: &mut Findings,
    ) -> Result<(), String> {
        let folder = copier.folder();
        let accepted = block_in_place(|| books.accepted_missing(folder)).map_err(text)?;
        if accepted.is_none() && !may_adopt {
            block_in_place(|| books.accept_missing(folder, 0)).map_err(text)?;
        }

        let mut archives = self.other_copies(visit, books);
        archives.extend(self.archives[0].open().ok().flatten());
        let copy = async |members: &Ledger| {
            let missing = copier.copy_values_from(members, &archives).await?;
            Ok::<_, AccessError>(missing.map_or(0, |missing| missing.count))
        };
        let mut missing = copy(visit.ledger).await.map_err(text)?;
        let mut failure = String::new();
        if missing > accepted.unwrap_or(0) || copier.lacks_optional_value() {
            // Even without other members, this notices a value that was forgotten meanwhile.
            let others = self.others();
            let members = others.as_ref().unwrap_or(visit.ledger);
            match copy(members).await {
                Ok(count) => missing = count,
                Err(error) => failure = format!("; asking the members has failed: {error}"),
            }
        }

        let is_adopted = accepted.is_none() && may_adopt;
        if missing > accepted.unwrap_or(0) && !is_adopted {
            let reason = format!(
                "it lacks forgettable values that none of the contacted members serves: {missing} \
                 in all{failure}"
            );
            findings.found(&reason);
            findings.lacks_only_values = true;
            return Err(reason);
        }
        block_in_place(|| books.accept_missing(folder, missing)).map_err(text)
    }

    /// Confirms `location`, or withdraws the copy, unless the member has said something else since
    /// the visit began. Copying can take hours, and an operator's command must not be overruled.
    async fn confirm(
        &mut self,
        visit: &Visit<'_>,
        location: Option<String>,
        report: Reporter<'_, Event>,
    ) -> Result<(), Problem> {
        let Visit { state, closing, .. } = visit;
        let mut is_unchanged = false;
        let query = Query::Closings(Range::of(closing.prefix.clone()));
        let read = each_page(visit.ledger, query, |page| {
            is_unchanged |= page.answer.closings.iter().any(|current| {
                current.content == closing.content
                    && state.confirmation(current) == state.confirmation(closing)
            });
        })
        .await;
        read.map_err(|error| Problem::new(Kind::NotSubmitted, error))?;
        if !is_unchanged {
            return Ok(());
        }

        let submitter = &mut self.submitter;
        submitter
            .confirm(visit.ledger, closing, location.clone())
            .await?;
        let prefix = closing.prefix.clone();
        report(match location {
            Some(location) => Event::Confirmed { prefix, location },
            None => Event::Withdrawn { prefix },
        });
        Ok(())
    }
}

impl Visit<'_> {
    fn holder(&self, keeper: Option<&str>) -> Holder {
        match keeper {
            None => Holder::Nobody,
            Some(name) if name == self.member => Holder::Us,
            Some(name) if self.state.voters.contains(name) => Holder::OtherMember,
            Some(_) => Holder::FormerMember,
        }
    }

    fn inventory(&self, books: &Books, lineage: Lineage) -> Result<Inventory, BookError> {
        let prefix = &self.closing.prefix;
        block_in_place(|| books.inventory(&books.folder(self.content, prefix, lineage)?, prefix))
    }

    /// Marks the copy as the member's, and returns whether the member may count it as its own.
    fn claim(
        &self,
        books: &Books,
        folder: &Folder,
        is_vouched_for: bool,
    ) -> Result<bool, BookError> {
        let keeper = books.keeper(folder)?;
        match (self.holder(keeper.as_deref()), &keeper) {
            // All members of a test ledger confirm one copy, which therefore has no keeper.
            (Holder::Nobody, _) if is_vouched_for => return Ok(true),
            (Holder::FormerMember, Some(former)) => books.take_over(folder, former, self.member)?,
            _ => {}
        }
        Ok(books.claim(folder, self.member)? == self.member)
    }
}

fn not_checked(reason: impl ToString) -> Problem {
    Problem::new(Kind::NotChecked, reason)
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
