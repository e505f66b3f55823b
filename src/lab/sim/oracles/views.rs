//! The oracles for view changes: `reconfiguration`, `quorums`, `voters`, `ended` and `erasure`.
//!
//! Each view must start with a block that the previous committee certified, and enough members of
//! the new committee must have new keys. When a view ends, a member must erase its key for that
//! view and never sign in that view again, as in SmartChain (Bessani et al., 2020). These oracles
//! count signers and keys themselves, and rely on the code under test only to verify signatures.

use std::collections::BTreeSet;

use consortium_blocks::body::Reconfiguration;
use consortium_blocks::{Body, NextKey};
use consortium_committee::{Certificate, KeyProof, MemberId, View, ViewId};
use consortium_crypto::PublicKey;
use consortium_fsm as fsm;
use consortium_replica::serve::Archive;
use consortium_replica::{Block, Message};

use super::ledger::{faulty_max, quorum};
use crate::actors::membership_plan::{Set, bit};
use crate::world::World;

impl World {
    /// Checks a view when member `index` is the first to enter it, using the blocks on that
    /// member's disk.
    pub(crate) fn judge_view(&mut self, index: usize, view: &View) {
        let opening = view.opening();
        let disk = &self.members[index].disk;
        let block = disk.block(opening.height);
        let certificate = disk.certificate_at_or_after(opening.height);
        if let Err(why) = self.judge_opening(view, block, certificate) {
            self.breaks("reconfiguration", format!("view {}: {why}", view.id()));
        }
        self.judge_quorums(view);
    }

    /// Checks that exactly the members that have earned a vote, and have not left, count towards n.
    pub(crate) fn judge_voters(&mut self) {
        let plan = &self.membership_plan;
        let register = &plan.register;
        let earned = register.members().filter(|(_, member)| {
            member.status.has_joined() && plan.earned.contains(&member.number)
        });
        let earned = BTreeSet::from_iter(earned.map(|(id, _)| *id));

        let voters = register.majority().members;
        let listed = register.listed();
        let listed = listed.iter().map(|listed| MemberId::of(&listed.identity));
        let consenters = register
            .consenters()
            .filter(|(_, member)| member.status.has_joined());
        let consenters = consenters.map(|(id, _)| *id);
        let candidates = register.footing().members.into_keys();
        let counted = BTreeSet::from_iter(listed.chain(consenters).chain(candidates));

        let what = if voters != earned.len() {
            format!(
                "ballots count {voters} members, but {} have earned a vote",
                earned.len()
            )
        } else if let Some(id) = counted.difference(&earned).next() {
            format!("{id} counts for a view or an upgrade, but has not earned a vote")
        } else {
            return;
        };
        self.breaks("voters", what);
    }

    fn judge_opening(
        &self,
        view: &View,
        block: Option<Block>,
        certificate: Option<Certificate>,
    ) -> Result<(), String> {
        let opening = view.opening();
        let block = block.ok_or("the block that started this view is missing")?;
        let header = block.header;
        let Body::Reconfiguration(body) = block.body else {
            return Err("the block that started this view is not a reconfiguration".into());
        };

        let before = view.id().0.checked_sub(1).map(ViewId);
        let before = before.and_then(|id| self.oracle.view_of(id));
        let before = before.ok_or("no member entered the previous view")?;
        let names = (header.height, header.digest(), header.view, body.next);
        if names != (opening.height, opening.digest, before.id(), view.id()) {
            return Err(format!(
                "the view does not match the block that started it: {names:?}"
            ));
        }

        let certificate = certificate.ok_or("its certificate is missing")?;
        let ballot = (certificate.ballot.height, certificate.ballot.digest);
        if ballot != (opening.height, opening.digest) {
            return Err("the view's certificate is for a different block".into());
        }

        let signers: BTreeSet<_> = certificate.signers.iter().collect();
        let needed = quorum(before.seats().len());
        let verifier = &self.ground.verifier;
        if signers.len() < needed || certificate.verify(before, verifier).is_err() {
            return Err(format!(
                "the previous committee did not certify this view (signers: {signers:?})"
            ));
        }

        self.oracle.judge_answer(before.id(), &body)?;
        self.judge_keys(view, before, &body)
    }

    /// Checks that every committee member has a key with a valid proof, and that all but f of the
    /// keys are new. At most f members of the previous committee may continue without a new key.
    fn judge_keys(&self, view: &View, before: &View, body: &Reconfiguration) -> Result<(), String> {
        let seats = body.seats.len();
        let identity = |member: &MemberId| -> Option<(PublicKey, KeyProof)> {
            let mut listed = body.members.iter();
            let listed = listed.find(|listed| MemberId::of(&listed.identity) == *member)?;
            Some((listed.identity, listed.admitted))
        };

        let mut fresh = 0;
        let mut carried = 0;
        for (seat, made) in body.seats.iter().zip(view.seats()) {
            let (identity, admitted) = identity(&seat.member)
                .ok_or("a committee member is missing from the member list")?;
            let key = seat.fresh.unwrap_or(admitted).key;
            if made.member != seat.member || made.key != Some(key) {
                return Err(format!(
                    "committee member {} has the wrong consensus key",
                    seat.member
                ));
            }

            let Some(proof) = seat.fresh else {
                carried += usize::from(before.seat_of(&seat.member).is_some());
                continue;
            };
            fresh += 1;
            let call = body.call();
            let next = NextKey {
                call,
                identity,
                proof,
            };
            let checks = next.checks(&self.ground.genesis.chain());
            if !self.ground.verifier.all_valid(&checks) {
                return Err(format!("the key of {} has no valid proof", seat.member));
            }
        }

        let most = faulty_max(seats).min(faulty_max(before.seats().len()));
        if fresh + faulty_max(seats) < seats || carried > most {
            return Err(format!(
                "only {fresh} of {seats} consensus keys are new, and {carried} are reused from \
                 the previous view"
            ));
        }
        Ok(())
    }

    /// Checks that any two quorums of `view` share a correct member.
    pub(crate) fn judge_quorums(&mut self, view: &View) {
        let members = view.seats().iter().map(|seat| &seat.member);
        let seats = members.filter_map(|member| self.membership_plan.index(member));
        let seats: Set = seats.fold(0, |set, index| set | bit(index));
        let faulty = (seats & self.suspects()).count_ones() as usize;

        let n = view.seats().len();
        if 2 * quorum(n) <= n + faulty {
            let what = format!(
                "view {}: {faulty} of {n} committee members are faulty",
                view.id()
            );
            self.breaks("quorums", what);
        }
    }

    /// Checks a message that a correct member signs. The member must not have left the message's
    /// view, and must already have erased its keys for earlier views.
    pub(crate) fn judge_voice(&mut self, index: usize, message: &Message) {
        let (view, seat) = match message {
            Message::Order(fsm::Message::Propose(vote, _) | fsm::Message::Vote(vote))
            | Message::Persist(vote) => (vote.ballot.view, vote.seat),
            Message::Order(fsm::Message::StopData(data, _)) => (data.view, data.seat),
            Message::Order(
                fsm::Message::Stop(_)
                | fsm::Message::Resign(_)
                | fsm::Message::Sync(_)
                | fsm::Message::Decision(..)
                | fsm::Message::Fetch(..)
                | fsm::Message::Payload(..)
                | fsm::Message::Status(_)
                | fsm::Message::Recall(_),
            )
            | Message::Batch(_)
            | Message::Held(_)
            | Message::Fetch(_)
            | Message::Request(_)
            | Message::Extent(_)
            | Message::Certificate(_)
            | Message::Overlay(_)
            | Message::Engine(_)
            | Message::Key(_)
            | Message::Beacon(..)
            | Message::Snapshot(_)
            | Message::Bootstrap(_)
            | Message::Pruned(_)
            | Message::Shorter(_)
            | Message::TimeLimit(_)
            | Message::Committee(..)
            | Message::Vacant(_) => return,
        };

        let member = &self.members[index];
        let Some(known) = self.oracle.view_of(view) else {
            return self.breaks(
                "views",
                format!("member {index} votes in unknown view {view}"),
            );
        };
        if known.member(seat) != Some(member.id) {
            return; // The member is only forwarding another member's vote.
        }

        if member.ended > view {
            let what = format!(
                "member {index} signed in view {view} after it had stored the end of that view"
            );
            self.breaks("ended", what);
        } else if !member.keys.is_clean(known, &member.id) {
            let what = format!("member {index} signed in view {view} before erasing an older key");
            self.breaks("erasure", what);
        }
    }
}
