//! The `event` commands. User events are gossiped to running members and are not stored on the
//! ledger.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Subcommand;
use consortium_api::{UserEventEntry, UserEventOrder};
use consortium_blocks::time;
use consortium_datadir::keys;
use consortium_engine_client::Api;
use consortium_overlays::UserEvent;

use crate::commands::overlay::folders;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::Output;
use crate::shell::target::Targets;
use crate::shell::terminal::printable;

/// How often `--follow` polls.
const FOLLOW_EVERY: Duration = Duration::from_millis(250);

#[derive(Debug, Subcommand)]
pub(crate) enum EventCommand {
    /// Broadcast an event from the member in --dir (in a `dev` ledger, the first member).
    #[command(after_help = "Example:  consortium event send deploy v2 --dir ledger/alice")]
    Send {
        /// Name of the event: up to 64 letters, digits and the characters `-_.:/`.
        name: String,
        /// One line of text, up to 512 bytes.
        #[arg(default_value = "")]
        text: String,
    },
    /// Print the last 512 events that one member has received since it started.
    #[command(after_help = "Example:  consortium event list --follow -o json")]
    List {
        /// Keep printing new events until that member stops.
        #[arg(long)]
        follow: bool,
    },
}

pub(super) async fn run(common: &Common, command: &EventCommand) -> Result<(), Failure> {
    match command {
        EventCommand::Send { name, text } => send(common, name, text).await,
        EventCommand::List { follow } => list(common, *follow).await,
    }
}

async fn send(common: &Common, name: &str, text: &str) -> Result<(), Failure> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let time_us = u64::try_from(since.unwrap_or_default().as_micros()).unwrap_or(u64::MAX);
    let event = UserEvent::new(time_us, name.into(), text.into());
    let event = event.map_err(|error| {
        Failure::usage(
            ErrorName::InvalidValue,
            error,
            "see `consortium event send --help` for the limits",
        )
    })?;

    let identity = keys::identity(&folders(common)?[0])?;
    let targets = Targets::find(common)?;
    let order = UserEventOrder {
        signature: event.order(targets.rules().await?.chain(), &identity),
        time_us,
        name: name.into(),
        text: text.into(),
    };

    let first = &targets.members[0].api;
    let sent = first.send_user_event(&order, targets.limit).await;
    sent.map_err(|error| targets.request_failed(&error))?;

    Output::new(common).document(&order, |order| format!("sent {}", order.name))
}

async fn list(common: &Common, follows: bool) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let output = Output::new(common);

    // Each member numbers events differently, so all later requests go to the same member.
    let ask = async |api: Api, limit| Ok((api.user_events(0, limit).await?, api));
    let (mut page, api) = targets.first(ask).await?;
    if !follows {
        let rows = |events: &[UserEventEntry]| events.iter().map(row).collect::<Vec<_>>();
        return output.document(&page, |page| rows(&page.events).join("\n"));
    }

    loop {
        for event in &page.events {
            output.line(event, row)?;
        }

        tokio::time::sleep(FOLLOW_EVERY).await;
        let asked = api.user_events(page.next, targets.limit).await;
        page = asked.map_err(|error| targets.request_failed(&error))?;
    }
}

fn row(event: &UserEventEntry) -> String {
    let time = time::write(event.time_us);
    printable(
        format!(
            "{time}  {}  {}  {}",
            event.member_name, event.name, event.text
        )
        .trim_end(),
    )
}
