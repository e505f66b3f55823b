//! The options with which `share` encrypts tables for some readers, and limits their rows and
//! columns. See `docs/use/audiences.md`.

use clap::Args;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::target::Targets;
use consortium_postgres::share::Restriction;
use consortium_records::Who;
use consortium_tables::is_audience_name;

use crate::shared::confidential::announce_local;
use crate::shared::parties::party;

#[derive(Debug, Args)]
pub(super) struct AudienceArgs {
    /// Encrypt the tables so that only these members or named clients can read them.
    #[arg(long = "for", value_name = "READERS", value_delimiter = ',', value_parser = party)]
    pub(super) readers: Vec<Who>,
    /// The name of this audience [default: the names in --for, joined with _].
    #[arg(long, value_name = "NAME")]
    audience: Option<String>,
    /// Share only the rows for which this SQL condition is true. Can be repeated.
    #[arg(long = "where", value_name = "[TABLE:]SQL", requires = "readers")]
    #[arg(conflicts_with = "publication", allow_hyphen_values = true)]
    conditions: Vec<String>,
    /// Share only these columns, separated by commas. Can be repeated.
    #[arg(long, value_name = "[TABLE:]NAMES", requires = "readers")]
    #[arg(conflicts_with = "publication")]
    columns: Vec<String>,
}

impl AudienceArgs {
    /// Returns the name of the audience, or `None` if the tables are shared with all members.
    pub(super) fn name(&self) -> Result<Option<String>, Failure> {
        if self.readers.is_empty() && self.audience.is_none() {
            return Ok(None);
        }

        let mut names: Vec<String> = self.readers.iter().map(ToString::to_string).collect();
        names.sort();
        names.dedup();
        let is_odd = |letter: char| !letter.is_ascii_alphanumeric() && letter != '-';
        let joined = names.join("_").replace(is_odd, "_");
        let name = self.audience.clone().unwrap_or(joined);

        if !is_audience_name(&name) {
            return Err(Failure::usage(
                ErrorName::InvalidName,
                format!("{name:?} cannot be the name of an audience"),
                "give --audience a name of at most 63 letters, digits, _ and -",
            ));
        }
        Ok(Some(name))
    }

    /// Returns the rows and columns to share, if there is an audience.
    pub(super) fn restriction(&self) -> Option<Restriction> {
        let is_audience = !self.readers.is_empty() || self.audience.is_some();
        is_audience.then(|| Restriction {
            conditions: self.conditions.clone(),
            columns: self.columns.clone(),
            is_stored: false,
        })
    }

    /// Checks that the audience has readers, and announces their reading keys in a test ledger.
    pub(super) async fn prepare(&self, common: &Common, targets: &Targets) -> Result<(), Failure> {
        if self.readers.is_empty() {
            return Err(Failure::usage(
                ErrorName::MissingArgument,
                "--audience needs the readers of the audience",
                "name them with --for, for example --for bob",
            ));
        }

        // `share` waits for a ledger that is unavailable, and for a reader without a reading key.
        let status = targets.first(async |api, limit| api.status(limit).await);
        if status.await.is_err() {
            return Ok(());
        }

        announce_local(common, targets, &self.readers).await
    }
}
