//! Passes confidential spaces from a key that is being replaced to its successor.
//!
//! The ledger lets a key change a space's readers only if it has the owner's name and is a reader.
//! After a replacement, the old key lacks the name and the new key is not a reader. So the new key
//! first gets a temporary name, under which the old key adds it as a reader. Once it has the real
//! name, it removes the old key and renames itself. No third key ever learns a secret.
//!
//! Both halves are steps of the procedures that replace a key, and are safe to repeat.

use consortium_client::confidential::{Change, ConfidentialError};
use consortium_crypto::{PublicKey, SecretKey};
use consortium_membership::register::{Act, Consent};
use consortium_records::unstable::successor_name;
use consortium_records::{READERS_MAX, Who};

use crate::accept::{Accept, Acceptance};
use crate::clients::{self, Member};
use crate::field_spaces;
use crate::home::Home;
use crate::ledger::{Ledger, RequestError};
use crate::procedure::{Reporter, run};
use crate::repair::{self, Event, NewKey, judge};
use crate::survey::{self, has_reading_key};

#[derive(Clone, Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Clients(#[from] clients::Error),
    #[error(transparent)]
    Spaces(#[from] repair::Error),
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Self {
        Self::Spaces(error.into())
    }
}

impl From<ConfidentialError> for Error {
    fn from(error: ConfidentialError) -> Self {
        Self::Spaces(error.into())
    }
}

/// The key that takes over a name.
pub(crate) struct Successor<'a> {
    /// The client's name, or `None` for the member's identity.
    pub(crate) client: Option<&'a str>,
    pub(crate) key: PublicKey,
    /// Its secret, if that is on this machine.
    pub(crate) secret: Option<&'a SecretKey>,
}

/// The state of the confidential spaces after a replacement.
#[derive(Clone, Debug)]
pub struct HandedOver {
    /// Whether the new key's holder must still announce a reading key.
    pub lacks_reading_key: bool,
    pub acceptance: Acceptance,
}

/// Makes `new` a reader of the spaces that `old` manages, while `old` still has its name.
/// `identity` is the current key of their member.
pub(crate) async fn prepare(
    ledger: &Ledger,
    home: &Home,
    identity: &SecretKey,
    old: &SecretKey,
    new: &SecretKey,
) -> Result<(), Error> {
    let member = Member::of(ledger, identity).await?;
    let mut spaces = survey::spaces(ledger, Some(&[&member.name])).await?;
    // One joint owner cannot add a reader. `finish` reports that such a space must be handed over.
    spaces.retain(|owned| {
        !owned.owner.is_joint() && owned.is_managed_by(&old.public(), &member.named)
    });
    // Only the identity key passes private fields on, so its successor needs them now.
    let is_identity = old.public() == identity.public();
    let has_fields = is_identity
        && !field_spaces::companies_with(ledger, &member.name)
            .await?
            .is_empty();
    if spaces.is_empty() && !has_fields {
        return Ok(());
    }

    let name = successor_name(&new.public());
    if member.key_of(&name) != Some(new.public()) {
        let consent = Consent::make(&ledger.chain().await?, &member.name, &name, new);
        let act = Act::ListClient(name.clone(), consent);
        member.submit(ledger, &act, &name).await?;
    }
    home.keyring(ledger, new).await?.announce().await?;

    let keyring = home.keyring(ledger, old).await?;
    let change = Change::default().add(Who::Key(new.public()));
    for owned in spaces {
        // Anyone can hand us a space that we cannot pass on, and that must not keep a key in use.
        if owned.readers.len() == READERS_MAX && !owned.readers.contains_key(&new.public()) {
            continue;
        }

        match keyring.change_readers(&owned.prefix, &change).await {
            Err(error) if error.is_about_content() => {}
            submitted => judge(&keyring, &submitted?).await?,
        }
    }

    if !has_fields {
        return Ok(());
    }
    let successor = [Who::Client(member.name.clone(), name)];
    match field_spaces::share(ledger, home, identity, &member.name, &successor).await {
        Err(error) if !error.is_about_one_space() => Err(Error::Spaces(error.into())),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Accepts `new` for the member with `identity`, after the name of `old` has passed to it.
pub(crate) async fn finish(
    ledger: &Ledger,
    home: &Home,
    identity: &SecretKey,
    old: PublicKey,
    new: Successor<'_>,
    report: Reporter<'_, Event>,
) -> Result<HandedOver, Error> {
    let mut lacks_reading_key = false;
    if has_reading_key(ledger, old).await? {
        if let Some(secret) = new.secret {
            home.keyring(ledger, secret).await?.announce().await?;
        } else {
            lacks_reading_key = !has_reading_key(ledger, new.key).await?;
        }
    }

    let member = Member::of(ledger, identity).await?.name;
    let who = match new.client {
        Some(client) => Who::Client(member, client.into()),
        None => Who::Member(member),
    };
    let new = NewKey { who, key: new.key };
    let accept = Accept::new(ledger, home, identity, new, Some(old)).await?;
    let acceptance = run(accept, &mut |event| report(event)).await;

    Ok(HandedOver {
        lacks_reading_key,
        acceptance: acceptance.map_err(repair::Error::from)?,
    })
}

/// Accepts `new` again after a finished replacement, whose old key is no longer known.
pub(crate) async fn repeat(
    ledger: &Ledger,
    home: &Home,
    identity: &SecretKey,
    new: NewKey,
    report: Reporter<'_, Event>,
) -> Result<HandedOver, Error> {
    let key = new.key;
    let accept = Accept::new(ledger, home, identity, new, None).await?;
    let acceptance = run(accept, &mut |event| report(event)).await;
    let acceptance = acceptance.map_err(repair::Error::from)?;

    let is_awaited = !acceptance.waiting.is_empty() || !acceptance.repairs.remains.is_empty();
    Ok(HandedOver {
        lacks_reading_key: is_awaited && !has_reading_key(ledger, key).await?,
        acceptance,
    })
}
