//! What a member's old identity key passes on to its new one, apart from the seat.

use std::path::Path;

use consortium_crypto::{PublicKey, SecretKey};

use crate::ledger::Ledger;

/// The steps of a replacement that concern the application's data. Each is safe to repeat.
pub trait Handover {
    type Error;

    /// Saves the scopes that `old` has granted to its clients in the successor's directory `dir`.
    async fn save_grants(
        &self,
        ledger: &Ledger,
        old: &SecretKey,
        dir: &Path,
    ) -> Result<(), Self::Error>;

    /// Makes `new` a reader of the confidential spaces of `old`, while `old` still has its name.
    async fn share_spaces(
        &self,
        ledger: &Ledger,
        old: &SecretKey,
        new: &SecretKey,
    ) -> Result<(), Self::Error>;

    /// Withdraws the agreements that `old` has proposed, which can no longer execute.
    async fn withdraw_proposals(
        &self,
        ledger: &Ledger,
        old: &PublicKey,
        new: &SecretKey,
    ) -> Result<(), Self::Error>;

    /// Removes `old` from the confidential spaces, and returns what people must still do.
    async fn move_spaces(
        &self,
        ledger: &Ledger,
        old: &PublicKey,
        new: &SecretKey,
    ) -> Result<Vec<String>, Self::Error>;
}
