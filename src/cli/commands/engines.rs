//! The `engines` command, which lists the consensus engines.

use clap::Args;
use consortium_consensus::{ChoiceError, EngineChoice, Finality};
use consortium_membership::Consistency;
use serde::Serialize;

use crate::shared::engines::{NEXT, Role};
use crate::shared::plugins::duplicate_plugin;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, pairs, table};

#[derive(Debug, Args)]
pub(crate) struct EnginesArgs {
    /// Describe only this engine, given as NAME[:KEY=VALUE,…].
    choice: Option<String>,
    /// Number of members to calculate error probabilities for.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    members: u16,
}

pub(crate) fn run(common: &Common, args: &EnginesArgs) -> Result<(), Failure> {
    let registry = consortium_consensus::engines().map_err(duplicate_plugin)?;
    let texts = match &args.choice {
        Some(text) => vec![text.as_str()],
        None => registry.iter().map(|plugin| plugin.name).collect(),
    };
    let entries = texts
        .iter()
        .map(|text| Entry::of(text, args.members.into()));
    let engines = entries.collect::<Result<_, _>>();
    let engines = engines.map_err(|error| Failure::usage(ErrorName::InvalidPlugin, error, NEXT))?;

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
