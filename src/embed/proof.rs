//! Verifies a proof offline, and decodes it into the application's types.

use consortium_application::typed::{self, Interface};
use consortium_blocks::Genesis;
use consortium_engine_client::{ClientError, Shown, check_proof_file};
use consortium_membership::register::is_own;

use crate::client::{check_application, verdict};
use crate::{Applied, Error};

/// Verifies the text of a proof file against `genesis`, without contacting a member, and returns
/// the operation and the result that it proves.
///
/// A proof contains the signer's key but not its name, so [`Applied::signer`] is `None`.
///
/// # Errors
///
/// Fails if the proof is invalid, or if it is not about an operation of the application `A`.
pub fn verify<A: Interface>(proof: &str, genesis: &Genesis) -> Result<Applied<A>, Error> {
    check_application::<A>(genesis)?;
    let (_, shown) = check_proof_file(proof, genesis)?;

    let other_subject = || ClientError::Unproved {
        reason: "the proof is not about an operation of the application".into(),
    };
    let Shown::Transaction(proved) = shown else {
        return Err(other_subject().into());
    };
    let operation: &[u8] = &proved.transaction.operation;
    if is_own(operation) || typed::as_query(operation).is_some() {
        return Err(other_subject().into());
    }

    Ok(Applied {
        result: verdict::<A>(&proved.outcome)?,
        operation: serde_json::from_slice(operation)?,
        key: Some(proved.client),
        signer: None,
        height: proved.height,
    })
}
