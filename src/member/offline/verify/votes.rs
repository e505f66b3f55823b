//! Checks that the member never contradicted its own votes.
//!
//! The member may sign only one digest for each combination of vote kind, view, regency (leader
//! term) and height. A PERSIST vote must be for the stored header, and a decision must be for the
//! stored body. To bound its memory use, this module forgets old votes at the point in the log at
//! which the member forgot them.

use std::collections::{BTreeMap, BTreeSet};

use consortium_blocks::evidence::Law;
use consortium_blocks::{Body, Proposal};
use consortium_committee::{Certificate, Height, Kind, Lock, Regency, View, ViewId, VoterRecord};
use consortium_crypto::{Check, Digest, Verifier};
use consortium_fsm::Payload;
use consortium_replica::{Block, Fault};

use super::context::Context;
use super::views::Views;

/// The number of recent headers that are remembered, so that each PERSIST vote can be compared with
/// its header. This is ample, because a running member remembers far fewer headers.
const HEADERS_MAX: usize = 16_384;

/// The votes and locks that the member has logged so far.
#[derive(Default)]
pub(super) struct Votes {
    floor: Height,
    signed: BTreeMap<(Height, ViewId, Kind, Regency), Digest>,
    headers: BTreeMap<Height, (ViewId, Digest)>,
    /// The body root of each known proposal, and whether it is a control block, such as a
    /// reconfiguration.
    bodies: BTreeMap<(Height, Digest), (Digest, bool)>,
    decided: BTreeSet<(Height, ViewId, Digest)>,
    /// Whether the log is pruned and no block has been read yet. A PERSIST vote may then be for a
    /// pruned block.
    is_headless: bool,
}

/// The result of checking a record: the height that it concerns, with either the signatures to
/// verify or a description of the fault.
pub(super) type Checked = Result<(Height, Vec<Check>), (Height, String)>;

impl Votes {
    /// Checks one of the member's own logged votes, locks or leader changes.
    pub(super) fn promise(&mut self, views: &Views, id: ViewId, record: &VoterRecord) -> Checked {
        let at = match record {
            VoterRecord::Installed(_) | VoterRecord::Lapsed(_) => Height(0),
            VoterRecord::Stopped(data, _) => data.base,
            VoterRecord::Locked(certificate) => certificate.ballot.height,
            VoterRecord::Proposed(height, _)
            | VoterRecord::Written(height, _)
            | VoterRecord::Persisted(height, _)
            | VoterRecord::Forgotten(height) => *height,
        };

        let signed_height = match record {
            // A leader-change report (STOP-DATA) names the height on which it builds (`base`). The
            // block at `base` may be the one that started this view, and so belong to the previous
            // view. Use the height after `base`, which always belongs to this view.
            VoterRecord::Stopped(data, _) => data.base.next(),
            // These records are not votes for a height.
            VoterRecord::Installed(_) | VoterRecord::Lapsed(_) | VoterRecord::Forgotten(_) => {
                Height(0)
            }
            VoterRecord::Locked(_)
            | VoterRecord::Proposed(..)
            | VoterRecord::Written(..)
            | VoterRecord::Persisted(..) => at,
        };
        let view = views.promised(id, signed_height);
        let view = view.map_err(|what| (at, format!("a promise {what}")))?;

        let checks = match record {
            VoterRecord::Installed(_) | VoterRecord::Lapsed(_) => Ok(Vec::new()),
            VoterRecord::Proposed(height, lock) => {
                self.check_no_conflict(*height, id, Kind::Propose, lock)
            }
            VoterRecord::Written(height, lock) => {
                self.check_no_conflict(*height, id, Kind::Write, lock)
            }
            VoterRecord::Locked(certificate) => self.lock(view, certificate),
            VoterRecord::Persisted(height, digest) => self.persist(*height, id, *digest),
            VoterRecord::Stopped(data, _) => match data.check(view) {
                Some(check) => Ok(vec![check]),
                None => Err(
                    "the leader-change message (STOP-DATA) refers to another view or to a signer \
                     outside the committee, or is not in canonical form"
                        .into(),
                ),
            },
            VoterRecord::Forgotten(height) => {
                self.forget_below(*height);
                Ok(Vec::new())
            }
        };
        Ok((at, checks.map_err(|what| (at, what))?))
    }

    fn check_no_conflict(
        &mut self,
        height: Height,
        view: ViewId,
        kind: Kind,
        lock: &Lock,
    ) -> Result<Vec<Check>, String> {
        if height < self.floor {
            return Ok(Vec::new());
        }

        let regency = lock.regency;
        let digest = lock.digest;
        let place = (height, view, kind, regency);
        let before = *self.signed.entry(place).or_insert(digest);
        if before != digest {
            return Err(format!(
                "conflicting votes in one leader term: {kind:?} in regency {regency} is for \
                 {digest}, but an earlier one is for {before}"
            ));
        }
        Ok(Vec::new())
    }

    fn lock(&mut self, view: &View, lock: &Certificate) -> Result<Vec<Check>, String> {
        let ballot = lock.ballot;
        if ballot.kind != Kind::Write {
            return Err("the lock record does not contain a certificate of WRITE votes".into());
        }

        let checks = lock.checks(view);
        let checks = checks.map_err(|error| format!("a lock: {error}"))?;

        let accepted = Lock {
            regency: ballot.regency,
            digest: ballot.digest,
        };
        self.check_no_conflict(ballot.height, ballot.view, Kind::Accept, &accepted)?;
        Ok(checks)
    }

    fn persist(
        &mut self,
        height: Height,
        view: ViewId,
        digest: Digest,
    ) -> Result<Vec<Check>, String> {
        if height < self.floor || self.is_headless {
            return Ok(Vec::new());
        }

        match self.headers.get(&height) {
            Some((of, header)) if *of != view => Err(format!(
                "the vote names the wrong view: PERSIST in view {view} is for header {header}, \
                 which belongs to view {of}"
            )),
            Some((_, header)) if *header == digest => Ok(Vec::new()),
            Some((_, header)) => Err(format!(
                "the vote does not match the stored block: PERSIST is for header {digest}, \
                 but the stored one is {header}"
            )),
            None => Err(format!(
                "the vote has no matching block: PERSIST is for header {digest}, \
                 which is not stored"
            )),
        }
    }

    /// Checks a proposal for which the member voted WRITE.
    pub(super) fn payload(
        &mut self,
        context: &Context,
        views: &Views,
        height: Height,
        payload: &Payload,
    ) -> Checked {
        let wrong = |what: String| (height, format!("proposal: {what}"));
        let proposal = Proposal::from_bytes(&payload.bytes);
        let proposal = proposal.map_err(|error| wrong(error.to_string()))?;

        let ahead_max = context.genesis.parameters.ahead_max;
        let view = views.promised(proposal.view, height).map_err(wrong)?;
        let checked = proposal.check(view, height, ahead_max);
        checked.map_err(|error| wrong(error.to_string()))?;
        if proposal.digest() != payload.digest {
            return Err(wrong("its contents do not match its digest".into()));
        }

        let body = (proposal.body.root(), proposal.body.is_control());
        self.bodies.insert((height, payload.digest), body);

        let Some(carried) = &proposal.carried else {
            return Ok((height, Vec::new()));
        };
        // The first proposals of a view carry a certificate of the previous view.
        let checks = views.certifier(&carried.ballot).and_then(|view| {
            let checks = carried.checks(view);
            checks.map_err(|error| error.to_string())
        });
        let checks = checks.map_err(|what| wrong(format!("its certificate: {what}")))?;
        Ok((height, checks))
    }

    /// Checks a decision, which is a quorum of ACCEPT votes or the WRITE votes of all members.
    pub(super) fn decision(&mut self, views: &Views, decision: &Certificate) -> Checked {
        let ballot = decision.ballot;
        let height = ballot.height;
        let view = views.promised(ballot.view, height);
        let view = view.map_err(|what| (height, format!("a decision: {what}")))?;
        if ballot.kind != Kind::Accept && !decision.is_unanimous(view) {
            return Err((
                height,
                "the decision record does not contain a certificate of ACCEPT votes, or the WRITE \
                 votes of all members"
                    .into(),
            ));
        }

        let checks = decision.checks(view);
        let checks = checks.map_err(|what| (height, format!("a decision: {what}")))?;

        self.decided.insert((height, ballot.view, ballot.digest));
        Ok((height, checks))
    }

    /// Prepares for a log whose blocks below `floor` have been pruned.
    pub(super) fn begin(&mut self, floor: Height) {
        self.is_headless = true;
        self.forget_below(floor);
    }

    /// Records a stored block, and checks it against any decision that the log contains for it.
    pub(super) fn block(&mut self, block: &Block, digest: Digest) -> Result<(), String> {
        let Block { header, .. } = block;
        let height = header.height;
        self.is_headless = false;
        self.headers.insert(height, (header.view, digest));
        if self.headers.len() > HEADERS_MAX {
            self.headers.pop_first();
        }

        let above = (height.next(), ViewId(0), Digest::ZERO);
        let open = self.decided.split_off(&above);
        let decided = std::mem::replace(&mut self.decided, open);
        // Ignore decisions that an earlier view made for this height. They have no effect, because
        // that view ended at a lower height.
        let here = decided
            .iter()
            .filter(|(at, view, _)| (*at, *view) == (height, header.view));
        let mut bodies = here.filter_map(|(at, _, digest)| self.bodies.get(&(*at, *digest)));

        // If a decided control block (such as a reconfiguration) turns out to have no effect, the
        // member stores an empty block in its place.
        let empty = Body::Transactions(Vec::new()).root();
        let is_other = |(root, is_control): &(Digest, bool)| {
            *root != header.body && !(*is_control && header.body == empty)
        };
        if bodies.any(is_other) {
            return Err("its body differs from the body that consensus decided".into());
        }
        Ok(())
    }

    /// Returns the view and digest of the stored header at `height`, if it is recent.
    pub(super) fn header(&self, height: Height) -> Option<(ViewId, Digest)> {
        self.headers.get(&height).copied()
    }

    /// Forgets the votes and proposals below `height`.
    pub(super) fn forget_below(&mut self, height: Height) {
        self.floor = self.floor.max(height);
        let floor = self.floor;
        let first = (floor, ViewId(0), Kind::Propose, Regency(0));
        self.signed = self.signed.split_off(&first);
        self.bodies = self.bodies.split_off(&(floor, Digest::ZERO));
    }
}

/// Checks that stored evidence is valid in this log's views, and matches its member and kind.
pub(super) fn fault(context: &Context, views: &Views, fault: &Fault) -> Checked {
    let Some(evidence) = &fault.evidence else {
        return Err((Height(0), "a fault without evidence".into()));
    };

    let (height, _) = evidence.place();
    let id = evidence.view();
    let view = views.get(id).ok_or_else(|| {
        let what = format!("the log has evidence from view {id}, which no earlier block started");
        (height, what)
    })?;

    let law = Law {
        view,
        bounds: &context.bounds,
        ahead_max: context.genesis.parameters.ahead_max,
        verifier: &Verifier::ed25519(),
    };
    match evidence.check(&law) {
        Ok((seat, kind)) if view.member(seat) == Some(fault.who) && kind == fault.kind => {
            Ok((height, Vec::new()))
        }
        Ok((seat, _)) => Err((
            height,
            format!("evidence against seat {seat}, not {}", fault.who),
        )),
        Err(error) => Err((height, error.to_string())),
    }
}
