//! The `member` commands, which list the members and change the membership.
//!
//! Each change is a transaction that a member signs with its identity key, and most of them open a
//! ballot. This file turns the arguments into an operation, `submit_operation` submits it, and
//! `membership::register` defines its effect. See `docs/operate/members.md`.

pub(crate) mod ballots;
mod confirm_date;
mod departure;
pub(crate) mod founder;
mod gone;
pub mod governance;
mod identity;
mod join;
mod liveness;
mod partners;
pub mod pending;
mod relocation;
mod show;
mod takeover;

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use clap::{Args, Subcommand};
use consortium_api::{AuditEntry, Ballots, Membership};
use consortium_blocks::{Clients, ViewRules};
use consortium_crypto::PublicKey;
use consortium_datadir::member_dir::has_settings;
use consortium_datadir::partner::PartnerSettings;
use consortium_membership::register::{Marks, Motion, Operation};
use consortium_procedures::address::reachable;
use consortium_procedures::upgrade::require_format;

use self::governance::Governance;
use self::show::{Listed, Log};
use crate::shared::keys::Keys;
use crate::shared::membership::submit_operation::{submit, submit_operation};
use crate::shared::membership::{folders, lookup, own_folder};
use crate::shared::reads::archive::{Archive, ArchiveOption};
use crate::shared::{evidence, formats};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, say};
use crate::shell::target::Targets;

#[derive(Debug, Subcommand)]
pub(crate) enum MemberCommand {
    /// List the members, the small partners and the open ballots.
    #[command(after_help = "Example:  consortium member list -o json")]
    List {
        /// Also print the audit trail.
        #[arg(long)]
        history: bool,
    },
    /// List everything that waits for a member, such as ballots, agreements and closings.
    #[command(after_help = "Example:  consortium member pending --dir ledger/alice")]
    Pending {
        /// The member's name or id [default: the members in --dir, or those at --api].
        #[arg(value_name = "NAME|ID")]
        member: Option<String>,
    },
    /// Propose a new member by its identity key. This counts as an approval.
    #[command(after_help = "Example:  consortium member invite KEY --dir ledger")]
    Invite {
        /// The identity key, or the newcomer's public file, which also gives its name and address.
        #[arg(value_name = "KEY|FILE")]
        identity: String,
        #[command(flatten)]
        invited: InvitedName,
        /// Admit it without a ballot as a small partner, whose quota this member bears.
        #[arg(long, requires = "name")]
        partner: bool,
    },
    /// Ask to become a member, creating keys and settings in --dir if needed.
    #[command(
        after_help = "Example:  consortium member join --dir delta --genesis genesis.json --api \
                      http://host:7200"
    )]
    Join(join::JoinArgs),
    /// Change a small partner's sponsor. The partner runs this first, and then that member.
    #[command(after_help = "Example:  consortium member sponsor haulier bob --dir haulier")]
    Sponsor {
        /// The partner's name.
        partner: String,
        /// The name of the member that will bear its quota.
        sponsor: String,
    },
    /// Stop the writes of this member's small partner, or withdraw its invitation.
    #[command(after_help = "Example:  consortium member suspend haulier --dir alpha")]
    Suspend {
        /// The partner's name.
        partner: String,
    },
    /// Report that this member has caught up and can join the committee.
    #[command(after_help = "Example:  consortium member caught-up --dir delta")]
    CaughtUp,
    /// Propose to remove a member or a small partner.
    #[command(after_help = "Example:  consortium member remove bob --dir ledger")]
    Remove {
        /// The member's name, or its id or the first digits of it.
        #[arg(value_name = "NAME|ID")]
        id: String,
        /// Attach other members' signed statements that it is unreachable.
        #[arg(long)]
        gone: bool,
    },
    /// Propose to replace a member with a new one, or the lost key of a small partner.
    #[command(after_help = "Example:  consortium member replace bob KEY --dir ledger")]
    Replace {
        /// The member to replace, by name, or by its id or the first digits of it.
        #[arg(value_name = "NAME|ID")]
        old: String,
        /// The new member's identity key or public file, or the request of a partner's new key.
        #[arg(value_name = "KEY|FILE")]
        new: String,
        #[command(flatten)]
        invited: InvitedName,
    },
    /// Propose to change a member's weight in committee sampling.
    #[command(after_help = "Example:  consortium member weight bob 2 --dir ledger")]
    Weight {
        /// The member's name, or its id or the first digits of it.
        #[arg(value_name = "NAME|ID")]
        id: String,
        /// The new weight, from 0 (never on the committee) to 256.
        weight: u32,
    },
    /// Leave the ledger when the next view starts.
    #[command(after_help = "Example:  consortium member leave --dir ledger/member-3")]
    Leave {
        /// Leave even if this member has the last copy of a closed book.
        #[arg(long)]
        force: bool,
    },
    /// Announce a new address at which other members reach this one.
    #[command(
        after_help = "Example:  consortium member address ledger.example.org:7100 --dir alpha\n\
        This does not change where the member listens. For that, edit listen_p2p and restart it."
    )]
    Address {
        /// The new address.
        #[arg(value_name = "HOST:PORT")]
        address: String,
    },
    /// Replace this member's identity key while it runs, and keep everything else.
    #[command(after_help = "Example:  consortium member identity --dir alpha")]
    Identity {
        /// Prepare this directory instead. It takes over the seat when you start it.
        #[arg(value_name = "NEW_DIR")]
        heir: Option<PathBuf>,
        /// HOST:PORT at which other members reach NEW_DIR [default: a free loopback port].
        #[arg(long, default_value = "")]
        address: String,
    },
    /// Propose to allow or forbid a client key, on a ledger that restricts who may submit.
    #[command(subcommand)]
    Client(AccessCommand),
    /// Propose new settings for views. Settings that are not given keep their values.
    #[command(
        after_help = "Example:  consortium member parameters --rotation-blocks 600 --dir ledger"
    )]
    Parameters(ParametersArgs),
    /// Remove members at once, based on evidence of misbehaviour in the current view.
    #[command(
        after_help = "Example:  consortium faults -o json > evidence.json\n          \
        consortium member convict --evidence evidence.json --dir ledger/member-0"
    )]
    Convict {
        /// The evidence, as JSON from `faults -o json` or as hexadecimal.
        #[arg(long, value_name = "FILE")]
        evidence: PathBuf,
    },
    /// Confirm today's date, if this member's clock has advanced by more than 60 days.
    #[command(after_help = "Example:  consortium member confirm-date 2027-06-30 --dir alpha")]
    ConfirmDate {
        /// Today's date. Take it from a calendar, not from this machine.
        #[arg(value_name = "DATE", value_parser = confirm_date::parse)]
        date_us: u64,
    },
    /// Print the newest changes of the members and of their named clients.
    #[command(after_help = "Example:  consortium member log --member bob -o json")]
    Log {
        /// Show only the entries by or about this current or former member, by name or id.
        #[arg(long, value_name = "NAME|ID")]
        member: Option<String>,
        #[command(flatten)]
        source: ArchiveOption,
    },
}

/// The option that fixes the name of an invited member.
#[derive(Debug, Args)]
pub(crate) struct InvitedName {
    /// The only name under which the key may join [default: any name].
    #[arg(long)]
    name: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Propose to let a key submit. Admitting `members` also restricts an open ledger.
    #[command(after_help = "Example:  consortium member client admit KEY --dir ledger")]
    Admit {
        /// The client's public key, or `members` for every client that a member names.
        #[arg(value_parser = list_entry)]
        key: PublicKey,
    },
    /// Propose to stop a key from submitting.
    #[command(after_help = "Example:  consortium member client revoke KEY --dir ledger")]
    Revoke {
        /// The client's public key, or `members` for every client that a member names.
        #[arg(value_parser = list_entry)]
        key: PublicKey,
    },
}

/// Parses an entry of the list of clients.
fn list_entry(text: &str) -> Result<PublicKey, <PublicKey as FromStr>::Err> {
    match text {
        "members" => Ok(Clients::MEMBERS),
        key => key.parse(),
    }
}

#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(crate) struct ParametersArgs {
    /// Start a new view (epoch) every N blocks. N is at least 8, or 0 to disable this.
    #[arg(long, value_name = "N")]
    rotation_blocks: Option<u32>,
    /// Number of blocks within which the next committee must announce its keys.
    #[arg(long, value_name = "N")]
    assemble_blocks: Option<u32>,
    /// Draw the committee at random if there are N or more eligible members.
    #[arg(long, value_name = "N")]
    everyone_below: Option<u32>,
    /// Share of Byzantine members that a random committee must tolerate, in parts per million.
    #[arg(long, value_name = "PPM")]
    byzantine_ppm: Option<u32>,
    /// Share of crashed members that a random committee must tolerate, in parts per million.
    #[arg(long, value_name = "PPM")]
    crashed_ppm: Option<u32>,
    /// Accepted risk: one sampled committee in N may have too many faulty members.
    #[arg(long, value_name = "N")]
    one_in: Option<NonZeroU64>,
}

impl ParametersArgs {
    /// Returns the current rules for views (`present`) with the given options applied.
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
        rules
            .check()
            .map_err(|error| Failure::usage(ErrorName::OutOfRange, error, next))?;
        Ok(rules)
    }
}

pub(crate) async fn run<E: Governance + Keys>(
    common: &Common,
    command: &MemberCommand,
) -> Result<(), Failure> {
    // A newcomer may need its identity key to connect, so that key is created first.
    if let MemberCommand::Join(args) = command {
        return join::run::<E>(common, args).await;
    }
    // Each of a partner's two keys can connect only while it has the name.
    if let MemberCommand::Identity { heir: None, .. } = command
        && let Some(dir) = &common.dir
        && !has_settings(dir)
        && PartnerSettings::load(dir)?.is_some()
    {
        return partners::identity::<E>(common, dir).await;
    }
    if let MemberCommand::ConfirmDate { date_us } = command {
        return confirm_date::run(common, *date_us);
    }
    if let MemberCommand::Log { member, source } = command
        && let Some(url) = &source.archive
    {
        let (list, found) = Archive::open(common, url)?.audit_log()?;
        return print_log(common, found, member.as_deref().zip(Some(list)));
    }

    let targets = &Targets::find(common)?;
    let member = async |text: &str| lookup::member(targets, text).await;
    let operation = match command {
        MemberCommand::List { history } => return list(common, targets, *history).await,
        MemberCommand::Log { member, .. } => return log(common, targets, member.as_deref()).await,
        MemberCommand::Pending { member } => {
            return pending::run(common, targets, member.as_deref(), E::pending).await;
        }
        MemberCommand::Identity {
            heir: Some(dir),
            address,
        } => {
            return takeover::prepare(common, targets, dir, address).await;
        }
        MemberCommand::Identity { address, .. } => {
            return identity::run::<E>(common, targets, address).await;
        }
        MemberCommand::Convict { evidence } => return convict(common, targets, evidence).await,
        MemberCommand::Sponsor { partner, sponsor } => {
            return partners::sponsor(common, targets, partner, sponsor).await;
        }
        MemberCommand::Suspend { partner } => {
            return partners::suspend(common, targets, partner).await;
        }
        MemberCommand::Remove { id, gone } => {
            if partners::without_member(targets, id).await?.is_some() {
                return partners::remove(common, targets, id).await;
            }
            return departure::remove::<E>(common, targets, id, *gone).await;
        }
        MemberCommand::Invite {
            identity,
            invited,
            partner,
        } => {
            if *partner && let Some(name) = &invited.name {
                return partners::invite(common, targets, identity, name).await;
            }
            return join::invite(common, targets, identity, invited.name.clone(), None).await;
        }
        MemberCommand::Replace { old, new, invited } => {
            if let Some(partner) = partners::without_member(targets, old).await? {
                return partners::replace(common, targets, &partner, new).await;
            }
            let old = Some(member(old).await?);
            return join::invite(common, targets, new, invited.name.clone(), old).await;
        }
        MemberCommand::Join(_) | MemberCommand::ConfirmDate { .. } => {
            unreachable!("it was handled above")
        }
        MemberCommand::CaughtUp => caught_up(targets).await?,
        MemberCommand::Weight { id, weight } => {
            Operation::Move(Motion::Weight(member(id).await?, *weight))
        }
        MemberCommand::Leave { force } => {
            return departure::leave::<E>(common, targets, *force).await;
        }
        MemberCommand::Address { address } => {
            return relocation::run(common, targets, &reachable(address)?).await;
        }
        MemberCommand::Client(AccessCommand::Admit { key }) => {
            if *key == Clients::MEMBERS {
                let explain = |error| formats::explain(error, "admitting the members' clients");
                require_format(targets, 3).await.map_err(explain)?;
            }
            Operation::Move(Motion::Client(*key, true))
        }
        MemberCommand::Client(AccessCommand::Revoke { key }) => {
            Operation::Move(Motion::Client(*key, false))
        }
        MemberCommand::Parameters(args) => {
            let found = targets.membership(false).await?;
            Operation::Move(Motion::Rules(args.rules(&found.parameters)?))
        }
    };

    // In a `dev` ledger, a vote is cast for each member in turn. Other operations use one member.
    let folders = if matches!(operation, Operation::Move(_)) {
        folders(common)?
    } else {
        vec![own_folder(common)?]
    };
    submit_operation(common, targets, &folders, &operation).await
}

/// Submits one piece of evidence against each accused committee member. Succeeds if the ledger
/// accepts at least one piece.
async fn convict(common: &Common, targets: &Targets, path: &Path) -> Result<(), Failure> {
    let folder = own_folder(common)?;
    let output = Output::new(common);

    let mut refused = None;
    let mut is_any = false;
    for evidence in evidence::accusations(path)? {
        let operation = Operation::Convict(evidence);
        match submit(targets, std::slice::from_ref(&folder), &operation).await {
            Ok(result) => {
                is_any = true;
                if output.is_json() {
                    output.line(&result, |_| String::new())?;
                } else {
                    output.lines(&result.table())?;
                }
            }
            // The file may also contain evidence from earlier views, which is no longer valid.
            Err(failure) => {
                if let Some(earlier) = refused.replace(failure) {
                    earlier.print();
                }
            }
        }
    }

    match refused {
        Some(failure) if !is_any => Err(failure),
        refused => {
            refused.iter().for_each(Failure::print);
            Ok(())
        }
    }
}

async fn list(common: &Common, targets: &Targets, history: bool) -> Result<(), Failure> {
    let (found, names, described, overlay) = tokio::join!(
        targets.membership(false),
        targets.signers(),
        targets.ballots(history),
        liveness::known(targets)
    );
    let listed = Listed {
        membership: found?,
        partners: show::partners(names?),
        overlay,
        described: described?,
    };

    Output::new(common).document(&listed.json(), |_| listed.table())
}

async fn log(common: &Common, targets: &Targets, member: Option<&str>) -> Result<(), Failure> {
    let found = targets.ballots(true).await?;
    match member {
        Some(text) => print_log(
            common,
            found,
            Some((text, targets.membership(false).await?)),
        ),
        None => print_log(common, found, None),
    }
}

/// Prints the audit trail. `member` selects one member, and has the list in which to look it up.
fn print_log(
    common: &Common,
    mut found: Ballots,
    member: Option<(&str, Membership)>,
) -> Result<(), Failure> {
    if let Some((text, list)) = member {
        let ids = lookup::in_log(text, &list, &found)?;
        let is_about = |entry: &AuditEntry| {
            entry
                .by
                .iter()
                .chain(&entry.member)
                .any(|member| ids.contains(&member.id))
        };
        found.history.retain(is_about);
        found.clients.retain(is_about);
        if found.history.is_empty() && !list.members.iter().any(|member| ids.contains(&member.id)) {
            say(format!("note: there is no member with the id {text}"));
        }
    }

    let log = Log {
        height: found.height,
        history: found.history,
        clients: found.clients,
    };
    Output::new(common).document(&log.json(), |_| log.table())
}

/// Returns the operation with which a joining member reports that it has caught up. The report must
/// name a recent block. Only blocks at certain heights may be named, so this function picks the
/// newest of them.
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
