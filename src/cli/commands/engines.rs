//! The `engines` command, and the options that choose a new ledger's consensus engines.
//!
//! Choices are validated before a genesis file is written, because they cannot be changed later.
//! See `docs/use/choose-an-engine.md`.

use clap::Args;
use serde::Serialize;

use crate::blocks::{NAME_BYTES_MAX, Parameters};
use crate::cli::args::Common;
use crate::cli::commands::plugins::duplicate_plugin;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output::{Output, pairs, table};
use crate::consensus::{
    self, ChoiceError, EngineChoice, EnginePlugin, EngineRegistryError, Finality, MakeError,
};
use crate::membership::Consistency;

const NEXT: &str = "`consortium engines` describes the engines and their limits";

/// The options that choose the engines.
#[derive(Clone, Debug, Args)]
pub(crate) struct EngineArgs {
    /// Engine that orders transactions in the committee [default: mod-smart].
    #[arg(long, value_name = "CHOICE")]
    pub(crate) committee_engine: Option<String>,
    /// Engine by which all members confirm blocks, as NAME[:KEY=VALUE,…] [default: certified].
    #[arg(long, value_name = "CHOICE")]
    pub(crate) group_engine: Option<String>,
}

impl EngineArgs {
    /// Returns whether either option was given.
    #[cfg(feature = "lab")]
    pub(crate) fn is_given(&self) -> bool {
        self.committee_engine.is_some() || self.group_engine.is_some()
    }

    /// Validates the chosen engines for this many members and stores them in `parameters`.
    pub(crate) fn apply_to(
        &self,
        parameters: &mut Parameters,
        members: usize,
    ) -> Result<(), Failure> {
        if let Some(text) = &self.committee_engine {
            Role::Committee.choose(text, members)?;
            parameters.committee_engine.clone_from(text);
        }
        if let Some(text) = &self.group_engine {
            Role::Group.choose(text, members)?;
            parameters.group_engine.clone_from(text);
        }

        if let Some(most) = parameters.members_max().filter(|most| members > *most) {
            return Err(Failure::usage(
                format!("a ledger with these engines can have at most {most} members"),
                NEXT,
            ));
        }
        Ok(())
    }

    /// Rejects options that differ from the engines of an existing ledger.
    pub(crate) fn check_against(&self, founded: &Parameters) -> Result<(), Failure> {
        for (role, given, has) in [
            (
                Role::Committee,
                &self.committee_engine,
                &founded.committee_engine,
            ),
            (Role::Group, &self.group_engine, &founded.group_engine),
        ] {
            if let Some(given) = given.as_ref().filter(|given| *given != has) {
                let flag = format!("--{}-engine", role.name());
                return Err(Failure::usage(
                    format!(
                        "{flag} {given}: this ledger was created with {has}, which cannot be \
                         changed"
                    ),
                    format!("omit {flag}, or create a new ledger in a different --dir"),
                ));
            }
        }
        Ok(())
    }
}

/// The purpose for which an engine is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The engine orders transactions within the committee.
    Committee,
    /// The engine lets the whole membership confirm the committee's blocks.
    Group,
}

impl Role {
    /// Parses the engine choice `text`, and checks that it suits this role and number of members.
    pub(crate) fn choose(self, text: &str, members: usize) -> Result<EngineChoice<'_>, Failure> {
        let role = self.name();
        if text.len() > NAME_BYTES_MAX {
            let what = format!(
                "the name and parameters of a {role} engine must fit into {NAME_BYTES_MAX} bytes"
            );
            return Err(Failure::usage(what, NEXT));
        }

        let choice = match EngineChoice::parse(text) {
            Ok(choice) if self.is_of(choice.plugin) => choice,
            Ok(_) | Err(ChoiceError::Registry(EngineRegistryError::Unknown { .. })) => {
                let name = text.split(':').next().unwrap_or_default();
                let known = self.engines()?.join(", ");
                let what = format!("no {role} engine is named '{name}'; there are: {known}");
                return Err(Failure::usage(what, NEXT));
            }
            Err(error) => return Err(Failure::usage(error, NEXT)),
        };

        match choice.watcher(members) {
            Err(ChoiceError::Make(MakeError::BuiltIn { name })) if text != name => Err(
                Failure::usage(format!("engine '{name}' takes no parameters"), NEXT),
            ),
            Ok(_) => Ok(choice),
            // Some engines cannot be instantiated outside a running member, whatever the number of
            // members. Their parameters are checked only when a member starts.
            Err(ChoiceError::Make(_)) if matches!(choice.watcher(1), Err(ChoiceError::Make(_))) => {
                Ok(choice)
            }
            Err(error) => Err(Failure::usage(error, NEXT)),
        }
    }

    /// Returns the names of the engines that can fill this role.
    pub(crate) fn engines(self) -> Result<Vec<&'static str>, Failure> {
        let registry = consensus::engines().map_err(duplicate_plugin)?;
        let able = registry.iter().filter(|plugin| self.is_of(plugin));
        Ok(able.map(|plugin| plugin.name).collect())
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Committee => "committee",
            Self::Group => "group",
        }
    }

    fn is_of(self, plugin: &EnginePlugin) -> bool {
        match self {
            Self::Committee => plugin.roles.orders_committee,
            Self::Group => plugin.roles.gates_group,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct EnginesArgs {
    /// Describe only this engine, given as NAME[:KEY=VALUE,…].
    choice: Option<String>,
    /// Number of members to calculate error probabilities for.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    members: u16,
}

pub(crate) fn run(common: &Common, args: &EnginesArgs) -> Result<(), Failure> {
    let registry = consensus::engines().map_err(duplicate_plugin)?;
    let texts = match &args.choice {
        Some(text) => vec![text.as_str()],
        None => registry.iter().map(|plugin| plugin.name).collect(),
    };
    let entries = texts
        .iter()
        .map(|text| Entry::of(text, args.members.into()));
    let engines = entries.collect::<Result<_, _>>();
    let engines = engines.map_err(|error| Failure::usage(error, NEXT))?;

    Output::new(common).document(&Report { engines }, Report::text)
}

#[derive(Serialize)]
struct Report {
    engines: Vec<Entry>,
}

impl Report {
    fn text(&self) -> String {
        let rows: Vec<_> = self.engines.iter().map(Entry::cells).collect();
        let mut parts = vec![table(&["name", "roles", "finality", "about"], &rows)];
        parts.extend(self.engines.iter().filter_map(Entry::details));
        parts.join("\n\n")
    }
}

/// An engine's description of itself.
#[derive(Serialize)]
struct Entry {
    name: &'static str,
    roles: Vec<&'static str>,
    finality: String,
    about: &'static str,
    needs: Option<&'static str>,
    gives: Option<&'static str>,
    costs: Option<&'static str>,
    consistency: Option<String>,
}

impl Entry {
    fn of(text: &str, members: usize) -> Result<Self, ChoiceError> {
        let choice = EngineChoice::parse(text)?;
        let engine = match choice.watcher(members) {
            Err(ChoiceError::Make(_)) => None,
            made => Some(made?),
        };
        let profile = engine.as_ref().and_then(|engine| engine.profile());
        let roles = [Role::Committee, Role::Group].into_iter();

        Ok(Self {
            name: choice.plugin.name,
            roles: roles
                .filter(|role| role.is_of(choice.plugin))
                .map(Role::name)
                .collect(),
            finality: match choice.finality(members)? {
                Finality::Certificate => "certificate".into(),
                Finality::Probabilistic { error_bits } => format!("wrong once in 2^{error_bits}"),
            },
            about: choice.plugin.about,
            needs: profile.map(|profile| profile.needs),
            gives: profile.map(|profile| profile.gives),
            costs: profile.map(|profile| profile.costs),
            consistency: engine.map(|engine| Consistency::of(&*engine).to_string()),
        })
    }

    fn cells(&self) -> Vec<String> {
        let roles = self.roles.join(" ");
        vec![
            self.name.into(),
            roles,
            self.finality.clone(),
            self.about.into(),
        ]
    }

    fn details(&self) -> Option<String> {
        let lines = [
            ("  needs", self.needs),
            ("  gives", self.gives),
            ("  costs", self.costs),
            ("  consistency", self.consistency.as_deref()),
        ];

        let rows = lines
            .into_iter()
            .filter_map(|(head, text)| Some((head, text?.to_owned())));
        let rows: Vec<_> = rows.collect();

        if rows.is_empty() {
            return None;
        }
        Some(format!("{}\n{}", self.name, pairs(&rows)))
    }
}
