//! A small example application with accounts and transfers. `docs/use/handlers.md`
//! walks through it.
//!
//! Anyone can read a balance with a proof. A transfer never creates or destroys money, and only an
//! account's owner, or a vote of the members, can move money out of it.

use std::process::ExitCode;

use bytes::Bytes;
use consortium::application::{
    CheckError, Handled, Handler, Outcome, Plugin, Registration, Signer, State,
};
use serde::{Deserialize, Serialize};

/// The maximum length of an account name in bytes.
const NAME_BYTES_MAX: usize = 256;

/// An operation that a client submits as JSON, such as
/// `{"open": {"account": "ada", "balance": 10}}`.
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

/// The result codes of rejected operations. They are certified and clients rely on them, so they
/// must not change.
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

/// Returns the balance of `account`, which is stored as decimal digits.
fn balance(state: &State<'_>, account: &str) -> Result<u64, Outcome> {
    let digits = state.get(account.as_bytes());
    let balance = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok());
    balance.ok_or_else(|| {
        let reason = format!("there is no account '{account}': open it first");
        refuse(Refusal::NoAccount, reason)
    })
}

/// Returns the key under which the owner of `account` is stored. The byte 255 never occurs in
/// UTF-8, so this cannot collide with an account name.
fn owner_key(account: &str) -> Vec<u8> {
    [&[255], account.as_bytes()].concat()
}

/// Returns the identifiers under which a signer can own an account. Its name comes before its key,
/// because the name survives a change of keys.
fn titles(signer: &Signer) -> impl Iterator<Item = String> {
    let key = signer.key().map(ToString::to_string);
    signer.name().into_iter().chain(key)
}

/// Checks that the signer is the owner of `account`, or a vote of the members.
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
            Operation::Open { account, .. } if account.is_empty() => {
                "the account name must not be empty".to_owned()
            }
            Operation::Open { account, .. } if account.len() > NAME_BYTES_MAX => {
                format!("give the account a name of at most {NAME_BYTES_MAX} bytes")
            }
            Operation::Transfer { from, to, .. } if from == to => {
                "a transfer needs two different accounts".to_owned()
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
