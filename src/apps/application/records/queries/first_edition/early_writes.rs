//! Finds plain values that a proposed rulebook would protect, so that a member can keep them out of
//! its pool. Clients encrypt or salt a value only once the rulebook is in effect. Nothing here
//! affects a result.
//!
//! Invariants:
//! - Only the proposals that the writer's company has made or approved count, so one company
//!   cannot block another. Tested by `a_company_cannot_write_early_what_its_rulebook_protects`.
//! - No write that relies on an existing space is refused. A prefix without a space had no entries
//!   when it was proposed, because the ledger would have rejected the proposal otherwise.
//!   Tested by `a_write_before_the_last_approval_gets_into_no_block`.
//! - A proposal is decoded only if its leaf has changed, so large ones do not slow down every
//!   block. Enforced by `read`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use consortium_crypto::Digest;

use crate::records::encoding::fields::fields_of;
use crate::records::encoding::forgettable::digest_in;
use crate::records::encoding::private_fields::PublicFields;
use crate::records::encoding::rows::{self, ENTRY, Head};
use crate::records::encoding::rulebook::{OpenRulebook, RULEBOOK, RULEBOOK_PROPOSALS};
use crate::records::encoding::space_terms::SpaceTerms;
use crate::records::queries::open_rulebooks::{newest, stored_answer};
use crate::records::queries::values::find_in_values;
use crate::records::state::draft::State;
use crate::records::state::spaces::Spaces;

/// The start of the message of the rule with which a rulebook rejects undeclared fields. Like all
/// generated rules, it is frozen.
const NO_OTHER_FIELDS: &str = "a record has no other fields than ";

type List = Arc<[Arc<Proposal>]>;

/// The proposals in each leaf that was read last, by its hash. All readers of a ledger share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProposalCache(Arc<Mutex<BTreeMap<Digest, List>>>);

/// The proposals of one state that protect any space. They are read when they are first needed.
#[derive(Default)]
pub(crate) struct Proposals {
    cache: ProposalCache,
    all: OnceLock<List>,
    /// Those that each company has made or approved.
    by_company: Mutex<BTreeMap<String, List>>,
}

#[derive(Debug)]
struct Proposal {
    id: Digest,
    proposer: String,
    deadline_us: u64,
    replaces: u64,
    spaces: Vec<ProtectedSpace>,
}

#[derive(Debug)]
struct ProtectedSpace {
    prefix: Bytes,
    /// The fields that stay plain, or `None` if the space is forgettable.
    public: Option<PublicFields>,
}

impl Proposals {
    pub(crate) fn new(cache: ProposalCache) -> Self {
        Self {
            cache,
            ..Self::default()
        }
    }

    /// See `Reader::has_proposed_protection`.
    pub(crate) fn is_any_open(&self, state: &State, now_us: u64) -> bool {
        let mut all = self.all(state).iter();
        all.any(|proposal| proposal.deadline_us > now_us)
    }

    /// See `Reader::precedes_rulebook`.
    pub(crate) fn exposed_space(
        &self,
        state: &State,
        spaces: &Spaces,
        operation: &[u8],
        company: &str,
        now_us: u64,
    ) -> Option<Bytes> {
        let supported = self.supported_by(state, company);
        for proposal in supported.iter() {
            // The rulebook in effect is large, so it is read last.
            if proposal.deadline_us > now_us
                && let Some(prefix) = proposal.exposed_space(spaces, operation)
                && proposal.replaces == newest(state, RULEBOOK).map_or(0, |text| text.number)
            {
                return Some(prefix);
            }
        }
        None
    }

    fn all(&self, state: &State) -> &List {
        self.all.get_or_init(|| self.read(state))
    }

    fn read(&self, state: &State) -> List {
        let prefix = rows::row(ENTRY, RULEBOOK_PROPOSALS.as_bytes());
        let mut cache = self.cache.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut earlier = std::mem::take(&mut *cache);

        let mut all = Vec::new();
        state.tree.each_leaf(&prefix, &mut |hash, read_page| {
            let proposals = earlier.remove(&hash).unwrap_or_else(|| {
                let page = read_page();
                let bodies = page.bodies_under(&prefix);
                bodies.iter().filter_map(Proposal::from_body).collect()
            });
            all.extend(proposals.iter().cloned());
            cache.insert(hash, proposals);
        });
        all.into()
    }

    fn supported_by(&self, state: &State, company: &str) -> List {
        let all = self.all(state);
        let by_company = self.by_company.lock();
        let mut by_company = by_company.unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = by_company.get(company) {
            return Arc::clone(known);
        }

        let is_supported = |proposal: &&Arc<Proposal>| {
            proposal.proposer == company
                || stored_answer(state, &proposal.proposer, company)
                    .is_some_and(|answer| answer.id == proposal.id && answer.is_approval)
        };
        let supported: List = all.iter().filter(is_supported).cloned().collect();
        by_company.insert(company.to_owned(), Arc::clone(&supported));
        supported
    }
}

impl Proposal {
    /// Decodes the body of a proposal's row. Returns `None` if it protects no space.
    fn from_body(body: &Bytes) -> Option<Arc<Self>> {
        let version = Head::from_body(body).ok()?.version;
        let open = OpenRulebook::from_version(&version).ok()??;
        let spaces = Vec::from_iter(open.proposal.spaces.iter().filter_map(ProtectedSpace::of));
        if spaces.is_empty() {
            return None;
        }

        Some(Arc::new(Self {
            id: open.id,
            proposer: open.proposer,
            deadline_us: open.deadline_us,
            replaces: open.replaces,
            spaces,
        }))
    }

    fn space_of(&self, key: &[u8]) -> Option<&ProtectedSpace> {
        let mut spaces = self.spaces.iter();
        spaces.find(|space| key.starts_with(&space.prefix))
    }

    fn exposed_space(&self, present: &Spaces, operation: &[u8]) -> Option<Bytes> {
        find_in_values(
            operation,
            |key| self.space_of(key).map(|space| &space.prefix),
            |key, value| {
                let space = self.space_of(key)?;
                let is_exposed = space.is_exposed_by(present, key, value);
                is_exposed.then(|| space.prefix.clone())
            },
        )
    }
}

impl ProtectedSpace {
    fn of(terms: &SpaceTerms) -> Option<Self> {
        // A plain value under `_private/` is refused whether or not its space exists.
        if terms.readers.is_some() || !terms.settings.restricts_plain_text() {
            return None;
        }

        let has_private_fields = terms.settings.has_private_fields();
        Some(Self {
            prefix: terms.prefix.clone(),
            public: has_private_fields.then(|| terms.public_fields()),
        })
    }

    fn is_exposed_by(&self, present: &Spaces, key: &[u8], value: &[u8]) -> bool {
        let Some(space) = present.of(key) else {
            return match &self.public {
                Some(public) => !public.admits(value),
                None => digest_in(value).is_none(),
            };
        };

        // Clients and members already protect the values of such a space.
        if space.rules.restricts_plain_text() {
            return false;
        }

        // Applications may depend on an existing space, so only what it rejects is refused.
        let (Some(public), Some(rules)) = (&self.public, present.ruled.of(key)) else {
            return false;
        };
        let rules = rules.rules();
        let mut messages = rules.iter().map(|rule| rule.message());
        if !messages.any(|message| message.starts_with(NO_OTHER_FIELDS)) {
            return false;
        }

        let Some(fields) = fields_of(value) else {
            return true;
        };
        // The generated rule for the type of each declared field tests whether it is present.
        let is_declared = |name: &str| {
            let test = format!("has(new.{name})");
            rules.iter().any(|rule| rule.expression().contains(&test))
        };
        let mut fields = fields.iter();
        fields.any(|field| !public.has(&field.name) && !is_declared(&field.name))
    }
}
