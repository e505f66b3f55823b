//! The checks of clients' write limits that depend on the state.
//!
//! The ledger checks each operation against its signer's limit before `records` sees it. That does
//! not cover the clients that an operation names, or those that signed an agreement before they got
//! their limit. Limits exist only from format 4. The texts are part of certified results.

use consortium_application::{Outcome, Signer, Signers};
use consortium_blocks::Feature;

use crate::encoding::code::{Code, refused};
use crate::encoding::private_fields::keys_for_rights;
use crate::encoding::space::Who;
use crate::encoding::transaction::Transaction;

/// Checks that `signer` may take part in an agreement on `transaction`.
pub(super) fn check_agrees(
    signers: &Signers,
    signer: &Signer,
    transaction: &Transaction,
) -> Result<(), Outcome> {
    let Some(limit) = signers.limit_of(signer) else {
        return Ok(());
    };

    let mut keys = Vec::from_iter(transaction.changed_keys().cloned());
    if signers.rules().has(Feature::PrivateFields) {
        keys = keys_for_rights(keys);
    }
    if limit.permits(keys) {
        return Ok(());
    }

    let name = signer.name().unwrap_or_default();
    let why = format!("the agreement exceeds the limit of {name}");
    Err(refused(Code::Denied, why))
}

/// Checks that `who`, which is to become an owner or a party, is not a read-only client.
pub(super) fn check_not_read_only(signers: &Signers, who: &Who) -> Result<(), Outcome> {
    let limit = match who {
        Who::Client(member, name) => signers.limit_of_client(member, name),
        Who::Key(key) => signers.limit_of(&signers.name_of(key)),
        Who::Everybody | Who::Member(_) => None,
    };

    if limit.is_some_and(|limit| limit.is_read_only()) {
        return Err(refused(Code::Denied, format!("{who} is read-only")));
    }

    Ok(())
}
