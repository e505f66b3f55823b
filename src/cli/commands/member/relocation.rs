//! `member address`, which announces where the other members reach this one.
//!
//! A member usually announces its address before it moves, so an address at which nothing responds
//! is accepted, and the move is reported as unfinished.

use consortium_committee::MemberId;
use consortium_crypto::{Digest, SecretKey};
use consortium_membership::register::Operation;
use consortium_net::{Refusal, probe};
use consortium_procedures::address::reachable_in;
use consortium_procedures::members::{address_of, entry};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::shared::membership::own_folder;
use crate::shared::membership::submit_operation::{OperationResult, submit};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::signing::identity;
use crate::shell::target::{QUICK, Targets};

pub(crate) async fn run(common: &Common, targets: &Targets, address: &str) -> Result<(), Failure> {
    let dir = own_folder(common)?;
    let secret = identity(&dir)?;
    let list = targets.membership(false).await?;
    let me = MemberId::of(&secret.public());
    let operation = Operation::Address(reachable_in(address, &list, me)?);
    let silence = silence_at(address, &secret, *targets.rules().await?.chain()).await?;

    let mut result = if entry(&list, me).is_some_and(|member| address_of(member) == address) {
        OperationResult::in_effect(operation.name(), list.height)
    } else {
        submit(targets, &[dir], &operation).await?
    };

    if let Some(why) = silence {
        result = result.remaining(format!(
            "this member does not respond at {address} yet ({why}). Move it there or change \
             listen_p2p in member.toml, restart it, and ask the partners to update their \
             firewalls. If the address is wrong, announce the right one before you stop the member"
        ));
    }
    result.print(common)
}

/// Returns why the member with the key `secret` does not respond at `address`, or `None` if it
/// does. Fails if something else responds there.
async fn silence_at(
    address: &str,
    secret: &SecretKey,
    chain: Digest,
) -> Result<Option<String>, Failure> {
    let socket = match timeout(QUICK, TcpStream::connect(address)).await {
        Ok(Ok(socket)) => socket,
        Ok(Err(error)) => return Ok(Some(error.to_string())),
        Err(_) => return Ok(Some("the connection timed out".into())),
    };

    match timeout(QUICK, probe(socket, secret, chain, secret.public())).await {
        // The member proves its key, and then rejects us because it is not its own peer.
        Ok(Ok(()) | Err(Refusal::Denied)) => Ok(None),
        Ok(Err(Refusal::HungUp)) | Err(_) => Ok(Some("the handshake did not finish".into())),
        Ok(Err(_)) => Err(Failure::refused(
            ErrorName::AddressTaken,
            format!("nothing was changed, because another member or service responds at {address}"),
            "give this member's host with the port of listen_p2p, and not that of its HTTP API",
        )),
    }
}
