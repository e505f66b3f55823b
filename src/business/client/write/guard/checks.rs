//! The rules that an operation must satisfy before it is signed. `docs/use/safeguards.md` explains
//! them to users.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Problem, ProblemCode};
use consortium_application::kv;
use consortium_confidential::Names;
use consortium_records::unstable::{Admission, Placement};
use consortium_records::wanted::plain_keys;
use consortium_records::{Condition, Operation, Transaction, Update, digest_in};
use tokio::time::Instant;

use super::declarations;
use super::source::MemberAnswers;
use super::spaces::{Space, Spaces};
use super::{Check, Inspected, quoted};
use crate::private_prefix::{has_older_data, is_private};
use crate::{AskError, ForgettableSpace, Shared};

/// How long a client expects a space that it has asked for. Evicting the keys under a prefix can
/// take many blocks, and no query shows that it is in progress.
const CREATION_AGE: Duration = Duration::from_secs(600);
/// The number of expected spaces above which the oldest is no longer expected.
const CREATIONS_MAX: usize = 256;
/// The number of hex digits that the ledger stores in place of a hidden name.
const TAG_DIGITS: usize = 64;
/// The prefixes of the keys that programs make to tell the ledger something, such as a title or a
/// count of erasures.
const MARKERS: [&str; 5] = ["_by/", "_size/", "_tables/", "_title/", "_update/"];

/// The forgettable spaces that this client has asked for, but has not seen yet, newest first.
#[derive(Default)]
pub(super) struct Creations(VecDeque<(Bytes, Instant)>);

impl Creations {
    /// Returns whether `operation` has a plain value for one of the spaces.
    pub(super) fn concerns(&mut self, operation: &[u8]) -> bool {
        while let Some((_, asked_at)) = self.0.back()
            && asked_at.elapsed() > CREATION_AGE
        {
            self.0.pop_back();
        }

        !self.0.is_empty() && plain_keys(operation).iter().any(|key| self.covers(key))
    }

    fn covers(&self, key: &[u8]) -> bool {
        self.0.iter().any(|(prefix, _)| key.starts_with(prefix))
    }

    fn remove(&mut self, key: &[u8]) {
        self.0.retain(|(prefix, _)| !key.starts_with(prefix));
    }
}

/// Returns the prefix of the forgettable space that `operation` creates, in whichever way.
pub fn new_forgettable_space(operation: &Operation) -> Option<&Bytes> {
    if let Operation::CreateSpace(prefix, rules) | Operation::ClaimSpace(prefix, rules) = operation
    {
        rules.is_forgettable.then_some(prefix)
    } else if let Operation::CreateSpaceWith(new) = operation {
        new.rules.is_forgettable.then_some(&new.prefix)
    } else {
        None
    }
}

/// A key of an operation, with the value that it is set to or compared with.
type Step<'a> = (&'a [u8], Option<&'a [u8]>);

pub(super) fn steps<'a>(operation: &'a [u8], outline: Option<&'a Transaction>) -> Vec<Step<'a>> {
    if let Some(all) = outline {
        let conditions = all
            .conditions
            .iter()
            .map(|(key, condition)| match condition {
                Condition::Value(value) => (&key[..], Some(&value[..])),
                Condition::Absent | Condition::Version(_) | _ => (&key[..], None),
            });
        let changes = all
            .changes
            .iter()
            .map(|(key, value)| (&key[..], value.as_deref()));
        return conditions.chain(changes).collect();
    }

    match kv::Operation::from_bytes(operation) {
        Ok(kv::Operation::Put { key, value }) => vec![(key, Some(value))],
        Ok(kv::Operation::CompareAndSet { key, old, new }) => {
            let values = old.into_iter().chain([new]);
            values.map(|value| (key, Some(value))).collect()
        }
        Ok(kv::Operation::Get { key } | kv::Operation::Delete { key }) => vec![(key, None)],
        Ok(kv::Operation::Raw { .. }) | Err(_) => Vec::new(),
    }
}

/// Returns the values that the sets of `update` expect, which its outline leaves out.
fn expectations(update: &Update) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    for set in update.sets.iter().filter(|set| set.expected != "{}") {
        let expected = Some(set.expected.as_bytes());
        steps.extend(set.keys.iter().map(|key| (&key[..], expected)));
    }
    steps
}

/// Returns whether `operation` writes, deletes or compares a key outside `_private/`.
pub(super) fn has_public_keys(operation: &[u8]) -> bool {
    let decoded = Operation::from_bytes(operation).ok();
    let outline = decoded.as_ref().and_then(Operation::outline);
    let steps = steps(operation, outline.as_deref());
    steps.iter().any(|(key, _)| !is_private(key))
}

fn is_marker(key: &[u8]) -> bool {
    MARKERS
        .iter()
        .any(|start| key.starts_with(start.as_bytes()))
}

/// Returns whether `operation` is a write that earlier checks show to pass, without any warning.
pub(super) fn is_known_to_pass(
    operation: &[u8],
    check: &Check,
    spaces: &Spaces<MemberAnswers>,
    admission: &Admission,
) -> bool {
    let decoded = Operation::from_bytes(operation).ok();
    if !matches!(
        decoded,
        None | Some(Operation::Transact(_) | Operation::Update(_))
    ) {
        return false;
    }

    let outline = decoded.as_ref().and_then(Operation::outline);
    let passes = |(key, value): Step<'_>| {
        if is_private(key) {
            return check.will_be_sealed;
        }
        let Some(value) = value else {
            return spaces.known_around(key).is_some()
                || spaces.are_all_ordinary()
                || is_marker(key);
        };

        if declarations::will_be_completed(admission, key, check) {
            return false;
        }

        // The list is searched for protected spaces only on a scratch pad.
        let placement = match spaces.known_around(key) {
            Some(space) if !space.is_protected() => Placement::InSpace,
            None if spaces.are_all_ordinary() => Placement::OnScratchPad,
            Some(_) | None => return false,
        };
        declarations::check(admission, key, value, placement).is_ok()
    };

    let update = decoded.as_ref().and_then(Operation::update);
    let mut all = steps(operation, outline.as_deref());
    all.extend(update.into_iter().flat_map(expectations));
    all.into_iter().all(passes)
}

/// Checks one operation.
pub(super) struct Checker<'a> {
    pub(super) shared: &'a Shared,
    pub(super) check: Check,
    pub(super) spaces: &'a mut Spaces<MemberAnswers>,
    pub(super) creations: &'a mut Creations,
    pub(super) admission: &'a Admission,
}

impl Checker<'_> {
    /// Fails if `operation` must not be signed, and otherwise returns the spaces whose values the
    /// caller must still transform.
    pub(super) async fn operation(mut self, operation: &[u8]) -> Result<Inspected, AskError> {
        let decoded = Operation::from_bytes(operation).ok();
        // An acceptance repeats keys that its proposal has already published.
        let is_published = matches!(
            decoded,
            Some(Operation::Accept(..) | Operation::AcceptUpdate(..))
        );
        let outline = decoded.as_ref().and_then(Operation::outline);
        let update = decoded.as_ref().and_then(Operation::update);
        let mut forgettable = BTreeMap::new();
        let mut with_private_fields = BTreeSet::new();
        let mut has_derived_fields = false;
        let mut named = Vec::new();

        let mut all = steps(operation, outline.as_deref());
        all.extend(update.into_iter().flat_map(expectations));
        for (key, value) in all {
            if is_private(key) {
                // A value there is an envelope by now, or will be sealed together with its key.
                if value.is_none() && !self.check.will_be_sealed && !is_published {
                    let space = self.spaces.covering(key).await?;
                    self.private_key(key, space.as_ref()).await?;
                }
                continue;
            }
            let Some(value) = value else {
                if !is_published && !is_marker(key) {
                    named.push(key);
                }
                continue;
            };
            if digest_in(value).is_some() {
                continue;
            }

            let space = self.spaces.covering(key).await?;
            if space.is_none() && self.creations.covers(key) {
                return Err(not_created(key));
            }
            if !is_published {
                self.value(key, value, space.as_ref()).await?;
            }
            let Some(space) = space else {
                continue;
            };

            self.creations.remove(key);
            if space.is_forgettable {
                forgettable.insert(space.prefix, space.is_once);
            } else if space.has_private_fields && self.check.will_be_split && !is_published {
                with_private_fields.insert(space.prefix);
            }
            has_derived_fields |= declarations::will_be_completed(self.admission, key, &self.check);
        }

        // The refusal of a value comes first, because it explains more.
        for key in named {
            self.public_key(key).await?;
        }
        if let Some(decoded) = &decoded {
            Box::pin(self.space_operation(decoded)).await?;
            let members = &self.spaces.source.members;
            Box::pin(self.shared.warn_of_rules(members, decoded)).await;
        }

        let space = |(prefix, is_once)| ForgettableSpace { prefix, is_once };
        Ok(Inspected {
            forgettable: forgettable.into_iter().map(space).collect(),
            with_private_fields,
            has_derived_fields: has_derived_fields && !is_published,
        })
    }

    /// Fails unless the plain `value` may be signed for `key`, which lies in `space`.
    async fn value(
        &mut self,
        key: &[u8],
        value: &[u8],
        space: Option<&Space>,
    ) -> Result<(), AskError> {
        if let Some(space) = space.filter(|space| space.has_private_fields) {
            // The planner checks the fields of a record that it is going to split.
            if self.check.will_be_split {
                return Ok(());
            }
            if !declarations::has_private_fields(self.admission, key) {
                return Err(unknown_fields(space));
            }
        }

        // A narrow token sees no ordinary space, and so leaves those to the members.
        let placement = if space.is_some() || self.spaces.is_scoped() {
            Placement::InSpace
        } else if self.shared.guard.is_scratch_pad
            && self.admission.in_effect().is_none()
            && !self.spaces.has_protected().await?
        {
            Placement::OnScratchPad
        } else {
            Placement::Outside
        };
        declarations::check(self.admission, key, value, placement)
    }

    /// Checks the operations that name a key or a prefix outside a transaction.
    async fn space_operation(&mut self, operation: &Operation) -> Result<(), AskError> {
        if let Some(prefix) = new_forgettable_space(operation) {
            let creations = &mut self.creations.0;
            creations.push_front((prefix.clone(), Instant::now()));
            creations.truncate(CREATIONS_MAX);
        } else if let Operation::RemoveSpace(prefix) = operation {
            self.creations.remove(prefix);
        }

        if let Operation::Forget(key) = operation
            && !is_private(key)
        {
            return self.public_key(key).await;
        }
        if operation.transaction().is_some() || operation.update().is_some() {
            return Ok(());
        }
        let Some(key) = operation.keys().pop().filter(|key| is_private(key)) else {
            return Ok(());
        };

        let space = self.spaces.covering(&key).await?;
        if matches!(operation, Operation::Forget(_)) {
            if !space.as_ref().is_some_and(|space| space.is_forgettable) {
                let what = format!("{} is not in a forgettable space", quoted(&key));
                let help = "the values of this space cannot be erased, but you can delete the key";
                return Err(refusal(ProblemCode::NoSpace, &what, help));
            }
            self.private_key(&key, space.as_ref()).await?;
        } else if space.as_ref().is_some_and(|space| space.prefix != key) {
            self.private_key(&key, space.as_ref()).await?;
        }

        Ok(())
    }

    /// Fails if a key without a value may be a hidden name whose `_private/` is mistyped. That is
    /// so if it is in no space and has no entry, on a ledger with confidential spaces.
    async fn public_key(&mut self, key: &[u8]) -> Result<(), AskError> {
        let spaces = &mut *self.spaces;
        if spaces.covering(key).await?.is_some()
            || spaces.is_scoped()
            || !spaces.has_confidential().await?
        {
            return Ok(());
        }

        match spaces.source.is_stored(key).await {
            Ok(false) => {
                let what = format!("{} lies in no space, and has no entry", quoted(key));
                let help = "correct the key, which would otherwise stay in a block";
                Err(refusal(ProblemCode::HiddenName, &what, help))
            }
            Err(error) if !error.has_code(ProblemCode::Closed) => Err(error),
            Ok(true) | Err(_) => Ok(()),
        }
    }

    /// Fails if a key under `_private/` may end with a hidden name.
    async fn private_key(&mut self, key: &[u8], space: Option<&Space>) -> Result<(), AskError> {
        let (may_be_hidden, name) = match space {
            Some(space) => (
                self.spaces.source.names(space).await? == Some(Names::Hidden),
                &key[space.prefix.len()..],
            ),
            // The prefix is mistyped, or its space has been removed.
            None => (
                !has_older_data(&self.shared.rules),
                &key[key.len().saturating_sub(TAG_DIGITS)..],
            ),
        };

        let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if !may_be_hidden || name.len() == TAG_DIGITS && name.iter().all(is_digit) {
            return Ok(());
        }

        let what = format!("{} may contain a hidden name", quoted(key));
        let help = "name a space by its exact prefix. In a program, pass keys through a Keyring";
        Err(refusal(ProblemCode::HiddenName, &what, help))
    }
}

fn unknown_fields(space: &Space) -> AskError {
    let what = format!(
        "the space {} has private fields, and this client cannot tell which ones are public",
        quoted(&space.prefix)
    );
    let help = "write whole records through Client::entries, and \
                with a token that may read the whole ledger";
    refusal(ProblemCode::PrivateField, &what, help)
}

fn not_created(key: &[u8]) -> AskError {
    let what = format!(
        "the forgettable space for {} does not exist yet",
        quoted(key)
    );
    let help = "wait until the space is listed. If its creation failed, write with a new client";
    refusal(ProblemCode::NoSpace, &what, help)
}

fn refusal(code: ProblemCode, what: &str, help: &'static str) -> AskError {
    let message = format!("{what}, so nothing was sent");
    AskError::Problem(Problem::new(422, code, message, help))
}
