//! Verifies certificates, signed replies and proofs against the client's root of trust.
//!
//! With a genesis file, the client verifies each new committee (view) using the signatures of the
//! previous committee. It accepts certificates only from verified committees, and signed replies
//! only from members of the newest committee. Without a genesis file, it can only compare the
//! responses of f + 1 members. The formats are in `docs/reference/formats.md`.

use std::fmt::Display;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use consortium_api::{Outcome, Submitted, Wait, reply_statement};
use consortium_application::{Registry, Service, queries};
use consortium_blocks::proof::{Proof, ProofError, Proved, StateProof, TransactionProof};
use consortium_blocks::receipts::{Receipt, outcome_digest, verify_inclusion};
use consortium_blocks::{Bounds, Genesis, Header, SignedGroup, Step, ViewChain, codec};
use consortium_blocks::{Feature, OUTCOME_BYTES_MAX};
use consortium_committee::{Certificate, Height, Kind, MemberId, Sizes, View, ViewId};
use consortium_crypto::{Digest, Domain, Verifier};

use super::checked::VerifiedCache;
use super::known_views::{Goal, KnownViews};
use super::view_file::{KEPT_STEPS, ViewFile};
use crate::error::{malformed, unproved};
use crate::lock;
use crate::{AskError, ClientError, Keystore};

/// A client's root of trust: the genesis file, and the later committees (views) that have been
/// verified from it.
///
/// Clones share the verified views.
#[derive(Clone, Debug)]
pub struct TrustRoot {
    chain: Digest,
    /// Every view that has been verified from the genesis file, if there is one.
    views: Option<Arc<Mutex<KnownViews>>>,
    /// The number of faulty members to tolerate without a genesis file.
    assumed_faults: usize,
    genesis: Option<Arc<Genesis>>,
    checked: VerifiedCache,
    has_short_proofs: bool,
    /// The file that keeps the newest views for the next run.
    file: Option<Arc<ViewFile>>,
    /// Whether views were loaded from that file.
    is_resumed: bool,
}

impl TrustRoot {
    /// Creates rules that verify every response against `genesis`.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unproved`] if `genesis` does not define a valid first view.
    pub fn of(genesis: &Genesis) -> Result<Self, ClientError> {
        let views = ViewChain::of(genesis).map_err(unproved)?;
        let chain = *views.chain();
        Ok(Self {
            views: Some(Arc::new(Mutex::new(KnownViews::new(views)))),
            genesis: Some(Arc::new(genesis.clone())),
            ..Self::unchecked(chain, 1)
        })
    }

    /// Creates rules for a ledger whose genesis file is not available.
    ///
    /// No signature is verified, so responses are only as trustworthy as the members that give
    /// them. The number of tolerated faults is derived from `members_count`.
    pub fn unchecked(chain: Digest, members_count: usize) -> Self {
        Self {
            chain,
            views: None,
            assumed_faults: Sizes::of(members_count.max(1)).f,
            genesis: None,
            checked: VerifiedCache::default(),
            has_short_proofs: false,
            file: None,
            is_resumed: false,
        }
    }

    /// Makes reads return *short proofs*, which contain only the last committee change.
    ///
    /// By default, each read copies all committee changes since genesis into its proof, which takes
    /// time and memory on a ledger with thousands of them. Only this root and its clones can verify
    /// a short proof, so pass it to [`Members::complete`](crate::Members::complete) before you save
    /// it. [`Client::prove`](crate::Client::prove) still returns a complete proof.
    #[must_use]
    pub fn with_short_proofs(mut self) -> Self {
        self.has_short_proofs = true;
        self
    }

    /// Undoes [`TrustRoot::with_short_proofs`].
    #[must_use]
    pub fn with_complete_proofs(mut self) -> Self {
        self.has_short_proofs = false;
        self
    }

    pub(crate) fn has_short_proofs(&self) -> bool {
        self.has_short_proofs
    }

    /// Resumes from the newest committees that an earlier run has saved in `keystore`, and saves
    /// later ones there. Together with [`TrustRoot::with_short_proofs`], this spares a program that
    /// starts often from downloading all committee changes each time.
    #[must_use]
    pub fn remembered_in(mut self, keystore: &Keystore) -> Self {
        let file = ViewFile::of(keystore, &self.chain);
        self.is_resumed = file.load().is_some_and(|steps| self.resume(steps));
        self.file = Some(Arc::new(file));
        self
    }

    /// Continues after consecutive `steps` that were verified earlier. Returns whether it could.
    pub(crate) fn resume(&self, steps: Vec<Step>) -> bool {
        let known = self.views().zip(self.genesis());
        known.is_some_and(|(mut views, genesis)| views.resume(genesis, steps))
    }

    fn views(&self) -> Option<MutexGuard<'_, KnownViews>> {
        self.views.as_deref().map(lock)
    }

    /// Returns which steps a proof from `view` must contain.
    pub(crate) fn goal(&self, view: ViewId) -> Goal {
        if self.has_short_proofs {
            Goal::View(view)
        } else {
            Goal::ChainTo(view)
        }
    }

    /// Returns the view of the first step that must be fetched for `goal`, if any.
    pub(crate) fn first_missing(&self, goal: Goal) -> Option<ViewId> {
        self.views()?.first_missing(goal)
    }

    /// Returns the steps that `goal` asks for, if they have been verified.
    pub(crate) fn steps(&self, goal: Goal) -> Option<Vec<Step>> {
        self.views()?.steps(goal).map(<[Step]>::to_vec)
    }

    /// Verifies and adds a member's `steps`, the first of which should start the view `from`.
    pub(crate) fn add_steps(
        &self,
        goal: Goal,
        from: ViewId,
        steps: &[Step],
    ) -> Result<(), AskError> {
        let Some(mut views) = self.views() else {
            return Ok(());
        };

        let before = views.newest().view.id();
        let added = views.add(goal, from, steps);
        added.map_err(|error| malformed(self.blame(error)))?;

        if let Some(file) = &self.file
            && views.newest().view.id() > before
        {
            file.save(views.last_steps(KEPT_STEPS));
        }
        Ok(())
    }

    /// Describes a conflict with the verified committees. It names their file, because no member
    /// can satisfy a client that remembers views which the ledger has lost.
    fn blame(&self, error: impl Display) -> String {
        match &self.file {
            Some(file) if self.is_resumed => format!(
                "{error} (this contradicts the committees that this client has verified before, so \
                 the member may have a forged history. Only if you know that all members were \
                 reset to an earlier state, delete {})",
                file.path().display()
            ),
            Some(_) | None => error.to_string(),
        }
    }

    /// Returns the chain ID.
    pub fn chain(&self) -> &Digest {
        &self.chain
    }

    /// Returns f, the number of faulty members that the newest verified committee tolerates.
    pub fn faults(&self) -> usize {
        self.sizes().f
    }

    /// Like [`TrustRoot::faults`], but at least as many as a committee of `listed` members
    /// tolerates, because the committee may have grown.
    pub(crate) fn faults_among(&self, listed: usize) -> usize {
        self.faults().max(Sizes::of(listed.max(1)).f)
    }

    /// Returns whether responses are verified against a genesis file.
    pub fn is_checked(&self) -> bool {
        self.views.is_some()
    }

    /// Returns the genesis file, if there is one.
    pub fn genesis(&self) -> Option<&Genesis> {
        self.genesis.as_deref()
    }

    /// Returns the views that have been verified, or `None` without a genesis file. After
    /// [`TrustRoot::remembered_in`], the oldest views may be missing.
    pub fn proved(&self) -> Option<ViewChain> {
        Some(self.views()?.chain().clone())
    }

    /// Replaces the verified history of committees if the given history ends with a newer
    /// committee. The given history must have been built by extending a result of
    /// [`TrustRoot::proved`].
    pub fn learn(&self, walked: ViewChain) {
        if let Some(mut views) = self.views() {
            views.learn(walked);
        }
    }

    /// Returns whether `view` is newer than every view (committee epoch) that this client has
    /// verified.
    pub(crate) fn is_behind(&self, view: ViewId) -> bool {
        self.views()
            .is_some_and(|views| views.newest().view.id() < view)
    }

    /// Returns the sizes of the newest verified committee, or else of the smallest committee that
    /// tolerates as many faults as these rules.
    pub fn sizes(&self) -> Sizes {
        match self.views() {
            Some(views) => views.newest().view.sizes(),
            None => Sizes::of(3 * self.assumed_faults + 1),
        }
    }

    /// Returns the height of the block that opened the newest verified view.
    pub(crate) fn opened(&self) -> Height {
        let views = self.views();
        views.map_or(Height(0), |views| views.newest().view.opening().height)
    }

    /// Returns the view that orders the block after `header`, as far as this client knows. That is
    /// the view of `header` itself, unless the client has verified that `header` ended it.
    pub(crate) fn view_after(&self, header: &Header) -> Option<View> {
        let views = self.views()?;
        let next = views.get(header.view.next());
        let opened = next.filter(|next| next.view.opening().height <= header.height);
        Some(opened.or_else(|| views.get(header.view))?.view.clone())
    }

    /// Returns whether `member` is on the newest verified committee, so that its replies count.
    pub(crate) fn is_on_committee(&self, member: &MemberId) -> bool {
        self.views()
            .is_none_or(|views| views.newest().view.seat_of(member).is_some())
    }

    /// Checks that `certificate` is a valid block certificate for `height` or a later block.
    pub(crate) fn certifies(
        &self,
        certificate: &Certificate,
        height: Height,
    ) -> Result<(), ClientError> {
        let ballot = &certificate.ballot;
        if ballot.kind != Kind::Persist || ballot.height < height {
            return Err(unproved(
                "the certificate does not cover this height: it must certify this block or a \
                 later one",
            ));
        }
        let Some(views) = &self.views else {
            return Ok(());
        };

        let checks = {
            let views = lock(views);
            if !views.has(ballot.view) {
                let view = ballot.view;
                return Err(unproved(format!(
                    "the committee of view {view} has not been verified by this client"
                )));
            }
            let view = self.certifier(&views, ballot.view, ballot.height)?;
            certificate.checks(view).map_err(unproved)?
        };

        self.checked.once(certificate.digest(), || {
            if Verifier::ed25519().all_valid(&checks) {
                Ok(())
            } else {
                Err(unproved(
                    self.blame("its certificate has an invalid signature"),
                ))
            }
        })
    }

    fn certifier<'a>(
        &self,
        views: &'a KnownViews,
        view: ViewId,
        height: Height,
    ) -> Result<&'a View, ClientError> {
        let other = "the certificate is from the wrong committee for its block height";
        let seated = views.certifier(view, height);
        Ok(&seated.ok_or_else(|| unproved(self.blame(other)))?.view)
    }

    /// Returns the committee that must have certified `header`, if `steps` are the ones that have
    /// been verified for it. Otherwise the proof has to be verified from genesis.
    fn committee(&self, header: &Header, steps: &[Step]) -> Result<Option<View>, ClientError> {
        if header.chain != self.chain {
            return Ok(None);
        }
        let Some(views) = self.views() else {
            return Ok(None);
        };

        let view = header.view;
        let is_known = match steps {
            [last] if self.has_short_proofs => {
                let shown = last.body.next;
                if shown != view {
                    return Err(unproved(ProofError::OtherView { view, shown }));
                }
                // Two members may have different certificates for the same block.
                let is_same = |step: &Step| step.header == last.header && step.body == last.body;
                views
                    .steps(Goal::View(view))
                    .is_some_and(|known| known.iter().any(is_same))
            }
            _ => views.steps(Goal::ChainTo(view)) == Some(steps),
        };
        if !is_known {
            return Ok(None);
        }

        Ok(Some(self.certifier(&views, view, header.height)?.clone()))
    }

    fn rejected(&self, error: ProofError) -> ClientError {
        if matches!(error, ProofError::Certificate(_)) {
            unproved(self.blame(error))
        } else {
            unproved(error)
        }
    }

    /// Like [`check_proof`], but faster for many proofs, because each certificate and each
    /// committee change that a read has fetched is verified only once.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unproved`] if the proof is invalid or these rules have no genesis file.
    pub fn check_proof(&self, proof: &Proof) -> Result<Shown, ClientError> {
        let Some(genesis) = self.genesis() else {
            return Err(unproved(
                "verifying a proof needs the genesis file; pass it to TrustRoot::of and create the \
                 client with the result",
            ));
        };
        shown(proof, genesis, self)
    }

    /// Verifies the certificate of an anchor or any other state proof, and returns its state root.
    pub fn anchor_root(&self, proof: &StateProof) -> Result<Digest, ClientError> {
        let genesis = self
            .genesis()
            .ok_or_else(|| unproved("no genesis document"))?;
        let header = &proof.header;
        let verifier = Verifier::ed25519();
        let committee = self.committee(header, &proof.views)?;

        let unverified = committee.is_none().then_some(&proof.views);
        let name = codec::encode(&(header, &proof.certificate, unverified));
        self.checked.once(Digest::of(Domain::Audit, &name), || {
            let verified = match &committee {
                Some(view) => proof.verify_in(view, &verifier),
                None => proof.verify(genesis, &verifier),
            };
            verified.map_err(|error| self.rejected(error))?;
            check_view_start(header, &proof.views, genesis)
        })?;

        header.state.ok_or_else(|| unproved(ProofError::NoState))
    }

    /// Checks that `proof` is for one of the transactions that this client has `sent`, and that
    /// it matches the member's `response`. Returns that response with the proved result.
    pub(crate) fn check_transaction(
        &self,
        proof: &TransactionProof,
        sent: &SignedGroup,
        bounds: &Bounds,
        response: &Submitted,
    ) -> Result<Submitted, ClientError> {
        let header = &proof.header;
        let certificate = &proof.certificate;
        let block = header.digest();
        if certificate.ballot.digest != block || certificate.ballot.height != header.height {
            return Err(unproved(
                "the certificate does not match the block header in the proof",
            ));
        }
        self.certifies(certificate, response.height)?;

        let receipt = Receipt::from_bytes(&proof.receipt).map_err(unproved)?;
        let log = &header.receipts;
        let leaf = receipt.leaf();
        if !verify_inclusion(&log.root, log.size, receipt.sequence, &leaf, &proof.path) {
            return Err(unproved(
                "the transaction's receipt is not in the certified log",
            ));
        }

        let theirs = proof.group.transactions(bounds).map_err(unproved)?;
        let ours = sent.transactions(bounds).map_err(unproved)?;
        let index = usize::try_from(receipt.index).unwrap_or(usize::MAX);
        let ours = ours.iter().find(|one| one.sequence == response.sequence);
        // The transaction may have executed from an earlier submission with a different expiry, so
        // compare only the sequence and the operation.
        let is_ours = theirs.get(index).zip(ours).is_some_and(|(theirs, ours)| {
            theirs.sequence == ours.sequence && theirs.operation == ours.operation
        });
        let names = (receipt.client, receipt.client_sequence, receipt.height);
        let expected = (sent.client, response.sequence, response.height.0);
        if !is_ours
            || names != expected
            || receipt.group != proof.group.digest()
            || receipt.outcome != proof.outcome.digest()
        {
            return Err(unproved("its proof does not match the request"));
        }

        Ok(Submitted {
            // The proof contains only the header of the certified block. If the transaction
            // executed in an earlier block, that block's digest is not proved.
            block: if response.height == header.height {
                Some(block)
            } else {
                response.block
            },
            result: Some(Outcome::new(proof.outcome.code, &proof.outcome.bytes)),
            persistence: Wait::Durable,
            certificate: Some(certificate.clone()),
            ..response.clone()
        })
    }

    /// Verifies a member's signed reply, and returns the member and the result that the reply
    /// claims.
    ///
    /// The member is identified by its signature. If a certificate covers the result
    /// (`is_covered`), members may omit the signature. The member is then identified by `member`,
    /// its index in the client's list of addresses.
    pub(crate) fn check_reply(
        &self,
        submitted: &Submitted,
        member: usize,
        is_covered: bool,
    ) -> Result<Claim, ClientError> {
        let unsigned = || unproved("the member's reply is not signed");
        let index = submitted.index.ok_or_else(unsigned)?;
        let shown = submitted.result.as_ref().and_then(shown_digest);
        let reply = submitted.reply.as_ref();
        let signed = reply.map(|reply| reply.outcome);
        let outcome = signed.or(shown).ok_or_else(unsigned)?;
        let is_whole = shown == Some(outcome);
        let is_truncated = submitted.result.as_ref().is_some_and(is_truncated);
        if shown.is_some() && !is_whole && !is_truncated {
            return Err(unproved(
                "the member's result is not the one that it signed",
            ));
        }

        let statement = (submitted.height, index, outcome);
        let claim = |who, is_signed| Claim {
            who,
            is_signed,
            statement,
            is_whole,
        };
        let by_address = MemberId(Digest::of(Domain::Member, &member.to_le_bytes()));
        let Some(views) = &self.views else {
            return Ok(claim(by_address, false));
        };
        let Some(reply) = reply else {
            return if is_covered {
                Ok(claim(by_address, false))
            } else {
                Err(unsigned())
            };
        };

        let identity = {
            let views = lock(views);
            let view = views.newest().view.id();
            let none = || unproved(format!("its signer is not a voter in view {view}"));
            let identity = views.newest().identity(&reply.member);
            identity.ok_or_else(none)?
        };

        let named = (&submitted.client, submitted.sequence);
        let position = (submitted.height, index);
        let signed = reply_statement(&self.chain, named, position, &outcome);
        if !Verifier::ed25519().is_valid(&identity, &signed, &reply.signature) {
            return Err(unproved("the member's reply has an invalid signature"));
        }
        Ok(claim(reply.member, true))
    }
}

/// One member's claim about a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) who: MemberId,
    /// Whether `who` signed the claim. If not, `who` is a placeholder that is derived from the
    /// member's index in the client's list of addresses.
    pub(crate) is_signed: bool,
    /// The claimed height, index and result digest.
    pub(crate) statement: (Height, u32, Digest),
    /// Whether the result in the response matches the claimed result digest. It is false if the
    /// member truncated the result.
    pub(crate) is_whole: bool,
}

/// Returns the digest of a result as it appears in a response, or `None` if its encoding is
/// invalid.
pub(crate) fn shown_digest(outcome: &Outcome) -> Option<Digest> {
    let bytes = outcome.encoding.read(&outcome.value)?;
    Some(outcome_digest(outcome.code, &bytes))
}

/// Returns whether the result may have been truncated. Members store at most `OUTCOME_BYTES_MAX`
/// bytes of a result, so any result of exactly that length may be incomplete.
fn is_truncated(outcome: &Outcome) -> bool {
    let bytes = outcome.encoding.read(&outcome.value);
    bytes.is_some_and(|bytes| bytes.len() == OUTCOME_BYTES_MAX)
}

/// The statement that a valid proof establishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shown {
    /// A transaction executed at a certain position with a certain result.
    Transaction(Proved),
    /// A key had a certain value, or did not exist, at a certified height.
    State {
        /// The key that the proof is about.
        key: Bytes,
        /// Its value, or `None` if it did not exist.
        value: Option<Bytes>,
        /// The certified height.
        height: Height,
        /// The digest of the certified header.
        header: Digest,
        /// The state root in that header.
        root: Digest,
    },
}

/// Verifies `proof` offline against `genesis`, and returns what it proves.
///
/// # Errors
///
/// [`ClientError::Unproved`] if the proof is invalid, or if it is a state proof for an application
/// that this program does not contain.
pub fn check_proof(proof: &Proof, genesis: &Genesis) -> Result<Shown, ClientError> {
    shown(proof, genesis, &TrustRoot::of(genesis)?)
}

fn shown(proof: &Proof, genesis: &Genesis, trust: &TrustRoot) -> Result<Shown, ClientError> {
    match proof {
        Proof::Transaction(proof) => {
            let verifier = Verifier::ed25519();
            let proved = match trust.committee(&proof.header, &proof.views)? {
                Some(view) => proof.verify_in(&view, genesis, &verifier),
                None => proof.verify(genesis, &verifier),
            };
            let proved = proved.map_err(|error| trust.rejected(error))?;
            check_view_start(&proof.header, &proof.views, genesis)?;
            Ok(Shown::Transaction(proved.into_inner()))
        }
        Proof::State(proof) => {
            let header = &proof.header;
            let root = trust.anchor_root(proof)?;
            let registry = Registry::standard().map_err(unproved)?;
            let plugin = registry.get(genesis.parameters.application_name());
            let plugin = plugin.map_err(unproved)?;
            let application = (plugin.make)();

            let mut key = proof.key.clone();
            let mut value = application
                .verify(&root, &proof.key, &proof.map)
                .map_err(unproved)?;
            if application.offers(Service::Queries) && proof.key.is_empty() {
                // The application's proof check does not know the height of the certified header.
                let Some(language) = queries::language() else {
                    return Err(unproved("this program cannot verify the proof of a query"));
                };
                let query = language.verify(&root, &proof.map).map_err(unproved)?;
                if query.height > Some(header.height.0) {
                    return Err(unproved(
                        "the query's height is above the proved state's height",
                    ));
                }

                // This is how `get` proves a key that is absent or closed.
                if let Some(read) = query.key
                    && genesis.rules().has(Feature::Closings)
                {
                    key = read;
                    value = query.value;
                }
            }

            Ok(Shown::State {
                key,
                value,
                height: header.height,
                header: header.digest(),
                root,
            })
        }
    }
}

/// Checks that `header` is above the block that opened its view, because a committee has no
/// authority over earlier blocks.
fn check_view_start(header: &Header, steps: &[Step], genesis: &Genesis) -> Result<(), ClientError> {
    let opening = steps.last().map(|step| step.header.height);
    if header.height <= opening.unwrap_or_else(|| genesis.header().height) {
        return Err(unproved("the block is from before the start of its view"));
    }
    Ok(())
}
