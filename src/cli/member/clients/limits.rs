//! The options with which a member limits what one of its clients may write.
//!
//! The ledger enforces such a limit, whereas each member's API enforces the scopes in `--may`.

use clap::Args;

use super::{Member, refused};
use crate::blocks::WriteLimit;
use crate::cli::failure::Failure;
use crate::cli::member::scopes::{self, May};
use crate::cli::member::submit_operation::{submit_bytes, unreadable};
use crate::cli::target::Targets;
use crate::cli::upgrade;
use crate::crypto::PublicKey;
use crate::membership::register::{Act, Refusal};

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct LimitArgs {
    /// Have the ledger reject all its writes, proposals and acceptances. Needs format 4.
    #[arg(long, conflicts_with_all = ["writes_under", "writes_anywhere"])]
    read_only: bool,
    /// Have the ledger reject its changes outside these prefixes. Needs format 4.
    #[arg(long, value_name = "PREFIXES", value_parser = parse, conflicts_with = "writes_anywhere")]
    writes_under: Option<WriteLimit>,
    /// Lift the limit that this name has from --read-only or --writes-under.
    #[arg(long)]
    writes_anywhere: bool,
}

fn parse(text: &str) -> Result<WriteLimit, String> {
    let prefixes = Vec::from_iter(text.split(',').map(|prefix| prefix.trim_ascii().to_owned()));
    WriteLimit::try_from(prefixes).map_err(|error| error.to_string())
}

impl LimitArgs {
    fn limit(&self) -> Option<WriteLimit> {
        if self.read_only {
            Some(WriteLimit::READ_ONLY)
        } else {
            self.writes_under.clone()
        }
    }

    pub(super) fn is_given(&self) -> bool {
        self.writes_anywhere || self.limit().is_some()
    }

    /// Returns the limit that the client with `key` has once these options have been applied.
    pub(super) async fn in_effect(&self, targets: &Targets, key: &PublicKey) -> Option<WriteLimit> {
        if self.is_given() {
            self.limit()
        } else {
            scopes::limit_of(targets, key).await
        }
    }

    /// Returns the scopes that a new client with this limit gets without `--may`. Even a read-only
    /// client submits a transaction, to announce its reading key.
    pub(super) fn default_scopes(&self) -> Option<May> {
        let limit = self.limit()?;

        let read = |prefix: &String| format!("read:{}", prefix.replace('%', "%25"));
        let mut items = Vec::from_iter(limit.prefixes().iter().map(read));
        if limit.is_read_only() {
            items.push("read".to_owned());
        }

        scopes::parse(&format!("{},submit", items.join(","))).ok()
    }

    /// Gives the client `name` of `member` the limit that the options ask for, if any.
    pub(super) async fn apply(
        &self,
        targets: &Targets,
        member: &Member,
        name: &str,
    ) -> Result<(), Failure> {
        if !self.is_given() {
            return Ok(());
        }
        set(targets, member, name, self.limit()).await
    }
}

/// Sets or lifts the limit of the client `name` of `member`, which need not have a key yet.
pub(super) async fn set(
    targets: &Targets,
    member: &Member,
    name: &str,
    limit: Option<WriteLimit>,
) -> Result<(), Failure> {
    upgrade::require_format(targets, 4, "a limit on a client's writes").await?;

    let operation = Act::LimitClient(name.into(), limit).to_bytes();
    let submitted = submit_bytes(targets, member.identity.clone(), operation).await?;
    match submitted.result.ok_or_else(unreadable)?.code {
        code if code == 0 || code == Refusal::NoChange.code() => Ok(()),
        code => Err(refused(&format!("{}/{name}", member.name), code)),
    }
}
