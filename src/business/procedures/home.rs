//! The keystores of this machine, in which keyrings remember confidential spaces.

use consortium_client::confidential::Keyring;
use consortium_crypto::SecretKey;
pub use consortium_procedures::home::*;

use crate::ledger::{Clients, Ledger, RequestError};

/// Returns a keyring that signs with `secret`, and remembers spaces in `home`.
pub(crate) async fn keyring(
    home: &Home,
    ledger: &Ledger,
    secret: &SecretKey,
) -> Result<Keyring, RequestError> {
    ledger.need_genesis()?;
    let client = ledger.records_client(secret.clone()).await?;
    Ok(Keyring::new(&client, Some(home.keystore()?.clone())))
}
