//! Makes a proposal, for `agreement propose` and for `file put --with`.

use bytes::Bytes;

use crate::api::Wait;
use crate::application::kv;
use crate::application::records::{Condition, Operation, Proposal, Transaction, Who};
use crate::cli::commands::agreements::ProposeArgs;
use crate::cli::shared::agreements::{Proposer, announce, encode};
use crate::cli::shared::operations::{operation_in, operation_of_json};
use crate::cli::shared::writer::Writer;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::options::Common;
use crate::client::Keystore;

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
