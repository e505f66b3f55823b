//! The application's part in the replacement of a key.
//!
//! The ledger passes a name from one key to another. An application may also have bound things to
//! the key itself, such as values that are encrypted for it. The procedures that replace a key call
//! a [`Handover`] for those, once while the old key still has its name, and again afterwards.

use bytes::Bytes;
use consortium_crypto::{PublicKey, SecretKey};

use crate::clients::Member;
use crate::ledger::Ledger;
use crate::procedure::Reporter;

/// The key that takes over a name.
#[derive(Clone, Copy)]
pub struct Successor<'a> {
    /// The client's name, or `None` for the member's identity.
    pub client: Option<&'a str>,
    pub key: PublicKey,
    /// Its secret, if that is on this machine.
    pub secret: Option<&'a SecretKey>,
    /// The name of a client's key in the keystore, if it is on this machine.
    pub file: Option<&'a str>,
}

/// Passes on what an application has bound to a key. Every method must be safe to repeat, and
/// `identity` is always the current key of the member that replaces the key.
pub trait Handover {
    type Event;
    type Outcome: Clone;
    type Error;

    /// Returns the name of something that only `old`, a key of the member's `client`, can pass on.
    /// `new` is its successor if `old` has already lost its name.
    async fn stranded(
        &self,
        ledger: &Ledger,
        member: &Member,
        client: &str,
        old: &PublicKey,
        new: Option<&PublicKey>,
    ) -> Result<Option<Bytes>, Self::Error>;

    /// Returns the client's name that [`Handover::prepare`] may give to `new` for the time being.
    fn temporary_name(&self, new: &PublicKey) -> Option<String>;

    /// Does what needs the old key, while that still has its name.
    async fn prepare(
        &self,
        ledger: &Ledger,
        identity: &SecretKey,
        old: &SecretKey,
        new: &SecretKey,
        report: Reporter<'_, Self::Event>,
    ) -> Result<(), Self::Error>;

    /// Withdraws what `old` has left open. This follows its revocation even if the rest fails.
    async fn withdraw(
        &self,
        ledger: &Ledger,
        identity: &SecretKey,
        old: &PublicKey,
        report: Reporter<'_, Self::Event>,
    ) -> Result<(), Self::Error>;

    /// Completes the handover once `new` has the name. `old` is `None` if an earlier run has
    /// finished the replacement, so that only its outcome is wanted again.
    async fn finish(
        &self,
        ledger: &Ledger,
        identity: &SecretKey,
        old: Option<PublicKey>,
        new: Successor<'_>,
        report: Reporter<'_, Self::Event>,
    ) -> Result<Self::Outcome, Self::Error>;
}

/// The handover of an application that binds nothing to keys.
#[derive(Clone, Copy, Debug)]
pub struct NoHandover;

impl Handover for NoHandover {
    type Event = !;
    type Outcome = ();
    type Error = !;

    async fn stranded(
        &self,
        _: &Ledger,
        _: &Member,
        _: &str,
        _: &PublicKey,
        _: Option<&PublicKey>,
    ) -> Result<Option<Bytes>, !> {
        Ok(None)
    }

    fn temporary_name(&self, _: &PublicKey) -> Option<String> {
        None
    }

    async fn prepare(
        &self,
        _: &Ledger,
        _: &SecretKey,
        _: &SecretKey,
        _: &SecretKey,
        _: Reporter<'_, !>,
    ) -> Result<(), !> {
        Ok(())
    }

    async fn withdraw(
        &self,
        _: &Ledger,
        _: &SecretKey,
        _: &PublicKey,
        _: Reporter<'_, !>,
    ) -> Result<(), !> {
        Ok(())
    }

    async fn finish(
        &self,
        _: &Ledger,
        _: &SecretKey,
        _: Option<PublicKey>,
        _: Successor<'_>,
        _: Reporter<'_, !>,
    ) -> Result<(), !> {
        Ok(())
    }
}
