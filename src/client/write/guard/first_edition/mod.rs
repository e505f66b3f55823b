//! Guesses whether a value is a secret with a mistyped key, on a ledger without declarations.
//!
//! Such a ledger takes a plain value under any key. A rulebook of edition 2 makes these checks of
//! values unnecessary, because whatever it does not declare is refused.

pub(super) mod near_miss;
pub(super) mod salted_prefixes;

use bytes::Bytes;
use consortium_application::records::{Operation, raw_fields};
use consortium_confidential::PRIVATE;

use self::near_miss::{
    Match, NEAR_MISS_CODE, Slip, as_private, known_matches, looks_private, matches,
};
use super::checks::{Checker, refusal, steps};
use super::quoted;
use super::spaces::Space;
use crate::AskError;
use crate::private_prefix::is_private;

/// The value of a step.
#[derive(Clone, Copy)]
pub(super) struct Written<'a> {
    pub(super) value: &'a [u8],
    /// Whether it may have only the fields that change.
    pub(super) is_update: bool,
}

impl Checker<'_> {
    /// Fails if `key`, which lies in `own`, nearly matches a space that protects its values.
    pub(super) async fn near_miss(
        &mut self,
        key: &[u8],
        own: Option<&Space>,
        written: Option<Written<'_>>,
    ) -> Result<(), AskError> {
        if self.check.allows_near_misses || own.is_some() && is_private(key) {
            return Ok(());
        }

        // Any member could create the space `/_private/` to collect mistyped secrets. Other keys
        // that have a space get at most a warning, which is not worth further requests.
        let all = match own {
            Some(own) if !looks_private(key) => {
                if own.is_forgettable {
                    return Ok(());
                }
                known_matches(self.spaces, key).await?
            }
            Some(_) | None => matches(self.spaces, key).await?,
        };

        for found in all {
            // The names of two spaces can begin alike, as `orders/` and `orders_eu/` do.
            if found.slip != Slip::Spelling && own.is_some() {
                continue;
            }

            let space = &found.space;
            let is_confidential = self.spaces.source.names(space).await?.is_some();
            let kind = if is_confidential {
                "confidential"
            } else if space.is_forgettable {
                "forgettable"
            } else if space.has_private_fields {
                "partly private"
            } else {
                continue;
            };

            let near = format!("nearly matches the {kind} space {}", quoted(&space.prefix));
            let typed = &key[..found.typed_bytes];
            let is_excused = if is_confidential {
                false
            } else if own.is_some() {
                true
            } else {
                // Any member can put an entry under the mistyped prefix, so that excuses no record.
                self.is_in_use(key, &found).await? && !self.is_record_of(space, written).await?
            };
            if is_excused {
                let typed = quoted(typed);
                let risk = if space.has_private_fields {
                    "are public"
                } else {
                    "cannot be erased"
                };
                let warning = format!("{typed} {near}, but values under {typed} {risk}");
                self.shared.warn(&warning);
                continue;
            }
            return Err(mistyped(key, &near, &found.corrected(key)));
        }

        // The rest of the key may be mistyped too, and a narrow token sees no confidential space.
        if (self.spaces.is_scoped() || self.spaces.continues(PRIVATE.as_bytes()))
            && let Some(meant) = as_private(key)
        {
            return Err(mistyped(key, "nearly matches '_private/'", &meant));
        }

        Ok(())
    }

    /// Returns whether `written` looks like a record of `space` with a field that is not public.
    async fn is_record_of(
        &mut self,
        space: &Space,
        written: Option<Written<'_>>,
    ) -> Result<bool, AskError> {
        let Some(Written { value, is_update }) = written else {
            return Ok(false);
        };
        if !space.has_private_fields {
            return Ok(false);
        }
        let Some(fields) = raw_fields(value) else {
            return Ok(false);
        };
        let Some(public) = self.spaces.source.public_fields(&space.prefix).await? else {
            return Ok(true);
        };

        // An update often names nothing but the private field.
        let has_public = fields.iter().any(|(name, _)| public.has(name));
        Ok((has_public || is_update) && !public.admits(value))
    }

    /// Returns whether the owner of the space could not have taken the prefix as typed. It
    /// must not be able to block that prefix with a look-alike either.
    async fn is_in_use(&mut self, key: &[u8], found: &Match) -> Result<bool, AskError> {
        let ledger = &mut self.spaces.source;
        let typed = &key[..found.typed_bytes];
        // One stray key, such as `invoices13`, must not excuse others.
        if found.slip == Slip::MissingSlash && !typed.ends_with(b"/") {
            return Ok(false);
        }

        let is_slash = |byte: &u8| *byte == b'/';
        let name = key.split(is_slash).next().unwrap_or_default();
        let is_foreign = found.space.prefix.split(is_slash).next() != Some(name);

        Ok(ledger.has_entries(typed).await?
            || ledger.has_spaces(typed).await?
            || is_foreign && ledger.is_member(name).await?)
    }

    /// Fails unless `operation` has only public fields for the space at `prefix`.
    pub(super) async fn private_fields(
        &mut self,
        prefix: &Bytes,
        operation: &[u8],
    ) -> Result<(), AskError> {
        let public = self.spaces.source.public_fields(prefix).await?;
        let admits = |json: &[u8]| public.as_ref().is_some_and(|public| public.admits(json));

        let decoded = Operation::from_bytes(operation).ok();
        let update = decoded.as_ref().and_then(Operation::update);
        let ordinary = match update {
            Some(update) => Some(&update.transaction),
            None => decoded.as_ref().and_then(Operation::transaction),
        };

        let mut values = steps(operation, ordinary).into_iter();
        let mut sets = update.iter().flat_map(|update| &update.sets);
        let is_public = values
            .all(|(key, value)| !key.starts_with(prefix) || value.is_none_or(admits))
            && sets.all(|set| {
                !set.keys.iter().any(|key| key.starts_with(prefix))
                    || admits(set.fields.as_bytes()) && admits(set.expected.as_bytes())
            });
        if is_public {
            return Ok(());
        }

        let what = format!(
            "the space {} has private fields, and a value for it is not a JSON object with only \
             public ones",
            quoted(prefix)
        );
        let help = "write whole records through Client::entries with the feature `confidential`, \
                    and with a token that may read the whole ledger";
        Err(refusal("private_field", &what, help))
    }
}

fn mistyped(key: &[u8], near: &str, meant: &[u8]) -> AskError {
    let what = format!(
        "the key {} {near} (did you mean {}?)",
        quoted(key),
        quoted(meant)
    );
    let help = "correct the key, or use Client::allowing_near_misses if you mean it";
    refusal(NEAR_MISS_CODE, &what, help)
}
