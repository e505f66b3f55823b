//! Tries a write on the newest state, as if it were the only operation of the next block.

use std::sync::Arc;
use std::time::{Duration, Instant};

use consortium_api::{DryRun, DryRunRequest, FailedKey, Outcome, Refusal};
use consortium_application::Block;
use consortium_blocks::{Signer, Signers};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use consortium_membership::register::{LimitRefusal, Register};

use crate::clock::Clock;
use crate::handle::Parts;

/// How long the dry runs of one request keep their thread before other callers get a turn. Changing
/// threads for each would cost about as much as a typical dry run does.
const TURN: Duration = Duration::from_millis(2);

/// Returns the result that the operation in `request` would have.
pub(super) fn dry_run(parts: &Parts, request: &DryRunRequest) -> Result<DryRun, Refusal> {
    let (height, register) = parts.shared_status.register();
    let signer = signer(&register, height.next(), &request.signer)?;

    let operation = request.operation_bytes(&*parts.application);
    let operation = operation.map_err(invalid)?;

    let bytes_max = parts.who.genesis.parameters.transaction_bytes_max as usize;
    if operation.len() > bytes_max {
        let bytes = operation.len();
        return Err(invalid(format!(
            "the operation has {bytes} bytes, but at most {bytes_max} are allowed"
        )));
    }

    let rules = register.rules_in_effect();
    let checked = parts.application.check_under(rules, &operation);
    checked.map_err(|error| invalid(error.reason))?;

    let signers = Signers::new(vec![signer], Arc::new(register.voters_names()))
        .under(rules)
        .founded_with(&parts.who.genesis.parameters)
        .with_newcomers(Arc::new(register.newcomers_names()))
        .with_partners(register.sponsors())
        .with_shares(Arc::new(register.shares()))
        .with_limits(Arc::new(register.write_limits()))
        .with_names(register.name_lookup());

    let reader = parts.latest.get();
    let tip = parts.shared_status.tip();
    let block = Block {
        height: reader.height().max(tip.header.height.0) + 1,
        timestamp_us: Clock::wall().0.max(tip.header.timestamp_us + 1),
        operations: &[&operation],
        sealed: false,
    };

    let unsupported = "a dry run needs the records application, and one of the operations put, \
                       del, cas, transact, update and propose";
    let tried = reader.dry_run(&block, &signers);
    let mut tried = tried.ok_or_else(|| invalid(unsupported.into()))?;
    if consortium_host::exceeds_limit(&*parts.application, &signers, 0, &operation) {
        tried.outcome = LimitRefusal::Limited.with("");
        tried.failed_key = None;
    }

    let result = Outcome::new(tried.outcome.code, &tried.outcome.bytes);
    let mut response = DryRun::new(Height(block.height - 1), result, tried.keys);
    if let Some(key) = tried.failed_key {
        // The keys begin with those of the conditions and the changes, in their order.
        let index = response.keys.iter().position(|touched| *touched == key);
        response.failed = index.map(|index| FailedKey::new(index, &key));
    }
    Ok(response)
}

/// Tries the first of `requests`, and as many of the others as fit into one turn.
pub(super) fn one_turn(parts: &Parts, requests: &[DryRunRequest]) -> Vec<Result<DryRun, Refusal>> {
    let start = Instant::now();
    let mut results = Vec::new();
    for request in requests {
        results.push(dry_run(parts, request));
        if start.elapsed() >= TURN {
            break;
        }
    }
    results
}

/// Returns the signer that the key or name in `text` stands for in the block at `height`.
pub(super) fn signer(register: &Register, height: Height, text: &str) -> Result<Signer, Refusal> {
    if let Ok(key) = text.parse::<PublicKey>() {
        return Ok(register.signer(&key, height));
    }

    let key = match text.split_once('/') {
        Some((member, client)) => register.key_named(member, Some(client)),
        None => register.key_named(text, None),
    };
    let found = key.and_then(|key| register.current_name(&key));
    let unknown = "the signer is neither a public key nor the name of a member or client";
    found
        .map(|entry| entry.signer)
        .ok_or_else(|| invalid(unknown.into()))
}

fn invalid(reason: String) -> Refusal {
    Refusal::Invalid { reason }
}
