//! Three state machines with typical bugs, and what the simulator says about each.
//!
//! Run it with `cargo run --example faulty`. `docs/use/simulate.md` shows a correct one.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::time::{SystemTime, UNIX_EPOCH};

use consortium::simulator::{Rng, Test};
use consortium::{Context, StateMachine};

type Restored<M> = Result<M, Box<dyn Error + Send + Sync>>;

/// Counts a vote, and replies with the winner so far.
#[derive(Default)]
struct Poll {
    votes: HashMap<String, u64>,
}

impl StateMachine for Poll {
    const NAME: &'static str = "poll";
    type Operation = String;
    type Reply = Option<String>;
    type Error = ();
    type Query = ();
    type Answer = usize;

    fn apply(&mut self, name: String, _: &Context<'_>) -> Result<Option<String>, ()> {
        *self.votes.entry(name).or_default() += 1;

        // Bug: the order of the map decides a tie, and each member has another order.
        let winner = self.votes.iter().max_by_key(|(_, votes)| **votes);
        Ok(winner.map(|(name, _)| name.clone()))
    }

    fn query(&self, (): ()) -> usize {
        self.votes.len()
    }

    fn snapshot(&self) -> Vec<u8> {
        let sorted = BTreeMap::from_iter(&self.votes);
        serde_json::to_vec(&sorted).expect("a map with text keys is JSON")
    }

    fn restore(snapshot: &[u8]) -> Restored<Self> {
        let votes = serde_json::from_slice(snapshot)?;
        Ok(Self { votes })
    }
}

/// Remembers who visited last, and when.
#[derive(Default)]
struct GuestBook {
    last: (String, u64),
}

impl StateMachine for GuestBook {
    const NAME: &'static str = "guest-book";
    type Operation = String;
    type Reply = ();
    type Error = ();
    type Query = ();
    type Answer = String;

    fn apply(&mut self, name: String, _: &Context<'_>) -> Result<(), ()> {
        // Bug: each member has its own clock. `Context::timestamp_us` is the same on all of them.
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        self.last = (name, now.unwrap_or_default().as_secs());
        Ok(())
    }

    fn query(&self, (): ()) -> String {
        self.last.0.clone()
    }

    fn snapshot(&self) -> Vec<u8> {
        serde_json::to_vec(&self.last).expect("a pair is JSON")
    }

    fn restore(snapshot: &[u8]) -> Restored<Self> {
        let last = serde_json::from_slice(snapshot)?;
        Ok(Self { last })
    }
}

/// Assigns consecutive ticket numbers to customers.
#[derive(Default)]
struct Tickets {
    holder: String,
    issued: u64,
}

impl StateMachine for Tickets {
    const NAME: &'static str = "tickets";
    type Operation = String;
    type Reply = u64;
    type Error = ();
    type Query = ();
    type Answer = String;

    fn apply(&mut self, name: String, _: &Context<'_>) -> Result<u64, ()> {
        self.holder = name;
        self.issued += 1;
        Ok(self.issued)
    }

    fn query(&self, (): ()) -> String {
        self.holder.clone()
    }

    // Bug: `issued` is missing, so a member that restarts counts from 0 again.
    fn snapshot(&self) -> Vec<u8> {
        self.holder.clone().into_bytes()
    }

    fn restore(snapshot: &[u8]) -> Restored<Self> {
        let holder = String::from_utf8(snapshot.to_vec())?;
        Ok(Self { holder, issued: 0 })
    }
}

fn name(rng: &mut Rng) -> String {
    rng.pick(&["ada", "bea", "cy"]).to_owned()
}

/// Tests `M` without an invariant, because these bugs need none, and prints the failure.
fn show_failure<M: StateMachine<Operation = String>>() {
    let test = Test::new(name, |_: &M| Ok(()));
    let failure = test.run().expect_err("the simulator must find the bug");
    println!("{}\n{failure}\n", M::NAME);
}

fn main() {
    show_failure::<Poll>();
    show_failure::<GuestBook>();
    show_failure::<Tickets>();
}

#[test]
fn every_bug_is_found() {
    main();
}
