//! The [`Reader`] of the `records` application, which serves reads and proofs from an immutable
//! state.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use consortium_application::kv::{malformed, requested_key};
use consortium_application::map::KEY;
use consortium_application::{Block, QueryError, Reader, Signer, Signers, Tried, Usage, kv};
use consortium_blocks::LedgerRules;
use consortium_crypto::{Digest, PublicKey};

use super::dry_run::Derived;
use crate::encoding::declarations::{Admission, Undeclared};
use crate::encoding::operation::Operation;
use crate::encoding::private_fields::{FieldSpace, is_for_fields};
use crate::encoding::query::Query;
use crate::encoding::rows::{self, ENTRY, Head};
use crate::encoding::space::Who;
use crate::encoding::transaction::Transaction;
use crate::features::budget::UsageCounters;
use crate::features::conversion;
use crate::queries::admission::{self, Intake};
use crate::queries::closed::{Source, describe_missing};
use crate::queries::open_rulebooks::{self, RulebookDeadlines};
use crate::queries::owner_requests::{self, OwnerRequest};
use crate::queries::proof::into_value_proof;
use crate::queries::wanted;
use crate::state::spaces::Spaces;
use crate::state::trees::State;

/// The past states that are retained for proofs, by height.
pub(crate) type Sealed = BTreeMap<u64, (Digest, State)>;

/// The state at one height, with the past states that are retained for proofs.
pub(crate) struct View {
    pub(crate) height: u64,
    pub(crate) state: State,
    pub(crate) sealed: Sealed,
    /// The usage in the newest state. A view of a past state lacks it.
    pub(crate) usage: Option<UsageCounters>,
    /// What writers may send. It is read when it is first needed.
    pub(crate) admission: OnceLock<Admission>,
    /// What a dry run needs. A view of a past state lacks it.
    pub(crate) derived: Option<Derived>,
}

impl View {
    fn of(reader: &dyn Reader) -> Option<&Self> {
        reader.as_any()?.downcast_ref()
    }

    fn under(&self, root: &Digest) -> Option<(u64, &State)> {
        let mut newest_first = self.sealed.iter().rev();
        let (height, (_, state)) = newest_first.find(|(_, (sealed, _))| sealed == root)?;
        Some((*height, state))
    }

    /// Returns what writers may send, and the spaces. A view of a past state has neither.
    fn admission(&self) -> Option<(&Admission, &Spaces)> {
        let spaces = &self.derived.as_ref()?.spaces;
        let read = || admission::read(&self.state, spaces);
        Some((self.admission.get_or_init(read), spaces))
    }

    fn source(&self) -> Source {
        let closings = self
            .derived
            .as_ref()
            .map(|derived| derived.spaces.closings.clone());
        Source::new(self.state.clone(), closings)
    }
}

impl Reader for View {
    fn height(&self) -> u64 {
        self.height
    }

    /// Runs a query. For a [`Query`], the response is a proof under this state's root, from which
    /// the caller computes the result.
    fn query(&self, request: &[u8]) -> Result<Vec<u8>, QueryError> {
        if let Some(rows) = wanted::answer(&self.state.tree, request) {
            return Ok(rows);
        }

        if Query::has_records_tag(request) {
            let query = Query::from_bytes(request).map_err(malformed)?;
            return self.source().prove(&query, &|_| None).map_err(malformed);
        }

        let value = value(&self.state, requested_key(request)?)?;
        Ok(value.map_or(vec![0], |value| [&[1], &value[..]].concat()))
    }

    fn prove(&self, key: &[u8], root: &Digest) -> Result<Vec<u8>, QueryError> {
        KEY.check(key.len()).map_err(malformed)?;
        let (_, state) = self.under(root).ok_or(QueryError::Root { root: *root })?;

        let Some(map) = &state.map else {
            let query = Query::Get(Bytes::copy_from_slice(key), None);
            let proof = Source::new(state.clone(), None).prove(&query, &|_| None);
            return proof.map(into_value_proof).map_err(malformed);
        };

        let proof = map.prove_with(key, value(state, key)?).to_bytes();
        Ok(proof.expect("a stored value must be within the size limit"))
    }

    fn read_bytes(&self, operation: &[u8]) -> usize {
        let of_key = |key: &[u8]| self.state.tree.long_row_bytes(&rows::row(ENTRY, key));
        if !Operation::has_records_tag(operation) {
            let operation = kv::Operation::from_bytes(operation).ok();
            return operation
                .and_then(|operation| operation.read_key())
                .map_or(0, of_key);
        }

        if Operation::has_update_tag(operation) {
            return update_read_bytes(operation, of_key);
        }
        if !Transaction::has_conditions(operation) {
            return 0;
        }
        let Ok(Operation::Transact(transaction)) = Operation::from_bytes(operation) else {
            return 0;
        };

        let conditions = transaction.conditions.iter();
        conditions.map(|(key, _)| of_key(key)).sum()
    }

    fn sealed(&self, root: &Digest) -> Option<Arc<dyn Reader>> {
        let (height, state) = self.under(root)?;
        Some(Arc::new(Self {
            height,
            state: state.clone(),
            sealed: [(height, (*root, state.clone()))].into(),
            usage: None,
            admission: OnceLock::new(),
            derived: None,
        }))
    }

    fn revealed_by_writes(&self, keys: &[Bytes]) -> Vec<Bytes> {
        match &self.derived {
            Some(derived) => derived.spaces.ruled.revealed_by_writes(keys),
            // A past state has no compiled rules, so no key can be ruled out.
            None => vec![Bytes::new()],
        }
    }

    fn dry_run(&self, block: &Block<'_>, signers: &Signers) -> Option<Tried> {
        self.derived.as_ref()?.dry_run(&self.state, block, signers)
    }

    fn usage(&self) -> Usage {
        self.usage
            .as_ref()
            .map_or_else(Usage::default, UsageCounters::report)
    }

    fn idle_operation(&self, rules: LedgerRules) -> Option<Vec<u8>> {
        if !conversion::needs_blocks(&self.state, rules) {
            return None;
        }
        kv::Operation::Raw { bytes: &[] }.to_bytes().ok()
    }

    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }
}

/// The questions that a member can ask a [`Reader`] of `records`. The reader of any other
/// application answers like one of an empty ledger.
pub trait RecordsReader {
    /// Returns whether [`RecordsReader::undeclared`] can refuse anything. It is called for every
    /// submission.
    fn limits_values(&self, intake: &Intake) -> bool;

    /// Returns why `operation` must not be ordered, if it could publish a secret.
    fn undeclared(&self, operation: &[u8], intake: &Intake) -> Option<Undeclared>;

    /// Counts the confidential spaces of `member` and its clients that reject writes, because a
    /// reader's key has lost its name. It is called for every status request.
    fn count_blocked_spaces(&self, member: &str, name_of: &dyn Fn(&PublicKey) -> Signer) -> usize;

    /// Returns the companies whose former identity key is still the one that reads private fields
    /// which they share with `member`. It is called for every status request.
    fn former_field_readers(
        &self,
        member: &str,
        name_of: &dyn Fn(&PublicKey) -> Signer,
    ) -> BTreeSet<String>;

    /// Returns up to `limit` changes of jointly owned spaces that wait for some of their owners.
    fn owner_requests(&self, limit: usize) -> Vec<OwnerRequest>;

    /// Returns the deadlines of the rulebooks that `voters` propose and that concern `member`.
    fn rulebook_deadlines(&self, member: &str, voters: &[String]) -> RulebookDeadlines;

    /// Returns how much of the state has been converted to format 7, while a ledger with these
    /// `rules` does that.
    fn converted_percent(&self, rules: LedgerRules) -> Option<u64>;
}

impl RecordsReader for dyn Reader + '_ {
    fn limits_values(&self, intake: &Intake) -> bool {
        View::of(self)
            .and_then(View::admission)
            .is_some_and(|(admission, spaces)| admission::limits_values(admission, spaces, intake))
    }

    fn undeclared(&self, operation: &[u8], intake: &Intake) -> Option<Undeclared> {
        let (admission, spaces) = View::of(self)?.admission()?;
        admission::undeclared(admission, spaces, operation, intake)
    }

    fn count_blocked_spaces(&self, member: &str, name_of: &dyn Fn(&PublicKey) -> Signer) -> usize {
        let Some(Derived { spaces, .. }) = derived_of(self) else {
            return 0;
        };
        let blocked = spaces.confidential.iter().filter(|confidential| {
            let space = spaces.at(&confidential.prefix);
            let is_owned =
                space.is_some_and(|space| space.owner.accounts().any(|name| name == member));
            let mut readers = confidential.readers.iter();
            // The writers of private fields correct their readers by themselves.
            is_owned
                && !is_for_fields(&confidential.prefix)
                && readers.any(|(key, reader)| name_of(key).name() != Some(reader.who.to_string()))
        });
        blocked.count()
    }

    fn former_field_readers(
        &self,
        member: &str,
        name_of: &dyn Fn(&PublicKey) -> Signer,
    ) -> BTreeSet<String> {
        let mut companies = BTreeSet::new();
        let Some(Derived { spaces, .. }) = derived_of(self) else {
            return companies;
        };

        for confidential in spaces.confidential.iter() {
            let fields = FieldSpace::of(&confidential.prefix);
            if !fields.is_some_and(|(fields, _)| fields.companies().contains(member)) {
                continue;
            }

            for (key, reader) in &confidential.readers {
                if let Who::Member(company) = &reader.who
                    && name_of(key).name().as_ref() != Some(company)
                {
                    companies.insert(company.clone());
                }
            }
        }
        companies
    }

    fn owner_requests(&self, limit: usize) -> Vec<OwnerRequest> {
        let Some(View {
            state,
            derived: Some(Derived { spaces, .. }),
            ..
        }) = View::of(self)
        else {
            return Vec::new();
        };
        let of_space = |space| owner_requests::of_space(state, space);
        spaces.iter().flat_map(of_space).take(limit).collect()
    }

    fn rulebook_deadlines(&self, member: &str, voters: &[String]) -> RulebookDeadlines {
        match View::of(self) {
            Some(view) => open_rulebooks::deadlines(&view.state, member, voters),
            None => RulebookDeadlines::default(),
        }
    }

    fn converted_percent(&self, rules: LedgerRules) -> Option<u64> {
        conversion::percent(&View::of(self)?.state, rules)
    }
}

impl Source {
    /// Returns the state of `reader`, or `None` if it is not one of `records`.
    pub fn of(reader: &dyn Reader) -> Option<Self> {
        View::of(reader).map(View::source)
    }
}

fn derived_of(reader: &dyn Reader) -> Option<&Derived> {
    View::of(reader)?.derived.as_ref()
}

/// Estimates the size of the records that an update reads and returns. `long_bytes_of` returns the
/// size of a long value, and 0 for a short one.
fn update_read_bytes(operation: &[u8], long_bytes_of: impl Fn(&[u8]) -> usize) -> usize {
    /// The assumed size of a short record.
    const RECORD_BYTES: usize = 256;

    let Ok(Operation::Update(update) | Operation::AcceptUpdate(_, update)) =
        Operation::from_bytes(operation)
    else {
        return 0;
    };
    let sizes = update
        .records()
        .map(|key| long_bytes_of(key).max(RECORD_BYTES));
    sizes.sum()
}

/// Returns the value of `key`. Fails for a dropped key, which the map would prove absent.
fn value(state: &State, key: &[u8]) -> Result<Option<Bytes>, QueryError> {
    let row = rows::row(ENTRY, key);
    let body = state.tree.get(&row);
    if body.is_none() && state.tree.is_dropped(&row) {
        let closing = Source::new(state.clone(), None).closing_of(key);
        let prefix = closing.as_ref().map(|closing| &closing.prefix[..]);
        return Err(malformed(describe_missing(prefix)));
    }

    Ok(body.and_then(|body| Head::from_body(&body).ok()?.version.value))
}
