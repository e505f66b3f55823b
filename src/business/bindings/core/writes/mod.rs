//! The calls that write. Each becomes one call of the Rust client, which forms the batches.

mod request;

use consortium_client::api::{Submitted, Wait};
use consortium_client::application::records::unstable::Rejection;
use consortium_client::application::records::{
    AgreementState, Operation, Transaction, plain_private_key,
};
use consortium_client::crypto::Digest;
use consortium_client::entries::{self, Entries, PendingWrite, Written};
use consortium_client::{Bytes, Shown, failed_key_of, printable};

pub(crate) use self::request::Action;
use crate::arguments::Arguments;
use crate::client::{Client, Connection};
use crate::error::{Error, broken_rule, code_name, result_bytes};
use crate::keys::keystore;
use crate::value::{Handle, Value, fields, map};

/// A write that has succeeded.
#[derive(Default)]
struct Done {
    /// It is `None` for a retry whose first result has been pruned.
    submitted: Option<Submitted>,
    /// What is known of the result without `submitted`.
    earlier_result: Bytes,
    keys: Vec<Bytes>,
    is_key_unchecked: bool,
    unerased_by: Vec<String>,
}

/// Runs a call that concerns writes, but is none.
pub(crate) async fn assist(
    client: &Client,
    method: &str,
    mut given: Arguments,
) -> Result<Value, Error> {
    match method {
        "receipt" => {
            let submitted = given.required::<Handle>("transaction")?.get::<Submitted>();
            let submitted = submitted.ok_or_else(|| Error::invalid("expected a transaction"))?;
            receipt(&*given.connect(client).await?, &submitted).await
        }
        "dry_run" => {
            let transaction = given.transaction()?;
            dry_run(&*given.connect(client).await?, transaction).await
        }
        "trust_space" => {
            let prefix: Bytes = given.required("prefix")?;
            let connection = given.connect(client).await?;
            connection.entries.keyring()?.trust(&prefix).await?;
            Ok(Value::Null)
        }
        _ => {
            let connection = given.connect(client).await?;
            Ok(connection.entries.keyring()?.announce().await?.into())
        }
    }
}

fn require_key(connection: &Connection) -> Result<(), Error> {
    if connection.key.is_none() {
        return Err(Error::invalid(
            "this client has no key, so it can only read",
        ));
    }
    Ok(())
}

pub(crate) async fn execute(
    client: &Client,
    action: Action,
    mut given: Arguments,
) -> Result<Value, Error> {
    let id: Option<String> = given.optional("id")?;
    if id.is_some() {
        action.allow_id()?;
    }
    let rewrites_erased = given.or_default("rewrites_erased")?;
    let with_receipt: bool = given.or_default("with_receipt")?;
    let connection: &Connection = &*given.connect(client).await?;
    require_key(connection)?;

    let mut entries = connection.entries.clone();
    if rewrites_erased {
        entries = entries.rewriting_erased();
    }
    let is_proposal = matches!(action, Action::Propose(_));
    let is_acceptance = matches!(action, Action::Accept { .. });
    let done = perform(connection, entries, action, id.as_deref()).await?;

    // The write has succeeded, so a missing receipt must not make it look like a failure.
    let mut fetched = Value::Null;
    if with_receipt && let Some(submitted) = &done.submitted {
        let proved = Box::pin(receipt(connection, submitted)).await;
        fetched = proved.unwrap_or(Value::Null);
    }

    let result = done.result();
    let mut fields = done.into_fields(fetched);
    if is_proposal {
        fields.extend(fields! { "agreement": &*String::from_utf8_lossy(&result) });
    }
    if is_acceptance {
        let text = String::from_utf8_lossy(&result);
        let missing = text.strip_prefix("waiting for ").into_iter();
        fields.extend(fields! {
            "is_executed": text.starts_with("executed"),
            "waiting_for": Value::from_iter(missing.flat_map(|names| names.split(','))),
        });
    }
    Ok(Value::Map(fields))
}

async fn perform(
    connection: &Connection,
    entries: Entries,
    action: Action,
    id: Option<&str>,
) -> Result<Done, Error> {
    match action {
        Action::Write(key, value) => finish(entries.write(key, value), id).await,
        Action::Set(set) => finish(entries.update(set), id).await,
        Action::Delete(key) => finish(entries.delete(key), id).await,
        Action::Forget(key) => finish(entries.forget(key), id).await,
        Action::Transact(transaction) => {
            Box::pin(transact(connection, &entries, transaction, id)).await
        }
        Action::Operation(operation) => finish(entries.submit_operation(operation), id).await,
        Action::Propose(proposal) => {
            let mut done = finish(entries.propose(*proposal), id).await?;
            if done.submitted.is_none()
                && let Some(id) = id
            {
                done.earlier_result = earlier_proposal(&entries, id).await?.to_string().into();
            }
            Ok(done)
        }
        Action::Submit(operation) => Box::pin(submit(connection, operation, id)).await,
        Action::Accept {
            agreement,
            allows_update,
        } => match Box::pin(accept(connection, &entries, agreement, allows_update)).await {
            Err(error) if id.is_some() && error.kind != "invalid" => {
                let earlier = Box::pin(earlier_acceptance(connection, agreement)).await?;
                earlier.ok_or(error)
            }
            accepted => accepted,
        },
        Action::ReplaceRules { prefix, rule_set } => {
            let page = Box::pin(connection.client.space_rules(prefix.clone(), None)).await?;
            let operation = encode(&Operation::SetRules {
                prefix,
                replaces: page.answer.rules.map_or(0, |current| current.number),
                rule_set,
            })?;
            finish(entries.submit_operation(operation), None).await
        }
        Action::CreateConfidential(space, readers, names) => {
            let created = Box::pin(entries.keyring()?.create_space(*space, &readers, names));
            with_new_readers(&entries, created.await?)
        }
        Action::ChangeReaders(prefix, change) => {
            let changed = Box::pin(entries.keyring()?.change_readers(&prefix, &change));
            with_new_readers(&entries, changed.await?)
        }
    }
}

async fn finish(write: PendingWrite, id: Option<&str>) -> Result<Done, Error> {
    Ok(with_id(write, id).await?.into())
}

fn with_id(write: PendingWrite, id: Option<&str>) -> PendingWrite {
    match id {
        Some(id) => write.with_id(id),
        None => write,
    }
}

/// Executes `transaction`, and names the key at which the ledger has rejected it.
async fn transact(
    connection: &Connection,
    entries: &Entries,
    transaction: Transaction,
    id: Option<&str>,
) -> Result<Done, Error> {
    match with_id(entries.transact(transaction.clone()), id).await {
        Ok(written) => Ok(written.into()),
        Err(error) => Err(naming_key(connection, &Operation::Transact(transaction), error).await),
    }
}

/// Converts `error`, and adds the key at which the ledger has rejected `operation`, if it has.
async fn naming_key(
    connection: &Connection,
    operation: &Operation,
    error: entries::Error,
) -> Error {
    let mut key = None;
    if let entries::Error::Rejected { submitted, .. } = &error
        && let Ok(operation) = encode(operation)
    {
        key = connection.client.failed_key(&operation, submitted).await;
    }

    let mut error = Error::from(error);
    let Some(key) = key else {
        return error;
    };
    let shown = printable(&String::from_utf8_lossy(&key));
    error.message += &format!(", at the key \"{shown}\"");
    error.with(fields! { "key": key })
}

/// Signs `operation` as it is, unless that would publish a secret.
async fn submit(
    connection: &Connection,
    operation: Bytes,
    id: Option<&str>,
) -> Result<Done, Error> {
    let has_plain_secret = plain_private_key(&operation).is_some();
    let client = &connection.client;

    // A space may have become forgettable since the client last read the spaces.
    client.expire_spaces();
    let submitted = match id {
        Some(id) => {
            let keystore = keystore(connection.home.as_deref())?;
            let named = client.submit_named(&keystore, id, operation, Wait::Durable);
            named.await
        }
        None => client.submit(operation, Wait::Durable).await,
    };

    match submitted.map_err(Error::from) {
        Ok(submitted) => Done::of(submitted),
        // The Rust client has no code of its own for this refusal.
        Err(error) if has_plain_secret && error.code == "invalid" => {
            Err(Error::new("confidential", "plain_value", &error.message))
        }
        Err(error) => Err(error),
    }
}

/// Returns the agreement of the proposal with `id`, whose result the members no longer have.
async fn earlier_proposal(entries: &Entries, id: &str) -> Result<Digest, Error> {
    // The proposal has succeeded, so a failed search must not get a code that suggests otherwise.
    let advice = match entries.agreement_opened_with(id).await {
        Ok(Some(agreement)) => return Ok(agreement.id),
        Ok(None) => "its agreement is no longer open, so check the history of its keys",
        Err(_) => "its result is gone, so look for it among the open agreements",
    };

    let message = format!("the proposal with this id has already succeeded, but {advice}");
    Err(Error::new("refused", "already_executed", &message))
}

async fn accept(
    connection: &Connection,
    entries: &Entries,
    id: Digest,
    allows_update: bool,
) -> Result<Done, Error> {
    let page = connection.client.agreement(id).await?;
    let Some(agreement) = page.answer.agreements.first() else {
        let message = format!("no agreement has the id {id}, or it was closed long ago");
        return Err(Error::new("refused", "not_found", &message));
    };

    // A program that checks only the transaction of an agreement must not accept an update.
    if agreement.update.is_some() && !allows_update {
        return Err(Error::invalid(
            "the agreement sets fields of records, so nothing was sent; check its update, and \
             accept it with accept_update or acceptUpdate",
        ));
    }

    match entries.accept(agreement).await {
        Ok(written) => Ok(written.into()),
        // The transaction of an update is only a placeholder, which has none of its keys.
        Err(error) if agreement.update.is_some() => Err(error.into()),
        Err(error) => {
            let operation = Operation::Accept(id, agreement.transaction.clone());
            Err(naming_key(connection, &operation, error).await)
        }
    }
}

/// Returns the state of an agreement that this client's key has accepted already. The ledger
/// records one acceptance for each party, so a retry needs that record instead of its id.
async fn earlier_acceptance(connection: &Connection, id: Digest) -> Result<Option<Done>, Error> {
    let page = connection.client.agreement(id).await?;
    let Some(agreement) = page.answer.agreements.first() else {
        return Ok(None);
    };

    let own_key = connection.client.public();
    let parties = agreement.parties.iter();
    let mut acceptances = parties.filter_map(|party| party.acceptance.as_ref());
    if !acceptances.any(|stamp| stamp.client == own_key) {
        return Ok(None);
    }

    let missing = Vec::from_iter(agreement.missing().map(ToString::to_string));
    let mut result = format!("waiting for {}", missing.join(","));
    if agreement.state == AgreementState::Executed {
        result = "executed".into();
    }
    Ok(Some(Done {
        earlier_result: result.into(),
        ..Done::default()
    }))
}

/// Makes later reads see the readers that `submitted` has set.
fn with_new_readers(entries: &Entries, submitted: Submitted) -> Result<Done, Error> {
    entries.include(submitted.height);
    entries.expire_spaces();
    Done::of(submitted)
}

async fn dry_run(connection: &Connection, transaction: Transaction) -> Result<Value, Error> {
    require_key(connection)?;
    let keys = Vec::from_iter(transaction.changed_keys().cloned());
    let operation = encode(&Operation::Transact(transaction))?;
    let tried = connection.entries.dry_run(operation.clone()).await?;

    let outcome = &tried.result;
    let rejection = Rejection::decode(outcome.code, &result_bytes(outcome), &keys);
    Ok(map! {
        "would_pass": outcome.code == 0,
        "code": outcome.code,
        "code_name": code_name(outcome.code),
        "message": outcome.value.as_str(),
        "rule": broken_rule(&rejection),
        "key": failed_key_of(&operation, &tried),
        "height": tried.height,
    })
}

/// Fetches the verified proof of a transaction, which alone has the number of its event.
async fn receipt(connection: &Connection, submitted: &Submitted) -> Result<Value, Error> {
    let client = &connection.client;
    let genesis = Some(&connection.genesis);
    let limit = connection.members.limit();
    let proof = client.prove(submitted, genesis, limit).await?;
    let Shown::Transaction(proved) = client.trust().check_proof(&proof)? else {
        return Err(Error::other("the proof is not that of a transaction"));
    };

    Ok(map! {
        "sequence": proved.sequence,
        "client": submitted.client,
        "client_sequence": submitted.sequence,
        "proof": proof.to_json(),
    })
}

fn encode(operation: &Operation) -> Result<Bytes, Error> {
    Ok(operation.to_bytes().map_err(Error::invalid)?.into())
}

impl Done {
    /// Fails if the ledger has rejected `submitted`.
    fn of(submitted: Submitted) -> Result<Self, Error> {
        match &submitted.result {
            None => Err(Error::other("the members have not reported a result")),
            Some(outcome) if outcome.code != 0 => Err(Error::rejected(&submitted, outcome, &[])),
            Some(_) => Ok(Self {
                submitted: Some(submitted),
                ..Self::default()
            }),
        }
    }

    fn result(&self) -> Bytes {
        let submitted = self.submitted.as_ref();
        let outcome = submitted.and_then(|submitted| submitted.result.as_ref());
        outcome.map_or_else(|| self.earlier_result.clone(), result_bytes)
    }

    fn into_fields(self, receipt: Value) -> Vec<(String, Value)> {
        fields! {
            "height": self.submitted.as_ref().map(|submitted| submitted.height),
            "result": self.result(),
            "keys": self.keys,
            "is_key_unchecked": self.is_key_unchecked,
            "unerased_by": self.unerased_by,
            "transaction": self.submitted.map(Handle::new),
            "receipt": receipt,
        }
    }
}

impl From<Written> for Done {
    fn from(written: Written) -> Self {
        Self {
            submitted: written.submitted,
            earlier_result: Bytes::new(),
            keys: written.keys,
            is_key_unchecked: written.is_key_unchecked,
            unerased_by: Vec::from_iter(written.unerased_by),
        }
    }
}
