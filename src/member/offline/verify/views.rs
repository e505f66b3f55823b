//! Tracks the views (committee epochs) that a log's reconfiguration blocks define, and which
//! heights each committee may sign.
//!
//! A committee may sign only heights above the block that started its view. It may not certify a
//! height above the block that ends its view. The log may still contain its votes and decisions for
//! such a height, because consensus runs on several heights at once. Those votes and decisions have
//! no effect.

use consortium_blocks::Step;
use consortium_blocks::body::Reconfiguration;
use consortium_committee::{Ballot, Height, Opening, View, ViewId};
use consortium_crypto::{Check, PublicKey};
use consortium_datadir::Tip;
use consortium_replica::Block;

use super::context::Context;

/// The views so far, indexed by id. There is always at least view 0.
pub(super) struct Views {
    made: Vec<View>,
    /// The identity keys of all members in each view, including those outside the committee.
    listed: Vec<Vec<PublicKey>>,
    /// The newest view whose starting block has been certified in the log.
    opened: ViewId,
}

impl Views {
    /// Starts with view 0.
    pub(super) fn of(context: &Context) -> Self {
        let founders = &context.founders;
        let identities = context
            .genesis
            .founders
            .iter()
            .map(|founder| founder.identity);
        Self {
            made: vec![founders.clone()],
            listed: vec![identities.collect()],
            opened: founders.id(),
        }
    }

    /// Adds one view for each certified reconfiguration block in `steps`, ignoring blocks above the
    /// height `base`.
    pub(super) fn proved(&mut self, steps: &[Step], base: Height) {
        for step in steps.iter().filter(|step| step.header.height <= base) {
            let opening = Opening {
                height: step.header.height,
                digest: step.header.digest(),
            };
            let chain = *self.present().chain();
            if step.body.next == self.present().id().next()
                && let Ok(view) = step.body.view(&chain, opening)
            {
                self.opened = self.opened.max(view.id());
                self.push(view, &step.body);
            }
        }
    }

    fn push(&mut self, view: View, body: &Reconfiguration) {
        let identities = body.members.iter().map(|member| member.identity);
        self.listed.push(identities.collect());
        self.made.push(view);
    }

    /// Returns all members of view `id`, including those outside the committee. The result is empty
    /// if the view is unknown.
    pub(super) fn listed(&self, id: ViewId) -> &[PublicKey] {
        let listed = usize::try_from(id.0)
            .ok()
            .and_then(|index| self.listed.get(index));
        listed.map_or(&[], Vec::as_slice)
    }

    /// Returns the number of views.
    pub(super) fn count(&self) -> u64 {
        self.made.len() as u64
    }

    /// Returns the view that orders the next block.
    pub(super) fn present(&self) -> &View {
        self.made
            .last()
            .expect("the list of views must always contain view 0")
    }

    /// Checks that `block` follows `tip`, belongs to the present view, and has a valid body.
    pub(super) fn check_next(&self, tip: &Tip, block: &Block) -> Result<(), String> {
        let Block { header, body } = block;
        let linked = header.follows(&tip.header, &tip.digest);
        linked.map_err(|error| error.to_string())?;

        let got = header.view;
        let present = self.present().id();
        if got != present {
            return Err(format!(
                "it belongs to view {got}, but the previous blocks lead to view {present}"
            ));
        }

        if header.body != body.root() {
            return Err("its body does not match its header".into());
        }
        body.check().map_err(|error| format!("its body: {error}"))
    }

    /// Adds the view that a reconfiguration block defines, and returns the signatures in the
    /// block's body. `opening` identifies the block.
    pub(super) fn make(
        &mut self,
        body: &Reconfiguration,
        opening: Opening,
    ) -> Result<Vec<Check>, String> {
        let ending = self.present();
        let checks = body.checks(ending).map_err(|error| error.to_string())?;
        let view = body.view(ending.chain(), opening);
        let view = view.map_err(|error| error.to_string())?;

        self.push(view, body);
        Ok(checks)
    }

    /// Records a block certificate. If the block is a reconfiguration, the view that it defines now
    /// counts as started.
    pub(super) fn certified(&mut self, ballot: &Ballot) {
        let next = self.get(ballot.view.next());
        if next.is_some_and(|next| next.opening().height == ballot.height) {
            self.opened = self.opened.max(ballot.view.next());
        }
    }

    /// Returns view `id` if its committee is allowed to sign at `height`.
    pub(super) fn signed(&self, id: ViewId, height: Height) -> Result<&View, String> {
        let view = self.get(id);
        let view = view.ok_or_else(|| format!("from view {id}, which no earlier block started"))?;

        let opening = view.opening().height;
        if height <= opening && height != Height(0) {
            return Err(format!(
                "from view {id}, which only starts after block {opening}"
            ));
        }
        Ok(view)
    }

    /// Like `signed`, but for a log record of this member's own vote or lock. It also requires that
    /// the view's starting block was certified earlier in the log.
    pub(super) fn promised(&self, id: ViewId, height: Height) -> Result<&View, String> {
        let view = self.signed(id, height)?;
        if id > self.opened {
            return Err(format!(
                "from view {id}, which no earlier certificate started"
            ));
        }
        Ok(view)
    }

    /// Returns the view of a block certificate, checking that the height lies within that view.
    pub(super) fn certifier(&self, ballot: &Ballot) -> Result<&View, String> {
        let view = self.signed(ballot.view, ballot.height)?;

        let last = self.get(ballot.view.next()).map(|next| next.opening());
        if let Some(last) = last
            && ballot.height > last.height
        {
            return Err(format!(
                "from view {}, which ended with block {}",
                ballot.view, last.height
            ));
        }
        Ok(view)
    }

    /// Returns whether `ballot` is for the reconfiguration block that ended the ballot's own view
    /// and started the next one.
    pub(super) fn is_opening(&self, ballot: &Ballot) -> bool {
        let next = self.get(ballot.view.next()).map(View::opening);
        next.is_some_and(|at| (at.height, at.digest) == (ballot.height, ballot.digest))
    }

    /// Returns the view with this id.
    pub(super) fn get(&self, id: ViewId) -> Option<&View> {
        self.made.get(usize::try_from(id.0).ok()?)
    }
}
