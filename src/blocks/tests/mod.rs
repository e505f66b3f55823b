//! Formats are frozen, readers are strict, and a proof that was changed does not hold.

mod evidence;
mod forms;
mod golden;
mod proofs;
mod replay;
mod rules;
mod shared_signature;
mod view_chain;

use consortium_committee::{Claim, ClaimKind, Height, Lock, Regency};

fn claim(height: u64, is_decided: bool, regency: u64, digest: u8) -> Claim {
    let (regency, digest) = (Regency(regency), crate::testing::fill(digest));
    Claim {
        height: Height(height),
        kind: if is_decided {
            ClaimKind::Decided
        } else {
            ClaimKind::Locked
        },
        lock: Lock { regency, digest },
    }
}
