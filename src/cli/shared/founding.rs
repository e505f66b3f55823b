//! The options with which `dev` and `init` choose a new ledger's members and parameters.

use std::collections::BTreeSet;

use clap::{Args, ValueEnum};
use consortium_application::kv;
use consortium_blocks::{CheckpointRules, Genesis, Parameters, ViewRules};
use consortium_datadir::member_dir::is_dir_name;

use crate::shared::engines::EngineArgs;
use crate::shared::plugins;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::lists;
use crate::shell::options::Common;

/// The maximum number of names in `--names`.
const NAMES_MAX: usize = 64;

/// The values of `--clients`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum ClientPolicy {
    Members,
}

/// Returns the newest revision of the application `name`, or 0 if this program lacks it.
pub(crate) fn newest_revision(name: &str) -> u32 {
    plugins::application(name).map_or(0, |application| application.revision())
}

/// The options that `dev` and `init` share.
#[derive(Clone, Debug, Args)]
pub(crate) struct FoundingArgs {
    /// Names of the members and of their directories, separated by commas (implies --members).
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    pub(crate) names: Vec<String>,
    /// Application that the ledger runs.
    #[arg(long)]
    application: Option<String>,
    #[command(flatten)]
    engines: EngineArgs,
    #[command(flatten)]
    views: ViewsOfGenesis,
    #[command(flatten)]
    checkpoints: CheckpointsOfGenesis,
}

impl FoundingArgs {
    /// Returns the parameters of a ledger that has this `format` and this many `members`.
    pub(crate) fn parameters(
        &self,
        common: &Common,
        format: u8,
        members: usize,
    ) -> Result<Parameters, Failure> {
        let usual = match format {
            1 => kv::PLUGIN.name,
            _ => common.application,
        };
        let mut parameters = Parameters {
            application: plugins::known_application(self.application.as_deref().unwrap_or(usual))?,
            views: view_rules(&self.views)?,
            checkpoints: self.checkpoints.rules()?,
            ..Parameters::of_new_ledgers()
        };

        // Applications have revisions from format 3.
        if format >= 3 {
            parameters.set_application_revision(newest_revision(&parameters.application));
        }
        self.engines.apply_to(&mut parameters, members)?;
        Ok(parameters)
    }

    /// Returns the number of members: the number of names in `--names`, or else the value of
    /// `--members` (`given`). Fails if both options are present and disagree.
    pub(crate) fn members(&self, given: Option<u16>) -> Result<Option<u16>, Failure> {
        let count = u16::try_from(self.names.len()).unwrap_or(u16::MAX);
        match given {
            _ if count == 0 => Ok(given),
            Some(given) if given != count => Err(Failure::usage(
                ErrorName::ConflictingOptions,
                format!("--members is {given}, but --names has {count} names"),
                "omit --members",
            )),
            Some(_) | None => Ok(Some(count)),
        }
    }

    /// Returns the members' names. Fails if a name is invalid or is used twice.
    pub(crate) fn checked_names(&self) -> Result<Vec<String>, Failure> {
        let wrong = |what: String| {
            Err(Failure::usage(
                ErrorName::InvalidName,
                what,
                "use for example --names alice,bob,carol,dave",
            ))
        };

        if self.names.len() > NAMES_MAX {
            return wrong(format!("--names can list at most {NAMES_MAX} names"));
        }

        let mut taken = BTreeSet::new();
        for name in &self.names {
            if !is_dir_name(name) {
                return wrong(format!(
                    "{name:?} is not a valid member name. A name has 1 to 64 bytes without '/' or \
                     '#', and it must not be 'everybody', be a public key, start with '.' or \
                     'observer-', or end with '.json'"
                ));
            }
            if !taken.insert(name.to_ascii_lowercase()) {
                return wrong(format!(
                    "two members would be named {name:?}, ignoring case"
                ));
            }
        }

        Ok(self.names.clone())
    }

    /// Fails if `--names`, `--members` (`count`) or an engine differs from the existing ledger.
    pub(crate) fn check_against(
        &self,
        founded: &Genesis,
        count: Option<u16>,
    ) -> Result<(), Failure> {
        self.engines.check_against(&founded.parameters)?;

        let names: Vec<&str> = founded
            .founders
            .iter()
            .map(|founder| founder.name.as_str())
            .collect();
        let option = if !self.names.is_empty() && self.names != names {
            "--names"
        } else if count.is_some_and(|count| usize::from(count) != names.len()) {
            "--members"
        } else {
            return Ok(());
        };
        Err(Failure::usage(
            ErrorName::FixedAtFounding,
            format!(
                "{option}: this ledger was created with the members {}",
                names.join(",")
            ),
            format!("omit {option}, or create a new ledger in a different --dir"),
        ))
    }
}

/// The options that set the initial rules for views.
#[derive(Clone, Debug, Args)]
struct ViewsOfGenesis {
    /// Start a new view (epoch) every N blocks. N is at least 8, or 0 to disable this.
    #[arg(long, value_name = "N", default_value_t = 0)]
    rotation_blocks: u32,
    /// Draw the committee at random if there are N or more eligible members (N is at most 256).
    #[arg(long, value_name = "N", default_value_t = 100)]
    everyone_below: u32,
}

/// The storage engine of a member's local database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Tables {
    /// The sled engine, synced after every flush.
    Sled,
    /// The redb engine.
    #[default]
    Redb,
}

impl Tables {
    /// Returns the value of the `tables` setting in `member.toml`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Tables::Sled => "sled",
            Tables::Redb => "redb",
        }
    }
}

/// The options that set a new ledger's checkpoint rules.
#[derive(Clone, Debug, Args)]
struct CheckpointsOfGenesis {
    /// Take a checkpoint every N blocks. N is at least 8, or 0 to disable this.
    #[arg(long, value_name = "N", default_value_t = CheckpointRules::default().every_blocks)]
    checkpoint_blocks: u32,
    /// Also take a checkpoint after this many bytes of operations, or 0 to disable this.
    #[arg(long, value_name = "BYTES", default_value_t = CheckpointRules::default().every_bytes)]
    checkpoint_bytes: u64,
    /// Approximate size of a snapshot segment, from 1024 to 1048576.
    #[arg(long, value_name = "BYTES", default_value_t = CheckpointRules::default().segment_bytes)]
    segment_bytes: u32,
}

impl CheckpointsOfGenesis {
    /// Validates the options and returns them as rules.
    fn rules(&self) -> Result<CheckpointRules, Failure> {
        let rules = CheckpointRules {
            every_blocks: self.checkpoint_blocks,
            every_bytes: self.checkpoint_bytes,
            segment_bytes: self.segment_bytes,
        };

        let wrong = |(key, must): (&str, &str)| {
            Failure::usage(
                ErrorName::OutOfRange,
                format!("{key} must be {must}"),
                "correct --checkpoint-blocks, --checkpoint-bytes or --segment-bytes",
            )
        };
        rules.check().map(|()| rules).map_err(wrong)
    }
}

/// Validates the options for views and returns them as rules.
fn view_rules(args: &ViewsOfGenesis) -> Result<ViewRules, Failure> {
    let rules = ViewRules {
        rotation_blocks: args.rotation_blocks,
        everyone_below: args.everyone_below,
        ..ViewRules::default()
    };

    let next = "correct --rotation-blocks or --everyone-below";
    rules
        .check()
        .map_err(|error| Failure::usage(ErrorName::OutOfRange, error, next))?;
    Ok(rules)
}
