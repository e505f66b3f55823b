//! The `member` commands for partners, which are companies that run no member. See
//! `docs/use/partners.md`.

use std::path::Path;

use consortium_api::SignerEntry;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::keys::IDENTITY_FILE;
use consortium_datadir::member_dir;
use consortium_datadir::partner::PartnerSettings;
use consortium_datadir::shell_quoting::word;
use consortium_membership::register::{PartnerAct, Refusal};
use consortium_procedures::home::Home;
use consortium_procedures::partners::{self, Error, IdentityError};
use consortium_procedures::{Ledger, name_request};
use serde::Serialize;

use crate::commands::member::identity::print_replacement;
use crate::shared::formats;
use crate::shared::keys::Keys;
use crate::shared::membership::submit_operation::OperationResult;
use crate::shared::membership::{folders, own_folder};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::options::Common;
use crate::shell::output::{Output, pairs, say};
use crate::shell::target::Targets;
use crate::shell::{packaged, signing, terminal};

const ASK_FOR_NAME_REQUEST: &str =
    "give the line that `consortium member join --partner` prints in the partner's new directory";

/// What the members need in order to admit a new key.
#[derive(Serialize)]
struct Applicant {
    name: String,
    key: PublicKey,
    /// The key's request to replace a lost key of the partner.
    consent: String,
}

impl Applicant {
    fn next_step(&self) -> String {
        let Self { key, consent, .. } = self;
        let name = word(Path::new(&self.name));
        format!(
            "ask a member to run `consortium member invite {key} --name {name} --partner`, and \
             then repeat this command. If this key replaces a lost one, the members run \
             `consortium member replace {name} {consent}` instead"
        )
    }
}

/// Creates the directory of the partner `name`, or joins the ledger if it already has a key.
pub(super) async fn join<K: Keys>(common: &Common, name: String) -> Result<(), Failure> {
    let dir = &own_folder(common)?;
    let genesis = match packaged::given_genesis(common)? {
        Some(genesis) if common.lists_members() => genesis,
        Some(_) | None => {
            let what = "a new partner needs the genesis file and the address of a member";
            let next = "add --genesis FILE --api URL";
            return Err(Failure::usage(ErrorName::MissingArgument, what, next));
        }
    };

    let is_new = !member_dir::has_keys(dir);
    let settings = PartnerSettings {
        name,
        api: common.api.clone(),
    };
    let identity = partners::prepare(dir, &settings, common.genesis.as_deref())?;
    member_dir::check_ledger(dir, &genesis.chain())?;

    let key_request = PartnerAct::key_request(&genesis.chain(), &settings.name, &identity);
    let applicant = Applicant {
        name: settings.name,
        key: identity.public(),
        consent: name_request::line(&key_request),
    };
    if is_new {
        return print_applicant(common, dir, &applicant);
    }

    // A closed ledger tells a key that was not invited no more than that it has no access.
    let advise = |failure: Failure| {
        let next = format!(
            "if this key has no invitation yet, {}. Otherwise, {}",
            applicant.next_step(),
            failure.next
        );
        failure.with_next(next)
    };
    let targets = Targets::find(common).map_err(advise)?;
    let change = partners::join(&targets, &identity, &applicant.name).await;
    let change = change.map_err(|error| advise(error.into()))?;

    K::after_partner_joins(&targets, identity).await?;
    OperationResult::of_change("join", change).print(common)
}

fn print_applicant(common: &Common, dir: &Path, applicant: &Applicant) -> Result<(), Failure> {
    Output::new(common).document(applicant, |applicant| {
        let name = applicant.name.clone();
        pairs(&[("name", name), ("key", applicant.key.to_string())])
    })?;

    let file = dir.join(IDENTITY_FILE);
    say(format!(
        "note: back up {}, because only a ballot of the members can replace it",
        file.display()
    ));
    say(format!("next: {}", applicant.next_step()));
    Ok(())
}

pub(super) async fn invite(
    common: &Common,
    targets: &Targets,
    key: &str,
    name: &str,
) -> Result<(), Failure> {
    let key = key.parse::<PublicKey>().map_err(|error| {
        let next = "give the key that the partner's `consortium member join --partner` printed";
        Failure::usage(ErrorName::InvalidKey, error, next)
    })?;

    let change = partners::invite(targets, &own_identity(common)?, name, key).await?;
    OperationResult::of_change("invite", change).print(common)?;
    say(format!(
        "next: {name} repeats `consortium member join --partner`. It can then read all ordinary \
         fields, and its writes count towards this member's quota"
    ));
    Ok(())
}

pub(super) async fn sponsor(
    common: &Common,
    targets: &Targets,
    name: &str,
    sponsor: &str,
) -> Result<(), Failure> {
    let change = partners::change_sponsor(targets, &own_identity(common)?, name, sponsor).await?;
    let mut result = OperationResult::of_change("sponsor", change);

    let (_, partner) = partners::find(targets, name).await?;
    let asked = partner.and_then(|entry| entry.partner?.asked);
    if asked.as_deref() == Some(sponsor) {
        result = result.remaining(format!("{sponsor} must run the same command"));
    }
    result.print(common)
}

pub(super) async fn suspend(common: &Common, targets: &Targets, name: &str) -> Result<(), Failure> {
    let change = partners::suspend(targets, &own_identity(common)?, name).await?;
    OperationResult::of_change("suspend", change).print(common)
}

pub(super) async fn remove(common: &Common, targets: &Targets, name: &str) -> Result<(), Failure> {
    let change = partners::remove(targets, &folders(common)?, name).await?;
    OperationResult::of_change("partner_removal", change).print(common)
}

/// Votes to give `partner` the key whose name request is in `line`.
pub(super) async fn replace(
    common: &Common,
    targets: &Targets,
    partner: &SignerEntry,
    line: &str,
) -> Result<(), Failure> {
    let (name_request, _) = name_request::parse(line)
        .map_err(|error| Failure::usage(ErrorName::NoConsent, error, ASK_FOR_NAME_REQUEST))?;

    let name = terminal::line(&partner.name);
    let key = name_request.key;
    say(format!(
        "warning: whoever holds the key {key} will sign for {name}. Confirm it with {name} itself, \
         and not with its sponsor"
    ));

    let change = partners::move_key(targets, &folders(common)?, partner, name_request).await?;
    OperationResult::of_change("partner_key", change).print(common)?;
    say(format!(
        "next: once the ballot has passed, {name} repeats `consortium member join --partner`. The \
         companies that share private fields with it then run `consortium client accept {name} \
         {key}`"
    ));
    Ok(())
}

/// Replaces the identity key of the partner in `dir`.
pub(super) async fn identity<K: Keys>(common: &Common, dir: &Path) -> Result<(), Failure> {
    let connect = |key: &SecretKey| {
        let targets = Targets::find_as(common, Some(key)).map_err(|failure| failure.what)?;
        Ok(Ledger::clone(&targets))
    };
    let home = Home::from_environment(Some(dir));
    let handover = K::handover(&home, None);

    let replaced = partners::replace_identity(dir, &connect, &handover, &mut K::note).await;
    let replaced = replaced.map_err(|error| match error {
        IdentityError::NotConnected { .. } => {
            Failure::refused(ErrorName::MembersDown, error, "repeat this command")
        }
        IdentityError::Handover(error) => K::failure(error),
        IdentityError::Partner(error) => error.into(),
        IdentityError::Scopes(error) => error.into(),
        IdentityError::Request(error) => error.into(),
        IdentityError::Key(error) => error.into(),
    })?;
    say(format!(
        "note: this partner now has the key {}. Back up {}. The old key is in {}",
        replaced.key,
        dir.join(IDENTITY_FILE).display(),
        replaced.retired.display()
    ));

    print_replacement(common, replaced.height, K::aftermath(&replaced.handed_over))
}

/// Returns the partner `name`, unless it has begun to start a member, which commands then mean.
pub(super) async fn without_member(
    targets: &Targets,
    name: &str,
) -> Result<Option<SignerEntry>, Failure> {
    let (_, Some(partner)) = partners::find(targets, name).await? else {
        return Ok(None);
    };
    let list = targets.membership(false).await?;
    let has_member = list
        .members
        .iter()
        .any(|member| member.identity == partner.key);
    Ok((!has_member).then_some(partner))
}

fn own_identity(common: &Common) -> Result<SecretKey, Failure> {
    signing::identity(&own_folder(common)?)
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let see_list = next![
            "see the partners and their sponsors with ",
            on_ledger("member list")
        ];
        match error {
            Error::InvalidName { .. } => Self::usage(
                ErrorName::InvalidName,
                error,
                "choose a name of 1 to 64 bytes without '/', ',' and '#'",
            ),
            Error::HasMember { .. } => Self::usage(
                ErrorName::ConflictingOptions,
                error,
                "omit --partner, or name a new directory with --dir",
            ),
            Error::Unknown | Error::Uninvolved { .. } => Self::refused(
                ErrorName::NotAMember,
                terminal::line(&error.to_string()),
                "name the right company's directory with --dir",
            ),
            Error::NoPartner { .. } => Self::refused(ErrorName::NoMember, error, see_list),
            Error::NoConsent => Self::refused(ErrorName::NoConsent, error, ASK_FOR_NAME_REQUEST),
            Error::Refused {
                refusal: Refusal::NameUsed,
            } => Self::refused(
                ErrorName::of_result(Refusal::NameUsed.code()),
                error,
                "choose another name, because a company's name is never given to another",
            ),
            Error::Refused { refusal } => {
                Self::refused(ErrorName::of_result(refusal.code()), refusal, see_list)
            }
            Error::Format(error) => formats::explain(error, "a partner"),
            Error::Vote(error) => error.into(),
            Error::Request(error) => error.into(),
            Error::Dir(error) => error.into(),
            Error::File(error) => error.into(),
            Error::Key(error) => error.into(),
        }
    }
}
