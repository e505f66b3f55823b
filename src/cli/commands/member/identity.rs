//! `member identity`, which replaces the identity key of a running member.

use std::fmt::Display;

use consortium_committee::Height;
use consortium_datadir::keys::IDENTITY_FILE;
use consortium_procedures::handover::Handover;
use consortium_procedures::home::Home;
use consortium_procedures::identity::{
    Error, Event, Hindrance, Outcome, Reach, ReplaceIdentity, Wait,
};
use consortium_procedures::{Ledger, Observer};

use crate::shared::keys::{Aftermath, Keys};
use crate::shared::membership::own_folder;
use crate::shared::membership::submit_operation::OperationResult;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger, on_member};
use crate::shell::options::Common;
use crate::shell::output::say;
use crate::shell::target::Targets;
use crate::shell::{procedure, terminal};

pub(super) async fn run<K: Keys>(
    common: &Common,
    targets: &Targets,
    address: &str,
) -> Result<(), Failure> {
    if !address.is_empty() {
        let what = "without NEW_DIR, the member keeps its address";
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            what,
            "omit --address, and move with `consortium member address`",
        ));
    }

    K::check_ledger(targets)?;
    let dir = &own_folder(common)?;
    let connect = |reach| connect(common, reach).map_err(|failure| failure.what);
    let home = Home::from_environment(Some(dir));
    let procedure = ReplaceIdentity::new(targets, &connect, K::handover(&home, None), dir)?;

    let outcome = consortium_procedures::run(procedure, &mut Notes(K::note)).await;
    let explain = |error| explain(error, K::failure);
    match outcome.map_err(|error| procedure::failure(error, explain))? {
        Outcome::Unfinished { announced_at } => {
            let result = OperationResult::accepted("identity", announced_at.unwrap_or_default());
            let step = "the member switches to its new key when the next view (epoch) starts. Keep \
                        it running, start any member that is down, and repeat this command";
            result.remaining(step).print(common)
        }
        Outcome::Replaced {
            id,
            height,
            retired,
            handed_over,
        } => {
            say(format!(
                "note: this member now has the member id {id}, which is derived from its new \
                 public key. `client accept` takes the key, and not this id. Back up {}, because \
                 the key in your earlier backups no longer works. The old key is in {}. If it was \
                 stolen, review the clients and their scopes with `consortium client list`",
                dir.join(IDENTITY_FILE).display(),
                retired.display()
            ));

            print_replacement(common, height, K::aftermath(&handed_over))
        }
    }
}

/// Prints the result of a replacement that has finished at `height`.
pub(super) fn print_replacement(
    common: &Common,
    height: Height,
    aftermath: Aftermath,
) -> Result<(), Failure> {
    let mut result = OperationResult::accepted("identity", height);
    result.remains = aftermath.remains;
    result.print(common)?;
    aftermath.messages.iter().for_each(say);
    Ok(())
}

fn connect(common: &Common, reach: Reach) -> Result<Ledger, Failure> {
    let mut common = common.clone();
    if reach == Reach::OwnMember && common.lists_members() {
        common.api.clear();
        common.credentials = None;
        common.token_file = None;
        common.ca = None;
    }
    Ok(Ledger::clone(&*Targets::find(&common)?))
}

/// Prints the events. It has the function that prints those of the handover.
struct Notes<E>(fn(E));

impl<H: Handover> Observer<ReplaceIdentity<'_, H>> for Notes<H::Event> {
    fn on_event(&mut self, event: Event<H::Event>) {
        match event {
            Event::Resuming => {
                say("note: finishing an earlier replacement. For another key, repeat this command");
            }
            Event::Handover(event) => self.0(event),
        }
    }

    fn on_timeout(&mut self, wait: &Wait) {
        if *wait == Wait::ConsensusKey {
            say("note: this member gets a new consensus key when the next view (epoch) starts");
        }
    }
}

impl From<Hindrance> for Failure {
    fn from(error: Hindrance) -> Self {
        let (name, next) = match error {
            Hindrance::NotAMember { .. } => (
                ErrorName::NotAMember,
                next!["see what became of it with ", on_ledger("member log")],
            ),
            Hindrance::MembersDown { .. } => (
                ErrorName::MembersDown,
                next![
                    "first start the members that ",
                    on_ledger("status"),
                    " shows as unreachable"
                ],
            ),
        };
        Self::refused(name, terminal::line(&error.to_string()), next)
    }
}

/// Adds advice to `error`. `of_handover` does that for the application's errors.
pub(crate) fn explain<E: Display>(error: Error<E>, of_handover: fn(E) -> Failure) -> Failure {
    match error {
        Error::NotRunning => Failure::refused(
            ErrorName::MemberNotRunning,
            error,
            next![
                "start its service or run ",
                on_member("start"),
                ", and repeat this command"
            ],
        ),
        Error::NotLoaded => Failure::refused(
            ErrorName::NotReloaded,
            error,
            "run this command as the member's user, and look for the reason in its log output",
        ),
        Error::NotRenewed { source } => {
            say("note: the identity was replaced, and only `consortium key rotate` remains");
            source.into()
        }
        Error::NoRandomness { source } => Failure::no_randomness(source),
        Error::NotConnected { .. } => {
            Failure::refused(ErrorName::MembersDown, error, "repeat this command")
        }
        Error::Handover(error) => of_handover(error),
        Error::Hindered(error) => error.into(),
        Error::Request(error) => error.into(),
        Error::Vote(error) => error.into(),
        Error::Dir(error) => error.into(),
        Error::File(error) => error.into(),
        Error::Key(error) => error.into(),
        Error::Config(error) => error.into(),
    }
}
