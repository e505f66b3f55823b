//! A ledger of accounts with transfers: the smallest useful application.
//!
//! Source: `docs/use/write-an-application.md`, which walks through this file.
//! In: operations. Out: balances, which anybody can read with a proof.
//! Holds: a transfer neither makes money nor loses any, and only who opened an account, or the
//! members by their vote, move money out of it.

use std::process::ExitCode;

use bytes::Bytes;
use consortium::application::{
    CheckError, Handled, Handler, Outcome, Plugin, Registration, Signer, State,
};
use serde::{Deserialize, Serialize};

/// Bytes of the name of an account, at most.
const NAME_BYTES_MAX: usize = 256;

/// What people submit, such as `{"open": {"account": "ada", "balance": 10}}`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Operation {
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

/// Why an operation changed nothing. Programs of others rely on these codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refusal {
    Exists = 1,
    NoAccount = 2,
    Overdraft = 3,
    TooMuch = 4,
    NotOwner = 5,
}

fn refuse(code: Refusal, reason: String) -> Outcome {
    Outcome {
        code: code as u16,
        bytes: reason.into(),
    }
}

/// The balance of `account`, which stands in the state as decimal digits.
fn balance(state: &State<'_>, account: &str) -> Result<u64, Outcome> {
    let digits = state.get(account.as_bytes());
    let balance = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    balance.ok_or_else(|| {
        let reason = format!("there is no account '{account}': open it first");
        refuse(Refusal::NoAccount, reason)
    })
}

/// Where the owner of `account` stands: no text has the byte 255, so no account is there.
fn owner_key(account: &str) -> Vec<u8> {
    [&[255], account.as_bytes()].concat()
}

/// What a signer owns by: first its name, which outlasts a change of keys, then its key.
fn titles(signer: &Signer) -> impl Iterator<Item = String> {
    let key = signer.key().map(ToString::to_string);
    signer.name().into_iter().chain(key)
}

/// Refuses everybody but the owner of `account` and the members' vote.
fn check_owner(state: &State<'_>, account: &str) -> Result<(), Outcome> {
    let owner = state.get(&owner_key(account)).cloned().unwrap_or_default();
    if *state.signer() == Signer::Vote || titles(state.signer()).any(|title| title == owner) {
        return Ok(());
    }
    let owner = String::from_utf8_lossy(&owner);
    let reason = format!("'{account}' belongs to {owner}: sign as its owner");
    Err(refuse(Refusal::NotOwner, reason))
}

#[derive(Clone, Debug)]
struct Accounts;

impl Handler for Accounts {
    type Operation = Operation;

    fn check(&self, operation: &Operation) -> Result<(), CheckError> {
        let reason = match operation {
            Operation::Open { account, .. } if account.is_empty() => "name the account".to_owned(),
            Operation::Open { account, .. } if account.len() > NAME_BYTES_MAX => {
                format!("give the account a name of at most {NAME_BYTES_MAX} bytes")
            }
            Operation::Transfer { from, to, .. } if from == to => {
                "name two accounts: a transfer goes from one to another".to_owned()
            }
            Operation::Open { .. } | Operation::Transfer { .. } => return Ok(()),
        };
        Err(CheckError { reason })
    }

    fn apply(&self, operation: Operation, state: &mut State<'_>) -> Result<Bytes, Outcome> {
        match operation {
            Operation::Open { account, balance } => {
                if state.get(account.as_bytes()).is_some() {
                    let reason = format!("'{account}' is open already: choose another name");
                    return Err(refuse(Refusal::Exists, reason));
                }
                let owner = titles(state.signer()).next();
                state.put(owner_key(&account), owner.unwrap_or("the members".into()))?;
                state.put(&account, balance.to_string())?;
            }
            Operation::Transfer { from, to, amount } => {
                let (has, gets) = (balance(state, &from)?, balance(state, &to)?);
                check_owner(state, &from)?;
                let left = has.checked_sub(amount).ok_or_else(|| {
                    let reason = format!("'{from}' has {has}: transfer at most that");
                    refuse(Refusal::Overdraft, reason)
                })?;
                let sum = gets.checked_add(amount).ok_or_else(|| {
                    let reason = format!("'{to}' has {gets}, and cannot hold {amount} more");
                    refuse(Refusal::TooMuch, reason)
                })?;
                state.put(&from, left.to_string())?;
                state.put(&to, sum.to_string())?;
            }
        }
        Ok(Bytes::new())
    }

    fn first_operation(&self) -> Option<Operation> {
        Some(Operation::Open {
            account: "ada".to_owned(),
            balance: 10,
        })
    }
}

static PLUGIN: Plugin = Plugin {
    name: "accounts",
    about: "accounts and transfers",
    make: || Box::new(Handled::new(Accounts)),
};
inventory::submit!(Registration(&PLUGIN));

fn main() -> ExitCode {
    consortium::cli::main(std::env::args_os())
}

#[cfg(test)]
mod tests;
