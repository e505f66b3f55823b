//! Builds the response to `GET /v1/signers` from the membership register as of the newest block.
//!
//! The names are the same ones that the application sees when it executes a transaction.

use std::collections::BTreeSet;

use consortium_api::{PartnerEntry, Problem, Refusal, SignerEntry, Signers};
use consortium_blocks::Signer;
use consortium_committee::MemberId;
use consortium_crypto::PublicKey;
use consortium_membership::register::{Named, Register};

use crate::handle::Parts;

/// Returns every key that currently has a name.
pub(super) fn named(parts: &Parts) -> Signers {
    let (height, register) = parts.shared_status.register();
    let named = register.named().into_iter();
    let signers = named.filter_map(|named| entry(&register, &named)).collect();
    Signers { height, signers }
}

/// Returns the signers that currently have one of these `names` or keys, in the order of the whole
/// list.
pub(super) fn among(parts: &Parts, names: &[String]) -> Signers {
    let (height, register) = parts.shared_status.register();
    let key_of = |name: &String| match name.split_once('/') {
        Some((member, client)) => register.key_named(member, Some(client)),
        None => name.parse().ok().or_else(|| register.key_named(name, None)),
    };

    let keys = BTreeSet::from_iter(names.iter().filter_map(key_of));
    let named = keys.iter().filter_map(|key| register.current_name(key));
    let mut signers = Vec::from_iter(named.filter_map(|named| entry(&register, &named)));
    signers.sort_by(|a, b| (&a.member, &a.client).cmp(&(&b.member, &b.client)));
    Signers { height, signers }
}

/// Explains why `key` may not submit. Only a key that never had a name should ask for admission.
pub(super) fn not_listed(parts: &Parts, key: &PublicKey) -> Problem {
    let (height, register) = parts.shared_status.register();
    let mut problem = Problem::from(Refusal::NotListed);

    if let Some((former, until)) = register.lost_name(key) {
        let name = former.name().unwrap_or_default();
        let member = former.account();
        let (what, help) = if !register.is_company(member) {
            (
                "lost its name",
                "Its member has left or was removed. Sign with a key of a current member.",
            )
        } else if matches!(former, Signer::Client { .. }) {
            (
                "was revoked",
                "Do not use this key any more. If it was replaced, restart the program with the \
                 new key. Otherwise ask your member's operator for a new one.",
            )
        } else {
            (
                "was replaced",
                "Sign with the member's current identity key, and not with one from an old backup.",
            )
        };
        problem.message = format!("this key of {name} {what} at height {until}");
        problem.help = help.into();
    } else if matches!(register.signer(key, height.next()), Signer::Client { .. }) {
        problem.help =
            "This key has a name, but that alone does not admit it on this ledger. Ask the \
             members to vote with `consortium member client admit KEY`, or with `consortium \
             member client admit members` for all named clients."
                .into();
    }

    problem
}

fn entry(register: &Register, Named { signer, since, .. }: &Named) -> Option<SignerEntry> {
    let key = signer.key()?;
    let partner = register
        .partner_name(key)
        .and_then(|name| register.partner(name));
    let is_identity = matches!(signer, Signer::Member { .. });
    let is_newcomer = || {
        register
            .get(&MemberId::of(key))
            .is_some_and(|member| member.is_newcomer)
    };

    Some(SignerEntry {
        name: signer.name()?,
        member: signer.member()?.to_owned(),
        client: match signer {
            Signer::Client { name, .. } => Some(name.to_string()),
            Signer::Key(_) | Signer::Member { .. } | Signer::Vote | _ => None,
        },
        key: *key,
        since: *since,
        partner: partner.map(|partner| PartnerEntry {
            sponsor: partner.sponsor.into(),
            sponsored: partner.is_sponsored,
            asked: partner.asked.map(str::to_owned),
        }),
        newcomer: is_identity && is_newcomer(),
    })
}
