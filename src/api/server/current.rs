//! The parameters `current`, `nonce` and `relay`, with which a client asks for attestations.
//!
//! The member waits before it chooses the state, so the proof covers all attestations. A waiting
//! read occupies a connection, so such reads share a bounded number of slots. A read that gets no
//! slot, or loses it to another caller, is served without waiting.

use consortium_crypto::Digest;
use serde::Serialize;

use super::access::Pass;
use super::slots::Caller;
use super::state::Member;
use crate::Problem;

/// What a read with `current=true` and a nonce asks of the member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CurrentRead {
    /// The client's challenge.
    pub nonce: Digest,
    /// Whether to collect the attestations of the other committee members too.
    pub is_relayed: bool,
    /// If this is false, the member must respond at once and must not ask its peers.
    pub may_wait: bool,
}

/// A response with the attestations that its request asked for.
#[derive(Serialize)]
pub(super) struct WithAttestations<T> {
    #[serde(flatten)]
    pub(super) fields: T,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) attestations: Option<Vec<String>>,
}

impl CurrentRead {
    /// Checks a request's three parameters. Returns `None` unless it asks for attestations.
    pub(super) fn of(
        is_current: bool,
        nonce: Option<Digest>,
        is_relayed: bool,
    ) -> Result<Option<Self>, Problem> {
        if nonce.is_some() && !is_current {
            return Err(Problem::malformed("nonce needs current=true"));
        }
        if is_relayed && nonce.is_none() {
            return Err(Problem::malformed("relay=true needs a nonce"));
        }

        Ok(nonce.map(|nonce| Self {
            nonce,
            is_relayed,
            may_wait: true,
        }))
    }
}

/// Waits as `read` asks. Returns the attestations, if there is such a read.
pub(super) async fn wait(
    member: &Member,
    caller: Caller,
    pass: &Pass,
    read: Option<CurrentRead>,
) -> Result<Option<Vec<String>>, Problem> {
    let Some(mut read) = read else {
        return Ok(None);
    };

    let slots = &member.state.current_reads;
    if let Some(mut slot) = slots.take_for(caller, pass.company()) {
        tokio::select! {
            attestations = ask(member, read) => return attestations,
            () = slot.revoked() => {}
        }
    }

    read.may_wait = false;
    ask(member, read).await
}

async fn ask(member: &Member, read: CurrentRead) -> Result<Option<Vec<String>>, Problem> {
    let attestations = member.state.read(member.host.make_current(read)).await?;
    Ok(Some(attestations))
}
