//! Tests whether a peer would accept our connections, without disturbing those that are open.
//!
//! The probe completes the TLS handshake, but hangs up before it identifies its process. The peer
//! therefore neither replaces the running member's connection nor reports a duplicate identity.

use consortium_crypto::{Digest, PublicKey, SecretKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::tls::{self, Identity};
use super::{Lane, Refusal};

/// Checks that the other end of `socket` has the key `peer`, belongs to `chain`, and accepts the
/// identity key `secret`. The caller must limit the time that this takes.
///
/// # Errors
///
/// Returns the reason why a member with that identity could not connect.
pub async fn probe(
    socket: TcpStream,
    secret: &SecretKey,
    chain: Digest,
    peer: PublicKey,
) -> Result<(), Refusal> {
    let identity = Identity::new(secret, chain).map_err(|_| Refusal::Denied)?;
    let connector = TlsConnector::from(identity.client(peer, Lane::Bulk));
    let connected = connector.connect(tls::any_name(), socket).await;
    let mut stream = connected.map_err(|error| tls::reason(&error))?;

    // In TLS 1.3, a server rejects a client's key only after the client has finished its handshake.
    let _closed_by_peer = stream.shutdown().await;
    match stream.read_u8().await.map_err(|error| tls::reason(&error)) {
        Ok(_) | Err(Refusal::HungUp) => Ok(()),
        Err(reason) => Err(reason),
    }
}
