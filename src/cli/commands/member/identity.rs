//! `member identity`, which replaces the identity key of a running member.

use std::fmt::Display;

use consortium_business_procedures::handover::{self, Spaces};
use consortium_datadir::keys::IDENTITY_FILE;
use consortium_procedures::home::Home;
use consortium_procedures::identity::{
    Error, Event, Hindrance, Outcome, Reach, ReplaceIdentity, Wait,
};
use consortium_procedures::{Ledger, Observer};

use crate::cli::shared::confidential::{accept, repair};
use crate::cli::shared::membership::submit_operation::OperationResult;
use crate::cli::shared::membership::{self, own_folder};
use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::next_step::{next, on_ledger, on_member};
use crate::cli::shell::options::Common;
use crate::cli::shell::output::say;
use crate::cli::shell::target::Targets;
use crate::cli::shell::terminal;

pub(super) async fn run(common: &Common, targets: &Targets, address: &str) -> Result<(), Failure> {
    if !address.is_empty() {
        let what = "without NEW_DIR, the member keeps its address";
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            what,
            "omit --address, and move with `consortium member address`",
        ));
    }

    let dir = &own_folder(common)?;
    let connect = |reach| connect(common, reach).map_err(|failure| failure.what);
    let home = Home::from_environment(Some(dir));
    let procedure = ReplaceIdentity::new(targets, &connect, Spaces::new(&home), dir)?;

    match consortium_procedures::run(procedure, &mut Notes).await? {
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
            handed_over: spaces,
        } => {
            say(format!(
                "note: this member now has the member id {id}, which is derived from its new \
                 public key. `client accept` takes the key, and not this id. Back up {}, because \
                 the key in your earlier backups no longer works. The old key is in {}. If it was \
                 stolen, review the clients and their scopes with `consortium client list`",
                dir.join(IDENTITY_FILE).display(),
                retired.display()
            ));
            say(membership::REPLACED_KEY_WARNING);

            let mut result = OperationResult::accepted("identity", height);
            result.remains = accept::remains(&spaces);
            result.print(common)?;
            accept::Request::of(&spaces.acceptance).print();
            Ok(())
        }
    }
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

struct Notes;

impl Observer<ReplaceIdentity<'_, Spaces<'_>>> for Notes {
    fn on_event(&mut self, event: Event<handover::Event>) {
        match event {
            Event::Resuming => {
                say("note: finishing an earlier replacement. For another key, repeat this command");
            }
            Event::Handover(event) => repair::note_handover(event),
        }
    }

    fn on_timeout(&mut self, wait: &Wait) {
        if *wait == Wait::ConsensusKey {
            say("note: this member gets a new consensus key when the next view (epoch) starts");
        }
    }
}

impl<E: Display + Into<Self>> From<Error<E>> for Failure {
    fn from(error: Error<E>) -> Self {
        match error {
            Error::NotRunning => Self::refused(
                ErrorName::MemberNotRunning,
                error,
                next![
                    "start its service or run ",
                    on_member("start"),
                    ", and repeat this command"
                ],
            ),
            Error::NotLoaded => Self::refused(
                ErrorName::NotReloaded,
                error,
                "run this command as the member's user, and look for the reason in its log output",
            ),
            Error::NotRenewed { source } => {
                say("note: the identity was replaced, and only `consortium key rotate` remains");
                source.into()
            }
            Error::NoRandomness { source } => Self::no_randomness(source),
            Error::NotConnected { .. } => {
                Self::refused(ErrorName::MembersDown, error, "repeat this command")
            }
            Error::Handover(error) => error.into(),
            Error::Hindered(error) => error.into(),
            Error::Request(error) => error.into(),
            Error::Vote(error) => error.into(),
            Error::Dir(error) => error.into(),
            Error::File(error) => error.into(),
            Error::Key(error) => error.into(),
            Error::Config(error) => error.into(),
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
