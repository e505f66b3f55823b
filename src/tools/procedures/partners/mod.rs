//! Admits partners, which are companies that run no member, and changes their sponsors.
//!
//! Each function takes one step, and first looks whether the ledger already has its effect. A
//! command that was interrupted can therefore be repeated.

mod identity;

use std::path::{Path, PathBuf};

use consortium_api::SignerEntry;
use consortium_committee::Height;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::keys::{self, KeyError};
use consortium_datadir::member_dir::{self, DirError, FileError};
use consortium_datadir::partner::PartnerSettings;
use consortium_membership::register::{
    Act, ClientRefusal, Done, NameRequest, PartnerAct, Refusal, is_signer_name,
};

pub use self::identity::{IdentityError, Replaced, replace_identity};
use crate::ledger::{Ledger, RequestError};
use crate::setup::install_genesis;
use crate::upgrade::{StatusError, require_format};
use crate::votes::{self, Change, Decision, VoteError};

/// The first format whose ledgers have partners.
const FORMAT: u8 = consortium_blocks::Feature::Partners.first_format();

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("a company cannot have the name {name:?}")]
    InvalidName { name: String },
    #[error("{} has a member, so its company needs no sponsor", dir.display())]
    HasMember { dir: PathBuf },
    #[error("the signer is neither a member nor a partner of this ledger")]
    Unknown,
    #[error("no partner is called {name}")]
    NoPartner { name: String },
    #[error("{signer} is neither the partner nor its new sponsor")]
    Uninvolved { signer: String },
    #[error("the new key has not requested this partner's name on this ledger")]
    NoConsent,
    #[error("{refusal}")]
    Refused { refusal: Refusal },
    #[error(transparent)]
    Format(#[from] StatusError),
    #[error(transparent)]
    Vote(#[from] VoteError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Dir(#[from] DirError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// Gives the partner in `dir` its `settings`, and whichever it lacks of an identity key and the
/// `genesis` file. Returns the key.
pub fn prepare(
    dir: &Path,
    settings: &PartnerSettings,
    genesis: Option<&Path>,
) -> Result<SecretKey, Error> {
    check_name(&settings.name)?;
    if member_dir::has_settings(dir) {
        return Err(Error::HasMember { dir: dir.into() });
    }

    if !member_dir::has_keys(dir) {
        keys::generate_identity(dir)?;
    }
    install_genesis(dir, genesis)?;
    settings.save(dir)?;
    Ok(votes::identity(dir)?)
}

/// Invites `key` as the partner `name`. The member that has the identity key `sponsor` needs no
/// other member's vote for that.
pub async fn invite(
    ledger: &Ledger,
    sponsor: &SecretKey,
    name: &str,
    key: PublicKey,
) -> Result<Change, Error> {
    check_name(name)?;
    require_format(ledger, FORMAT).await?;
    let sponsor_name = own_name(ledger, sponsor).await?;

    let list = ledger.membership(false).await?;
    let mut invited = list.invited_partners.iter();
    let is_invited =
        invited.any(|open| open.name == name && open.key == key && open.sponsor == sponsor_name);
    let (height, joined) = find(ledger, name).await?;
    if is_invited || joined.is_some_and(|partner| partner.key == key) {
        return Ok(Change::InEffect { height });
    }

    let act = PartnerAct::Invite {
        name: name.into(),
        key,
        sponsor: sponsor_name,
    };
    submit(ledger, sponsor, act).await
}

/// Accepts the invitation of `identity` as the partner `name`.
pub async fn join(ledger: &Ledger, identity: &SecretKey, name: &str) -> Result<Change, Error> {
    let (height, partner) = find(ledger, name).await?;
    if partner.is_some_and(|partner| partner.key == identity.public()) {
        return Ok(Change::InEffect { height });
    }

    require_format(ledger, FORMAT).await?;
    submit(ledger, identity, PartnerAct::Join { name: name.into() }).await
}

/// Takes the step of `identity` towards making `sponsor` the sponsor of the partner `name`. The
/// partner asks first, and the member then takes it over. A sponsor that has suspended its partner
/// resumes in the same way, without being asked.
pub async fn change_sponsor(
    ledger: &Ledger,
    identity: &SecretKey,
    name: &str,
    sponsor: &str,
) -> Result<Change, Error> {
    let signer = own_name(ledger, identity).await?;
    let (height, partner) = find(ledger, name).await?;
    let Some(standing) = partner.and_then(|entry| entry.partner) else {
        return Err(Error::NoPartner { name: name.into() });
    };

    let has_asked = standing.asked.as_deref() == Some(sponsor);
    let is_done = standing.sponsor == sponsor && standing.sponsored && standing.asked.is_none();
    if is_done || signer == name && has_asked {
        return Ok(Change::InEffect { height });
    }

    let act = if signer == name {
        let sponsor = sponsor.into();
        PartnerAct::AskSponsor { sponsor }
    } else if signer == sponsor {
        PartnerAct::Sponsor { name: name.into() }
    } else {
        return Err(Error::Uninvolved { signer });
    };
    submit(ledger, identity, act).await
}

/// Stops the writes of the partner `name` on behalf of its `sponsor`, or withdraws its invitation.
pub async fn suspend(ledger: &Ledger, sponsor: &SecretKey, name: &str) -> Result<Change, Error> {
    let (height, partner) = find(ledger, name).await?;
    if let Some(standing) = partner.and_then(|entry| entry.partner) {
        if !standing.sponsored {
            return Ok(Change::InEffect { height });
        }
        return submit(ledger, sponsor, PartnerAct::Suspend { name: name.into() }).await;
    }

    let signer = own_name(ledger, sponsor).await?;
    let mut invited = ledger.membership(false).await?.invited_partners.into_iter();
    let Some(own) = invited.find(|open| open.name == name && open.sponsor == signer) else {
        return Err(Error::NoPartner { name: name.into() });
    };
    let act = PartnerAct::Withdraw {
        name: own.name,
        key: own.key,
    };
    submit(ledger, sponsor, act).await
}

/// Votes as the members in `dirs` to give `partner`, which has lost its key, the key in
/// `name_request`.
pub async fn move_key(
    ledger: &Ledger,
    dirs: &[PathBuf],
    partner: &SignerEntry,
    name_request: NameRequest,
) -> Result<Change, Error> {
    if partner.key == name_request.key {
        let height = partner.since;
        return Ok(Change::InEffect { height });
    }

    let name = partner.name.clone();
    vote(ledger, dirs, PartnerAct::MoveKey { name, name_request }).await
}

/// Votes as the members in `dirs` to remove the partner `name`.
pub async fn remove(ledger: &Ledger, dirs: &[PathBuf], name: &str) -> Result<Change, Error> {
    vote(ledger, dirs, PartnerAct::MoveRemoval { name: name.into() }).await
}

/// Returns the entry of the identity key of the partner `name`, with the height that was read.
pub async fn find(
    ledger: &Ledger,
    name: &str,
) -> Result<(Height, Option<SignerEntry>), RequestError> {
    let list = ledger.signers_named(&[name.to_owned()]).await?;
    let mut entries = list.signers.into_iter();
    let found = entries.find(|entry| entry.name == name && entry.partner.is_some());
    Ok((list.height, found))
}

fn check_name(name: &str) -> Result<(), Error> {
    if !is_signer_name(name) {
        return Err(Error::InvalidName { name: name.into() });
    }
    Ok(())
}

async fn own_name(ledger: &Ledger, identity: &SecretKey) -> Result<String, Error> {
    let key = identity.public();
    let list = ledger.signers_named(&[key.to_string()]).await?;
    let entry = list.entry_of(&key).filter(|entry| entry.client.is_none());
    Ok(entry.ok_or(Error::Unknown)?.name.clone())
}

async fn submit(ledger: &Ledger, signer: &SecretKey, act: PartnerAct) -> Result<Change, Error> {
    let bytes = Act::Partner(act).to_bytes();
    let submitted = ledger.submit(signer.clone(), bytes.into()).await?;
    let result = submitted.result.as_ref().ok_or(VoteError::Unreadable)?;
    if result.code != 0 {
        return Err(refused(result.code));
    }

    let value = result.encoding.read(&result.value).unwrap_or_default();
    let done = Done::from_bytes(&value).ok_or(VoteError::Unreadable)?;
    let height = submitted.height;
    Ok(Change::Requested(Decision { height, done }))
}

async fn vote(ledger: &Ledger, dirs: &[PathBuf], act: PartnerAct) -> Result<Change, Error> {
    match votes::propose_act(ledger, dirs, &Act::Partner(act)).await {
        Ok(decision) => Ok(Change::Requested(decision)),
        Err(VoteError::Rejected { outcome }) => Err(refused(outcome.code)),
        Err(error) => Err(error.into()),
    }
}

fn refused(code: u16) -> Error {
    if code == ClientRefusal::NoConsent.code() {
        return Error::NoConsent;
    }
    match Refusal::of(code) {
        Some(refusal) => Error::Refused { refusal },
        None => VoteError::Unreadable.into(),
    }
}
