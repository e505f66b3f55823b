//! `member`: who is listed, and the changes to it.
//!
//! Source: `docs/reference/command-line.md`, `docs/reference/formats.md`.
//! In: members' folders, ids. Out: the list, or what became of a change.
//! Holds: an identity key signs what its own member does and no vote of the ordering protocol.
//! Elsewhere: what operations do (`membership::register`), how they are carried out
//! (`submit_operation`, `application_ballot`), who comes back (`rejoin`), names (`clients`).

mod application_ballot;
pub(super) mod clients;
mod gone;
pub(super) mod rejoin;
mod show;
pub(super) mod submit_operation;

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};

pub(crate) use self::application_ballot::move_application;
use self::show::{Listed, Log};
use self::submit_operation::{Told, submit};
use super::address::reachable;
use super::args::Common;
use super::failure::Failure;
use super::next_step::{next, on_ledger};
use super::output::{Output, say};
use super::overlay::members;
use super::target::{Cluster, Targets};
use super::{faults, keys, node_access};
use crate::api::{BallotEntry, HistoryEntry, Membership};
use crate::blocks::ViewRules;
use crate::bootstrap::Pin;
use crate::client::Api;
use crate::committee::MemberId;
use crate::crypto::{Digest, PublicKey};
use crate::membership::register::{Marks, Motion, Operation, Request};
use crate::node::shell_quoting::word;

/// `member`.
#[derive(Debug, Subcommand)]
pub(crate) enum MembersVerb {
    /// Prints the members with their standing, what waits for votes, and what the overlay knows.
    #[command(after_help = "Example:  consortium member list -o json")]
    List {
        /// Prints the audit trail too.
        #[arg(long)]
        history: bool,
    },
    /// Invites the holder of an identity key; counts as an approval.
    #[command(after_help = "Example:  consortium member invite KEY --dir ledger")]
    Invite {
        /// The identity key, as `key show` prints it.
        #[arg(value_name = "KEY")]
        identity: PublicKey,
    },
    /// Asks to be a member, with the keys in --dir; makes keys and settings where there are none.
    #[command(
        after_help = "Example:  consortium member join --dir delta --genesis genesis.json --api \
                      http://host:7200"
    )]
    Join {
        /// Its name; the folder's name without it.
        #[arg(long)]
        name: Option<String>,
        /// Where members reach it, `host:port`; as its settings say without it.
        #[arg(long)]
        address: Option<String>,
        /// Words about it, with commas.
        #[arg(long, value_delimiter = ',')]
        tags: Vec<String>,
        #[command(flatten)]
        root: Root,
    },
    /// Says that this member has applied the chain: it may be drawn from then on.
    #[command(after_help = "Example:  consortium member caught-up --dir delta")]
    CaughtUp,
    /// Approves a ballot, or the one ballot about a member.
    #[command(after_help = "Example:  consortium member approve ID --dir ledger")]
    Approve {
        /// A ballot's or a member's id.
        id: Digest,
    },
    /// Rejects a ballot, or the one ballot about a member.
    #[command(after_help = "Example:  consortium member reject ID --dir ledger/member-0")]
    Reject {
        /// A ballot's or a member's id.
        id: Digest,
    },
    /// Excludes a member by vote.
    #[command(after_help = "Example:  consortium member remove ID --dir ledger")]
    Remove {
        /// Its id.
        id: MemberId,
        /// Puts evidence on the chain with it: other members' signed word that it does not answer.
        #[arg(long)]
        gone: bool,
    },
    /// Puts the holder of an identity key in the place of a member, once it has caught up.
    #[command(after_help = "Example:  consortium member replace ID KEY --dir ledger")]
    Replace {
        /// The member that goes.
        old: MemberId,
        /// The identity key of the one that comes.
        #[arg(value_name = "KEY")]
        new: PublicKey,
    },
    /// Changes a member's weight by vote.
    #[command(after_help = "Example:  consortium member weight ID 2 --dir ledger")]
    Weight {
        /// Its id.
        id: MemberId,
        /// Virtual positions on each ring, 0 to 256.
        weight: u32,
    },
    /// Leaves with the next view.
    #[command(after_help = "Example:  consortium member leave --dir ledger/member-3")]
    Leave,
    /// Says where other members reach this one from now on.
    #[command(
        after_help = "Example:  consortium member address ledger.example.org:7100 --dir alpha\n\
        This does not change where the member listens. For that, edit listen_p2p and restart it."
    )]
    Address {
        /// `host:port`.
        #[arg(value_name = "HOST:PORT")]
        address: String,
    },
    /// Puts a fresh identity key in the place of this member's, which leaves with the next view.
    #[command(
        after_help = "Example:  consortium member identity alpha-2 --dir alpha\n\
        Keys and settings are created in NEW_DIR if needed. Start it, and stop the old member\nn\
        once `consortium member list` shows that the new one is seated."
    )]
    Identity {
        /// The folder of the new identity.
        #[arg(value_name = "NEW_DIR")]
        heir: PathBuf,
        /// Where members reach it, `host:port`; without it a free port of this machine.
        #[arg(long, default_value = "")]
        address: String,
    },
    /// Lists a client that may submit, or strikes it off, by vote.
    #[command(subcommand)]
    Client(ClientVerb),
    /// Changes the rules of views by vote, from the next view on; what is not named stays.
    #[command(
        after_help = "Example:  consortium member parameters --rotation-blocks 600 --dir ledger"
    )]
    Parameters(ParametersArgs),
    /// Excludes at once whom evidence convicts in the present view.
    #[command(
        after_help = "Example:  consortium faults -o json > evidence.json\n          \
        consortium member convict --evidence evidence.json --dir ledger/member-0"
    )]
    Convict {
        /// What `faults -o json` prints, or hex digits.
        #[arg(long, value_name = "FILE")]
        evidence: PathBuf,
    },
    /// Prints the audit trail: who changed what, and when; the newest 1,024 entries.
    #[command(after_help = "Example:  consortium member log --member ID -o json")]
    Log {
        /// Only what this member did, or what was done about it.
        #[arg(long, value_name = "ID")]
        member: Option<MemberId>,
    },
}

/// A later root of trust than the genesis document.
#[derive(Debug, Args)]
pub(crate) struct Root {
    /// A view that people hold for true and the digest of the block that opened it, `VIEW:DIGEST`:
    /// no start follows another chain. Kept as `pin` in member.toml.
    #[arg(long, value_name = "VIEW:DIGEST")]
    pub(crate) pin: Option<Pin>,
}

/// `member client`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClientVerb {
    /// Lists it: it may submit.
    #[command(after_help = "Example:  consortium member client admit KEY --dir ledger")]
    Admit {
        /// The client's key.
        key: PublicKey,
    },
    /// Strikes it off: it may submit no more.
    #[command(after_help = "Example:  consortium member client revoke KEY --dir ledger")]
    Revoke {
        /// The client's key.
        key: PublicKey,
    },
}

/// `member parameters`.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct ParametersArgs {
    /// Blocks after which a view gives way to the next, at least 8; 0 for none by count alone.
    #[arg(long, value_name = "N")]
    rotation_blocks: Option<u32>,
    /// Blocks within which the next committee must answer.
    #[arg(long, value_name = "N")]
    assemble_blocks: Option<u32>,
    /// Where fewer members may be drawn all of them sit.
    #[arg(long, value_name = "N")]
    everyone_below: Option<u32>,
    /// Byzantine members that a draw bears, of a million.
    #[arg(long, value_name = "PPM")]
    byzantine_ppm: Option<u32>,
    /// Crashed members that a draw bears, of a million.
    #[arg(long, value_name = "PPM")]
    crashed_ppm: Option<u32>,
    /// One draw of so many may be bad.
    #[arg(long, value_name = "N")]
    one_in: Option<NonZeroU64>,
}

impl ParametersArgs {
    /// The rules `present` with what is named changed.
    fn rules(&self, present: &ViewRules) -> Result<ViewRules, Failure> {
        let mut rules = *present;
        let set = |field: &mut u32, given: Option<u32>| *field = given.unwrap_or(*field);
        set(&mut rules.rotation_blocks, self.rotation_blocks);
        set(&mut rules.assemble_blocks, self.assemble_blocks);
        set(&mut rules.everyone_below, self.everyone_below);
        set(&mut rules.risk.byzantine_ppm, self.byzantine_ppm);
        set(&mut rules.risk.crashed_ppm, self.crashed_ppm);
        rules.risk.one_in = self.one_in.unwrap_or(rules.risk.one_in);
        let next = "see `consortium member parameters --help` for the allowed values";
        rules.check().map_err(|error| Failure::usage(error, next))?;
        Ok(rules)
    }
}

impl Root {
    /// Keeps it for the starts of the member in `folder`.
    fn settle(&self, folder: &Path) -> Result<(), Failure> {
        self.pin
            .map_or(Ok(()), |pin| node_access::settle_pin(folder, &pin))
    }
}

pub(crate) async fn run(common: &Common, verb: &MembersVerb) -> Result<ExitCode, Failure> {
    let targets = Targets::find(common)?;
    match verb {
        MembersVerb::List { history } => return list(common, &targets, *history).await,
        MembersVerb::Log { member } => return log(common, &targets, *member).await,
        MembersVerb::Identity { heir, address } => {
            return identity(common, &targets, heir, address).await;
        }
        MembersVerb::Convict { evidence } => return convict(common, &targets, evidence).await,
        MembersVerb::Approve { id } => return approve(common, &targets, id).await,
        MembersVerb::Remove { id, gone: true } => return gone::remove(common, &targets, *id).await,
        MembersVerb::Invite { .. }
        | MembersVerb::Join { .. }
        | MembersVerb::CaughtUp
        | MembersVerb::Reject { .. }
        | MembersVerb::Remove { .. }
        | MembersVerb::Replace { .. }
        | MembersVerb::Weight { .. }
        | MembersVerb::Leave
        | MembersVerb::Address { .. }
        | MembersVerb::Client(_)
        | MembersVerb::Parameters(_) => {}
    }
    let operation = operation(common, &targets, verb).await?;
    let folders = match operation {
        Operation::Move(_) | Operation::Approve(_) | Operation::Reject(_) => folders(common)?,
        Operation::Join(_)
        | Operation::Leave
        | Operation::Convict(_)
        | Operation::Address(_)
        | Operation::Identity(..)
        | Operation::CaughtUp(..)
        | Operation::Rejoin(_)
        | Operation::Renew
        | Operation::Snapshot
        | Operation::Threshold(..) => vec![own_folder(common)?],
    };
    submit_operation(common, &targets, &folders, &operation).await
}

/// The operation that a verb means.
async fn operation(
    common: &Common,
    targets: &Targets,
    verb: &MembersVerb,
) -> Result<Operation, Failure> {
    Ok(match verb {
        MembersVerb::List { .. }
        | MembersVerb::Log { .. }
        | MembersVerb::Identity { .. }
        | MembersVerb::Approve { .. }
        | MembersVerb::Convict { .. } => {
            unreachable!("`run` handles these commands itself")
        }
        MembersVerb::Invite { identity } => Operation::Move(Motion::Invite(*identity)),
        MembersVerb::Join {
            name,
            address,
            tags,
            root,
        } => {
            let folder = own_folder(common)?;
            let name = match name {
                Some(name) => name.clone(),
                None => node_access::member_name(&folder)?,
            };
            let place = address.as_deref().unwrap_or_default();
            keys::furnish(&folder, &name, place, common.genesis.as_deref())?;
            root.settle(&folder)?;
            let request = request(targets, &folder, name, address.clone(), tags).await?;
            Operation::Join(request)
        }
        MembersVerb::CaughtUp => caught_up(targets).await?,
        MembersVerb::Reject { id } => Operation::Reject(ballot(targets, id).await?.id),
        MembersVerb::Remove { id, .. } => Operation::Move(Motion::Exclude(*id)),
        MembersVerb::Replace { old, new } => Operation::Move(Motion::Replace(*old, *new)),
        MembersVerb::Weight { id, weight } => Operation::Move(Motion::Weight(*id, *weight)),
        MembersVerb::Leave => Operation::Leave,
        MembersVerb::Address { address } => Operation::Address(reachable(address)?),
        MembersVerb::Client(ClientVerb::Admit { key }) => {
            Operation::Move(Motion::Client(*key, true))
        }
        MembersVerb::Client(ClientVerb::Revoke { key }) => {
            Operation::Move(Motion::Client(*key, false))
        }
        MembersVerb::Parameters(args) => {
            let found = membership(targets, false).await?;
            Operation::Move(Motion::Rules(args.rules(&found.parameters)?))
        }
    })
}

/// Submits the operation and prints what became of it.
async fn submit_operation(
    common: &Common,
    targets: &Targets,
    folders: &[PathBuf],
    operation: &Operation,
) -> Result<ExitCode, Failure> {
    let told = submit(targets, folders, operation).await?;
    Output::new(common).document(&told, Told::table)?;
    Ok(ExitCode::SUCCESS)
}

/// The vote that decides a ballot on an operation of the application is answered by that.
async fn approve(common: &Common, targets: &Targets, id: &Digest) -> Result<ExitCode, Failure> {
    let ballot = ballot(targets, id).await?;
    if ballot.kind == "application" {
        return application_ballot::approve(common, targets, ballot.id).await;
    }
    let approval = Operation::Approve(ballot.id);
    submit_operation(common, targets, &folders(common)?, &approval).await
}

/// `key rotate`: every seat brings a fresh key at the next view, which is due from now on.
pub(crate) async fn renew(common: &Common) -> Result<ExitCode, Failure> {
    let targets = Targets::find(common)?;
    submit_operation(common, &targets, &[own_folder(common)?], &Operation::Renew).await
}

/// The key in the folder `heir` takes the place of this member's identity, and says where it is
/// reached: two members at one address would not be told apart.
async fn identity(
    common: &Common,
    targets: &Targets,
    heir: &Path,
    address: &str,
) -> Result<ExitCode, Failure> {
    let own = own_folder(common)?;
    let document = node_access::genesis_file(&own)?;
    let of_heir = |failure: Failure| failure.about(heir);
    let name = node_access::member_name(heir).map_err(of_heir)?;
    keys::furnish(heir, &name, address, Some(&document)).map_err(of_heir)?;
    let rules = targets.rules().await?;
    let proof = node_access::admission(heir, rules.chain()).map_err(of_heir)?;
    let identity = node_access::identity(heir).map_err(of_heir)?.public();
    let operation = Operation::Identity(identity, proof);
    let told = submit(targets, &[own], &operation).await?;
    let place = match address {
        "" => node_access::p2p_address(heir)?,
        given => given.to_owned(),
    };
    let moved = submit(
        targets,
        &[heir.to_owned()],
        &Operation::Address(place.clone()),
    )
    .await;
    if let Err(failure) = moved {
        let heir = word(heir);
        say(format!(
            "warning: the identity was replaced, but its address was not announced. Run \
             `consortium member address {place} --dir {heir} --api URL`"
        ));
        return Err(failure);
    }
    Output::new(common).document(&told, Told::table)?;
    let heir = word(heir);
    say(format!(
        "next: run `consortium start --dir {heir}`. It takes over the seat in the next view, and \
         you can then stop the old member"
    ));
    Ok(ExitCode::SUCCESS)
}

/// Each seat that the file accuses is convicted by the first piece against it.
async fn convict(common: &Common, targets: &Targets, path: &Path) -> Result<ExitCode, Failure> {
    let folder = own_folder(common)?;
    let output = Output::new(common);
    let (mut refused, mut is_any) = (None, false);
    for evidence in faults::accusations(path)? {
        let operation = Operation::Convict(evidence);
        match submit(targets, std::slice::from_ref(&folder), &operation).await {
            Ok(told) => {
                is_any = true;
                if output.is_json() {
                    output.line(&told, |_| String::new())?;
                } else {
                    output.lines(&told.table())?;
                }
            }
            // A file may hold evidence of earlier views too, where it convicts nobody any more.
            Err(failure) => {
                let former = refused.replace(failure);
                former.iter().for_each(Failure::print);
            }
        }
    }
    match refused {
        Some(failure) if !is_any => Err(failure),
        refused => {
            refused.iter().for_each(Failure::print);
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn list(common: &Common, targets: &Targets, history: bool) -> Result<ExitCode, Failure> {
    let (found, overlay) = tokio::join!(membership(targets, history), members::known(targets));
    let listed = Listed {
        membership: found?,
        overlay,
    };
    Output::new(common).document(&listed, Listed::table)?;
    Ok(ExitCode::SUCCESS)
}

async fn log(
    common: &Common,
    targets: &Targets,
    member: Option<MemberId>,
) -> Result<ExitCode, Failure> {
    let found = membership(targets, true).await?;
    let mut history = found.history;
    let is_about =
        |id: MemberId, entry: &HistoryEntry| entry.by == Some(id) || entry.member == Some(id);
    history.retain(|entry| member.is_none_or(|id| is_about(id, entry)));
    if let Some(id) =
        member.filter(|id| history.is_empty() && found.members.iter().all(|it| it.id != *id))
    {
        say(format!("note: there is no member with the id {id}"));
    }
    let log = Log {
        height: found.height,
        history,
    };
    Output::new(common).document(&log, Log::table)?;
    Ok(ExitCode::SUCCESS)
}

/// The list as the member has it that stands highest: one that was just started is behind, and does
/// not know the newest ballots.
async fn membership(targets: &Targets, history: bool) -> Result<Membership, Failure> {
    let ask = async |api: Api, limit| api.membership(history, limit).await;
    let found = targets.heard(targets.every(ask).await)?.into_iter();
    let newest = found.max_by_key(|found| found.height);
    Ok(newest.expect("`heard` returns at least one response"))
}

/// The folder of the one member that acts.
fn own_folder(common: &Common) -> Result<PathBuf, Failure> {
    match &common.dir {
        Some(dir) if Cluster::read(dir)?.is_none() => Ok(dir.clone()),
        Some(_) | None => Err(Failure::usage(
            "this command acts for one member, so it needs that member's directory",
            "add --dir MEMBER_DIR",
        )),
    }
}

/// The folders of those who vote: one member's, or every member's of a `dev` folder.
fn folders(common: &Common) -> Result<Vec<PathBuf>, Failure> {
    let dir = common.dir.as_deref().unwrap_or(Path::new("."));
    Ok(match Cluster::read(dir)? {
        Some(cluster) => cluster.members.into_iter().map(|m| m.dir).collect(),
        None => vec![dir.to_owned()],
    })
}

async fn request(
    targets: &Targets,
    folder: &Path,
    name: String,
    address: Option<String>,
    tags: &[String],
) -> Result<Request, Failure> {
    let mut tags = tags.to_vec();
    tags.sort_unstable();
    tags.dedup();
    let rules = targets.rules().await?;
    Ok(Request {
        name,
        address: match address {
            Some(address) => address,
            None => node_access::p2p_address(folder)?,
        },
        tags,
        key: node_access::admission(folder, rules.chain())?,
    })
}

/// The newest block that this member has and that may be named.
async fn caught_up(targets: &Targets) -> Result<Operation, Failure> {
    let status = targets
        .first(async |api, limit| api.status(limit).await)
        .await?;
    let height = Marks::height_below(status.tip.height);
    let found = targets
        .first(async |api, limit| api.block(height.0, 0, limit).await)
        .await?;
    Ok(Operation::CaughtUp(height, found.digest))
}

/// The ballot of that id, or the only one about the member of that id.
async fn ballot(targets: &Targets, id: &Digest) -> Result<BallotEntry, Failure> {
    let found = membership(targets, false).await?;
    if let Some(ballot) = found.ballots.iter().find(|ballot| ballot.id == *id) {
        return Ok(ballot.clone());
    }
    let mut ballots = found.ballots;
    ballots.retain(|ballot| ballot.member == Some(MemberId(*id)));
    match ballots.as_slice() {
        [one] => Ok(one.clone()),
        [] => Err(Failure::refused(
            format!("{id} is neither an open ballot nor a member with an open ballot"),
            next!["list the open ballots with ", on_ledger("member list")],
        )),
        _ => Err(Failure::usage(
            format!("there are {} open ballots about member {id}", ballots.len()),
            next!["give the id of one ballot from ", on_ledger("member list")],
        )),
    }
}
