//! Records in the keystore which rulebook a company has approved last.
//!
//! A successor lacks the rulebooks that were adopted after the restored state, and nothing on it
//! shows that. A company does not always learn whether a proposal was adopted, so each approval
//! counts as an adoption until the company rejects that proposal.

use std::path::PathBuf;
use std::{fs, io};

use consortium_crypto::{Digest, sha256};
use consortium_datadir::member_dir::{FileError, write_file};
use consortium_records::OpenRulebook;
use consortium_storage::unless_absent;
use serde::{Deserialize, Serialize};

use super::Error;
use super::state::Records;
use crate::home::Home;
use crate::ledger::{Ledger, RequestError};

/// The keystore's directory, which has one for each chain.
const DIRECTORY: &str = "approved-rulebooks";

#[derive(Serialize, Deserialize)]
struct Approved {
    proposal: Digest,
    /// The number of the latest version that may have been in effect.
    number: u64,
}

/// The file with one company's last approval on one chain.
pub(super) struct LastApproval(PathBuf);

impl LastApproval {
    pub(super) fn of(home: &Home, chain: &Digest, member: &str) -> Result<Self, RequestError> {
        let directory = home.keystore()?.directory(DIRECTORY, chain)?;
        let name = sha256(&[member.as_bytes()]);
        Ok(Self(directory.join(format!("{name}.json"))))
    }

    pub(super) fn approve(&self, open: &OpenRulebook) -> Result<(), Error> {
        self.write(open.id, open.replaces + 1)
    }

    /// Takes back an approval of `open`. The version that it would have replaced still counts.
    pub(super) fn reject(&self, open: &OpenRulebook) -> Result<(), Error> {
        if self.read()?.is_some_and(|last| last.proposal == open.id) {
            self.write(open.id, open.replaces)?;
        }
        Ok(())
    }

    fn write(&self, proposal: Digest, number: u64) -> Result<(), Error> {
        let text = serde_json::json!(Approved { proposal, number }).to_string();
        Ok(write_file(&self.0, text.as_bytes())?)
    }

    fn read(&self) -> Result<Option<Approved>, FileError> {
        let parse = |text: Vec<u8>| serde_json::from_slice(&text).map_err(io::Error::from);
        unless_absent(fs::read(&self.0).and_then(parse)).map_err(FileError::at(&self.0))
    }
}

/// Fails if a successor still has its inherited rulebook, although `member` approved a later one on
/// the predecessor.
pub async fn check_not_lost(ledger: &Ledger, home: &Home, member: &str) -> Result<(), Error> {
    let genesis = ledger.need_genesis()?;
    let Some(predecessor) = genesis.successor_of else {
        return Ok(());
    };
    let file = LastApproval::of(home, &predecessor.chain, member)?;
    let Some(Approved { number, .. }) = file.read()? else {
        return Ok(());
    };

    let current = Records::open(ledger).await?.current().await?;
    let is_lost = match current {
        Some(current) => current.time_us <= genesis.founded_us && current.number < number,
        None => number > 0,
    };
    if is_lost {
        let record = file.0;
        return Err(Error::Lost { number, record });
    }
    Ok(())
}
