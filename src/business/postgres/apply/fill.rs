//! Reloads the replicated tables from one certified ledger state. Such a reload is called a *fill*.
//!
//! A fill is needed if `apply` starts late or the events that it needs have been pruned. The fill
//! runs in one database transaction, so readers see the old rows until it is complete.
//!
//! A large transaction in a member's database reaches the ledger in several parts. If the certified
//! state contains only some of the parts, that member's rows are buffered until the last part
//! arrives.

use std::mem;

use consortium_records::unstable::{TOTALS, is_total_key};
use consortium_records::{Entry, LIMIT_MAX, Next, Query, Range, TABLES};
use consortium_tables::{Part, Place, Position, Stamp, owner_of, space_of};

use super::reads::stamp_of;
use super::strays::Tables;
use super::watch::positions;
use super::writer::Writer;
use super::{Plan, history, recent};
use crate::Halt;

/// The member whose entries are currently being read.
struct Filled {
    owner: String,
    part: Part,
    position: Option<Position>,
}

pub(super) async fn fill(plan: &Plan<'_>, writer: &mut Writer<'_>) -> Result<(), Halt> {
    let ledger = &plan.ledger;
    let report = plan.report;
    let rows = positions(plan, 0)
        .await?
        .into_iter()
        .map(|(_, position)| position.totals.held)
        .fold(0, u64::saturating_add);

    let all = Query::List(Range::of(TABLES), None).limited(LIMIT_MAX);
    let mut page = recent::page(plan, &all, writer.next, plan.is_again.get()).await?;
    let sequence = page.sequence;
    let at = stamp_of(&page);

    history::set_aside_lost(writer.begun().await?, plan).await?;

    report.begin("fill", rows);
    let mut done = 0;
    let mut filled: Option<Filled> = None;
    let mut shared = Tables::new();
    loop {
        for entry in mem::take(&mut page.answer.entries) {
            let Some(owner) = owner_of(&entry.key) else {
                continue;
            };

            if let Some(before) = filled.take_if(|filled| filled.owner != owner) {
                before.end(writer, &at).await?;
            }
            if plan.excepted.contains(owner) {
                continue;
            }

            if filled.is_none() && plan.has_history {
                history::record_gap(writer.begun().await?, plan, owner, &at).await?;
            }

            let tables = shared.entry(owner.into()).or_default();
            match Place::of(&entry.key) {
                Some((_, Place::Schema(table))) => _ = tables.insert(table.into()),
                Some((_, Place::Row(..))) => done += 1,
                Some((_, Place::Position)) => {
                    if let Some(version) = &entry.version {
                        writer.source(owner).hear(version.time_us);
                    }
                }
                None => {}
            }
            Filled::add(&mut filled, owner, &entry, writer).await?;
        }

        if let Some(Filled { owner, part, .. }) = &mut filled {
            writer.put_aside(owner, mem::take(part)).await?;
        }
        report.advance(done);

        skip_excepted(plan, &mut page.answer.next);
        match ledger.members.next_page(&page, &ledger.rules).await? {
            Some(next) => page = next,
            None => break,
        }
    }
    report.end();

    if let Some(last) = filled {
        last.end(writer, &at).await?;
    }
    writer.drop_strays(&shared).await?;

    // Other commits are repeated if the server loses them in a crash, but `--again` would not be.
    let durably = "SET LOCAL synchronous_commit = local";
    writer.begun().await?.batch_execute(durably).await?;

    writer.next = sequence;
    writer.expire_audiences();
    writer.commit().await
}

impl Filled {
    async fn add(
        filled: &mut Option<Self>,
        owner: &str,
        entry: &Entry,
        writer: &mut Writer<'_>,
    ) -> Result<(), Halt> {
        if filled.is_none() {
            writer.begin_fill(owner).await?;
        }

        let filled = filled.get_or_insert_with(|| Self {
            owner: owner.into(),
            part: Part::default(),
            position: None,
        });

        filled.part.add_entry(entry);
        filled.position = filled.part.position.take().or(filled.position.take());
        Ok(())
    }

    async fn end(mut self, writer: &mut Writer<'_>, at: &Stamp) -> Result<(), Halt> {
        self.part.position = self.position;
        if self.part.position.as_ref().is_some_and(Position::is_open) {
            writer.put_aside(&self.owner, self.part).await
        } else {
            writer.finish(&self.owner, self.part, at).await
        }
    }
}

/// Skips the totals, and the keys of members that `--except` excludes. If the next page of results
/// would start among such keys, this moves the start past them.
fn skip_excepted(plan: &Plan<'_>, next: &mut Option<Next>) {
    let Some(Next::Key(key)) = next else {
        return;
    };

    // There can be millions of totals, and `-` is the character that follows `,`.
    if is_total_key(key) {
        *key = format!("{}-", TOTALS.trim_end_matches(',')).into();
    }

    let mut spaces = plan.excepted.iter().map(|owner| space_of(owner));
    if let Some(space) = spaces.find(|space| key.starts_with(space.as_bytes())) {
        // `0` is the character that follows `/`.
        *key = format!("{}0", space.trim_end_matches('/')).into();
    }
}
