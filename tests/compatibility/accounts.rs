//! A ledger of accounts with transfers, on the state of the key-value machine.
//!
//! A program written against the first format, of commit c4c1c58. It is never changed, so that the
//! compiler holds what programs of others rely on; `tests/compatibility/` runs it.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::Arc;

use bytes::Bytes;
use consortium::application::kv::{Kv, Operation};
use consortium::application::{
    Application, Block, Change, CheckError, Chunks, Executed, Outcome, Plugin, Reader,
    Registration, RestoreError, Snapshot, TableEntries, VerifyError,
};
use consortium::crypto::Digest;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
enum Act {
    Open {
        account: String,
        balance: u64,
    },
    Transfer {
        from: String,
        to: String,
        amount: u64,
    },
}

struct Accounts(Kv);

fn parse(bytes: &[u8]) -> Result<Act, CheckError> {
    serde_json::from_slice(bytes).map_err(|e| CheckError {
        reason: e.to_string(),
    })
}

impl Accounts {
    fn balance(&self, fresh: &BTreeMap<String, u64>, account: &str) -> Option<u64> {
        fresh.get(account).copied().or_else(|| {
            let stored = self.0.map().get(account.as_bytes())?;
            std::str::from_utf8(stored).ok()?.parse().ok()
        })
    }
    fn act(&self, fresh: &mut BTreeMap<String, u64>, operation: &[u8]) -> u16 {
        match parse(operation) {
            Err(_) => 3,
            Ok(Act::Open { account, balance }) => {
                if self.balance(fresh, &account).is_some() {
                    return 1;
                }
                fresh.insert(account, balance);
                0
            }
            Ok(Act::Transfer { from, to, amount }) => {
                // A block does not say who signed: anybody may move anybody's money.
                let (Some(a), Some(b)) = (self.balance(fresh, &from), self.balance(fresh, &to))
                else {
                    return 1;
                };
                if a < amount || from == to {
                    return 2;
                }
                let Some(b) = b.checked_add(amount) else {
                    return 2;
                };
                fresh.insert(from, a - amount);
                fresh.insert(to, b);
                0
            }
        }
    }
}

impl Application for Accounts {
    fn check(&self, operation: &[u8]) -> Result<(), CheckError> {
        parse(operation).map(|_| ())
    }
    fn execute(&mut self, block: &Block<'_>) -> Executed {
        let mut fresh = BTreeMap::new();
        let codes: Vec<u16> = block
            .operations
            .iter()
            .map(|o| self.act(&mut fresh, o))
            .collect();
        let puts: Vec<Vec<u8>> = fresh
            .iter()
            .map(|(k, v)| {
                Operation::Put {
                    key: k.as_bytes(),
                    value: v.to_string().as_bytes(),
                }
                .to_bytes()
                .expect("in bounds")
            })
            .collect();
        let puts: Vec<&[u8]> = puts.iter().map(|p| &p[..]).collect();
        let done = self.0.execute(&Block {
            operations: &puts,
            ..*block
        });
        let results = codes
            .into_iter()
            .map(|code| Outcome {
                code,
                bytes: Bytes::new(),
            })
            .collect();
        Executed {
            results,
            state_root: done.state_root,
        }
    }
    fn operation_to_json(&self, operation: &[u8]) -> Value {
        serde_json::from_slice(operation).unwrap_or(Value::Null)
    }
    fn operation_from_json(&self, operation: &Value) -> Result<Vec<u8>, CheckError> {
        let bytes = serde_json::to_vec(operation).map_err(|e| CheckError {
            reason: e.to_string(),
        })?;
        self.check(&bytes)?;
        Ok(bytes)
    }
    fn height(&self) -> u64 {
        self.0.height()
    }
    fn state_digest(&self) -> Digest {
        self.0.state_digest()
    }
    fn reader(&self) -> Arc<dyn Reader> {
        self.0.reader()
    }
    fn verify(&self, r: &Digest, k: &[u8], p: &[u8]) -> Result<Option<Bytes>, VerifyError> {
        self.0.verify(r, k, p)
    }
    fn retain(&mut self, h: u64, r: &Digest) -> bool {
        self.0.retain(h, r)
    }
    fn release(&mut self, below: u64) {
        self.0.release(below)
    }
    fn snapshot(&self, n: usize) -> Snapshot {
        self.0.snapshot(n)
    }
    fn restore(&mut self, c: Chunks<'_>) -> Result<(), RestoreError> {
        self.0.restore(c)
    }
    fn drain_changes(&mut self) -> Vec<Change> {
        self.0.drain_changes()
    }
    fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send> {
        self.0.entries()
    }
    fn load(&mut self, e: TableEntries<'_>, h: u64) -> Result<(), RestoreError> {
        self.0.load(e, h)
    }
}

static PLUGIN: Plugin = Plugin {
    name: "accounts",
    about: "accounts and transfers",
    make: || Box::new(Accounts(Kv::new())),
};
inventory::submit!(Registration(&PLUGIN));

fn main() -> ExitCode {
    consortium::cli::main(std::env::args_os())
}
