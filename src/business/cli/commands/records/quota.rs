//! The `quota` commands, which show how the members use the shared resources, and put changes of
//! shares and removals of an account's data to a vote. See `docs/operate/quotas.md`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use consortium_api::Usage;
use consortium_blocks::quota::{Resource, UNNAMED};
use consortium_business_procedures::ledger::Clients;
use consortium_cli::shared::membership::vote::Preview;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say, table};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_membership::register::ShareChange;
use consortium_records::Operation;

use crate::shared::application_ballot::{move_application, move_shares};
use crate::shared::quota::{UNITS, amount, finish, read, share_effects};

pub(crate) const HELP: &str = "\
Examples:
  consortium quota
  consortium quota share alice --stored-bytes 20GiB
  consortium quota remove-data mallory";

#[derive(Debug, Subcommand)]
pub(crate) enum QuotaCommand {
    /// Put a change of an account's shares to a ballot.
    #[command(after_help = "Example:  consortium quota share alice --stored-bytes 20GiB")]
    Share {
        #[command(flatten)]
        account: Account,
        /// Memory for keys, such as 500MiB, or 'default'.
        #[arg(long, value_name = "SIZE", value_parser = share)]
        key_bytes: Option<Share>,
        /// Disk space for values and their history, such as 20GiB, or 'default'.
        #[arg(long, value_name = "SIZE", value_parser = share)]
        stored_bytes: Option<Share>,
        /// Number of spaces, or 'default'.
        #[arg(long, value_name = "N", value_parser = share)]
        spaces: Option<Share>,
        /// Number of remembered transactions, or 'default'.
        #[arg(long, value_name = "N", value_parser = share)]
        transactions: Option<Share>,
        #[command(flatten)]
        signing: Signing,
    },
    /// Put the removal of the spaces and records that belong to one account alone to a ballot.
    #[command(after_help = "Example:  consortium quota remove-data mallory")]
    RemoveData {
        #[command(flatten)]
        account: Account,
        #[command(flatten)]
        preview: Preview,
        #[command(flatten)]
        signing: Signing,
    },
    /// Submit empty transactions until all removals have ended, because they advance with blocks.
    #[command(after_help = "Example:  consortium quota finish")]
    Finish {
        #[command(flatten)]
        signing: Signing,
    },
}

/// A member, or the keys without a name.
#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Account {
    /// The member's name.
    #[arg(value_name = "MEMBER", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// Choose the account that all keys without a name share.
    #[arg(long)]
    unnamed: bool,
}

/// A share, or `None` for the default share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Share(Option<u64>);

fn share(text: &str) -> Result<Share, &'static str> {
    if text == "default" {
        return Ok(Share(None));
    }

    let with_unit = UNITS
        .iter()
        .find_map(|(unit, power)| Some((text.strip_suffix(unit)?, *power)));
    let (digits, power) = with_unit.unwrap_or((text, 0));

    let amount = digits
        .parse::<u64>()
        .ok()
        .and_then(|count| count.checked_mul(1 << power));
    let wrong = "use a whole number, which may end in KiB, MiB, GiB or TiB, or 'default'";
    amount.map(|amount| Share(Some(amount))).ok_or(wrong)
}

pub(crate) async fn run(common: &Common, command: Option<&QuotaCommand>) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let usage = read(&targets).await?;

    match command {
        None => {
            Output::new(common).document(&usage, shown)?;
            notes(&usage);
            Ok(())
        }
        Some(QuotaCommand::Share {
            account,
            key_bytes,
            stored_bytes,
            spaces,
            transactions,
            signing,
        }) => {
            let given = Resource::ALL
                .iter()
                .zip([key_bytes, stored_bytes, spaces, transactions]);
            let given = given.filter_map(|(resource, share)| Some((*resource, share.as_ref()?.0)));
            let shares: BTreeMap<_, _> = given.collect();
            if shares.is_empty() {
                let next = "give --key-bytes, --stored-bytes, --spaces or --transactions";
                return Err(Failure::usage(
                    ErrorName::MissingArgument,
                    "no share was specified",
                    next,
                ));
            }

            let change = ShareChange::new(account.known_in(&usage)?, shares);
            let common = signing.of_member(common)?;
            share_effects::note(&usage, &change);
            move_shares(&common, change).await
        }
        Some(QuotaCommand::RemoveData {
            account,
            preview,
            signing,
        }) => {
            let operation = Operation::RemoveAccount(account.known_in(&usage)?).to_bytes();
            let operation = operation.map_err(|why| {
                Failure::usage(ErrorName::InvalidOperation, why, "check the name")
            })?;
            move_application(&signing.of_member(common)?, operation.into(), *preview).await?;
            if !preview.dry_run {
                note_finish();
            }
            Ok(())
        }
        Some(QuotaCommand::Finish { signing }) => {
            let client = targets
                .records_client(signing.or_member(common, None)?)
                .await?;

            let usage = finish(&targets, &client).await?;
            Output::new(common).document(&usage, shown)
        }
    }
}

impl Account {
    /// Returns the account's name. A mistyped name is caught here, before anyone votes on it.
    fn known_in(&self, usage: &Usage) -> Result<String, Failure> {
        if !usage.has_shares {
            return Err(Failure::refused(
                ErrorName::NeedsNewerFormat,
                "this needs a ledger of format 3",
                "see docs/operate/upgrade.md for how to upgrade the ledger",
            ));
        }

        let mut accounts = usage.resources.iter().flat_map(|report| &report.accounts);
        match &self.name {
            Some(name) if !accounts.any(|account| account.member == self.name) => {
                Err(Failure::refused(
                    ErrorName::NoMember,
                    format!(
                        "no member is named {name:?}, and no former member of that name has data"
                    ),
                    next!["list the accounts with ", on_ledger("quota")],
                ))
            }
            Some(name) if !self.unnamed => Ok(name.clone()),
            Some(_) | None => Ok(UNNAMED.into()),
        }
    }
}

/// Explains how to complete a removal that was put to a vote.
pub(crate) fn note_finish() {
    say(
        "note: once the ballot has passed, the removal advances with each block. On a \
         quiet ledger, complete it with `consortium quota finish`",
    );
}

fn shown(usage: &Usage) -> String {
    let mut rows = Vec::new();
    for report in &usage.resources {
        let is_bytes = Resource::ALL
            .iter()
            .any(|resource| resource.name() == report.resource && resource.is_bytes());

        let mut row = |account: &str, amounts: [u64; 3]| {
            let names = [report.resource.clone(), account.to_owned()];
            rows.push([&names[..], &amounts.map(|value| amount(value, is_bytes))].concat());
        };
        for account in &report.accounts {
            row(
                account.member.as_deref().unwrap_or("(unnamed keys)"),
                [account.used, account.share, account.available],
            );
        }

        let taken = report.common.saturating_sub(report.common_free);
        row("(common room)", [taken, report.common, report.common_free]);
    }

    table(
        &["resource", "account", "used", "share", "available"],
        &rows,
    )
}

fn notes(usage: &Usage) {
    if !usage.has_shares {
        say("note: this ledger's format has no shares, so one member can use all of a resource");
    }
    if usage.removals > 0 {
        say(format!(
            "note: removals in progress: {}. \
 `consortium quota finish` completes them",
            usage.removals
        ));
    }

    for report in &usage.resources {
        if let Some(day) = &report.runs_out {
            let resource = terminal::line(&report.resource);
            let day = terminal::line(day);
            say(format!(
                "note: at its recent growth, the room for {resource} lasts until about {day}"
            ));
        }
    }

    for warning in &usage.warnings {
        say(format!("warning: {warning}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_a_number_with_an_optional_unit_or_the_default() {
        for (text, want) in [("7", Some(7)), ("20GiB", Some(20 << 30)), ("default", None)] {
            assert_eq!(share(text), Ok(Share(want)));
        }
        for text in ["", "GiB", "1.5GiB", "20GB", "-1", "99999999TiB"] {
            assert!(share(text).is_err(), "{text}");
        }
    }
}
