//! Decides whether the stream can continue from the position on the ledger, and starts it.
//!
//! The first run, `--again` and most failovers create a new slot. They set `copying` in the
//! position until every table has been compared, so readers see the result as one transaction.

use std::cell::RefCell;
use std::rc::Rc;

use consortium_tables::{Place, Position, Schema, TABLES_MAX};

use super::super::Halt;
use super::super::compare::{Listing, State};
use super::super::halt::plain;
use super::super::replication::Replication;
use super::allowlist::Allowlist;
use super::audience::Inventory;
use super::entry::{Entries, Entry};
use super::follow::Follower;
use super::outbox::Outbox;
use super::recovery::{Descent, Discontinuity, Recovery, changed_lsn, decide};
use super::restriction::Bindings;
use super::selection::{Earlier, Selection};
use super::source::{COMPARE_AGAIN, SourceSession};
use super::{Exchange, Plan, leftovers, migrate, visibility, widening, witness};

/// Shares the tables until the ledger or one of our connections fails.
pub(super) async fn share(
    plan: &Plan<'_>,
    source: SourceSession,
    exchange: &Exchange,
) -> Result<!, Halt> {
    let mut inventory = if plan.is_for_audience() {
        Some(Inventory::read(plan).await?)
    } else {
        None
    };
    let stored = match &mut inventory {
        Some(inventory) => inventory.position.take(),
        None => Outbox::position_of(plan).await?,
    };
    let (position, written) = stored.unzip();
    let mut position = position.unwrap_or_default();
    let is_own = plan.choice.publication().is_none();
    position.inserts = is_own;

    let descent = source.descent(&position.source).await?;
    let recovery = if plan.is_again.get() {
        Recovery::Compare
    } else {
        recovery(plan, &source, &position, descent).await?
    };
    let is_failover = matches!(descent, Descent::Branched { .. }) && !plan.is_again.get();

    // A standby has the same OIDs and column numbers as its primary had.
    let identity = if is_failover {
        position.source.clone()
    } else {
        source.identity.clone()
    };
    let schemas = Place::Schema("").key(&plan.owner);
    let listed = match &inventory {
        Some(inventory) => inventory.list(&schemas),
        None => plan.ledger.list(schemas.clone(), State::Since(0)),
    };
    let shared = entries(listed, &identity).await?;
    let selection = select(
        plan, &source, exchange, &shared, &identity, &position, descent,
    )
    .await?;

    let is_new = recovery == Recovery::Compare;
    if is_failover {
        plan.report.note(if is_new {
            "the database has failed over without its replication slot, so all tables will be \
             compared"
        } else {
            "the database has failed over, and the stream continues from its copy of the slot"
        });
    }

    if is_failover || is_new {
        position.witness = None;
    }
    position.source.clone_from(&source.identity);
    position.postgres = Some(source.version.unsigned_abs());
    position.idle_since = Some(if plan.is_again.get() {
        0
    } else {
        changed_lsn(&position)
    });
    match recovery {
        Recovery::Stream { lsn } => position.lsn = lsn,
        Recovery::Compare => {
            position.lsn = 0;
            position.unfinished = None;
            position.copying = true;
        }
    }

    let is_copying = position.copying;
    let mut outbox = Outbox::claim(plan, position, written, inventory, &exchange.backlog).await?;
    exchange.is_slot_disposable.set(is_copying);

    if is_own {
        source.create_publications(&selection.bindings).await?;
    } else if source.publication_of(&plan.choice) != source.slot {
        source.drop_publications().await?;
    }

    if is_new {
        source.drop_slot().await?;
        plan.report
            .note("the copy will start when the server's open transactions have finished");
        let mut connection = Replication::open(&source.client.address).await?;
        outbox.position.lsn = connection.make_slot(&source.slot).await?;
        visibility::await_standbys(&source, outbox.position.lsn, plan.report).await?;
        outbox.send().await?;
        outbox.drain().await?;
    }
    plan.is_again.set(false);

    if outbox.position.is_open() {
        outbox.delete_unfinished_row().await?;
    }

    let mut entries = entries(outbox.list(schemas).await?, &identity).await?;
    for (name, entry) in &mut entries {
        if is_failover && entry.origin.source == identity {
            entry.origin.source.clone_from(&source.identity);
            outbox.set_schema(name, &entry.stored()).await?;
        }
    }

    let selection = exchange
        .arrivals
        .screen(plan, &source, Rc::new(selection), &entries);
    let selection = selection.await?;
    let mut follower = Follower::new(plan, &source, exchange, outbox, entries, selection).await?;

    let Err(halt) = follower.follow().await;
    if let Halt::Stop(..) = halt {
        // The operations that were already sent are valid, so let them finish before we exit.
        let _shared_later = follower.outbox.drain().await;
    }
    Err(halt)
}

async fn recovery(
    plan: &Plan<'_>,
    source: &SourceSession,
    position: &Position,
    descent: Descent,
) -> Result<Recovery, Halt> {
    let publications = publications(plan, source, position);
    let recovery = decide(position, descent, source.slot_state(&publications).await?)?;

    if let (Descent::Same { .. }, Recovery::Stream { .. }) = (descent, recovery) {
        let is_intact = witness::is_intact(source, position, &publications).await;
        if !is_intact.map_err(|halt| halt.or_next(COMPARE_AGAIN))? {
            return Err(Discontinuity::LostChanges.into());
        }
    }
    Ok(recovery)
}

/// Reads the member's tables from a listing of their schemas. They stay bound to their source
/// tables if these are in the database `identity`.
pub(super) async fn entries(mut listed: Listing, identity: &str) -> Result<Entries, Halt> {
    let mut entries = Entries::new();
    while let Some((name, json)) = listed.next().await? {
        let entry = Schema::read(&json).map(|schema| Entry::new(schema, identity));
        entries.extend(entry.ok().map(|entry| (name, entry)));
    }
    Ok(entries)
}

/// Returns the publications that the stream reads at `position`.
pub(super) fn publications(
    plan: &Plan<'_>,
    source: &SourceSession,
    position: &Position,
) -> Vec<String> {
    let inserts = position.inserts.then(|| source.inserts_publication());
    let main = source.publication_of(&plan.choice).to_owned();
    [main].into_iter().chain(inserts).collect()
}

/// Reads the chosen tables. Fails if they cannot be shared, or if they add hidden data to `shared`
/// without the operator's confirmation. `identity` is that with which `shared` was read.
async fn select(
    plan: &Plan<'_>,
    source: &SourceSession,
    exchange: &Exchange,
    shared: &Entries,
    identity: &str,
    position: &Position,
    descent: Descent,
) -> Result<Selection, Halt> {
    // A dump contains the bindings, but does not preserve the numbers in them.
    let is_foreign = descent == Descent::Unrelated && !position.source.is_empty();
    let bindings = if is_foreign {
        Bindings::new()
    } else {
        source.bindings().await?
    };

    let is_first = !exchange.is_choice_accepted.get();
    let is_proposed = is_first || is_foreign;

    // A first run may have been interrupted before it had shared any table.
    let is_first_run = shared.is_empty() && (position.source.is_empty() || position.copying);
    let proposed = RefCell::new(Allowlist::at_start(plan, shared, identity, is_first_run));
    let selection = if is_proposed {
        Selection::read(
            source,
            &plan.choice,
            Earlier::Proposed(&bindings),
            &proposed,
        )
        .await?
    } else {
        Selection::read(source, &plan.choice, Earlier::Stored, &exchange.allowlist).await?
    };

    let mut unchanged = Vec::new();
    if is_foreign {
        unchanged = migrate::unchanged_tables(plan, &selection, shared).await?;
    }
    let mut additions =
        widening::of_own_tables(&selection, shared, plan.choice.publication(), &unchanged);
    if is_first {
        check_choice(&selection, shared)?;
        additions.extend(widening::of_restored_tables(&selection, shared, identity));
        let audiences = leftovers::audiences(&plan.ledger, &plan.owner).await?;
        let new = widening::of_new_tables(plan, source, &selection, shared, &audiences).await?;
        additions.extend(new.into_values());
        for note in leftovers::notes(source, &plan.owner, Some(&audiences)).await? {
            plan.report.note(&note);
        }
    }

    if !exchange.is_widening.get() {
        let readers = Vec::from_iter(plan.readers.iter().map(ToString::to_string)).join(", ");
        let readers = if readers.is_empty() {
            "all members"
        } else {
            &readers
        };
        widening::confirm(&additions, readers, position.run, &plan.widening_codes)?;
        exchange.is_widening.set(!additions.is_empty());
    }

    if plan.choice.publication().is_none() {
        selection.store_bindings(source).await?;
    }
    if is_proposed {
        exchange
            .allowlist
            .replace(proposed.into_inner().after_start());
    }
    if is_first {
        exchange.arrivals.on_start(&selection);
    }
    exchange.is_choice_accepted.set(true);
    Ok(selection)
}

/// Fails if the command line names something that cannot be shared. A table that has been shared
/// before is exempt, so that a restart with the same arguments works after the table was dropped.
fn check_choice(selection: &Selection, entries: &Entries) -> Result<(), Halt> {
    let is_new = |name: &&String| {
        let mut selectors = entries.values().map(|entry| &entry.origin.selector);
        selectors.all(|selector| selector.as_ref() != Some(name))
    };
    if let Some(name) = selection.missing.iter().find(is_new) {
        let name = plain(name);
        return Err(Halt::stop(
            format!("this database has no table {name} that can be shared"),
            "write the name as you would in psql. Views, copies of other members' tables and \
             partitions of a table that is also shared cannot be shared",
        ));
    }

    for table in &selection.tables {
        let is_unbound = selection.is_unbound(table);
        let selector = table
            .selector
            .as_ref()
            .filter(|selector| is_unbound || is_new(selector));
        if selector.is_some()
            && let Some(flaw) = &table.flaw
        {
            let what = format!("cannot share {}: {}", table.target(), flaw.what);
            return Err(Halt::stop(plain(&what), &flaw.next));
        }
    }

    if !entries.is_empty() {
        return Ok(());
    }

    if let Some(name) = selection.missing_schemas.first() {
        let what = format!("this database has no schema {}", plain(name));
        return Err(Halt::stop(what, "write the name as \\dn in psql prints it"));
    }

    let count = selection
        .tables
        .iter()
        .filter(|table| table.flaw.is_none())
        .count();
    if count > TABLES_MAX {
        let what = format!("{count} tables are selected, but a member can share {TABLES_MAX}");
        return Err(Halt::stop(what, "select fewer with --tables or --schema"));
    }
    Ok(())
}
