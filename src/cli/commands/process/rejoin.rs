//! The `rejoin` command, which brings back a member that lost its data or its consensus key.

use std::path::Path;

use clap::Args;
use consortium_datadir::member_dir;
use consortium_procedures::rejoin::{Error, Event, Options, Outcome, QuorumError, Rejoin};

use crate::commands::process::start::{self, StartArgs};
use crate::shared::keys::Keys;
use crate::shared::membership::submit_operation::OperationResult;
use crate::shared::membership::{PinOption, note_listener, own_folder, start_step};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::options::Common;
use crate::shell::output::say;
use crate::shell::runtime::on_runtime;
use crate::shell::target::Targets;

/// The advice if the ledger does not know the identity key in the member's directory.
const UNKNOWN_IDENTITY: &str = "if the member has replaced its identity key since this backup, \
    restore the newer identity.key. If that is lost, the other members can vote for a new key with \
    `consortium member replace`. If the member has left or was removed, apply again with \
    `consortium member join`";

#[derive(Debug, Args)]
pub(crate) struct RejoinArgs {
    /// Replace the consensus key even though its data exists, for example an older copy of data/.
    #[arg(long)]
    pub(crate) replace_key: bool,
    /// Move a damaged data/ aside to data.replaced-N, and replace the consensus key.
    #[arg(long)]
    pub(crate) replace_data: bool,
    /// Start the member once the ledger has accepted the request.
    #[arg(long)]
    pub(crate) start: bool,
    #[command(flatten)]
    pub(crate) root: PinOption,
}

/// Replaces the consensus key if necessary, and asks the ledger to use the new key in the next
/// committee. With `--start`, it then runs the member.
pub(crate) fn run<K: Keys>(common: &Common, args: &RejoinArgs) -> Result<(), Failure> {
    on_runtime(ask(common, args))?;
    if !args.start {
        return Ok(());
    }

    // Any `--pin` option has already been saved in member.toml.
    let start = StartArgs {
        pin: None,
        from_checkpoint: false,
        until_input_ends: false,
    };
    start::run::<K>(common, &start)
}

async fn ask(common: &Common, args: &RejoinArgs) -> Result<(), Failure> {
    let folder = own_folder(common)?;
    member_dir::check_dir(&folder)?;
    let targets = if common.lists_members() {
        Targets::find(common).map_err(|failure| explain_denial(common, failure))?
    } else {
        Targets::siblings(common, &folder)?
    };

    let options = Options {
        replaces_key: args.replace_key,
        replaces_data: args.replace_data,
        genesis: common.genesis.clone(),
        pin: args.root.pin,
    };
    let rejoin = Rejoin::new(&targets, &folder, options).await?;
    let outcome = consortium_procedures::run(rejoin, &mut |event| print(&folder, event)).await?;
    let Outcome::Member(change) = outcome else {
        say("note: no request was needed, because this member is an observer. Start it again");
        return Ok(());
    };

    let step = if args.start {
        "keep this member running. It gets its seat when it has caught up".into()
    } else {
        start_step(&folder)
    };
    let result = OperationResult::of_change("rejoin", change);
    result.remaining(step).print(common)
}

/// Replaces the advice for clients if the members have refused the member's own identity key.
fn explain_denial(common: &Common, failure: Failure) -> Failure {
    if !failure.is_unauthenticated || common.caller.name().is_some() {
        return failure;
    }

    let what = format!(
        "nothing was changed, because the ledger does not accept this member's identity key, which \
         may have been replaced ({})",
        failure.what
    );
    Failure::refused(ErrorName::IdentityNotAccepted, what, UNKNOWN_IDENTITY)
}

fn print(folder: &Path, event: Event) {
    match event {
        Event::DataKept => say(
            "note: data/ was kept, because an earlier attempt to rejoin created it with the new \
             key. To move it aside and start again, add --replace-key",
        ),
        Event::DataMoved { to } => say(format!(
            "note: the old data was moved to {}. Delete it when you no longer need it",
            to.display()
        )),
        Event::SettingsCreated {
            listen_p2p,
            listen_api,
            serves_ledger_keys,
        } => {
            let clients = if serves_ledger_keys {
                "the ledger's keys (api_ledger_keys)"
            } else {
                "clients"
            };
            say(format!(
                "created {}/member.toml: this member listens for members at {listen_p2p} and for \
                 {clients} at {listen_api}; all other settings have their defaults",
                folder.display()
            ));
        }
        Event::OtherListener(other) => note_listener(folder, &other),
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::NotAMember { .. } => {
                Self::refused(ErrorName::NotAMember, error, UNKNOWN_IDENTITY)
            }
            Error::Quorum(error) => error.into(),
            Error::Request(error) => error.into(),
            Error::Vote(error) => error.into(),
            Error::Settings(error) => error.into(),
            Error::Dir(error) => error.into(),
            Error::File(error) => error.into(),
            Error::Key(error) => error.into(),
            Error::Config(error) => error.into(),
        }
    }
}

impl From<QuorumError> for Failure {
    fn from(error: QuorumError) -> Self {
        let (name, next) = match error {
            QuorumError::TooFewMembers { .. } => (
                ErrorName::TooFewMembers,
                "create a successor ledger from a partner's data with `consortium restore`".into(),
            ),
            QuorumError::NotLive { .. } => (
                ErrorName::MembersDown,
                next![
                    "first start the members that ",
                    on_ledger("status"),
                    " shows as unreachable"
                ],
            ),
            QuorumError::TooFewKeys { .. } => (
                ErrorName::TooFewKeys,
                next![
                    "wait until ",
                    on_ledger("status"),
                    " shows a new view (epoch) in which the other committee members have \
                     consensus keys"
                ],
            ),
        };
        Self::refused(name, error, next)
    }
}
