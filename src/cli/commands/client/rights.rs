//! The options with which a member says what one of its clients may read and write.
//!
//! `--reads` and `--writes` set both the client's scopes and its limit. The other options set only
//! one of the two, and appear only in the complete help.

use clap::Args;
use consortium_datadir::shell_quoting::word;
use consortium_procedures::client_rights::{self, LimitError, Reads, Rights, Writes};

use crate::blocks::WriteLimit;
use crate::cli::commands::client::scopes::{self, May};
use crate::cli::commands::client::{Member, refused};
use crate::cli::shared::formats;
use crate::cli::shared::membership::submit_operation::unreadable;
use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::output::say;
use crate::cli::shell::target::Targets;
use crate::crypto::PublicKey;

/// It differs from the variable of `token add --may`, whose scopes apply at one member only.
const MAY_VARIABLE: &str = "CONSORTIUM_CLIENT_MAY";
const SEPARATE_OPTIONS: [&str; 4] = ["may", "read_only", "writes_under", "writes_anywhere"];

#[derive(Debug, Args)]
#[group(skip)]
pub(crate) struct RightsArgs {
    /// What the client may read: prefixes such as invoices/,prices/, or all, or none [default:
    /// what it may write].
    #[arg(long, value_name = "PREFIXES", value_parser = parse_reads)]
    #[arg(conflicts_with_all = SEPARATE_OPTIONS)]
    reads: Option<Reads>,
    /// What the client may write: prefixes, or all, or none [default: none].
    #[arg(long, value_name = "PREFIXES", value_parser = parse_writes)]
    #[arg(conflicts_with_all = SEPARATE_OPTIONS)]
    writes: Option<Writes>,
    /// Set only the client's scopes at every member's API, such as read:invoices/,submit, or none.
    #[arg(long, value_name = "SCOPES", value_parser = scopes::parse, env = MAY_VARIABLE)]
    #[arg(hide = true)]
    may: Option<May>,
    /// Have the ledger reject all its writes, agreements and acceptances. Needs format 4.
    #[arg(long, hide = true, conflicts_with_all = ["writes_under", "writes_anywhere"])]
    read_only: bool,
    /// Have the ledger reject its changes outside these prefixes. Needs format 4.
    #[arg(long, hide = true, value_name = "PREFIXES", value_parser = parse_limit)]
    #[arg(conflicts_with = "writes_anywhere")]
    writes_under: Option<WriteLimit>,
    /// Lift the limit that this name has from --read-only or --writes-under.
    #[arg(long, hide = true)]
    writes_anywhere: bool,
}

fn prefixes(text: &str) -> Vec<String> {
    Vec::from_iter(text.split(',').map(|prefix| prefix.trim_ascii().to_owned()))
}

fn parse_limit(text: &str) -> Result<WriteLimit, String> {
    WriteLimit::try_from(prefixes(text)).map_err(|error| error.to_string())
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
        _ => Writes::Limited(parse_limit(text)?),
    })
}

impl RightsArgs {
    fn rights(&self) -> Option<Rights> {
        let is_given = self.reads.is_some() || self.writes.is_some();
        is_given.then(|| Rights::new(self.reads.clone(), self.writes.clone()))
    }

    fn limit(&self) -> Option<WriteLimit> {
        match self.rights() {
            Some(rights) => rights.limit(),
            None if self.read_only => Some(WriteLimit::READ_ONLY),
            None => self.writes_under.clone(),
        }
    }

    fn sets_limit(&self) -> bool {
        self.rights().is_some() || self.writes_anywhere || self.limit().is_some()
    }

    pub(super) fn is_given(&self) -> bool {
        self.may.is_some() || self.sets_limit()
    }

    /// Returns the limit that the client with `key` has once these options have been applied.
    pub(super) async fn limit_in_effect(
        &self,
        targets: &Targets,
        key: &PublicKey,
    ) -> Option<WriteLimit> {
        if self.sets_limit() {
            self.limit()
        } else {
            scopes::limit_of(targets, key).await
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

    /// Like [`RightsArgs::scopes`], but a new client that gets only a limit may read within it. It
    /// may also submit, even if it is read-only.
    pub(super) fn scopes_of_new_client(&self) -> Result<Option<May>, Failure> {
        let within_limit = || {
            let limit = self.limit()?;
            let writes = if limit.is_read_only() {
                Writes::All
            } else {
                Writes::Limited(limit)
            };
            scopes::parse(&Rights::new(None, Some(writes)).scopes()?).ok()
        };
        Ok(self.scopes()?.or_else(within_limit))
    }

    /// Says what the new client `name` cannot do if its reads were limited only by default.
    pub(super) fn note_narrow_reads(&self, name: &str) {
        let is_default = self.reads.is_none() && self.may.is_none();
        let Some(limit) = self.limit() else {
            return;
        };
        if !is_default || limit.is_read_only() {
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
        let identity = &member.identity;
        let set = match self.rights() {
            Some(rights) => client_rights::apply_limit(targets, identity, name, &rights).await,
            None if self.sets_limit() => {
                client_rights::set_limit(targets, identity, name, self.limit()).await
            }
            None => Ok(()),
        };
        set.map_err(|error| explain(error, &format!("{}/{name}", member.name)))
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
