//! The `records` application, which extends `kv` with access control, history and provable range
//! queries.
//!
//! The state is an ordered Merkle tree, which contains the values, their history and the spaces,
//! and proves queries. Before format 7, it also has a Merkle map like that of `kv`, which proves
//! the current value of a key and provides the state root. An operation whose result code is not 0
//! changes nothing.
//!
//! ```text
//! map (before format 7)           key           -> digest of its value
//!                                 ""            -> root of the ordered tree
//! ordered tree (leaves on disk)   e key         -> newest version
//!                                 h key number  -> earlier version
//!                                 s prefix      -> space
//!                                 x time key    -> (check this key for expiry)
//!                                 z prefix      -> closing
//!                                 b prefix      -> request for a closing
//! ```
//!
//! The source has six layers, each of which imports only from those before it: `merkle`,
//! `encoding`, `state`, `queries`, `features` and `dispatch`. This file combines them into the
//! application.
//!
//! `docs/use/records.md` is the guide, and `docs/reference/records.md` specifies the rules and
//! encodings. Released formats are frozen, so anything that changes a result or a row must apply
//! only from a new format. `tests/compatibility` checks that.

mod dispatch;
mod encoding;
mod features;
mod merkle;
mod queries;
mod state;
pub mod unstable;
mod words;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use consortium_application::kv::{self, Kv, ROOTS_MAX, check_error};
use consortium_application::{
    Application, Block, Change, CheckError, Chunks, Executed, Image, KeyAccess, LedgerRules,
    Outcome, Paged, Piece, Pieces, Plugin, Reach, Reader, Registration, RestoreError, SavedEntries,
    Service, Signers, Snapshot, Store, TableEntries, VerifyError,
};
use consortium_blocks::Feature;
use consortium_crypto::{Digest, Domain, Hasher};
use consortium_lanes::Region;
use serde_json::Value;

use self::dispatch::dry_run::Derived;
pub use self::dispatch::view::RecordsReader;
use self::dispatch::view::{Sealed, View};
pub use self::encoding::agreement::{
    Agreement, AgreementState, PARTIES_MAX, PROPOSAL_SECONDS_MAX, Party, Proposal,
};
pub use self::encoding::closing::{
    CLOSING_WAIT_SECONDS, Closing, Confirmation, Consent, Erasure, LOCATION_BYTES_MAX, Phase,
};
pub use self::encoding::closing_request::ClosingRequest;
pub use self::encoding::code::{Code, code_name};
pub use self::encoding::declarations::{Declarations, Undeclared};
pub use self::encoding::declared_fields::DeclaredFields;
pub use self::encoding::erasable::{ENVELOPE_SALT, sealed_epoch, sealed_stand_in, without_epoch};
pub use self::encoding::fields::FieldError;
pub use self::encoding::forgettable::{digest_in, stand_in};
pub use self::encoding::form::FormError;
pub use self::encoding::operation::{Operation, SpaceChange};
pub use self::encoding::paid::Stamp;
pub use self::encoding::person::{PERSON_BYTES_MAX, is_person};
pub use self::encoding::private::{needs_reader, plain_private_key, private_key_with_value};
pub use self::encoding::private_fields::raw_fields;
pub use self::encoding::private_fields::{
    COMPANY_READERS_MAX, FIELD_PARTIES_MAX, FieldSpace, PARTS_FIELD, PartReference, PublicFields,
    company_readers_prefix, is_for_fields, record_of_part, references_in,
};
pub use self::encoding::query::{
    Answer, Difference, Entry, LIMIT, LIMIT_MAX, Moment, MomentError, Next, Query, Range,
};
pub use self::encoding::reader_operations::{
    GRANTS_MAX, Grant, NewConfidential, NewSpace, READERS_MAX, ReaderChange,
};
pub use self::encoding::reader_rows::{
    AnnouncedKey, ConfidentialSpace, SpaceReader, StoredGrant, StoredSignature,
};
pub use self::encoding::rows::Version;
pub use self::encoding::rule_rows::RuleVersion;
pub use self::encoding::rulebook::{
    OpenRulebook, RULEBOOK, RULEBOOK_PARTIES, RULEBOOK_PROPOSALS, ReaderSecrets, RulebookAnswer,
    RulebookParties, RulebookProposal,
};
pub use self::encoding::rulebook_approvals::{MissingApprovals, NeededApprovals, SpaceTransition};
pub use self::encoding::size_class::with_size_class;
pub use self::encoding::space::{
    Keep, Mode, PRIVATE_FIELDS_MARK, Rules, Space, WRITERS_MAX, Who, WhoError,
};
pub use self::encoding::space_terms::SpaceTerms;
pub use self::encoding::summary::{EqualChanges, FieldChange, FieldValue};
pub use self::encoding::table_keys::TABLES;
pub use self::encoding::title::TITLE_BYTES_MAX;
pub use self::encoding::transaction::{Condition, KEYS_MAX, Transaction};
pub use self::encoding::update::{FieldSet, UPDATE_RECORDS_MAX, Update};
use self::encoding::{json, private, rows};
use self::features::budget::{Budget, Limits, Meter, UsageCounters};
pub use self::features::budget::{OPERATION_WORK, WORK_PER_BYTE};
use self::features::closer::{self, Closer};
use self::features::conversion;
use self::features::removals::Remover;
pub use self::features::reserved::Effect;
use self::features::step::Step;
use self::features::totals::Counter;
use self::merkle::map::MapCache;
use self::merkle::tree::Cache;
pub use self::merkle::workers::with_workers;
pub use self::queries::admission::Intake;
pub use self::queries::language::first_key;
pub use self::queries::open_rulebooks::RulebookDeadlines;
pub use self::queries::owner_requests::OwnerRequest;
use self::queries::proof;
pub use self::queries::proof::check_answer;
pub use self::queries::{catalog, closed, envelopes, wanted};
use self::state::counters::{Counters, Tally};
use self::state::draft::Draft;
pub use self::state::draft::ROWS_BYTES_MAX;
use self::state::lookahead::Lookahead;
use self::state::removals::Removals;
use self::state::saved::{StateImage, reopen};
pub use self::state::spaces::SPACES_MAX;
use self::state::spaces::Spaces;
use self::state::stored::{self, Loaded};
use self::state::trees::State;

/// The plug-in that a genesis file selects with the name `records`.
pub static PLUGIN: Plugin = Plugin {
    name: "records",
    about: "keys and values with owners, rights, history and lists, all of them provable",
    make: || Box::new(Records::new()),
};

inventory::submit!(Registration(&PLUGIN));

/// From format 3, the work of expiring versions before a block, and what each of the block's
/// operations adds to it, up to a maximum. The state depends on these numbers.
const EXPIRY_WORK: u64 = 16 << 20;
const EXPIRY_WORK_PER_OPERATION: u64 = 8 << 10;
const EXPIRY_WORK_MAX: u64 = 64 << 20;

/// How much of the next operation is loaded into the processor's cache while one executes.
const PREFETCHED_BYTES: usize = 1024;

/// The `records` application.
#[derive(Debug)]
pub struct Records {
    height: u64,
    draft: Draft,
    spaces: Spaces,
    removals: Removals,
    limits: Limits,
    /// The work that was counted for the last block's operations and removals.
    work: u64,
    /// See [`Application::extra_work_us`].
    extra_work_us: Vec<(String, u64)>,
    sealed: Sealed,
    /// The durable store for the leaves, if the member saves images of the state.
    pages: Option<Arc<dyn Store>>,
}

impl Default for Records {
    fn default() -> Self {
        Self::new()
    }
}

impl Records {
    /// Creates an empty state at height 0.
    pub fn new() -> Self {
        let state = State::empty();
        Self {
            height: 0,
            draft: Draft::new(state, Cache::default(), Counters::default()),
            spaces: Spaces::default(),
            removals: Removals::default(),
            limits: Limits::default(),
            work: 0,
            extra_work_us: Vec::new(),
            sealed: Sealed::new(),
            pages: None,
        }
    }

    /// Creates an empty state with smaller limits for format 3, so that a test can reach them.
    pub fn with_limits(key_bytes: u64, stored_bytes: u64, spaces: u64) -> Self {
        Self {
            limits: Limits::new(key_bytes, stored_bytes, spaces),
            ..Self::new()
        }
    }

    /// Returns the work that was counted for the last block's operations and removals.
    pub fn counted_work(&self) -> u64 {
        self.work
    }

    /// Returns the use of each resource, in the order of [`Limits`].
    fn tallies(&self) -> [&Tally; 3] {
        let counters = &self.draft.counters;
        [
            &counters.key_bytes,
            &counters.stored_bytes,
            &self.spaces.counts,
        ]
    }

    fn counted(&self) -> UsageCounters {
        UsageCounters {
            limits: self.limits,
            tallies: self.tallies().map(Tally::clone),
            removals: self.removals.len() + self.spaces.totals.incomplete().len(),
        }
    }

    /// Retains the current state for proofs, and returns its root.
    fn seal(&mut self) -> Digest {
        let state = &self.draft.state;
        let root = state.root();
        self.sealed.insert(self.height, (root, state.clone()));
        while self.sealed.len() > ROOTS_MAX {
            self.sealed.pop_first();
        }

        root
    }

    fn replace(&mut self, height: u64, loaded: Loaded) {
        let mut cache = std::mem::take(&mut self.draft.cache);
        if loaded.state.map.is_none() {
            cache.take_share_of_map();
        }

        let mut draft = Draft::new(loaded.state, cache, loaded.counters);
        draft.map_cache = std::mem::take(&mut self.draft.map_cache);

        *self = Self {
            height,
            draft,
            spaces: loaded.spaces,
            removals: loaded.removals,
            limits: self.limits,
            work: 0,
            extra_work_us: Vec::new(),
            sealed: Sealed::new(),
            pages: self.pages.take(),
        };
    }

    /// See `Application::counters_digest`.
    fn hash_counters(&self) -> Digest {
        let mut hasher = Hasher::new(Domain::State);
        if let Some(map) = &self.draft.state.map {
            hasher.update(&map.bytes().to_le_bytes());
        }
        self.draft.counters.hash_unerased(&mut hasher);
        hasher.finish()
    }
}

/// The stateless methods, such as `check`, decode the operations that `records` adds
/// ([`Operation`]). They delegate any other input to the `kv` application.
impl Application for Records {
    fn check(&self, operation: &[u8]) -> Result<(), CheckError> {
        self.check_under(LedgerRules::default(), operation)
    }

    fn check_under(&self, rules: LedgerRules, operation: &[u8]) -> Result<(), CheckError> {
        if let Some(format) = Operation::missing_format(operation, rules) {
            return Err(check_error(format!(
                "this operation requires a ledger of format {format}"
            )));
        }
        if rules.has(Feature::MeteredWork) && Transaction::count_keys(operation) > Some(KEYS_MAX) {
            return Err(check_error(format!(
                "a transaction can have at most {KEYS_MAX} conditions and changes together, \
                 so split it into smaller ones"
            )));
        }

        // This also decodes the operation, so it must run under every format.
        let plain = private::find(operation, private::is_plain_under(rules))?;
        if plain.is_some() && rules.has(Feature::ConfidentialSpaces) {
            return Err(check_error(private::PLAIN));
        }

        Ok(())
    }

    fn execute(&mut self, block: &Block<'_>) -> Executed {
        self.execute_signed(block, &Signers::default())
    }

    fn execute_signed(&mut self, block: &Block<'_>, signers: &Signers) -> Executed {
        assert!(
            block.height > self.height,
            "blocks must be executed once each, in order of height"
        );

        let Self { draft, spaces, .. } = self;
        draft.begin_block(signers);

        // Rows that exist before the first block were taken over from an earlier ledger.
        if self.height == 0 && draft.state.tree.bytes() > 0 {
            let time = Bytes::copy_from_slice(&block.timestamp_us.to_le_bytes());
            draft.set(rows::SUCCEEDED.into(), Some(time));
            closer::clear_confirmations(draft, spaces);
        }
        conversion::advance(draft);

        let rules = signers.rules();
        let count = block.operations.len();
        let work_max = EXPIRY_WORK_MAX.min(EXPIRY_WORK + EXPIRY_WORK_PER_OPERATION * count as u64);
        if rules.has(Feature::Quotas) {
            draft.end_charges(block.timestamp_us);
        }
        if rules.has(Feature::Agreements) {
            draft.expire_agreements(block.timestamp_us, count);
        }
        // Each account has only a few requests, so all that have expired go at once.
        let requests = &mut spaces.requests;
        requests.remove_if(draft, |request| {
            // The consents to a request of an earlier format name no contents.
            let is_outdated = request.examination.is_none() && rules.has(Feature::ExactClosings);
            is_outdated || request.expires_us <= block.timestamp_us
        });
        draft.expire(
            block.timestamp_us,
            count,
            rules.has(Feature::MeteredWork).then_some(work_max),
            spaces,
        );
        draft.find_old_markers(spaces, &mut self.removals);

        let mut budget = rules
            .has(Feature::Quotas)
            .then(|| Budget::new(self.limits, self.tallies(), signers));
        let Self {
            draft,
            spaces,
            removals,
            ..
        } = self;

        let mut returned = BTreeMap::new();
        draft.ahead = Lookahead::of_block(block.operations);
        let results = block.operations.iter().enumerate().map(|(index, bytes)| {
            draft.ahead.begin_operation(index);
            if let Some(next) = block.operations.get(index + 1) {
                Region::of(*next).first(PREFETCHED_BYTES).prefetch();
            }

            let signer = signers.of(index);
            let step = Step {
                draft,
                spaces,
                removals,
                meter: Meter::new(budget.as_mut(), signer, bytes.len()),
                block,
                signer,
                cosigners: &[],
                signers,
                returned: &mut returned,
                failed_key: &mut None,
            };
            step.run(bytes)
        });
        let results = results.collect();
        draft.ahead = Lookahead::default();

        let remover = Remover {
            draft,
            spaces,
            removals,
            block,
            work: 0,
        };
        self.extra_work_us = budget.as_ref().map_or_else(Vec::new, Budget::extra_work_us);
        self.work = remover.run() + budget.map_or(0, |budget| budget.work);
        let counter = Counter {
            draft: &mut self.draft,
            totals: &mut self.spaces.totals,
            closings: &self.spaces.closings,
            block,
            work: 0,
        };
        self.work += counter.run();
        let closer = Closer::new(&mut self.draft, &mut self.spaces, block, self.limits);
        self.work += closer.run(&self.removals, signers);

        self.draft.apply();
        self.height = block.height;
        Executed {
            results,
            state_root: block.sealed.then(|| self.seal()),
        }
    }

    fn use_store(&mut self, store: Arc<dyn Store>) {
        self.draft.map_cache = MapCache::new(Arc::clone(&store));
        self.draft.cache = Cache::new(store);
    }

    fn extra_work_us(&self) -> &[(String, u64)] {
        &self.extra_work_us
    }

    fn counters_digest(&self) -> Option<Digest> {
        Some(self.hash_counters())
    }

    fn paged(&mut self) -> Option<&mut dyn Paged> {
        Some(self)
    }

    fn height(&self) -> u64 {
        self.height
    }

    fn state_digest(&self) -> Digest {
        let mut hasher = Hasher::new(Domain::State);
        let root = self.draft.state.root();
        hasher.update(b"records\0").update(root.as_bytes()).finish()
    }

    fn reader(&self) -> Arc<dyn Reader> {
        Arc::new(View {
            height: self.height,
            state: self.draft.state.clone(),
            sealed: self.sealed.clone(),
            usage: Some(self.counted()),
            admission: Default::default(),
            derived: Some(Derived::of(
                &self.draft.counters,
                &self.spaces,
                &self.removals,
                self.limits,
            )),
        })
    }

    /// Verifies a proof of a key's value. If `key` is empty, `proof` must instead be the proof of a
    /// query result. The method then returns the root hash of the B+ tree on which the query ran.
    fn verify(
        &self,
        root: &Digest,
        key: &[u8],
        proof: &[u8],
    ) -> Result<Option<Bytes>, VerifyError> {
        if !key.is_empty() && !proof::is_of_value(proof) {
            return Kv::new().verify(root, key, proof);
        }

        let proof = Bytes::copy_from_slice(proof);
        if !key.is_empty() {
            return proof::check_value(root, key, &proof);
        }
        let tree = proof::check(root, &proof)?.tree;
        Ok(Some(Bytes::copy_from_slice(&tree.0)))
    }

    /// The operations that came after format 2 are shown in hex, because clients reject an event
    /// that shows them in any other way.
    fn operation_to_json(&self, operation: &[u8]) -> Value {
        match Operation::from_bytes(operation) {
            Ok(_) if Operation::has_later_tag(operation) => hex::encode(operation).into(),
            Ok(operation) => json::operation(&operation),
            Err(_) => Kv::new().operation_to_json(operation),
        }
    }

    fn operation_from_json(&self, operation: &Value) -> Result<Vec<u8>, CheckError> {
        json::parse(operation).unwrap_or_else(|| Kv::new().operation_from_json(operation))
    }

    /// Of the operations that came after format 2, only updates and those of agreements have keys,
    /// because a follower must not miss their writes.
    fn keys(&self, operation: &[u8]) -> Vec<Bytes> {
        let may_write =
            Operation::has_agreement_tag(operation) || Operation::has_update_tag(operation);
        if Operation::has_later_tag(operation) && !may_write {
            return Vec::new();
        }

        match Operation::from_bytes(operation) {
            Ok(operation) => operation.keys(),
            Err(_) => Kv::new().keys(operation),
        }
    }

    fn key_access(&self, operation: &[u8]) -> Option<KeyAccess> {
        Some(if Operation::has_records_tag(operation) {
            Operation::from_bytes(operation).ok()?.into_key_access()
        } else {
            kv::Operation::from_bytes(operation).ok()?.into_key_access()
        })
    }

    fn reach(&self, operation: &[u8]) -> Reach {
        if Operation::has_records_tag(operation) {
            Operation::from_bytes(operation).map_or(Reach::Unknown, Operation::into_reach)
        } else {
            Kv::new().reach(operation)
        }
    }

    fn reach_under(&self, rules: LedgerRules, operation: &[u8]) -> Reach {
        // Releases that know only the earlier format cannot decode such an operation.
        if Operation::missing_format(operation, rules).is_some() {
            return Reach::Unknown;
        }

        let mut reach = self.reach(operation);
        if let Reach::Keys(keys) = &mut reach
            && rules.has(Feature::PrivateFields)
        {
            *keys = encoding::private_fields::keys_for_rights(std::mem::take(keys));
        }
        reach
    }

    fn is_withdrawal(&self, operation: &[u8]) -> bool {
        match Operation::from_bytes(operation) {
            Ok(Operation::Reject(_) | Operation::CancelClosing(_)) => true,
            Ok(Operation::AnswerRulebook(answer)) => !answer.is_approval,
            Ok(_) | Err(_) => false,
        }
    }

    fn offers(&self, service: Service) -> bool {
        matches!(
            service,
            Service::PrefixTokens
                | Service::Queries
                | Service::ForgettableValues
                | Service::ConfidentialSpaces
        )
    }

    fn first_operation(&self) -> Option<Value> {
        Kv::new().first_operation()
    }

    fn outcome_to_json(&self, operation: &[u8], outcome: &Outcome) -> Value {
        match Code::try_from(outcome.code) {
            Ok(_) => json::refusal(outcome),
            Err(code) if code == kv::Code::Full as u16 && !outcome.bytes.is_empty() => {
                json::refusal(outcome)
            }
            Err(_) => Kv::new().outcome_to_json(operation, outcome),
        }
    }

    fn retain(&mut self, height: u64, root: &Digest) -> bool {
        if let Some((sealed, _)) = self.sealed.get(&height) {
            return sealed == root;
        }

        let is_here = height == self.height && self.draft.state.root() == *root;
        if is_here {
            self.seal();
        }
        is_here
    }

    fn release(&mut self, below: u64) {
        self.sealed = self.sealed.split_off(&below);
    }

    fn snapshot(&self, piece_bytes: usize) -> Snapshot {
        Snapshot {
            height: self.height,
            digest: self.state_digest(),
            chunks: Box::new(self.pieces(piece_bytes).map(Piece::into_bytes)),
        }
    }

    fn restore(&mut self, chunks: Chunks<'_>) -> Result<(), RestoreError> {
        let (height, loaded) =
            stored::restore(chunks, &mut self.draft.cache, &self.draft.map_cache)?;
        self.replace(height, loaded);
        Ok(())
    }

    fn drain_changes(&mut self) -> Vec<Change> {
        self.draft.drain_changes()
    }

    fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send> {
        Box::new(self.draft.state.tree.entries())
    }

    fn load(&mut self, entries: TableEntries<'_>, height: u64) -> Result<(), RestoreError> {
        let loaded = stored::load(entries, &mut self.draft.cache, &self.draft.map_cache)?;
        self.replace(height, loaded);
        Ok(())
    }
}

impl Paged for Records {
    fn use_pages(&mut self, store: Arc<dyn Store>) {
        self.use_store(Arc::clone(&store));
        self.pages = Some(store);
    }

    fn image(&mut self) -> Option<Box<dyn Image>> {
        self.pages.as_ref()?;
        Some(Box::new(StateImage::take(&mut self.draft, false)))
    }

    fn whole_image(&mut self) -> Box<dyn Image> {
        Box::new(StateImage::take(&mut self.draft, true))
    }

    fn pieces(&self, piece_bytes: usize) -> Pieces {
        Box::new(stored::write(&self.draft.state, self.height, piece_bytes))
    }

    fn reopen(&mut self, entries: &mut dyn SavedEntries, height: u64) -> Result<(), RestoreError> {
        let store = self.pages.as_ref();
        let store = store.ok_or_else(|| io::Error::other("the application has no page file"))?;
        let loaded = reopen(entries, store, &self.draft.map_cache)?;

        self.replace(height, loaded);
        Ok(())
    }

    fn claim_pages(&self) -> io::Result<()> {
        if let Some(map) = &self.draft.state.map {
            map.claim_all()?;
        }
        self.draft.state.tree.claim_all()
    }
}
