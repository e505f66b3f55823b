//! Compares the desk's settings and its key with the rulebook, which the partners can change while
//! the desk runs.

use std::collections::{BTreeMap, BTreeSet};

use consortium_client::confidential::{ConfidentialError, Keyring};
use consortium_client::entries;
use consortium_records::Who;
use consortium_rulebook::Space;
use consortium_sheets::is_numeric;

use crate::access::rights::{Denial, Right};
use crate::config::{ALL_SPACES, Config};
use crate::desk::Desk;
use crate::problem::Problem;
use crate::spaces::ActiveRulebook;

/// Returns a space or field that the settings protect, but that does not fit the rulebook.
pub(crate) fn unknown_name<'c>(
    config: &'c Config,
    rulebook: &'c ActiveRulebook,
) -> Option<&'c String> {
    let unhideable = config
        .groups
        .values()
        .find_map(|grant| grant.unhideable(rulebook));
    unknown_space(config.two_people_names(), rulebook).or(unhideable)
}

pub(crate) fn unknown_space<'c>(
    mut names: impl Iterator<Item = &'c String>,
    rulebook: &ActiveRulebook,
) -> Option<&'c String> {
    names.find(|name| is_unknown(name, rulebook))
}

/// Returns a sentence for each setting that does not do what it seems to.
pub(crate) fn doubts(config: &Config, rulebook: &ActiveRulebook) -> BTreeSet<String> {
    let mut doubts = BTreeSet::new();
    if let Some(name) = unknown_space(config.two_people_names(), rulebook) {
        doubts.insert(format!("two_people names '{name}', which is not a space"));
    }
    for (name, threshold) in &config.two_people_for {
        if let (Some(space), Some(amount)) = (rulebook.named(name), &threshold.field)
            && !space.field(amount).is_some_and(is_numeric)
        {
            doubts.insert(format!(
                "'{name}' has no number '{amount}', so all its changes need two people"
            ));
        }
    }
    if config.lacks_provider_groups() {
        doubts.insert(format!(
            "desk.toml lacks [provider_groups], so the provider's groups {:?} get the rights of \
             the groups with the same names. See docs/operate/desk.md#sign-in-and-tls",
            config.provider_groups().keys()
        ));
    }

    for (group, grant) in &config.groups {
        let named = grant.read.iter().chain(&grant.write).chain(&grant.approve);
        for name in named.filter(|name| is_unknown(name, rulebook)) {
            doubts.insert(format!(
                "the group {group} names '{name}', which is not a space"
            ));
        }

        if let Some(path) = grant.unhideable(rulebook) {
            doubts.insert(format!(
                "the group {group} has no rights, because it hides '{path}', which is not a \
                 SPACE.FIELD of the rulebook, or is part of a key"
            ));
        }

        for name in rulebook.spaces().iter().map(|space| &space.name) {
            for (right, verb) in [(Right::Write, "write"), (Right::Approve, "approve")] {
                if let Err(Denial::Rules { input, .. } | Denial::Hidden(input)) =
                    grant.decide(right, rulebook, name)
                {
                    doubts.insert(format!(
                        "the group {group} cannot {verb} in '{name}' unless it may also read \
                         '{input}'"
                    ));
                }
            }
        }
    }
    doubts
}

/// Returns a sentence for everything in `spaces` that the company may read, but the desk cannot.
pub(crate) async fn unreadable(
    desk: &Desk,
    spaces: &[&Space],
) -> Result<BTreeSet<String>, ConfidentialError> {
    let keyring = Keyring::new(&desk.client, Some(desk.keystore.clone()));
    let mut found = BTreeSet::new();

    if spaces.iter().any(|space| space.has_private_fields()) {
        let readers = keyring.company_readers(&desk.company).await?;
        if !readers.iter().any(|who| who.to_string() == desk.signer) {
            let client = desk.signer.rsplit('/').next().unwrap_or_default();
            found.insert(format!(
                "the desk's key is not a reader of the private fields, so its operator must run \
                 `consortium desk setup --client {client}` on the member's machine"
            ));
        }
    }

    for space in spaces {
        let is_ours = |who: &Who| desk.answers_for(who);
        if space.readers.iter().flatten().any(is_ours)
            && let Some(stored) = keyring.space(&space.prefix).await?
            && !stored.readers.contains_key(&desk.client.public())
        {
            found.insert(format!(
                "the desk's key is not a reader of '{}', so the rulebook must list {} among its \
                 readers, and the space's owner must approve that",
                space.name, desk.signer
            ));
        }
    }
    Ok(found)
}

/// Returns each company whose new identity key the desk has not accepted, with a line for the log.
pub(crate) async fn replaced_identities(
    desk: &Desk,
    rulebook: &ActiveRulebook,
) -> Result<BTreeMap<String, String>, Problem> {
    let mut found = BTreeMap::new();
    if !rulebook
        .spaces()
        .iter()
        .any(|space| space.has_private_fields())
    {
        return Ok(found);
    }

    let keyring = Keyring::new(&desk.client, Some(desk.keystore.clone()));
    let mut companies = BTreeSet::from_iter(rulebook.members().cloned());
    if rulebook.has_partners() {
        let recipients = keyring.recipients_of(&desk.company).await;
        companies.extend(recipients.map_err(entries::Error::Confidential)?);
    }

    let companies = Vec::from_iter(companies);
    let names = desk.ledger.signers_named(&companies).await?;
    for company in &companies {
        let known = keyring.remembered_key(&Who::Member(company.as_str().into()))?;
        if let Some(key) = names.key_of(company)
            && known.is_some_and(|known| known != key)
        {
            let advice = format!(
                "{company} has the new identity key {key}. Confirm it with them. Then run \
                 `consortium client accept {company} {key} --key NAME --api URL --genesis FILE` \
                 with the desk's own options, user and CONSORTIUM_HOME, as in \
                 docs/operate/desk.md#run-as-a-service"
            );
            found.insert(company.clone(), advice);
        }
    }
    Ok(found)
}

/// Before the first rulebook, the settings may name the spaces that it will have.
fn is_unknown(name: &str, rulebook: &ActiveRulebook) -> bool {
    rulebook.parsed.is_some() && name != ALL_SPACES && rulebook.named(name).is_none()
}
