//! Prepares the secrets with which an owner approves a rulebook that creates a confidential space
//! or changes its readers.
//!
//! The approval is public even if the rulebook never takes effect. As in `readers`, it therefore
//! grants no secret that is in use to an added reader. The owner does that in a second step.

use consortium_confidential::Names;
use consortium_records::{ReaderSecrets, SpaceTerms, Who};

use super::readers::Change;
use super::signatures::List;
use super::{ConfidentialError, Keyring};

/// The secrets for one space, and the list of readers to which they lead.
#[derive(Debug)]
pub struct PreparedReaders {
    /// What the approval carries for the space.
    pub secrets: ReaderSecrets,
    list: List,
}

impl Keyring {
    /// Makes the secrets that give a space the readers in `declared`.
    pub async fn prepare_readers(
        &self,
        declared: &SpaceTerms,
        current: Option<&SpaceTerms>,
    ) -> Result<PreparedReaders, ConfidentialError> {
        let readers = declared.readers.clone().unwrap_or_default();
        let Some(current) = current.filter(|current| !declared.replaces(current)) else {
            let names = if declared.hides_keys {
                Names::Hidden
            } else {
                Names::Visible
            };
            let readers = Vec::from_iter(readers);
            let (new, list) = self
                .first_epoch(&declared.prefix, &declared.settings, &readers, names)
                .await?;
            let secrets = ReaderSecrets::New(new);
            return Ok(PreparedReaders { secrets, list });
        };

        let before = current.readers.clone().unwrap_or_default();
        let removed = before.difference(&readers).cloned();
        let change = removed.fold(Change::default(), Change::remove);
        let added: Vec<Who> = readers.difference(&before).cloned().collect();

        let seen = self.checked_or_rolled_back(&declared.prefix).await?;
        let added = self.resolve(added, &Default::default()).await?;
        let mut step = self.first_step(&seen, &change, &added).await?;

        let list = List::of(&seen.space).after(&step);
        let own = self.client().public();
        let is_meant = |key: &_| *key == own || added.contains_key(key);
        self.0.pins.check_approved(&list, is_meant)?;

        step.signature = Some(self.sign_list(&list).await?);
        let secrets = ReaderSecrets::Change(step);
        Ok(PreparedReaders { secrets, list })
    }

    /// Remembers the readers of an approval that the ledger has recorded, so that the client later
    /// encrypts for no others.
    pub fn expect_readers(&self, prepared: &PreparedReaders) -> Result<(), ConfidentialError> {
        let pins = &self.0.pins;
        if matches!(prepared.secrets, ReaderSecrets::New(_)) {
            pins.trust(&prepared.list, true, Some(self.client().public()))?;
        } else {
            pins.approve(&prepared.list)?;
        }
        Ok(())
    }
}
