//! `client replace`, which passes a client's name, scopes and confidential spaces to a new key.

use std::fmt::Display;

use consortium_business_procedures::handover::{self, HandedOver, Spaces};
use consortium_business_procedures::repair::Event as RepairEvent;
use consortium_procedures::clients::Member;
use consortium_procedures::home::Home;
use consortium_procedures::replace::{Error, Event, Outcome, ReplaceClient};
use serde::Serialize;

use crate::cli::commands::client::consent::{self, ask_for_consent};
use crate::cli::commands::client::{Changed, scopes};
use crate::cli::shared::confidential::accept::{self, Request};
use crate::cli::shared::confidential::{advice, repair};
use crate::cli::shared::membership;
use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::next_step::{next, on_ledger, on_member};
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Output, say};
use crate::cli::shell::target::Targets;
use crate::cli::shell::terminal;

/// The output of `client replace`.
#[derive(Serialize)]
struct Replaced {
    #[serde(flatten)]
    changed: Changed,
    accept: Request,
}

/// Replaces the key of the client `name` with that in the consent `line`, or with a new local one.
pub(super) async fn run(
    common: &Common,
    targets: &Targets,
    member: Member,
    name: &str,
    line: Option<&str>,
) -> Result<(), Failure> {
    let full_name = member.full_name(name);
    let given = match line {
        Some(line) => match consent::parse(line, &member.name, name)? {
            Some(given) => Some(given),
            None => return Err(Error::<handover::Error>::NoConsent { name: full_name }.into()),
        },
        None => None,
    };

    let mut has_begun = false;
    let report = &mut |event: Event<handover::Event>| {
        has_begun |= matches!(event, Event::Planned { .. });
        note(event);
    };

    let home = Home::from_environment(common.dir.as_deref());
    let consent = given.as_ref().map(|given| given.consent);
    let spaces = Spaces::new(&home).announcing(given);
    let procedure =
        ReplaceClient::new(targets, &home, spaces, member, name, consent, report).await?;
    let result = consortium_procedures::run(procedure, report).await;
    if result.is_err() && has_begun {
        say(
            "warning: the replacement is unfinished, so repeat this command. If `consortium client \
             list` still shows a leaked key, stop it at once with `consortium client revoke`",
        );
    }

    print(common, full_name, &result?)
}

/// Prints the result of a finished replacement, and what people must know and do now.
fn print(common: &Common, name: String, outcome: &Outcome<HandedOver>) -> Result<(), Failure> {
    let acceptance = &outcome.handed_over.acceptance;
    let replaced = Replaced {
        changed: Changed {
            operation: "replace_client",
            name,
            key: Some(acceptance.new.key),
            height: outcome.height,
            writes: None,
            remains: accept::remains(&outcome.handed_over),
        },
        accept: Request::of(acceptance),
    };

    say(membership::REPLACED_KEY_WARNING);
    Output::new(common).document(&replaced, |replaced| replaced.changed.table())?;
    for step in &replaced.changed.remains {
        say(format!("next: {step}"));
    }
    replaced.accept.print();
    Ok(())
}

fn note(event: Event<handover::Event>) {
    match event {
        Event::Planned { is_resumed: false } => {}
        Event::Planned { is_resumed: true } => {
            say("note: finishing an earlier replacement. For another key, repeat this command");
        }
        Event::AlreadyReplaced => {
            say("note: the client already has this key, so it is not replaced again");
        }
        Event::NamingOldKey => {
            say("note: naming the old key again, until it has passed on its spaces");
        }
        Event::GaveUp => say(
            "note: the old key is revoked. If you repeat this command, it gets its name back and \
             can write, until it has passed on its spaces",
        ),
        Event::Granted(spread) => scopes::report(&spread),
        Event::FilesMoved { path, retired } => say(format!(
            "note: {} now holds the new key, and the old one is called {retired}. Back it up, and \
             restart the programs that use it, such as `share` and `apply`",
            path.display()
        )),
        Event::UnreadableKey(error) => repair::note(&RepairEvent::UnreadableKey(error)),
        Event::Handover(event) => repair::note_handover(event),
    }
}

impl<E: Display + Into<Self>> From<Error<E>> for Failure {
    fn from(error: Error<E>) -> Self {
        match error {
            Error::NoConsent { ref name } => {
                Self::usage(ErrorName::NoConsent, &error, ask_for_consent(name))
            }
            Error::NoClient { .. } => Self::refused(
                ErrorName::NoClient,
                error,
                next![
                    "check the name with ",
                    on_ledger("client list"),
                    ". If it was revoked, name a new key with ",
                    on_member("client add NAME KEY"),
                    ". To keep confidential spaces that it owns, add the old key instead, and \
                     repeat this command at once",
                ],
            ),
            Error::AlreadyNamed { .. } => Self::refused(
                ErrorName::KeyUsed,
                terminal::line(&error.to_string()),
                "for another key, give a new KEY to `consortium client consent MEMBER/NAME KEY`",
            ),
            Error::NeedsBothKeys { prefix } => Self::refused(
                ErrorName::NeedsBothKeys,
                format!(
                    "nothing was changed, because passing on {} needs both keys",
                    advice::word(&prefix)
                ),
                "copy the old key's file into $CONSORTIUM_HOME, and repeat this command without a \
                 consent. If that key is lost, first hand the space to another reader with \
                 `consortium space change PREFIX --owner READER`. To stop the key at once, run \
                 `consortium client revoke`",
            ),
            Error::NoOldKey { .. } => Self::refused(
                ErrorName::KeyNotFound,
                error,
                "create a new key with `consortium client consent MEMBER/NAME NEW_KEY` on the \
                 application's machine, and add the line that it prints to this command",
            ),
            Error::NoNewKey => Self::usage(ErrorName::KeyNotFound, error, "give its consent again"),
            Error::Request(error) => error.into(),
            Error::Clients(error) => error.into(),
            Error::Scopes(error) => error.into(),
            Error::Handover(error) => error.into(),
            Error::File(error) => error.into(),
        }
    }
}
