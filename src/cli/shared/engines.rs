//! The options that choose a new ledger's consensus engines.

use clap::Args;
use consortium_blocks::{NAME_BYTES_MAX, Parameters};
use consortium_consensus::{
    ChoiceError, EngineChoice, EnginePlugin, EngineRegistryError, MakeError,
};

use crate::shared::plugins::duplicate_plugin;
use crate::shell::failure::{ErrorName, Failure};

pub(crate) const NEXT: &str = "`consortium engines` describes the engines and their limits";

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
                ErrorName::OutOfRange,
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
                    ErrorName::FixedAtFounding,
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
            return Err(Failure::usage(ErrorName::InvalidPlugin, what, NEXT));
        }

        let choice = match EngineChoice::parse(text) {
            Ok(choice) if self.is_of(choice.plugin) => choice,
            Ok(_) | Err(ChoiceError::Registry(EngineRegistryError::Unknown { .. })) => {
                let name = text.split(':').next().unwrap_or_default();
                let known = self.engines()?.join(", ");
                let what = format!("no {role} engine is named '{name}'; there are: {known}");
                return Err(Failure::usage(ErrorName::InvalidPlugin, what, NEXT));
            }
            Err(error) => return Err(Failure::usage(ErrorName::InvalidPlugin, error, NEXT)),
        };

        match choice.watcher(members) {
            Err(ChoiceError::Make(MakeError::BuiltIn { name })) if text != name => {
                Err(Failure::usage(
                    ErrorName::InvalidPlugin,
                    format!("engine '{name}' takes no parameters"),
                    NEXT,
                ))
            }
            Ok(_) => Ok(choice),
            // Some engines cannot be instantiated outside a running member, whatever the number of
            // members. Their parameters are checked only when a member starts.
            Err(ChoiceError::Make(_)) if matches!(choice.watcher(1), Err(ChoiceError::Make(_))) => {
                Ok(choice)
            }
            Err(error) => Err(Failure::usage(ErrorName::InvalidPlugin, error, NEXT)),
        }
    }

    /// Returns the names of the engines that can fill this role.
    pub(crate) fn engines(self) -> Result<Vec<&'static str>, Failure> {
        let registry = consortium_consensus::engines().map_err(duplicate_plugin)?;
        let able = registry.iter().filter(|plugin| self.is_of(plugin));
        Ok(able.map(|plugin| plugin.name).collect())
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Committee => "committee",
            Self::Group => "group",
        }
    }

    pub(crate) fn is_of(self, plugin: &EnginePlugin) -> bool {
        match self {
            Self::Committee => plugin.roles.orders_committee,
            Self::Group => plugin.roles.gates_group,
        }
    }
}
