//! `client replace`, which passes a client's name, scopes and confidential spaces to a new key.

use std::fmt::Display;

use consortium_datadir::shell_quoting;
use consortium_procedures::clients::Member;
use consortium_procedures::home::Home;
use consortium_procedures::replace::{Error, Event, Outcome, ReplaceClient};
use serde::Serialize;

use crate::commands::client::consent::{self, ask_for_name_request};
use crate::commands::client::{Changed, scopes};
use crate::shared::keys::{Aftermath, Keys, NameRequestLine};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger, on_member, prefix_word};
use crate::shell::options::Common;
use crate::shell::output::{Output, say};
use crate::shell::target::Targets;
use crate::shell::{procedure, terminal};

/// The output of `client replace`.
#[derive(Serialize)]
struct Replaced {
    #[serde(flatten)]
    changed: Changed,
    #[serde(flatten)]
    aftermath: Aftermath,
}

/// Replaces the key of the client `name` with that in the name request `line`, or with a new local
/// one.
pub(super) async fn run<K: Keys>(
    common: &Common,
    targets: &Targets,
    member: Member,
    name: &str,
    line: Option<&str>,
) -> Result<(), Failure> {
    K::check_ledger(targets)?;
    let explain = |error| explain(error, K::failure);
    let full_name = member.full_name(name);
    let given = match line {
        Some(line) => match consent::parse::<K::Line>(line, &member.name, name)? {
            Some(given) => Some(given),
            None => return Err(explain(Error::NoConsent { name: full_name })),
        },
        None => None,
    };

    let mut has_begun = false;
    let report = &mut |event: Event<K::Event>| {
        has_begun |= matches!(event, Event::Planned { .. });
        note::<K>(event);
    };

    let home = Home::from_environment(common.dir.as_deref());
    let name_request = given.as_ref().map(NameRequestLine::name_request);
    let handover = K::handover(&home, given);
    let procedure =
        ReplaceClient::new(targets, &home, handover, member, name, name_request, report).await;
    let procedure = procedure.map_err(explain)?;
    let result = consortium_procedures::run(procedure, report).await;
    if result.is_err() && has_begun {
        say(
            "warning: the replacement is unfinished, so repeat this command. If `consortium client \
             list` still shows a leaked key, stop it at once with `consortium client revoke`",
        );
    }

    let outcome = result.map_err(|error| procedure::failure(error, explain))?;
    print::<K>(common, full_name, &outcome)
}

/// Prints the result of a finished replacement, and what people must know and do now.
fn print<K: Keys>(
    common: &Common,
    name: String,
    outcome: &Outcome<K::HandedOver>,
) -> Result<(), Failure> {
    let aftermath = K::aftermath(&outcome.handed_over);
    let replaced = Replaced {
        changed: Changed {
            operation: "replace_client",
            name,
            key: Some(outcome.key),
            height: outcome.height,
            writes: None,
            remains: aftermath.remains.clone(),
        },
        aftermath,
    };

    Output::new(common).document(&replaced, |replaced| replaced.changed.table())?;
    for step in &replaced.changed.remains {
        say(format!("next: {step}"));
    }
    replaced.aftermath.messages.iter().for_each(say);
    Ok(())
}

fn note<K: Keys>(event: Event<K::Event>) {
    match event {
        Event::Planned { is_resumed: false } => {}
        Event::Planned { is_resumed: true } => {
            say("note: finishing an earlier replacement. For another key, repeat this command");
        }
        Event::AlreadyReplaced => {
            say("note: the client already has this key, so it is not replaced again");
        }
        Event::GaveUp => say("note: the old key is revoked"),
        Event::Granted(spread) => scopes::report(&spread),
        Event::FilesMoved { path, retired } => say(format!(
            "note: {} now holds the new key, and the old one is called {retired}. Back it up, and \
             restart the programs that use it, such as `share` and `apply`",
            path.display()
        )),
        Event::UnreadableKey(error) => say(format!("note: {error}")),
        Event::Handover(event) => K::note(event),
    }
}

/// Adds advice to `error`. `of_handover` does that for the application's errors.
pub(crate) fn explain<E: Display>(error: Error<E>, of_handover: fn(E) -> Failure) -> Failure {
    match error {
        Error::NoConsent { ref name } => {
            Failure::usage(ErrorName::NoConsent, &error, ask_for_name_request(name))
        }
        Error::NoClient { .. } => Failure::refused(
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
        Error::AlreadyNamed { .. } => Failure::refused(
            ErrorName::KeyUsed,
            terminal::line(&error.to_string()),
            "for another key, give a new KEY to `consortium client consent MEMBER/NAME KEY`",
        ),
        Error::NeedsBothKeys { prefix } => Failure::refused(
            ErrorName::NeedsBothKeys,
            format!(
                "nothing was changed, because passing on {} needs both keys",
                prefix_word(&prefix)
            ),
            "copy the old key's file into $CONSORTIUM_HOME, and repeat this command without a \
                 name request. If that key is lost, first hand the space to another reader with \
                 `consortium space change PREFIX --owner READER`. To stop the key at once, run \
                 `consortium client revoke`",
        ),
        Error::NeedsOldKey { name, prefix, file } => {
            let client = name.rsplit('/').next().unwrap_or_default();
            let file = shell_quoting::word(file.as_ref());
            let prefix = prefix_word(&prefix);
            Failure::refused(
                ErrorName::KeyRevoked,
                format!("only the revoked key of {name} can pass on {prefix}"),
                next![
                    format!(
                        "hand the space to another reader with `consortium space change {prefix} \
                         --owner READER`, or give it up by moving the key {file} out of \
                         $CONSORTIUM_HOME. If the key may have its rights back for a moment, run "
                    ),
                    on_member(format!("client add {client} {file}")),
                    " instead. Then repeat this command at once",
                ],
            )
        }
        Error::NoOldKey { .. } => Failure::refused(
            ErrorName::KeyNotFound,
            error,
            "create a new key with `consortium client consent MEMBER/NAME NEW_KEY` on the \
                 application's machine, and add the line that it prints to this command",
        ),
        Error::NoNewKey => {
            Failure::usage(ErrorName::KeyNotFound, error, "give its name request again")
        }
        Error::Request(error) => error.into(),
        Error::Clients(error) => error.into(),
        Error::Scopes(error) => error.into(),
        Error::Handover(error) => of_handover(error),
        Error::File(error) => error.into(),
    }
}
