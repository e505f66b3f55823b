//! Works out whom an open agreement really waits for.
//!
//! The ledger checks names, write limits and epochs only when a party accepts. An agreement can
//! therefore be open although no acceptance can execute it, and can list an acceptance that no
//! longer counts.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_api::Signers;
use consortium_blocks::WriteLimit;
use consortium_client::Page;
use consortium_client::entries::StoredForm;
use consortium_committee::Height;
use consortium_records::{Agreement, AgreementState, ConfidentialSpace, Who, sealed_epoch};

use crate::agreements::{is_void, now_us};
use crate::ledger::Ledger;
use crate::scopes;

/// The current names, and the confidential spaces that have been looked up so far.
pub struct Prospects {
    names: Signers,
    limits: BTreeMap<String, WriteLimit>,
    spaces: Vec<ConfidentialSpace>,
}

impl Prospects {
    pub fn new(names: Signers) -> Self {
        Self {
            names,
            limits: BTreeMap::new(),
            spaces: Vec::new(),
        }
    }

    /// Also considers the write limits of clients. They come from one member without a proof, so
    /// use them for warnings, and not to hide an agreement.
    pub async fn read_limits(&mut self, ledger: &Ledger) {
        self.limits.extend(scopes::limits(ledger).await);
    }

    /// Returns the parties without an acceptance that still counts.
    pub fn missing<'a>(&self, agreement: &'a Agreement, read_at: Height) -> Vec<&'a Who> {
        let parties = agreement.parties.iter();
        let missing = parties.filter(|party| {
            party.acceptance.as_ref().is_none_or(|stamp| {
                let name = stamp.signer.as_deref().unwrap_or_default();
                is_void(stamp, &self.names, read_at) || self.exceeds_limit(agreement, name)
            })
        });
        missing.map(|party| &party.who).collect()
    }

    /// Returns why `agreement` cannot execute, if it cannot. `space_of` looks up the confidential
    /// space of a stored key.
    pub async fn obstacle<E>(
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
            return Ok(Some(format!("no key has the name of its party {name}")));
        }

        let proposer = agreement.proposer.signer.as_deref().map(str::to_owned);
        let parties = agreement.parties.iter().map(|party| party.who.to_string());
        let mut names = parties.chain(proposer);
        if let Some(name) = names.find(|name| self.exceeds_limit(agreement, name)) {
            return Ok(Some(format!("{name} may not write all of its keys")));
        }

        for (key, value) in &agreement.ordinary_terms().changes {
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

    /// Returns the agreements in `page` that can still execute, and that `member` or one of its
    /// clients has yet to answer.
    pub async fn waiting<'a, E>(
        &mut self,
        page: &'a Page,
        member: &str,
        space_of: impl AsyncFn(Bytes) -> Result<Option<ConfidentialSpace>, E>,
    ) -> Result<Vec<&'a Agreement>, E> {
        let now_us = now_us(page);

        let mut found = Vec::new();
        for agreement in &page.answer.agreements {
            if agreement.state_at(now_us) != AgreementState::Open {
                continue;
            }
            let missing = self.missing(agreement, page.height);
            if !missing.iter().any(|who| who.member() == Some(member)) {
                continue;
            }

            let obstacle = self.obstacle(agreement, page.height, &space_of).await?;
            if obstacle.is_none() {
                found.push(agreement);
            }
        }
        Ok(found)
    }

    fn exceeds_limit(&self, agreement: &Agreement, name: &str) -> bool {
        if agreement.lacks_update() {
            return false;
        }

        let outline = agreement.outline();
        let keys = outline.changed_keys();
        self.limits
            .get(name)
            .is_some_and(|limit| !limit.permits(keys))
    }

    fn epoch_of(&self, key: &[u8]) -> Option<u32> {
        let space = self
            .spaces
            .iter()
            .find(|space| key.starts_with(&space.prefix));
        space.map(|space| space.epoch)
    }
}
