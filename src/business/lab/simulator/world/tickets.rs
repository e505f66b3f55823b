//! Writes public records with next numbers at the same time, and checks the numbers that they get.

use std::collections::{BTreeMap, BTreeSet};

use consortium_client::Bytes;
use consortium_client::entries::{Change, Entries};
use consortium_client::feed::Position;
use futures_util::future::join_all;
use serde_json::{Value, json};

use super::World;
use super::copies::CATCH_UP_TIME;
use crate::Result;
use crate::findings::Symptom;
use crate::model::bills::TICKETS;
use crate::plan::Company;

impl World {
    /// Has each of `companies` write two tickets and repeat them. Their numbers must be
    /// consecutive, new, and the same for a retry, a reader and a follower.
    pub(super) async fn write_tickets(&mut self, companies: &[Company]) -> Result<()> {
        let reader = self.new_client(Company::Alice)?;
        let Ok(position) = reader.list(TICKETS).await.map(|all| all.position()) else {
            return Ok(());
        };

        let mut requests = Vec::new();
        for company in companies {
            let entries = self.new_client(*company)?;
            for _ in 0..2 {
                self.ids += 1;
                requests.push((entries.clone(), format!("ticket-{}", self.ids)));
            }
        }
        let write = |(entries, id): &(Entries, String)| {
            let write = entries.write_json(TICKETS, &json!({"text": id}));
            write.with_id(id).into_future()
        };
        let first = join_all(requests.iter().map(write)).await;
        let repeated = join_all(requests.iter().map(write)).await;

        let mut tickets = BTreeMap::new();
        for (((_, id), first), repeated) in requests.iter().zip(first).zip(repeated) {
            // A company may be unable to write now, and a write in doubt may take a number later.
            let (Ok(first), Ok(repeated)) = (first, repeated) else {
                return Ok(());
            };
            if first.keys != repeated.keys {
                self.report_bills(Symptom::ExecutedTwice, &format!("{id} has two keys"));
            }
            tickets.extend(first.keys.into_iter().map(|key| (key, id)));
        }

        let followed = follow(&reader, position, tickets.len());
        let followed = tokio::time::timeout(CATCH_UP_TIME, followed).await;
        let followed = followed.unwrap_or_else(|_| Ok(BTreeMap::new()))?;

        let mut numbers = BTreeSet::new();
        for (key, id) in &tickets {
            let number: u64 = str::from_utf8(&key[TICKETS.len()..])?.parse()?;
            numbers.insert(number);

            let expected = json!({"number": number, "text": id});
            let read = reader.read(key).await?;
            for value in [read.value()?, followed.get(key)] {
                let found: Option<Value> = value.and_then(|json| serde_json::from_slice(json).ok());
                if found.as_ref() != Some(&expected) {
                    let detail = format!("{expected} is read or followed as {found:?}");
                    self.report_bills(Symptom::WrongFigure, &detail);
                }
            }
        }

        let lowest = numbers.first().copied().unwrap_or(0);
        let consecutive = BTreeSet::from_iter((lowest..).take(requests.len()));
        if numbers != consecutive || lowest <= self.model.bills.highest_ticket {
            let detail = format!("the new tickets have the numbers {numbers:?}");
            self.report_bills(Symptom::WrongFigure, &detail);
        }
        self.model.bills.highest_ticket = numbers.last().copied().unwrap_or(0);
        Ok(())
    }
}

/// Returns the next `count` tickets that a follower gets after `position`.
async fn follow(
    entries: &Entries,
    position: Position,
    count: usize,
) -> Result<BTreeMap<Bytes, Bytes>> {
    let mut follower = entries.follow(TICKETS, position)?;
    let mut tickets = BTreeMap::new();
    while tickets.len() < count {
        if let Change::Entry(entry) = follower.next().await?
            && let Some(value) = entry.value()?
        {
            tickets.insert(entry.key.clone(), value.clone());
        }
    }
    Ok(tickets)
}
