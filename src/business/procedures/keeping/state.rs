//! Reads what a keeper needs from the ledger, with proofs, and only when the ledger has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use consortium_blocks::proof::StateProof;
use consortium_client::confidential::is_private;
use consortium_committee::{Height, MemberId};
use consortium_crypto::{Digest, Domain, Hasher};
use consortium_datadir::keys;
use consortium_records::closed::Source;
use consortium_records::{Closing, ClosingRequest, Confirmation, Phase, Query, Range};

use super::decision::{REST_FACTOR, is_duty};
use crate::closing::{AccessError, Erasures, can_close, each_page};
use crate::ledger::{Clients, Ledger};

/// The closings of one recent state, and what concerns them.
#[derive(Default)]
pub(super) struct State {
    /// The lowest height of the states that were read. A closing that is not listed had been
    /// cancelled at this height or later.
    pub(super) height: Height,
    /// The number of transactions that the state includes.
    pub(super) sequence: u64,
    /// The sealed closings, by their content digests.
    pub(super) sealed: BTreeMap<Digest, Closing>,
    pub(super) unfinished: Vec<Closing>,
    /// Whether the ledger's format lets the job take part in a closing that is not yet final.
    pub(super) is_writable: bool,
    /// These are read only if the job may answer them.
    pub(super) requests: Vec<ClosingRequest>,
    pub(super) erasures: Erasures,
    /// The names of the voting members.
    pub(super) voters: BTreeSet<String>,
    /// The names of all companies, which includes those without a vote.
    pub(super) companies: BTreeSet<String>,
    /// The name of the job's member, unless it is an observer or has left.
    pub(super) member: Option<String>,
}

impl State {
    pub(super) async fn read(ledger: &Ledger, dir: &Path) -> Result<Self, AccessError> {
        let mut state = Self::default();
        let mut heights = BTreeSet::new();
        let query = Query::Closings(Range::of(""));
        each_page(ledger, query, |page| {
            heights.insert((page.height, page.sequence));
            for closing in &page.answer.closings {
                if let Some(content) = closing.content {
                    state.sealed.insert(content, closing.clone());
                }
                if closing.phase < Phase::Closed {
                    state.unfinished.push(closing.clone());
                }
            }
        })
        .await?;

        (state.height, state.sequence) = heights.first().copied().unwrap_or_default();
        state.is_writable = can_close(ledger).await?;
        if state.is_writable {
            let query = Query::ClosingRequests(Range::of(""));
            each_page(ledger, query, |page| {
                state
                    .requests
                    .extend_from_slice(&page.answer.closing_requests);
            })
            .await?;
        }
        if state.sealed.is_empty() && state.unfinished.is_empty() && state.requests.is_empty() {
            return Ok(state);
        }

        let needs_spaces =
            |closing: &Closing| closing.is_forgettable || is_private(&closing.prefix);
        if state.sealed.values().any(needs_spaces) {
            let (newest, _) = heights.last().copied().unwrap_or_default();
            state.erasures = Erasures::read(ledger, &Bytes::new(), newest).await?;
        }

        // The key is looked up each time, because it can be replaced while the job runs.
        let id = keys::member(dir).ok();
        for signer in ledger.signers().await?.signers {
            state.companies.insert(signer.member.clone());
            if !signer.has_vote() {
                continue;
            }
            if Some(MemberId::of(&signer.key)) == id {
                state.member = Some(signer.member.clone());
            }
            state.voters.insert(signer.member);
        }
        Ok(state)
    }

    /// Returns the closings that can no longer be cancelled.
    pub(super) fn dropped(&self) -> impl Iterator<Item = &Closing> {
        let all = self.sealed.values();
        all.filter(|closing| closing.phase >= Phase::Dropping)
    }

    /// Returns the books to which the member has consented, or that are dropped.
    fn duties(&self) -> impl Iterator<Item = (&Digest, &Closing)> {
        let is_kept = |closing: &Closing| {
            let member = self.member.as_deref();
            member.is_some_and(|member| is_duty(closing, member))
        };
        let all = self.sealed.iter();
        all.filter(move |(_, closing)| is_kept(closing))
    }

    /// Returns the member's confirmation of `closing`.
    pub(super) fn confirmation<'a>(&self, closing: &'a Closing) -> Option<&'a Confirmation> {
        let mut all = closing.confirmations.iter();
        all.find(|confirmation| Some(&confirmation.member) == self.member.as_ref())
    }

    /// Returns the location of the copy that the member has confirmed.
    pub(super) fn location<'a>(&self, closing: &'a Closing) -> Option<&'a str> {
        self.confirmation(closing)?.location.as_deref()
    }

    /// Returns a digest of the grants of each confidential space in which the member has a book.
    /// Grants can be added without any other change of the space, so this needs an anchor.
    pub(super) async fn read_grants(
        &self,
        ledger: &Ledger,
    ) -> Result<BTreeMap<Bytes, Digest>, AccessError> {
        let mut samples = BTreeMap::new();
        for (_, closing) in self.duties() {
            if is_private(&closing.prefix)
                && let Some(space) = self.erasures.space_of(closing)
            {
                samples.insert(space, &closing.prefix);
            }
        }

        let trust = ledger.trust()?;
        let mut grants = BTreeMap::new();
        for (space, prefix) in samples {
            let digest_of = |anchor: StateProof| {
                let root = trust.anchor_root(&anchor);
                let root = root.map_err(|error| error.to_string())?;
                let source = Source::from_anchor(&root, &anchor.map);
                let source = source.map_err(|error| error.to_string())?;

                let mut hasher = Hasher::new(Domain::Archive);
                for row in source.grant_rows(prefix) {
                    hasher.update(&row);
                }
                Ok(hasher.finish())
            };
            let digest = ledger
                .records_asks()
                .anchor(prefix, trust, digest_of)
                .await?;
            grants.insert(space.clone(), digest);
        }
        Ok(grants)
    }
}

/// Keeps a read from being repeated on a quiet ledger, and from taking all time on a busy one.
#[derive(Default)]
pub(super) struct Pace {
    /// The height of the member's newest block when the read last included all of it.
    tip: Option<Height>,
    rests_until: Option<Instant>,
}

impl Pace {
    pub(super) fn is_due(&self, tip: Height) -> bool {
        self.tip != Some(tip) && self.rests_until.is_none_or(|end| end <= Instant::now())
    }

    /// Records a read that began at `start`. `tip` is `None` if it must be repeated.
    pub(super) fn ended(&mut self, start: Instant, tip: Option<Height>) {
        self.tip = tip;
        self.rests_until = Some(Instant::now() + start.elapsed() * REST_FACTOR);
    }
}
