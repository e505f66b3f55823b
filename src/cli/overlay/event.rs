//! `event`: user events, which reach every member that runs and are kept by no ledger.
//!
//! Source: `docs/operate/overlay.md`. In: a name and a text, a member's identity key.
//! Out: an order to that member, or the events that one has heard.
//! Elsewhere: what an event may be (`membership`), which orders are taken (`node`).

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Subcommand;

use super::{folders, printable};
use crate::api::{UserEventEntry, UserEventOrder};
use crate::blocks::time;
use crate::cli::args::Common;
use crate::cli::failure::Failure;
use crate::cli::node_access;
use crate::cli::output::Output;
use crate::cli::target::Targets;
use crate::client::Api;
use crate::membership::UserEvent;

/// How often `--follow` asks.
const FOLLOW_EVERY: Duration = Duration::from_millis(250);

/// `event`.
#[derive(Debug, Subcommand)]
pub(crate) enum EventVerb {
    /// Has the member in --dir tell all others; in a folder of `dev` the first does.
    #[command(after_help = "Example:  consortium event send deploy v2 --dir ledger/alice")]
    Send {
        /// Up to 64 letters, digits and any of - _ . : /
        name: String,
        /// One line of up to 512 bytes.
        #[arg(default_value = "")]
        text: String,
    },
    /// Prints the newest 512 events that one member has heard since its start.
    #[command(after_help = "Example:  consortium event list --follow -o json")]
    List {
        /// Goes on printing them as they come, until that member stops.
        #[arg(long)]
        follow: bool,
    },
}

pub(super) async fn run(common: &Common, verb: &EventVerb) -> Result<(), Failure> {
    match verb {
        EventVerb::Send { name, text } => send(common, name, text).await,
        EventVerb::List { follow } => list(common, *follow).await,
    }
}

async fn send(common: &Common, name: &str, text: &str) -> Result<(), Failure> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let time_us = u64::try_from(since.unwrap_or_default().as_micros()).unwrap_or(u64::MAX);
    let event = UserEvent::new(time_us, name.into(), text.into());
    let event = event.map_err(|error| {
        Failure::usage(error, "see `consortium event send --help` for the limits")
    })?;
    let identity = node_access::identity(&folders(common)?[0])?;
    let targets = Targets::find(common)?;
    let order = UserEventOrder {
        signature: event.order(targets.rules().await?.chain(), &identity),
        time_us,
        name: name.into(),
        text: text.into(),
    };
    let first = &targets.members[0].api;
    let sent = first.send_user_event(&order, targets.limit).await;
    sent.map_err(|error| targets.in_vain(&error))?;
    Output::new(common).document(&order, |order| format!("sent {}", order.name))
}

async fn list(common: &Common, follows: bool) -> Result<(), Failure> {
    let (targets, output) = (Targets::find(common)?, Output::new(common));
    // Each member numbers them its own way, so one is asked from here on.
    let ask = async |api: Api, limit| Ok((api.user_events(0, limit).await?, api));
    let (mut heard, api) = targets.first(ask).await?;
    if !follows {
        let rows = |events: &[UserEventEntry]| events.iter().map(row).collect::<Vec<_>>();
        return output.document(&heard, |heard| rows(&heard.events).join("\n"));
    }
    loop {
        for event in &heard.events {
            output.line(event, row)?;
        }
        tokio::time::sleep(FOLLOW_EVERY).await;
        let asked = api.user_events(heard.next, targets.limit).await;
        heard = asked.map_err(|error| targets.in_vain(&error))?;
    }
}

fn row(event: &UserEventEntry) -> String {
    let UserEventEntry {
        member_name,
        name,
        text,
        ..
    } = event;
    let time = time::write(event.time_us);
    printable(format!("{time}  {member_name}  {name}  {text}").trim_end())
}
