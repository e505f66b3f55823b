//! Works out whom an open agreement really waits for.
//!
//! The ledger checks names and epochs only when a party accepts. An agreement can therefore be open
//! although no acceptance can execute it, and can list an acceptance that no longer counts.

use bytes::Bytes;

use crate::api::Signers;
use crate::application::records::{
    Agreement, AgreementState, ConfidentialSpace, LIMIT_MAX, Query, Stamp, Who, sealed_epoch,
};
use crate::cli::confidential::survey;
use crate::cli::failure::Failure;
use crate::cli::member::clients::{Member, signers};
use crate::cli::output::say;
use crate::cli::reads::scan::Scan;
use crate::cli::target::Targets;
use crate::cli::terminal;
use crate::client::Options;
use crate::client::entries::StoredForm;
use crate::committee::Height;
use crate::crypto::{PublicKey, SecretKey};

/// Returns the query for the open agreements of `member` and its clients.
pub(crate) fn query(member: &str) -> Query {
    Query::Agreements {
        member: member.to_owned(),
        from: Bytes::new(),
        limit: LIMIT_MAX,
    }
}

/// Returns whether the key that signed `stamp` has lost its name since. `read_at` is the height of
/// the state that has the stamp. A stamp above that height was inherited from a predecessor ledger.
fn is_void(stamp: &Stamp, names: &Signers, read_at: Height) -> bool {
    let now = stamp.signer.as_deref().and_then(|name| names.key_of(name));
    let is_newer_than_names = names.height.0 < stamp.height && stamp.height <= read_at.0;
    !is_newer_than_names && now != Some(stamp.client)
}

/// The current names, and the confidential spaces that have been looked up so far.
pub(crate) struct Prospects {
    names: Signers,
    spaces: Vec<ConfidentialSpace>,
}

impl Prospects {
    pub(crate) fn new(names: Signers) -> Self {
        Self {
            names,
            spaces: Vec::new(),
        }
    }

    /// Returns the parties without an acceptance that still counts.
    pub(crate) fn missing<'a>(&self, agreement: &'a Agreement, read_at: Height) -> Vec<&'a Who> {
        let parties = agreement.parties.iter();
        let missing = parties.filter(|party| {
            party
                .acceptance
                .as_ref()
                .is_none_or(|stamp| is_void(stamp, &self.names, read_at))
        });
        missing.map(|party| &party.who).collect()
    }

    /// Returns why `agreement` cannot execute, if it cannot. `space_of` looks up the confidential
    /// space of a stored key.
    pub(crate) async fn obstacle<E>(
        &mut self,
        agreement: &Agreement,
        read_at: Height,
        space_of: impl AsyncFn(Bytes) -> Result<Option<ConfidentialSpace>, E>,
    ) -> Result<Option<String>, E> {
        if is_void(&agreement.proposer, &self.names, read_at) {
            return Ok(Some("the proposer's key has lost its name".into()));
        }

        let mut missing = self
            .missing(agreement, read_at)
            .into_iter()
            .map(Who::to_string);
        if let Some(name) = missing.find(|name| self.names.key_of(name).is_none()) {
            return Ok(Some(format!(
                "no key has the name of its party {}",
                terminal::line(&name)
            )));
        }

        for (key, value) in &agreement.transaction.changes {
            let value = value.as_deref().unwrap_or_default();
            if StoredForm::of(key, value) == StoredForm::Plain {
                continue;
            }
            let Some(sealed) = sealed_epoch(value) else {
                continue;
            };

            if self.epoch_of(key).is_none() {
                self.spaces.extend(space_of(key.clone()).await?);
            }
            if self.epoch_of(key).is_none_or(|epoch| epoch > sealed) {
                return Ok(Some(
                    "it is encrypted for an earlier epoch or a removed space".into(),
                ));
            }
        }

        Ok(None)
    }

    fn epoch_of(&self, key: &[u8]) -> Option<u32> {
        let space = self
            .spaces
            .iter()
            .find(|space| key.starts_with(&space.prefix));
        space.map(|space| space.epoch)
    }
}

/// Returns why the open `agreement` cannot execute, if it cannot.
pub(super) async fn obstacle(
    targets: &Targets,
    agreement: &Agreement,
) -> Result<Option<String>, Failure> {
    let space_of = async |key| survey::containing(&Scan::start(targets).await?, key).await;
    // The names are read after the agreement, so they count as at least as new.
    let names = signers(targets).await?;
    let read_at = names.height;
    Prospects::new(names)
        .obstacle(agreement, read_at, space_of)
        .await
}

/// Withdraws the open proposals of `old`, a former key of the member with `identity`. They
/// would otherwise use up its quota, and come back if a revoked key were named again.
pub(crate) async fn withdraw_orphans(
    targets: &Targets,
    identity: &SecretKey,
    old: &PublicKey,
) -> Result<(), Failure> {
    let member = Member::of(targets, identity.clone()).await?;
    let mut orphans = Vec::new();

    let scan = Scan::start(targets).await?;
    scan.each_page(query(&member.name), |page| {
        let all = page.answer.agreements.iter();
        // The key may have another name by now, under which its proposals are valid.
        let all = all.filter(|agreement| {
            agreement.proposer.client == *old
                && is_void(&agreement.proposer, &member.named, page.height)
        });
        let open = all.filter(|agreement| agreement.state_at(page.time_us) == AgreementState::Open);
        orphans.extend(open.map(|agreement| agreement.id));
    })
    .await?;

    let options = Options {
        limit: targets.limit,
        ..Options::default()
    };
    let client = targets.client_of(identity.clone(), options).await?;
    for id in orphans {
        // This fails if a party has just rejected the agreement, which has the same effect.
        let submitted = client.reject(id).await?;
        if submitted.result.is_some_and(|result| result.code == 0) {
            say(format!(
                "note: withdrew the agreement {id}, whose proposer's key has lost its name"
            ));
        }
    }
    Ok(())
}
