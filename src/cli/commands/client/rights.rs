//! The options with which a member says what one of its clients may read and write.
//!
//! `--reads` and `--writes` set both the client's scopes and its limit. `--may` sets only the
//! scopes.

use clap::Args;
use consortium_blocks::WriteLimit;
use consortium_crypto::PublicKey;
use consortium_datadir::shell_quoting::word;
use consortium_procedures::client_changes::Change;
use consortium_procedures::client_rights::{self, LimitError, Reads, Rights, Writes};

use crate::commands::client::scopes::{self, May};
use crate::commands::client::{Member, refused};
use crate::shared::formats;
use crate::shared::membership::submit_operation::unreadable;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::output::say;
use crate::shell::target::Targets;

/// It differs from the variable of `token add --may`, whose scopes apply at one member only.
const MAY_VARIABLE: &str = "CONSORTIUM_CLIENT_MAY";

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct RightsArgs {
    /// What the client may read: prefixes such as invoices/,prices/, or all, or none [default:
    /// what it may write].
    #[arg(long, value_name = "PREFIXES", value_parser = parse_reads)]
    reads: Option<Reads>,
    /// What the client may write: prefixes, or all, or none [default: none].
    #[arg(long, value_name = "PREFIXES", value_parser = parse_writes)]
    writes: Option<Writes>,
    /// Set only the client's scopes at every member's API, such as read:invoices/,submit, or none.
    #[arg(long, value_name = "SCOPES", value_parser = scopes::parse, env = MAY_VARIABLE)]
    #[arg(conflicts_with_all = ["reads", "writes"])]
    may: Option<May>,
}

fn prefixes(text: &str) -> Vec<String> {
    Vec::from_iter(text.split(',').map(|prefix| prefix.trim_ascii().to_owned()))
}

fn parse_reads(text: &str) -> Result<Reads, String> {
    Ok(match text {
        "all" => Reads::All,
        "none" => Reads::Under(Vec::new()),
        _ => Reads::Under(prefixes(text)),
    })
}

fn parse_writes(text: &str) -> Result<Writes, String> {
    Ok(match text {
        "all" => Writes::All,
        "none" => Writes::Limited(WriteLimit::READ_ONLY),
        _ => Writes::Limited(WriteLimit::try_from(prefixes(text)).map_err(|why| why.to_string())?),
    })
}

impl RightsArgs {
    fn rights(&self) -> Option<Rights> {
        let is_given = self.reads.is_some() || self.writes.is_some();
        is_given.then(|| Rights::new(self.reads.clone(), self.writes.clone()))
    }

    pub(super) fn is_given(&self) -> bool {
        self.may.is_some() || self.rights().is_some()
    }

    /// Returns the limit that the client with `key` has once these options have been applied.
    pub(super) async fn limit_in_effect(
        &self,
        targets: &Targets,
        key: &PublicKey,
    ) -> Option<WriteLimit> {
        match self.rights() {
            Some(rights) => rights.limit(),
            None => scopes::limit_of(targets, key).await,
        }
    }

    /// Returns the scopes that the options ask for, if any.
    pub(super) fn scopes(&self) -> Result<Option<May>, Failure> {
        let Some(rights) = self.rights() else {
            return Ok(self.may.clone());
        };

        let may = rights
            .scopes()
            .map_or(Ok(May(None)), |text| scopes::parse(&text));
        may.map(Some).map_err(|error| {
            let next = "give up to 64 prefixes that are separated by commas, or all, or none";
            Failure::usage(ErrorName::InvalidScope, format!("--reads: {error}"), next)
        })
    }

    /// Says what the new client `name` cannot do if its reads were limited only by default.
    pub(super) fn note_narrow_reads(&self, name: &str) {
        let Some(Writes::Limited(limit)) = &self.writes else {
            return;
        };
        if self.reads.is_some() || limit.is_read_only() {
            return;
        }

        say(format!(
            "note: where a member requires credentials, the key can read only under its \
             prefixes. Proofs of lists, and confidential spaces, need `consortium client allow {} \
             --reads all --writes {}`",
            word(name.as_ref()),
            word(limit.prefixes().join(",").as_ref())
        ));
    }

    /// Sets the write limit of the client `name` of `member`, if the options specify one.
    pub(super) async fn apply_limit(
        &self,
        targets: &Targets,
        member: &Member,
        name: &str,
    ) -> Result<(), Failure> {
        let Some(rights) = self.rights() else {
            return Ok(());
        };
        let set = client_rights::apply_limit(targets, &member.identity, name, &rights).await;
        if let Some(height) = set.map_err(|error| explain(error, &member.full_name(name)))? {
            let change = Change::Limit(rights.limit());
            member.record(targets, name, change, height).await;
        }
        Ok(())
    }
}

/// Converts the failure to set the limit of the client `signer`.
pub(super) fn explain(error: LimitError, signer: &str) -> Failure {
    match error {
        LimitError::Format(error) => formats::explain(error, "a limit on a client's writes"),
        LimitError::Request(error) => error.into(),
        LimitError::Refused { code } => refused(signer, code),
        LimitError::Unreadable => unreadable(),
    }
}
