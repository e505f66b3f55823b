//! The source that reads the changed rows of shared tables.
//!
//! A row's event needs its version number, which the feed of changes lacks, so this reads the
//! ledger's events itself. Like the feed, it reads all of them, so that no member can omit one.
//! The position advances by whole transactions.

use consortium_api::{self as api, Chosen, ProblemCode};
use consortium_blocks::time;
use consortium_client::AskError;
use consortium_committee::Height;
use consortium_crypto::SecretKey;
use consortium_records::{Operation, Query, TABLES, Transaction};
use consortium_tables::{EventOrder, OpenedPart, Part, RowEvents, Stamp, space_of};
use serde_json::json;

use crate::Plan;
use crate::audiences::Audiences;
use crate::event::{Event, end_of_gap};
use crate::source::{Outlet, Step};

struct Rows<'a> {
    plan: &'a Plan<'a>,
    audiences: Audiences<'a>,
    outlet: Outlet<'a>,
    /// The highest rank that the events of the current transaction have taken.
    ranks_used: u64,
}

pub(crate) async fn read<'a>(plan: &'a Plan<'a>, from: u64, outlet: Outlet<'a>) -> ! {
    let mut rows = Rows {
        plan,
        audiences: Audiences::new(plan),
        outlet,
        ranks_used: 0,
    };
    let reader = plan.reader.as_ref().map(SecretKey::public);
    let open = |from| plan.members.events_for(reader, from, plan.trust);
    let mut tail = open(from);

    loop {
        let sequence = tail.position();
        match tail.step().await {
            Ok(Chosen::Event(event)) => rows.send_transaction(&event).await,
            Ok(Chosen::Passed { .. }) => {
                let error = AskError::Malformed("an event was left out".into());
                rows.outlet.pause(&error).await;
                tail = open(sequence);
            }
            Err(error) if is_pruned(&error) => match rows.skip_pruned(sequence).await {
                Some(next) => tail = open(next),
                None => rows.outlet.pause(&error).await,
            },
            Err(error) => rows.outlet.pause(&error).await,
        }
    }
}

fn is_pruned(error: &AskError) -> bool {
    matches!(error, AskError::Problem(problem) if problem.code == ProblemCode::Pruned)
}

impl Rows<'_> {
    async fn send_transaction(&mut self, event: &api::Event) {
        match Part::operation_of(event) {
            Some(Operation::Transact(transaction)) => self.send_parts(event, &transaction).await,
            // The operation may have changed the readers of a space.
            Some(_) => self.audiences.expire(),
            None => {}
        }

        let next = event.sequence + 1;
        self.outlet.send(Step::Passed(next.into())).await;
    }

    async fn send_parts(&mut self, event: &api::Event, transaction: &Transaction) {
        let prefix = &self.plan.prefix;
        let is_wanted = |owner: &str| {
            let space = space_of(owner);
            space.as_bytes().starts_with(prefix) || prefix.starts_with(space.as_bytes())
        };

        let plain = Part::of_transaction(transaction, &event.result.value, is_wanted);
        let opened = loop {
            match self.audiences.open(event, transaction, is_wanted).await {
                Ok(opened) => break opened,
                Err(error) => self.outlet.pause(&error).await,
            }
        };

        self.ranks_used = 0;
        for (owner, part) in &plain {
            self.send_part(event, owner, part).await;
        }
        for (owner, OpenedPart { part, is_whole }) in &opened {
            self.send_part(event, owner, part).await;
            if !is_whole {
                let sequence = event.sequence;
                self.ranks_used += 1;
                let order = EventOrder {
                    time_us: Stamp::of(event).time_us,
                    transaction: sequence,
                    rank: self.ranks_used,
                };

                let height = event.height;
                let reload = self.reload(&space_of(owner), "unreadable", sequence, height, order);
                self.outlet.send(Step::Event(reload, sequence.into())).await;
            }
        }
    }

    async fn send_part(&mut self, event: &api::Event, owner: &str, part: &Part) {
        let plan = self.plan;
        let audiences = &self.audiences;
        let read = |query| audiences.version(query, event.height);
        let ranks_used = self.ranks_used;
        let mut events = RowEvents::new(event, owner, part, &plan.prefix, plan.trust, ranks_used);
        self.ranks_used += part.changes.len() as u64;
        let position = event.sequence.into();

        loop {
            match events.next(&read).await {
                Ok(Some(row)) => {
                    let step = Step::Event(Event::of_row(plan, row), position);
                    self.outlet.send(step).await;
                }
                Ok(None) => return,
                Err(error) => self.outlet.pause(&error).await,
            }
        }
    }

    /// Reports that the transaction `sequence` was pruned. Returns the sequence number at which to
    /// continue, or `None` if the members have shown no later state.
    async fn skip_pruned(&mut self, sequence: u64) -> Option<u64> {
        let plan = self.plan;
        let any = plan
            .members
            .query(Query::Get(TABLES.into(), None), plan.trust);

        let page = any.await.ok().filter(|page| page.sequence > sequence)?;

        let prefix = String::from_utf8_lossy(&plan.prefix);
        let order = end_of_gap(page.sequence, page.time_us);
        let reload = self.reload(&prefix, "pruned", sequence, page.height, order);

        self.audiences.expire();
        self.outlet.send(Step::Gap(sequence)).await;
        let step = Step::Event(reload, page.sequence.into());
        self.outlet.send(step).await;
        Some(page.sequence)
    }

    fn reload(
        &self,
        key: &str,
        cause: &str,
        sequence: u64,
        height: Height,
        order: EventOrder,
    ) -> Event {
        let data = json!({
            "kind": "reload",
            "key": key,
            "cause": cause,
            "sequence": sequence,
            "height": height,
            "time": time::write(order.time_us),
        });
        Event::of_reload(self.plan.trust, order, data)
    }
}
