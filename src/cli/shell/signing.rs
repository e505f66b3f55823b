//! Chooses the key that signs a transaction.
//!
//! The key is either a client key in `$CONSORTIUM_HOME` or a member's identity key. An identity key
//! is read only from `--dir`, which defaults to the working directory. If `--dir` is a `dev`
//! ledger, the key is read from one of its members' subdirectories.

use std::path::{Path, PathBuf};

use consortium_admin::Cluster;
use consortium_committee::MemberId;
use consortium_crypto::SecretKey;
use consortium_datadir::member_dir;
use consortium_datadir::partner::PartnerSettings;
use consortium_engine_client::Keystore;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::{Common, Signing};
use crate::shell::output::say;
use crate::shell::packaged::reading;
use crate::shell::values::starts_id;

impl Signing {
    /// Returns the name that the options give for the key.
    pub fn name(&self) -> Option<&str> {
        self.member.as_deref().or(self.key.as_deref())
    }

    /// Returns the key that the options name, or else the default signer.
    pub fn secret(&self, common: &Common) -> Result<SecretKey, Failure> {
        if let Some(name) = &self.member {
            if self.key.is_some() {
                say(format!(
                    "note: signing as {name}, because --as takes precedence over --key"
                ));
            }
            return identity(&folder_of(common, name)?);
        }

        match &self.key {
            Some(name) => client_key(name),
            None => default_signer(common),
        }
    }

    /// Returns the key that `--key` or `--as` names. Without those options, returns the identity
    /// key of the member in `--dir`. If `--dir` is a `dev` ledger, the function uses the member
    /// whose name is in `preferred`, falling back to the first member.
    pub fn or_member(
        &self,
        common: &Common,
        preferred: Option<&str>,
    ) -> Result<SecretKey, Failure> {
        if self.key.is_some() || self.member.is_some() {
            return self.secret(common);
        }

        let members = members(common)?;
        let found = members
            .iter()
            .find(|(name, _)| Some(&name[..]) == preferred);
        let Some((name, folder)) = found.or(members.first()) else {
            return self.secret(common);
        };

        if members.len() > 1 {
            say(format!(
                "note: signing as {name}; use --as MEMBER to choose another member"
            ));
        }
        identity(folder)
    }

    /// Returns a copy of the global options (`common`) in which `--dir` is the directory of the
    /// member that `--as` names.
    pub fn of_member(&self, common: &Common) -> Result<Common, Failure> {
        let named = self.member.as_ref().map(|name| folder_of(common, name));
        Ok(Common {
            dir: named.transpose()?.or(common.dir.clone()),
            ..common.clone()
        })
    }
}

/// Returns the client key called `default`, or the identity of the package's member if the command
/// selected that member by itself.
fn default_signer(common: &Common) -> Result<SecretKey, Failure> {
    match &common.dir {
        Some(dir) if common.is_packaged => identity(dir),
        _ => Ok(Keystore::from_environment()?.key("default")?),
    }
}

/// Returns the client key called `name`. A missing key is created, with a note in case the name was
/// mistyped.
pub fn client_key(name: &str) -> Result<SecretKey, Failure> {
    let keystore = Keystore::from_environment()?;
    let path = keystore.key_path(name);
    let existing = reading([&path], || keystore.names());
    let secret = reading([&path], || keystore.key(name))?;

    if !existing.iter().any(|known| known == name) {
        let others = if existing.is_empty() {
            String::new()
        } else {
            format!(" (existing keys: {})", existing.join(", "))
        };
        say(format!(
            "note: there was no client key named '{name}', so a new one was created{others}"
        ));
    }
    Ok(secret)
}

/// Reads the identity key of the member in `folder`.
pub fn identity(folder: &Path) -> Result<SecretKey, Failure> {
    Ok(consortium_procedures::votes::identity(folder)?)
}

/// Returns the name and directory of each member whose identity key is under `--dir`.
pub fn members(common: &Common) -> Result<Vec<(String, PathBuf)>, Failure> {
    let folder = common.dir_or_current();
    if let Some(cluster) = Cluster::read(folder)? {
        // The paths in `cluster.json` are stale if the directory was moved.
        let here = |dir: &Path| folder.join(dir.file_name().unwrap_or_default());
        let members = cluster.members.into_iter();
        return Ok(members
            .map(|member| (member.name, here(&member.dir)))
            .collect());
    }

    if !member_dir::has_keys(folder) {
        return Ok(Vec::new());
    }
    let name = match PartnerSettings::load(folder)? {
        Some(partner) if !member_dir::has_settings(folder) => partner.name,
        Some(_) | None => member_dir::identify(folder)?.name,
    };
    Ok(vec![(name, folder.to_owned())])
}

fn folder_of(common: &Common, name: &str) -> Result<PathBuf, Failure> {
    let members = members(common)?;
    if let Some((_, folder)) = members.iter().find(|(known, _)| known == name) {
        return Ok(folder.clone());
    }

    let has_id = |folder: &Path| {
        identity(folder).is_ok_and(|secret| starts_id(name, MemberId::of(&secret.public())))
    };
    let by_id: Vec<_> = members
        .iter()
        .filter(|(_, folder)| has_id(folder))
        .collect();
    if let [(_, folder)] = by_id[..] {
        return Ok(folder.clone());
    }

    let names: Vec<&str> = members.iter().map(|(name, _)| &name[..]).collect();
    let next = if names.is_empty() {
        "name that member's directory with --dir".to_owned()
    } else {
        format!(
            "name that member's directory with --dir, or choose one of: {}",
            names.join(", ")
        )
    };
    let what = format!("--as: cannot find the identity key of '{name}'");
    Err(Failure::usage(ErrorName::KeyNotFound, what, next))
}
