//! A replicated counter, with the command line to run it.

use std::{error::Error, process::ExitCode};

use consortium::{Context, StateMachine};

#[derive(Default)]
struct Counter(u64);

#[derive(serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
enum Operation {
    Add(u64),
}

impl StateMachine for Counter {
    const NAME: &str = "counter";
    type Operation = Operation;
    type Reply = u64;
    type Error = String;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, Operation::Add(amount): Operation, _: &Context) -> Result<u64, String> {
        self.0 = self.0.checked_add(amount).ok_or("overflow")?;
        Ok(self.0)
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_le_bytes().into()
    }

    fn restore(snapshot: &[u8]) -> Result<Self, Box<dyn Error + Send + Sync>> {
        Ok(Self(u64::from_le_bytes(snapshot.try_into()?)))
    }
}

consortium::register!(Counter);

fn main() -> ExitCode {
    consortium::cli::main(std::env::args_os())
}
