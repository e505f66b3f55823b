//! The answer to `GET /v1/signers`.
//!
//! Source: `src/api/openapi.json`. In: the register behind the newest block. Out: its named keys.
//! Holds: names are those that the application is told. Elsewhere: the names (`membership`).

use crate::api::{SignerEntry, Signers};
use crate::blocks::Signer;
use crate::membership::register::Named;
use crate::node::handle::Parts;

/// Every key that has a name now.
pub(super) fn named(parts: &Parts) -> Signers {
    let (height, register) = parts.shared_status.register();
    let signers = register.named().iter().filter_map(entry).collect();
    Signers { height, signers }
}

fn entry(Named { signer, since }: &Named) -> Option<SignerEntry> {
    Some(SignerEntry {
        name: signer.name()?,
        member: signer.member()?.to_owned(),
        client: match signer {
            Signer::Client { name, .. } => Some(name.to_string()),
            Signer::Key(_) | Signer::Member { .. } | Signer::Vote => None,
        },
        key: *signer.key()?,
        since: *since,
    })
}
