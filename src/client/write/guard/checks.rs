//! The rules that an operation must satisfy before it is signed. `docs/use/safeguards.md` explains
//! them to users, and the Python and JavaScript clients have the same ones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::Problem;
use consortium_application::kv;
use consortium_application::records::unstable::Admission;
use consortium_application::records::wanted::plain_keys;
use consortium_application::records::{Condition, Operation, Transaction, Update, digest_in};
use consortium_blocks::Feature;
use consortium_confidential::{Header, Names};
use tokio::time::Instant;

use super::declarations;
use super::first_edition::Written;
use super::first_edition::near_miss::looks_private;
use super::source::MemberAnswers;
use super::spaces::{Space, Spaces};
use super::{Check, Inspected, quoted};
use crate::private_prefix::is_private;
use crate::{AskError, ForgettableSpace, Shared};

/// How long a client expects a space that it has asked for. Evicting the keys under a prefix can
/// take many blocks, and no query shows that it is in progress.
const CREATION_AGE: Duration = Duration::from_secs(600);
/// The number of expected spaces above which the oldest is no longer expected.
const CREATIONS_MAX: usize = 256;
/// The number of hex digits that the ledger stores in place of a hidden name.
const TAG_DIGITS: usize = 64;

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

    let passes = |(key, value): Step<'_>| {
        if looks_private(key) {
            return is_private(key) && check.will_be_sealed && !spaces.source.has_older_data();
        }
        let Some(value) = value else {
            return true;
        };

        if declarations::will_be_completed(admission, key, check) {
            return false;
        }

        // In edition 1, a prefix can be known as public although it has no space.
        let has_space = admission.in_effect().is_some();
        spaces.is_public(key) && declarations::check(admission, key, value, has_space).is_ok()
    };

    let outline = decoded.as_ref().and_then(Operation::outline);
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
        let is_update = update.is_some();
        let has_declarations = self.admission.in_effect().is_some();
        let mut forgettable = BTreeMap::new();
        let mut with_private_fields = BTreeSet::new();
        let mut has_derived_fields = false;

        let mut all = steps(operation, outline.as_deref());
        all.extend(update.into_iter().flat_map(expectations));
        for (key, value) in all {
            let is_plain = value.is_some_and(|value| self.stays_plain(key, value));
            let names_key = !is_private(key) || !self.check.will_be_sealed && value.is_none();
            if !(is_plain || names_key && looks_private(key)) {
                continue;
            }

            let space = self.spaces.covering(key).await?;
            if !is_published {
                // The planner checks the fields of a record that it is going to split.
                let will_be_planned = self.check.will_be_split
                    && space.as_ref().is_some_and(|space| space.has_private_fields);
                if let Some(value) = value
                    && !will_be_planned
                {
                    declarations::check(self.admission, key, value, space.is_some())?;
                }

                // A key without a value can still be a hidden name with a mistyped prefix.
                if !has_declarations || value.is_none() {
                    let written = value.map(|value| Written { value, is_update });
                    self.near_miss(key, space.as_ref(), written).await?;
                }
                if names_key && is_private(key) {
                    self.private_key(key, space.as_ref()).await?;
                }
            }

            match space {
                Some(space) if is_plain => {
                    self.creations.remove(key);
                    has_derived_fields |=
                        declarations::will_be_completed(self.admission, key, &self.check);
                    if space.has_private_fields {
                        with_private_fields.insert(space.prefix);
                    } else if !space.is_forgettable {
                        self.spaces.note_public(&space.prefix);
                    } else if self.spaces.source.names(&space).await?.is_none() {
                        forgettable.insert(space.prefix, space.is_once);
                    }
                }
                None if is_plain && self.creations.covers(key) => return Err(not_created(key)),
                Some(_) | None => {}
            }
        }

        if is_published {
            with_private_fields.clear();
        }
        if !self.check.will_be_split {
            for prefix in std::mem::take(&mut with_private_fields) {
                // The declarations can be a second older than the space.
                if !declarations::has_private_fields(self.admission, &prefix) {
                    Box::pin(self.private_fields(&prefix, operation)).await?;
                }
            }
        }

        if let Some(decoded) = &decoded {
            Box::pin(self.space_operation(decoded)).await?;
            Box::pin(self.agreement(decoded)).await?;
            let members = &self.spaces.source.members;
            Box::pin(self.shared.warn_of_rules(members, decoded)).await;
        }

        let has_size_classes = !forgettable.is_empty() && self.has(Feature::SizeClasses).await?;
        let space = |(prefix, is_once)| ForgettableSpace {
            prefix,
            is_once,
            has_size_classes,
        };
        Ok(Inspected {
            forgettable: forgettable.into_iter().map(space).collect(),
            with_private_fields,
            has_derived_fields: has_derived_fields && !is_published,
        })
    }

    #[crate::compiled_once]
    pub(super) async fn has(&mut self, feature: Feature) -> Result<bool, AskError> {
        let known_format = &self.shared.guard.known_format;
        let format = feature.first_format();
        if known_format.load(Ordering::Relaxed) < format && self.spaces.source.has(feature).await? {
            known_format.fetch_max(format, Ordering::Relaxed);
        }
        Ok(known_format.load(Ordering::Relaxed) >= format)
    }

    fn stays_plain(&self, key: &[u8], value: &[u8]) -> bool {
        // Before format 3, a forgettable space can lie under `_private/`.
        let may_be_ordinary =
            || self.spaces.source.has_older_data() && Header::read(value).is_err();
        digest_in(value).is_none() && (!is_private(key) || may_be_ordinary())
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

        if operation.transaction().is_some() || operation.update().is_some() {
            return Ok(());
        }
        let Some(key) = operation.keys().pop().filter(|key| looks_private(key)) else {
            return Ok(());
        };

        let space = self.spaces.covering(&key).await?;
        if matches!(operation, Operation::Forget(_)) {
            self.near_miss(&key, space.as_ref(), None).await?;
            if is_private(&key) && !space.as_ref().is_some_and(|space| space.is_forgettable) {
                let what = format!("{} is not in a forgettable space", quoted(&key));
                let help = "the values of this space cannot be erased, but you can delete the key";
                return Err(refusal("no_space", &what, help));
            }
            if is_private(&key) {
                self.private_key(&key, space.as_ref()).await?;
            }
        } else if space.as_ref().is_none_or(|space| space.prefix != key) {
            let is_new = matches!(
                operation,
                Operation::CreateSpace(..)
                    | Operation::CreateSpaceWith(_)
                    | Operation::ClaimSpace(..)
            );
            if !is_new {
                self.near_miss(&key, space.as_ref(), None).await?;
            }
            if space.is_some() {
                self.private_key(&key, space.as_ref()).await?;
            }
        }

        Ok(())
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
                !self.spaces.source.has_older_data(),
                &key[key.len().saturating_sub(TAG_DIGITS)..],
            ),
        };

        let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if !may_be_hidden || name.len() == TAG_DIGITS && name.iter().all(is_digit) {
            return Ok(());
        }

        let what = format!("{} may contain a hidden name", quoted(key));
        let help = "name a space by its exact prefix. In a program, pass keys through a Keyring";
        Err(refusal("hidden_name", &what, help))
    }
}

fn not_created(key: &[u8]) -> AskError {
    let what = format!(
        "the forgettable space for {} does not exist yet",
        quoted(key)
    );
    let help = "wait until the space is listed. If its creation failed, write with a new client";
    refusal("no_space", &what, help)
}

pub(super) fn refusal(code: &'static str, what: &str, help: &'static str) -> AskError {
    let message = format!("{what}, so nothing was sent");
    AskError::Problem(Problem::new(422, code, message, help))
}
