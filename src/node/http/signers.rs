//! Builds the response to `GET /v1/signers` from the membership register as of the newest block.
//!
//! The names are the same ones that the application sees when it executes a transaction.

use consortium_api::{SignerEntry, Signers};
use consortium_blocks::Signer;
use consortium_membership::register::Named;

use crate::handle::Parts;

/// Returns every key that currently has a name.
pub(super) fn named(parts: &Parts) -> Signers {
    let (height, register) = parts.shared_status.register();
    let signers = register.named().iter().filter_map(entry).collect();
    Signers { height, signers }
}

fn entry(Named { signer, since, .. }: &Named) -> Option<SignerEntry> {
    Some(SignerEntry {
        name: signer.name()?,
        member: signer.member()?.to_owned(),
        client: match signer {
            Signer::Client { name, .. } => Some(name.to_string()),
            Signer::Key(_) | Signer::Member { .. } | Signer::Vote | _ => None,
        },
        key: *signer.key()?,
        since: *since,
    })
}
