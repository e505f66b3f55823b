//! The check that every operation passes before it is signed.
//!
//! A signed operation stays in its block even if the ledger rejects it, so only the client can keep
//! a secret out of the chain. `checks` has the rules, and `spaces` finds the spaces that they need.
//! `upgrade` first makes sure that the ledger is new enough for those rules. This module decides
//! when the check runs, and how old its knowledge of the spaces may be.
//!
//! Invariants:
//! - After [`Client::expire_spaces`], operations are checked only against spaces that were read
//!   later. Concurrent operations share those requests. Enforced by `serves`.
//! - No operation passes on an answer about its space that too few members have confirmed. Enforced
//!   by `has_quorum`.
//! - Queued operations are checked by the session's task, so that they keep their order. Enforced
//!   by `begin_check`, which sends no request.
//! - Only spawned tasks wait for the lock, so a future that is not polled blocks no other write.
//!   Enforced by `inspect_as`.

mod checks;
mod declarations;
mod source;
mod spaces;
#[cfg(test)]
mod tests;
mod unsealed;
mod upgrade;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Outcome, ProblemCode};
use consortium_application::{Service, kv, offers};
use consortium_blocks::Parameters;
use consortium_blocks::proof::Proved;
use consortium_engine_client::unstable::{
    Checking, QueuedCheck, Safeguard, invalid, lock, timed_out,
};
use consortium_records::wanted::plain_keys;
use consortium_records::{Code, private_key_with_value};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join, try_join};
use tokio::time::Instant;

pub use self::checks::new_forgettable_space;
use self::checks::{Checker, Creations, has_public_keys, is_known_to_pass};
use self::declarations::Declared;
use self::source::MemberAnswers;
use self::spaces::Spaces;
pub(crate) use self::spaces::{PAGE_SPACES, resume, shared_bytes};
use self::upgrade::{Findings, Protection};
use crate::private_prefix::{is_possible, is_private};
use crate::{
    AskError, Client, ClientError, ForgettableSpace, Members, Shared, TrustRoot, printable,
};

/// How long the spaces are cached, which saves `submit` a request for each operation.
const SPACES_AGE: Duration = Duration::from_secs(1);
/// The refusals that a newer space or rulebook can lift.
const REVISABLE_CODES: [ProblemCode; 3] = [
    ProblemCode::Undeclared,
    ProblemCode::PrivateField,
    ProblemCode::HiddenName,
];

/// The exceptions that apply to one clone of a client.
#[derive(Clone, Copy, Default)]
pub(crate) struct Policy {
    skips_lookups: bool,
    /// Whether the caller takes the private fields out of its records before it signs them.
    splits_records: bool,
    /// If it is set, the spaces must have been read after this time, and need be no newer.
    as_of: Option<Instant>,
}

/// The check as one clone of a client applies it. The engine's client calls it before it signs.
pub(crate) struct Checks {
    pub(super) shared: Arc<Shared>,
    pub(super) policy: Policy,
}

/// The rest of the check of an operation that waits in the queue.
struct Queued {
    shared: Arc<Shared>,
    /// `None` if no space is looked up.
    check: Option<Check>,
}

/// The spaces for which an operation has values that must not be signed as they are.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inspected {
    /// The forgettable spaces, sorted by prefix.
    pub(crate) forgettable: Vec<ForgettableSpace>,
    /// The prefixes of the spaces with private fields, if the caller splits records.
    pub(crate) with_private_fields: BTreeSet<Bytes>,
    /// Whether such a caller must fill in computed fields or defaults.
    pub(crate) has_derived_fields: bool,
}

impl Inspected {
    pub(crate) fn needs_plan(&self) -> bool {
        self.has_derived_fields || !self.with_private_fields.is_empty()
    }
}

/// The conditions under which one operation is checked.
#[derive(Clone, Copy)]
pub(crate) struct Check {
    /// Whether a keyring will still encrypt the keys and values under `_private/`.
    will_be_sealed: bool,
    will_be_split: bool,
    asked_at: Instant,
    expired_at: Option<Instant>,
}

/// The state of the check, which a client's clones share.
pub(crate) struct Guard {
    state: tokio::sync::Mutex<State>,
    expired_at: Mutex<Option<Instant>>,
    findings: Findings,
    /// Whether the ledger takes values outside its spaces while none of those is protected.
    is_scratch_pad: bool,
}

impl Guard {
    pub(super) fn new(rules: &TrustRoot, parameters: &Parameters) -> Self {
        let has_spaces = offers(parameters.application_name(), Service::ConfidentialSpaces);
        Self {
            state: Default::default(),
            expired_at: Mutex::default(),
            findings: Findings::new(rules, has_spaces),
            is_scratch_pad: !has_spaces || parameters.is_scratch_pad(),
        }
    }

    fn expire_spaces(&self) {
        *lock(&self.expired_at) = Some(Instant::now());
    }
}

#[derive(Default)]
struct State {
    spaces: Option<Spaces<MemberAnswers>>,
    creations: Creations,
    declared: Declared,
}

impl Client {
    /// Returns a clone that signs without looking up any space. It is for operations that have
    /// passed [`Client::inspect`], and for those whose keys the program has generated.
    #[must_use]
    pub fn without_lookups(&self) -> Self {
        self.with_policy(Policy {
            skips_lookups: true,
            ..self.checks.policy
        })
    }

    /// Returns a clone whose check reports private fields instead of refusing them.
    #[must_use]
    pub fn splitting_records(&self) -> Self {
        self.with_policy(Policy {
            splits_records: true,
            ..self.checks.policy
        })
    }

    /// Returns a clone that checks operations which have arrived before `time`. All its checks
    /// share one read of the spaces, which begins after that time.
    #[must_use]
    pub(crate) fn checking_as_of(&self, time: Instant) -> Self {
        // The caller of such a client has had its operations inspected, so the cache is enough.
        if self.checks.policy.skips_lookups {
            return self.clone();
        }
        self.with_policy(Policy {
            as_of: Some(time),
            ..self.checks.policy
        })
    }

    /// Makes the next check read the spaces again.
    pub fn expire_spaces(&self) {
        self.shared.guard.expire_spaces();
    }

    /// Checks an operation whose values have yet to be sealed and salted. Returns the forgettable
    /// spaces for which it has plain values, sorted by prefix.
    pub async fn inspect(&self, operation: &Bytes) -> Result<Vec<ForgettableSpace>, ClientError> {
        Ok(self.inspect_fully(operation).await?.forgettable)
    }

    /// Like [`Client::inspect`], but also returns the spaces with private fields.
    pub(crate) async fn inspect_fully(&self, operation: &Bytes) -> Result<Inspected, ClientError> {
        self.checks.inspect_as(operation, true).await
    }

    /// Like [`Client::inspect`], for an operation that will not be sealed any more.
    pub(crate) async fn inspect_sealed(
        &self,
        operation: &Bytes,
    ) -> Result<Vec<ForgettableSpace>, ClientError> {
        let inspected = self
            .checks
            .inspect_as(operation, self.checks.policy.skips_lookups);
        Ok(inspected.await?.forgettable)
    }
}

impl Checks {
    #[crate::compiled_once]
    async fn inspect_as(
        &self,
        operation: &Bytes,
        will_be_sealed: bool,
    ) -> Result<Inspected, ClientError> {
        let check = self.conditions(will_be_sealed);
        self.shared
            .require_protection(operation, check.asked_at)
            .await?;
        if self.shared.passes_at_once(operation, &check) {
            return Ok(Inspected::default());
        }

        let shared = Arc::clone(&self.shared);
        let operation = operation.clone();
        // Erasing its type keeps the futures of callers within the compiler's recursion limit.
        let mut checked: BoxFuture<'static, _> = Box::pin(async move {
            if shared.needs_survey() && shared.needs_spaces(&operation, &check) {
                shared.read_ahead().await?;
            } else {
                shared.refresh_height().await?;
            }
            let inspected = shared.inspect(&operation, check).await?;
            if !inspected.forgettable.is_empty() {
                let needed = || Protection::ErasableValues;
                shared.require(needed, check.asked_at).await?;
            }
            Ok(inspected)
        });

        match (&mut checked).now_or_never() {
            Some(result) => result,
            None => tokio::spawn(checked)
                .await
                .unwrap_or(Err(ClientError::Closed)),
        }
    }

    fn conditions(&self, will_be_sealed: bool) -> Check {
        let as_of = self.policy.as_of;
        Check {
            will_be_sealed,
            will_be_split: self.policy.splits_records,
            asked_at: as_of.unwrap_or_else(Instant::now),
            expired_at: as_of.or_else(|| *lock(&self.shared.guard.expired_at)),
        }
    }
}

impl Safeguard for Checks {
    fn begin_plain_write(&self, operation: &[u8]) -> Result<(), ClientError> {
        self.shared.refuse_private_values(operation)?;
        self.shared.guard.expire_spaces();
        Ok(())
    }

    fn check<'a>(&'a self, operation: &'a Bytes) -> Checking<'a> {
        Box::pin(async move {
            let shared = &self.shared;
            shared.refuse_unsealed(operation)?;
            if self.policy.skips_lookups {
                return shared.require_protection(operation, Instant::now()).await;
            }
            refuse_plain_values(&self.inspect_as(operation, false).await?.forgettable)
        })
    }

    fn begin_check(&self, operation: &[u8]) -> Result<Box<dyn QueuedCheck>, ClientError> {
        self.shared.refuse_unsealed(operation)?;
        Ok(Box::new(Queued {
            shared: Arc::clone(&self.shared),
            check: (!self.policy.skips_lookups).then(|| self.conditions(false)),
        }))
    }

    /// The ledger records a confidential compare-and-set as a transaction with a condition.
    fn reports_as(&self, proved: &Proved, result: &Outcome) -> bool {
        result.code == kv::Code::Mismatch as u16
            && proved.outcome.code == Code::Unmet as u16
            && private_key_with_value(&proved.transaction.operation).is_some()
    }
}

impl QueuedCheck for Queued {
    fn read_ahead(&self, operation: &[u8]) -> Option<Checking<'_>> {
        if !self.shared.needs_spaces(operation, self.check.as_ref()?) {
            return None;
        }
        Some(Box::pin(self.shared.read_ahead()))
    }

    fn finish<'a>(&'a self, operation: &'a [u8], asked_at: Instant) -> Checking<'a> {
        Box::pin(async move {
            let shared = &self.shared;
            shared.require_protection(operation, asked_at).await?;
            if let Some(check) = self.check
                && !shared.passes_at_once(operation, &check)
            {
                let inspected = shared.inspect(operation, check).await?;
                refuse_plain_values(&inspected.forgettable)?;
            }
            Ok(())
        })
    }
}

impl Shared {
    /// Returns whether `operation` passes without [`Shared::inspect`], which may have to wait.
    fn passes_at_once(&self, operation: &[u8], check: &Check) -> bool {
        if let Ok(mut state) = self.guard.state.try_lock()
            && let State {
                spaces: Some(spaces),
                creations,
                declared,
            } = &mut *state
        {
            return spaces.source.serves(check)
                && !creations.concerns(operation)
                && is_known_to_pass(operation, check, spaces, &declared.admission);
        }

        // A custom transport has no HTTP addresses, so it cannot look up spaces.
        self.known_members().transport.doors().is_empty() || !is_possible(self.rules.genesis())
    }

    /// Returns whether the check of `operation` is going to look at the list of spaces.
    fn needs_spaces(&self, operation: &[u8], check: &Check) -> bool {
        !self.passes_at_once(operation, check) && has_public_keys(operation)
    }

    /// Refreshes the height, and reads the first page of the spaces during the same round trip.
    async fn read_ahead(&self) -> Result<(), ClientError> {
        let mut height = pin!(self.refresh_height());
        let Ok(mut state) = self.guard.state.try_lock() else {
            return height.await;
        };

        tokio::select! {
            biased;
            () = self.until_not_empty() => {}
            refreshed = &mut height => return refreshed,
        }

        let mut answers = self.new_answers(state.spaces.as_ref());
        let mut source = self.new_answers(state.spaces.as_ref());
        source.is_not_empty = true;
        source.members = source.members.with_limit(answers.early_limit()).into();

        // If this read of the declarations fails, the check repeats it.
        let both = Box::pin(join(answers.read_early(), state.declared.read(source)));
        let ((), (page, _)) = try_join(height, both.map(Ok)).await?;
        if answers.adopt(page, self.known_height()) {
            state.spaces = Some(Spaces::new(answers));
        }
        Ok(())
    }

    /// Returns a source that has no answers yet, but knows which members have served `earlier`.
    fn new_answers(&self, earlier: Option<&Spaces<MemberAnswers>>) -> MemberAnswers {
        let members = match earlier {
            Some(earlier) => earlier.source.members.clone(),
            None => Members::new(
                self.known_members().transport.doors().to_vec(),
                self.options.limit,
            ),
        };
        MemberAnswers::new(members, &self.rules, self.known_height()).for_signing(&self.queries)
    }

    async fn run_checks(
        &self,
        operation: &[u8],
        check: Check,
        spaces: &mut Spaces<MemberAnswers>,
        creations: &mut Creations,
        declared: &mut Declared,
    ) -> Result<Inspected, AskError> {
        if !declared.is_recent() && has_public_values(operation) {
            // Looking up the empty key reads the first page of spaces in the same round trip.
            let source = self.new_answers(Some(spaces));
            let read = declared.read(source).map(Ok);
            let (_, read) = Box::pin(try_join(spaces.covering(&[]), read)).await?;
            read?;
        }

        loop {
            let checker = Checker {
                shared: self,
                check,
                spaces,
                creations,
                admission: &declared.admission,
            };
            match checker.operation(operation).await {
                Err(error)
                    if REVISABLE_CODES.into_iter().any(|code| error.has_code(code))
                        && (declared.predates(&check) || spaces.source.predates(&check)) =>
                {
                    *spaces = Spaces::new(self.new_answers(Some(spaces)));
                    declared.read(self.new_answers(Some(spaces))).await?;
                }
                checked => return checked,
            }
        }
    }

    #[crate::compiled_once]
    async fn inspect(&self, operation: &[u8], check: Check) -> Result<Inspected, ClientError> {
        let mut state = self.guard.state.lock().await;
        let State {
            spaces,
            creations,
            declared,
        } = &mut *state;
        let spaces = spaces.get_or_insert_with(|| Spaces::new(self.new_answers(None)));
        if !spaces.source.serves(&check) || creations.concerns(operation) {
            *spaces = Spaces::new(self.new_answers(Some(spaces)));
        }

        let checked = self
            .run_checks(operation, check, spaces, creations, declared)
            .await;

        let limit = self.options.limit;
        match checked {
            Ok(inspected) => Ok(inspected),
            Err(error) if error.is_not_current() => {
                let what = "no quorum of members confirmed the settings of the spaces, so nothing \
                            was sent. Check that a quorum is running, and list all members";
                Err(match spaces.source.complaint().await {
                    Some(complaint) => timed_out(limit, format!("{what}; {complaint}")),
                    None => timed_out(limit, what),
                })
            }
            Err(error) => Err(error.into_client_error(limit)),
        }
    }
}

fn has_public_values(operation: &[u8]) -> bool {
    plain_keys(operation).iter().any(|key| !is_private(key))
}

fn refuse_plain_values(spaces: &[ForgettableSpace]) -> Result<(), ClientError> {
    let Some(space) = spaces.first() else {
        return Ok(());
    };
    Err(invalid(format!(
        "the transaction has a plain value for the forgettable space {}, so nothing was sent; \
             write the value through Client::entries",
        quoted(&space.prefix)
    )))
}

fn quoted(key: &[u8]) -> String {
    format!("'{}'", printable(&String::from_utf8_lossy(key)))
}
