//! The buying side of an order book.

use std::{collections::BTreeMap, error::Error};

use consortium::{Context, StateMachine};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub struct OrderBook {
    bids: BTreeMap<u64, Bid>,
    last_id: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bid {
    pub owner: String,
    pub price: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Operation {
    Bid { price: u64 },
    Cancel { id: u64 },
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub enum Rejection {
    Anonymous,
    Full,
    NotYours,
}

impl StateMachine for OrderBook {
    const NAME: &str = "order-book";
    type Operation = Operation;
    type Reply = u64; // the id of the bid
    type Error = Rejection;
    type Query = (); // asks for the best bid
    type Answer = Option<Bid>;

    fn apply(&mut self, operation: Operation, context: &Context) -> Result<u64, Rejection> {
        let owner = context.signer().name().ok_or(Rejection::Anonymous)?;
        match operation {
            Operation::Bid { .. } if self.bids.len() >= 10_000 => Err(Rejection::Full),
            Operation::Bid { price } => {
                self.last_id += 1;
                self.bids.insert(self.last_id, Bid { owner, price });
                Ok(self.last_id)
            }
            Operation::Cancel { id } => {
                if self.bids.get(&id).is_none_or(|bid| bid.owner != owner) {
                    return Err(Rejection::NotYours);
                }
                self.bids.remove(&id);
                Ok(id)
            }
        }
    }

    fn query(&self, (): ()) -> Option<Bid> {
        self.bids.values().max_by_key(|bid| bid.price).cloned()
    }

    fn snapshot(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all keys are numbers")
    }

    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn Error + Send + Sync>> {
        Ok(serde_json::from_slice(snapshot)?)
    }
}

consortium::register!(OrderBook);
