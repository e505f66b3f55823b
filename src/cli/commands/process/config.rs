//! The `config` commands, which print a member's settings and check that it can start.
//!
//! `config check` calls the validation that `start` runs, so add a new check there and not here.
//! It is stricter only about problems that should not keep a member down: an expired certificate,
//! a directory in which no key can be created, and tight timeouts.

use std::path::Path;

use clap::{Args, ValueEnum};
use consortium_blocks::Clients;
use consortium_datadir::config::Config;
use consortium_datadir::member_dir::selftest::{Samples, Verdict};
use consortium_datadir::member_dir::{CheckedTiming, MemberInfo, folder_access};
use consortium_node::access::Exposure;
use serde::Serialize;

use crate::commands::process::exposure::ExposureReport;
use crate::commands::process::start;
use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::{Output, pairs};
use crate::shell::runtime::on_runtime;

pub(crate) fn run(common: &Common, args: &ConfigArgs) -> Result<(), Failure> {
    let output = Output::new(common);
    match args.action {
        ConfigAction::Print => {
            let settings = common.dir.as_deref().map(Config::load).transpose()?;
            let settings = settings.unwrap_or_default();
            let json = serde_json::to_value(&settings).expect("settings should serialize to JSON");
            output.document(&json, |_| settings.explained())
        }
        ConfigAction::Check => {
            let what = "'config check' needs the member's directory";
            let dir = common.need_dir(what, "add --dir MEMBER_DIR")?;
            output.document(&Checked::of(common, dir)?, Checked::table)
        }
    }
}

/// The output of `config check`.
#[derive(Serialize)]
struct Checked {
    #[serde(flatten)]
    info: MemberInfo,
    timing: CheckedTiming,
    exposure: ExposureReport,
}

impl Checked {
    /// Checks the files of the member in `dir`, and whether this machine can meet its timeouts.
    fn of(common: &Common, dir: &Path) -> Result<Self, Failure> {
        let options = start::prepare(common, dir)?;
        let info = consortium_node::check_member(&options)?;
        folder_access::check_keys(dir)?;

        let exposure = Exposure::check(dir, &Config::load(dir)?)?;
        on_runtime(start::check_ports(&options))?;
        let exposure =
            ExposureReport::new(exposure, info.genesis.parameters.clients == Clients::Open);

        let timing = CheckedTiming::measure(dir, &info)?;
        Ok(Self {
            info,
            timing,
            exposure,
        })
    }

    fn table(&self) -> String {
        let Self {
            info,
            timing,
            exposure,
        } = self;

        let verdict = match timing.verdict {
            Verdict::Calm => "calm",
            Verdict::Tight => "tight",
            Verdict::Deadly => "deadly",
        };
        let timeout = format!(
            "{} ({verdict}); the minimum is {}, and {} is recommended",
            timing.progress_timeout_least_ms, timing.works_ms, timing.calm_ms
        );

        let samples = |samples: &Samples| {
            format!(
                "fastest {} µs, p99 {} µs, {} samples",
                samples.fastest_us, samples.p99_us, samples.count
            )
        };
        let measured = &timing.measured;
        let sync = format!(
            "{}, in {}",
            samples(&measured.sync),
            measured.place.display()
        );
        let round_trip = format!(
            "{}, with {}",
            samples(&measured.round_trip),
            measured.with()
        );

        let mut rows = vec![
            ("member", info.member.to_string()),
            ("name", info.name.clone()),
            ("chain", info.chain.to_string()),
            ("p2p", info.p2p.clone()),
            ("api", info.api.clone()),
        ];
        rows.extend(exposure.rows());
        rows.extend([
            ("progress_timeout_least_ms", timeout),
            ("sync", sync),
            ("round trip", round_trip),
        ]);
        pairs(&rows)
    }
}

#[derive(Debug, Args)]
pub(crate) struct ConfigArgs {
    /// What to do with the settings.
    #[arg(value_enum)]
    pub(crate) action: ConfigAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ConfigAction {
    /// Print every setting, from the member.toml in --dir or its default.
    Print,
    /// Check that the member can start, and that this machine meets its timeouts.
    Check,
}
