//! Makes a proposal, for `agreement propose` and for `file put --with`.

use bytes::Bytes;
use serde_json::json;

use crate::api::{Submitted, Wait};
use crate::application::kv;
use crate::application::records::{Condition, Operation, Proposal, Query, Transaction, Who};
use crate::cli::args::Common;
use crate::cli::commands::agreements::{ProposeArgs, client_of, encode, result_of};
use crate::cli::commands::records::read::Reader;
use crate::cli::commands::submit::line::operation_of_json;
use crate::cli::commands::submit::operation_in;
use crate::cli::shared::writer::Writer;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::next_step::{next, on_ledger};
use crate::cli::shell::output::{Output, say};
use crate::cli::shell::signing::{NearMiss, Signing, note_unknown_signers};
use crate::cli::shell::target::Targets;
use crate::client::{Client, Keystore};
use crate::crypto::Digest;

pub(crate) async fn propose(common: &Common, args: &ProposeArgs) -> Result<(), Failure> {
    let operation = proposal(&args.with, args.seconds, transaction_of(args)?)?;
    let proposer = Proposer {
        with: &args.with,
        signing: &args.signing,
        near_miss: &args.near_miss,
    };
    let (targets, client) = proposer.connect(common, &operation).await?;

    let keystore = match args.id {
        Some(_) => Some(Keystore::from_environment()?),
        None => None,
    };
    let named = keystore.as_ref().zip(args.id.as_deref());
    let writer = Writer::new(&targets, &client, &args.signing);
    let checked = writer.check(operation.clone()).await?;
    let submitted = writer.submit(&checked, named, Wait::Durable);
    announce(common, &client, &args.with, &operation, &submitted.await?).await
}

/// Encodes the proposal of `transaction` to the parties `with`, who have `seconds` to accept it.
fn proposal(with: &[Who], seconds: u32, transaction: Transaction) -> Result<Bytes, Failure> {
    let parties = with.iter().cloned().collect();
    encode(&Operation::Propose(Proposal::new(
        parties,
        seconds,
        transaction,
    )))
}

/// The options of a command that makes a proposal.
pub(crate) struct Proposer<'a> {
    pub(crate) with: &'a [Who],
    pub(crate) signing: &'a Signing,
    pub(crate) near_miss: &'a NearMiss,
}

impl Proposer<'_> {
    /// Returns the members and the proposer's client, unless `operation` cannot be proposed.
    pub(crate) async fn connect(
        &self,
        common: &Common,
        operation: &Bytes,
    ) -> Result<(Targets, Client), Failure> {
        let reader = Reader::find(common, false).await?;
        // The query gives a clear error if the ledger does not run the `records` application.
        reader.first(Query::Agreement(Digest::ZERO)).await?;

        let names = Vec::from_iter(self.with.iter().map(Who::to_string));
        note_unknown_signers(&reader.targets, &names).await;

        let client = client_of(common, &reader, self.signing).await?;
        let client = self.near_miss.apply(client);
        if !client.inspect(operation).await?.is_empty() {
            return Err(Failure::refused(
                "an agreement cannot write to a forgettable space, so nothing was sent",
                "write the value with 'submit', and agree on a key that refers to it",
            ));
        }

        Ok((reader.targets, client))
    }
}

/// Prints the id of a submitted proposal, or explains its rejection.
pub(crate) async fn announce(
    common: &Common,
    client: &Client,
    with: &[Who],
    operation: &[u8],
    submitted: &Submitted,
) -> Result<(), Failure> {
    let id = result_of(client, operation, submitted).await?;

    let names = Vec::from_iter(with.iter().map(Who::to_string));
    let document = json!({"id": id, "height": submitted.height});
    Output::new(common).document(&document, |_| id.clone())?;

    let command = next![on_ledger(format!("agreement accept {id}"))].with_options(common);
    let condition = match &names[..] {
        [name] => format!("{name} accepts"),
        _ => format!("all of {} accept", names.join(", ")),
    };
    say(format!(
        "note: nothing is written until {condition} with {command}"
    ));
    Ok(())
}

/// Converts the operation on the command line to a transaction.
fn transaction_of(args: &ProposeArgs) -> Result<Transaction, Failure> {
    let wrong = |what: &str| {
        let next = "use put KEY VALUE, del KEY, cas KEY OLD NEW, cas --absent KEY NEW, or JSON";
        Failure::usage(what, next)
    };

    if args.absent && args.words.first().is_none_or(|word| word != "cas") {
        return Err(wrong("--absent applies only to 'cas'"));
    }

    let operation = match &args.words[..] {
        [json] if json.starts_with('{') && args.hex => {
            return Err(wrong("--hex cannot be used with JSON"));
        }
        [json] if json.starts_with('{') => operation_of_json(json, "records")?,
        words => operation_in(words, args.absent, args.hex)?,
    };

    let empty = Transaction::default();
    let copy = Bytes::copy_from_slice;
    match kv::Operation::from_bytes(&operation) {
        Ok(kv::Operation::Put { key, value }) => Ok(empty.put(copy(key), copy(value))),
        Ok(kv::Operation::Delete { key }) => Ok(empty.delete(copy(key))),
        Ok(kv::Operation::CompareAndSet { key, old, new }) => {
            let condition = old.map_or(Condition::Absent, |old| Condition::Value(copy(old)));
            let guarded = empty.only_if(copy(key), condition);
            Ok(guarded.put(copy(key), copy(new)))
        }
        Ok(kv::Operation::Get { .. } | kv::Operation::Raw { .. }) | Err(_) => {
            match Operation::from_bytes(&operation) {
                Ok(Operation::Transact(transaction)) => Ok(transaction),
                Ok(_) | Err(_) => Err(wrong("an agreement can only put and delete keys")),
            }
        }
    }
}
