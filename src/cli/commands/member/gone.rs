//! `member remove --gone`, which proposes to exclude a member and attaches evidence that it is
//! unreachable.
//!
//! The evidence consists of the signed accusations that the members' failure detectors have
//! collected. Nothing is submitted unless most of those detectors consider the accused member dead.
//! Accusations that the ledger would reject are filtered out first, so that one faulty member
//! cannot spoil the evidence.

use consortium_api::{Membership, OverlayMember, OverlayStatus};
use consortium_committee::MemberId;
use consortium_crypto::{Digest, Verifier};
use consortium_engine_client::Api;
use consortium_membership::register::{ACCUSERS_MIN, Absence, Act, Motion, Operation};
use consortium_membership::{Accusation, Liveness};
use consortium_procedures::members::{has_vote, median};
use consortium_procedures::votes::{check_format, propose};

use crate::shared::membership::folders;
use crate::shared::membership::submit_operation::OperationResult;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::options::Common;
use crate::shell::output::say;
use crate::shell::target::Targets;

/// The advice that ends every error in this module. It suggests a vote without evidence.
const WITHOUT: &str = "or omit --gone to propose the removal without evidence that the member is \
     unreachable";

pub(super) async fn remove(
    common: &Common,
    targets: &Targets,
    id: MemberId,
) -> Result<OperationResult, Failure> {
    check_format(targets, "evidence that a member is gone")?;

    let list = targets.membership(false).await?;
    let rules = targets.rules().await?;
    if list.members.iter().all(|member| member.id != id) {
        let next = next!["list the members with ", on_ledger("member list")];
        return Err(Failure::refused(
            ErrorName::NoMember,
            format!("there is no member with the id {id}"),
            next,
        ));
    }

    let ask = async |api: Api, limit| api.overlay(limit).await;
    let mut overlays = targets.responses(targets.every(ask).await)?;
    // Observers have no vote, so their opinion does not count.
    overlays.retain(|overlay| {
        list.members
            .iter()
            .any(|member| member.id == overlay.member && has_vote(member))
    });

    let reports = detector_reports(overlays, id)?;
    let absence = evidence(&reports, id, &list, rules.chain())?;
    say(format!(
        "note: {} members have signed a statement that the member to be removed is unreachable",
        absence.accusations().count()
    ));

    let act = Act::MoveAbsence(absence);
    let means = Operation::Move(Motion::Exclude(id));
    let decision = propose(targets, &folders(common)?, &means, &act.to_bytes()).await?;
    Ok(OperationResult::of(means.name(), decision))
}

/// Returns what each member's failure detector reports about the accused member (`id`). Fails
/// unless most of the detectors consider the accused member dead.
fn detector_reports(
    overlays: Vec<OverlayStatus>,
    id: MemberId,
) -> Result<Vec<OverlayMember>, Failure> {
    let probes = |overlay: &OverlayStatus| {
        overlay
            .offers
            .iter()
            .any(|offer| offer == "failure_detection")
    };
    let probing = overlays.into_iter().filter(probes);
    let members =
        probing.flat_map(|overlay| overlay.members.into_iter().find(|member| member.id == id));
    let reports: Vec<OverlayMember> = members.collect();
    if reports.is_empty() {
        return Err(Failure::refused(
            ErrorName::NoFailureDetection,
            "there is no evidence that the member is gone, because none of the responding members \
             runs an overlay with failure detection",
            format!("set overlay = \"swim\" in member.toml, {WITHOUT}"),
        ));
    }

    let dead = reports
        .iter()
        .filter(|report| report.state == Liveness::Dead.name());
    let dead = dead.count();
    let count = reports.len();
    if 2 * dead > count {
        Ok(reports)
    } else {
        Err(Failure::refused(
            ErrorName::MemberNotGone,
            format!("only {dead} of {count} members consider it dead"),
            next![
                "wait until ",
                on_ledger("member list"),
                " shows it as dead, ",
                WITHOUT
            ],
        ))
    }
}

fn evidence(
    reports: &[OverlayMember],
    accused: MemberId,
    list: &Membership,
    chain: &Digest,
) -> Result<Absence, Failure> {
    // Ignore accusations against earlier incarnations of the member, because it has refuted them by
    // raising its incarnation number (as in SWIM). Use the median of the reported numbers as the
    // current incarnation, because a lying minority cannot shift it.
    let present = median(reports.iter().map(|report| report.incarnation)).flatten();
    let entries = reports.iter().flat_map(|report| &report.accusations);
    let entries = entries.filter(|entry| Some(entry.incarnation) >= present);
    let accusations = entries.map(|entry| Accusation {
        accuser: entry.accuser,
        accused,
        incarnation: entry.incarnation,
        signature: entry.signature,
    });

    let holds = |accusation: &Accusation| {
        let mut voters = list.members.iter().filter(|member| has_vote(member));
        voters.any(|voter| accusation.holds(chain, &voter.identity, Verifier::ed25519()))
    };
    let accusations: Vec<Accusation> = accusations.filter(holds).collect();

    Absence::of(accused, &accusations).ok_or_else(|| {
        Failure::refused(
            ErrorName::MemberNotGone,
            format!(
                "fewer than {ACCUSERS_MIN} members have signed a statement that the member \
                 to be removed is unreachable"
            ),
            format!("list more members with --api, {WITHOUT}"),
        )
    })
}
