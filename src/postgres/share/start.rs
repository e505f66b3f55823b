//! Decides whether the stream can continue from the position on the ledger, and starts it.
//!
//! The first run and `--again` create a new slot. They set `copying` in the position until every
//! table has been compared, so other members see the result as one transaction.

use std::convert::Infallible;
use std::rc::Rc;

use consortium_tables::{Place, Position, Schema, TABLES_MAX};

use super::super::Halt;
use super::super::compare::{Listing, State};
use super::super::halt::plain;
use super::super::replication::Replication;
use super::audience::Inventory;
use super::entry::{Entries, Entry, assign_names};
use super::follow::Follower;
use super::outbox::Outbox;
use super::selection::Selection;
use super::source::{COMPARE_AGAIN, Source};
use super::{Exchange, Plan};

/// Shares the tables until the ledger or one of our connections fails.
pub(super) async fn share(plan: &Plan<'_>, exchange: &Exchange) -> Result<Infallible, Halt> {
    let source = Source::of(plan).await?;
    let (mut inventory, stored);
    if plan.is_for_audience() {
        inventory = Some(Inventory::read(plan).await?);
        stored = inventory.as_mut().and_then(|it| it.position.take());
    } else {
        (inventory, stored) = (None, Outbox::position_of(plan).await?);
    }
    let (position, written) = stored.unzip();
    let schemas = Place::Schema("").key(&plan.owner);
    let mut position = position.unwrap_or_default();
    let selection = Selection::read(&source, &plan.choice, exchange.earlier()).await?;
    if !exchange.is_choice_accepted.get() {
        let listed = match &inventory {
            Some(inventory) => inventory.list(&schemas),
            None => plan.ledger.list(schemas.clone(), State::Since(0)),
        };
        check_choice(&selection, &entries(listed, &source).await?)?;
        exchange.is_choice_accepted.set(true);
    }
    let is_own = plan.choice.publication().is_none();
    if !is_own && !plan.is_again.get() && !source.bindings().await?.is_empty() {
        return Err(Halt::stop(
            "this audience was shared with --where or --columns before, which --publication does \
             not apply",
            "shared data cannot be taken back, so check the publication's own filters and column \
             lists, and then add --again",
        ));
    }
    position.inserts &= is_own;
    let is_new = plan.is_again.get() || !continues(plan, &source, &position).await?;
    if is_new {
        position.source.clone_from(&source.identity);
        position.lsn = 0;
        position.unfinished = None;
        position.copying = true;
        position.inserts = is_own;
    }
    let is_copying = position.copying;
    let mut outbox = Outbox::claim(plan, position, written, inventory, &exchange.backlog).await?;
    exchange.is_slot_disposable.set(is_copying);
    if is_own {
        source.create_publications().await?;
    } else if source.publication_of(&plan.choice) != source.slot {
        source.drop_publications().await?;
    }
    if is_new {
        source.drop_slot().await?;
        plan.report
            .note("the copy will start when the server's open transactions have finished");
        let mut connection = Replication::open(&plan.address).await?;
        outbox.position.lsn = connection.make_slot(&source.slot).await?;
        outbox.send().await?;
        outbox.drain().await?;
    }
    plan.is_again.set(false);
    if outbox.position.is_open() {
        outbox.delete_unfinished_row().await?;
    }
    let mut entries = entries(outbox.list(schemas).await?, &source).await?;
    // Bind the tables of earlier releases now, so that the changes that are waiting in the slot are
    // shared as the transactions that they were.
    let names = assign_names(&selection.tables, &entries);
    for (table, name) in selection.tables.iter().zip(names) {
        if let Some(entry) = entries
            .get_mut(&name)
            .filter(|it| it.origin.name.is_empty())
        {
            entry.bind(table, &source.identity);
        }
    }
    let selection = Rc::new(selection);
    let mut follower = Follower::new(plan, &source, exchange, outbox, entries, selection).await?;
    let Err(halt) = follower.follow().await;
    if let Halt::Stop(..) = halt {
        // The operations that were already sent are valid, so let them finish before we exit.
        let _shared_later = follower.outbox.drain().await;
    }
    Err(halt)
}

/// Reads the member's tables from a listing of their schemas.
pub(super) async fn entries(mut listed: Listing, source: &Source) -> Result<Entries, Halt> {
    let mut entries = Entries::new();
    while let Some((name, json)) = listed.next().await? {
        let entry = Schema::read(&json).map(|schema| Entry::new(schema, &source.identity));
        entries.extend(entry.ok().map(|entry| (name, entry)));
    }
    Ok(entries)
}

/// Returns the publications that the stream reads at `position`.
pub(super) fn publications(plan: &Plan<'_>, source: &Source, position: &Position) -> Vec<String> {
    let inserts = position.inserts.then(|| source.inserts_publication());
    let main = source.publication_of(&plan.choice).to_owned();
    [main].into_iter().chain(inserts).collect()
}

/// Returns whether the slot can continue from `position`. If not, and the position is that of a
/// finished copy, this fails, because the operator should know that changes were lost.
async fn continues(plan: &Plan<'_>, source: &Source, position: &Position) -> Result<bool, Halt> {
    if !position.source.is_empty() && position.source != source.identity {
        let what = "this member's tables were shared from another database, or from this one \
            before a restore";
        let next =
            format!("a member can share only one database. To switch to this one, {COMPARE_AGAIN}");
        return Err(Halt::stop(what, next));
    }
    let publications = publications(plan, source, position);
    let can_stream = position.lsn > 0 && source.can_stream(position.lsn, &publications).await?;
    if can_stream || position.lsn == 0 || position.copying {
        return Ok(can_stream);
    }
    Err(Halt::stop(
        "the changes since the last shared transaction are no longer available: the slot or the \
         publication was dropped, the slot exceeded its WAL limit, or the database was restored",
        COMPARE_AGAIN,
    ))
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
            .filter(|it| is_unbound || is_new(it));
        if let (Some(flaw), Some(_)) = (&table.flaw, selector) {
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
        .filter(|it| it.flaw.is_none())
        .count();
    if count > TABLES_MAX {
        let what = format!("{count} tables are selected, but a member can share {TABLES_MAX}");
        return Err(Halt::stop(what, "select fewer with --tables or --schema"));
    }
    Ok(())
}
