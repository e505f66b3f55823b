//! Reloads the replicated tables from one certified ledger state. Such a reload is called a *fill*.
//!
//! A fill is needed if `apply` starts late or the events that it needs have been pruned. The fill
//! runs in one database transaction, so readers see the old rows until it is complete.
//!
//! A large transaction in a member's database reaches the ledger in several parts. If the certified
//! state contains only some of the parts, that member's rows are buffered until the last part
//! arrives.

use std::mem;

use consortium_application::records::{Entry, LIMIT_MAX, Next, Query, Range, TABLES};
use consortium_tables::{Part, Place, Position, Stamp, space_of};
use tokio_postgres::types::Type;

use super::super::Halt;
use super::batch::TIME;
use super::strays::Tables;
use super::watch::positions;
use super::writer::Writer;
use super::{FILL_AGAIN, Plan, recent, stop_at};

/// The member whose entries are currently being read.
struct Filled {
    owner: String,
    part: Part,
    position: Option<Position>,
}

pub(super) async fn fill(plan: &Plan<'_>, writer: &mut Writer<'_>) -> Result<(), Halt> {
    let (ledger, report) = (&plan.ledger, plan.report);
    let rows = positions(plan, 0)
        .await?
        .into_iter()
        .map(|(_, it)| it.totals.held);
    let (rows, mut done) = (rows.fold(0, u64::saturating_add), 0);
    let all = Query::List(Range::of(TABLES), None).limited(LIMIT_MAX);
    let mut page = recent::page(plan, &all, writer.next, plan.is_again.get()).await?;
    let (height, time_us, signer) = (page.height.0, page.time_us, String::new());
    let (at, sequence) = (
        Stamp {
            height,
            time_us,
            signer,
        },
        page.sequence,
    );

    report.begin("fill", rows);
    let mut filled: Option<Filled> = None;
    let mut shared = Tables::new();
    loop {
        for entry in mem::take(&mut page.answer.entries) {
            let Some((owner, place)) = Place::of(&entry.key) else {
                continue;
            };
            if let Some(before) = filled.take_if(|it| it.owner != owner) {
                before.end(writer, &at).await?;
            }
            if !plan.excepted.contains(owner) {
                if filled.is_none() && plan.has_history {
                    note_gap(writer, owner, &at).await?;
                }
                let tables = shared.entry(owner.into()).or_default();
                if let Place::Schema(table) = place {
                    tables.insert(table.into());
                }
                done += u64::from(matches!(place, Place::Row(..)));
                Filled::add(&mut filled, (owner, &entry), writer).await?;
            }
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
    writer.next = sequence;
    writer.commit().await
}

impl Filled {
    async fn add(
        filled: &mut Option<Self>,
        (owner, entry): (&str, &Entry),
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
        let added = filled.part.add_entry(entry);
        added.map_err(|why| stop_at(owner, why, FILL_AGAIN))?;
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

/// Skips the keys of members that `--except` excludes. If the next page of results would start
/// among such a member's keys, this moves the start past them.
fn skip_excepted(plan: &Plan<'_>, next: &mut Option<Next>) {
    let Some(Next::Key(key)) = next else {
        return;
    };
    let mut spaces = plan.excepted.iter().map(|owner| space_of(owner));
    if let Some(space) = spaces.find(|space| key.starts_with(space.as_bytes())) {
        // `0` is the character that follows `/`.
        *key = format!("{}0", space.trim_end_matches('/')).into();
    }
}

/// Records that row versions are missing from the history of the tables of `owner`. The gap reaches
/// from the last stored version to the ledger state `at`.
async fn note_gap(writer: &mut Writer<'_>, owner: &str, at: &Stamp) -> Result<(), Halt> {
    let note = format!(
        "INSERT INTO consortium.gaps
        SELECT $3, int8range(least(coalesce(max(height), 0), $1), $1),
            tstzrange(least(coalesce(max(time), '-infinity'), {TIME} $2), {TIME} $2)
        FROM consortium.history WHERE owner = $3 ON CONFLICT DO NOTHING"
    );
    let (height, time_us) = (at.height.cast_signed(), at.time_us.cast_signed());
    let values = [
        (&height as _, Type::INT8),
        (&time_us as _, Type::INT8),
        (&owner as _, Type::TEXT),
    ];
    writer.begun().await?.execute_typed(&note, &values).await?;
    Ok(())
}
