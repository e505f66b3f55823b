//! Reads the value of one key from the members, and prints it.

use std::path::Path;

use consortium_api::{Encoding, ProblemCode, Value};
use consortium_application::QueryError;
use consortium_blocks::{Chance, Genesis, WithChance};
use consortium_committee::{Height, Sizes};
use consortium_crypto::Digest;
use consortium_engine_client::{Api, AskError, CertifiedValue, Members, Neighbours, TrustRoot};
use consortium_procedures::ledger::Progress;
use serde::Serialize;

use crate::shared::reads::proved;
use crate::shared::{error_probability, plugins};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::NextStep;
use crate::shell::options::Common;
use crate::shell::output::{Output, say};
use crate::shell::target::Targets;

/// The reads of a value whose checks depend on the application.
pub trait Values {
    /// Returns the value of `key` with a proof that was verified against `trust`.
    async fn certified(&self, key: &[u8], trust: &TrustRoot) -> Result<CertifiedValue, AskError>;

    /// Returns the value that enough members give for a `key` that has left the ledger's state.
    async fn closed(&self, _key: &[u8], _trust: &TrustRoot, _known: Height) -> Option<Value> {
        None
    }
}

impl Values for Members {
    async fn certified(&self, key: &[u8], trust: &TrustRoot) -> Result<CertifiedValue, AskError> {
        Members::certified(self, key, trust).await
    }
}

/// The options of `get` that decide how a value is read.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The key as it was typed.
    pub text: &'a str,
    /// The key's bytes.
    pub key: &'a [u8],
    /// Whether an answer without a proof is an error.
    pub needs_proof: bool,
    /// The file to which the proof is written.
    pub proof: Option<&'a Path>,
    /// Whether that file may show other values.
    pub neighbours: Neighbours,
}

impl Request<'_> {
    /// Reads the value from `targets`, whose `values` have the proofs.
    pub async fn read(self, targets: &Targets, values: &impl Values) -> Result<Value, Failure> {
        if self.needs_proof {
            return certified(targets, values, targets.need_genesis()?, self).await;
        }
        plain(targets, values, self).await
    }

    /// Returns the failure for a key that has no value at `height`.
    pub fn absent(self, height: Height, next: impl Into<NextStep>) -> Failure {
        let how = if self.needs_proof {
            "proved absent"
        } else {
            "absent"
        };
        let what = format!("'{}' is {how} at height {height}", self.text);
        Failure::refused(ErrorName::Absent, what, next)
    }
}

/// Prints the bytes of `value`, or the JSON `document` about it.
pub fn print(
    common: &Common,
    value: &Value,
    document: impl Serialize,
    chance: Option<Chance>,
) -> Result<(), Failure> {
    let output = Output::new(common);
    if output.is_json() {
        return output.document(&WithChance::new(document, chance), |_| String::new());
    }
    match &value.value {
        Some(text) => output.value(&value.encoding.read(text).unwrap_or_default()),
        None => Ok(()),
    }
}

/// Reads `key` with a proof if that is possible.
async fn plain(
    targets: &Targets,
    values: &impl Values,
    request: Request<'_>,
) -> Result<Value, Failure> {
    let key = request.key;
    let ask = async |api: Api, limit| api.value(key, false, limit).await;
    if let Some(genesis) = targets
        .genesis
        .as_ref()
        .filter(|genesis| is_provable(genesis))
    {
        let mut value = certified(targets, values, genesis, request).await?;
        value.key = Encoding::write(key).0;
        return Ok(value);
    }

    let is_same = |a: &Value, b: &Value| (&a.value, a.encoding) == (&b.value, b.encoding);
    let value = targets.agreed(ask, |value| value.height, is_same).await?;
    Ok(unproved(key, value))
}

fn unproved(key: &[u8], value: Value) -> Value {
    Value {
        key: Encoding::write(key).0,
        certified: false,
        proof: None,
        ..value
    }
}

/// Returns whether this program includes the ledger's application and that application supports
/// proofs of its state.
fn is_provable(genesis: &Genesis) -> bool {
    let application = plugins::application(genesis.parameters.application_name());
    application
        .is_ok_and(|found| found.prove(b"key", &Digest::ZERO) != Err(QueryError::Uncertified))
}

async fn certified(
    targets: &Targets,
    values: &impl Values,
    genesis: &Genesis,
    request: Request<'_>,
) -> Result<Value, Failure> {
    let key = request.key;
    let trust = targets.trust()?;
    let read = || values.certified(key, trust);
    let (progress, found) = Progress::ask_and_read(targets, read).await?;

    // If the ledger has no blocks yet, every key is absent. Do not ask for a proof of that, because
    // the member would have to create a block for it.
    let ask = async |api: Api, limit| api.value(key, false, limit).await;
    if found.is_none()
        && !request.needs_proof
        && let Ok(value @ Value { value: None, .. }) = targets.first(ask).await
    {
        return Ok(unproved(key, value));
    }
    let mut found = match found {
        Some(found) => found,
        None => progress.read(read).await,
    };

    // A token that may read only a prefix gets no proof that a key is absent.
    if found.as_ref().is_err_and(AskError::is_proof_withheld) && !request.needs_proof {
        let faults = Sizes::of(genesis.founders.len().max(1)).f;
        let absence = targets.asks().agreed_absence(key, faults, progress.height);
        match absence
            .await
            .map_err(|error| proved::failure(targets, &error))?
        {
            Some(absent) => {
                say("note: the members agree that the key is absent, but this token gets no proof");
                return Ok(unproved(key, absent));
            }
            None => found = progress.read(read).await,
        }
    }
    if matches!(&found, Err(AskError::Problem(problem)) if problem.code == ProblemCode::Closed)
        && !request.needs_proof
        && let Some(value) = values.closed(key, trust, progress.height).await
    {
        say("note: enough members agree on this closed key, but this token gets no proof");
        return Ok(unproved(key, value));
    }
    let found = found.map_err(|error| proved::failure(targets, &error))?;

    if let Some(path) = request.proof {
        error_probability::write_proof(path, &found.proof, request.neighbours, targets).await?;
    }

    let written = found.value.map(|bytes| Encoding::write(&bytes));
    let (value, encoding) = written.unzip();
    Ok(Value {
        key: request.text.to_owned(),
        value,
        encoding: encoding.unwrap_or_default(),
        height: found.height,
        state_root: Some(found.state_root),
        certified: true,
        proof: None,
    })
}
