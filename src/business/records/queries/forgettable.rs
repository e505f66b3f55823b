//! Registers the forgettable spaces as the erasable values that members and offline tools manage.

use consortium_application::Reader;
use consortium_application::forgettable::{self, Forgettable, ProposedValue, Written};
use consortium_crypto::Digest;

use super::wanted::{Prefixes, StandIns, erasures, forgettable_space, has_released, is_released};
use super::{catalog, envelopes, written};

/// The forgettable spaces of `records`, as a member sees them.
struct ForgettableSpaces;

inventory::submit!(forgettable::Registration(&ForgettableSpaces));

impl Forgettable for ForgettableSpaces {
    fn prefixes(&self, state: &dyn Reader) -> Box<dyn forgettable::Prefixes> {
        Box::new(Prefixes::of(state))
    }

    fn stand_ins<'a>(
        &self,
        state: &'a dyn Reader,
        key: &'a [u8],
    ) -> Option<Box<dyn forgettable::StandIns + 'a>> {
        Some(Box::new(StandIns::of(state, key)?))
    }

    fn is_erasable(&self, state: &dyn Reader, key: &[u8]) -> bool {
        forgettable_space(state, key).is_some()
    }

    fn erasures(&self, state: &dyn Reader, key: &[u8]) -> u64 {
        erasures(state, key)
    }

    fn written(&self, operation: &[u8]) -> Vec<Written> {
        written::written(operation)
    }

    fn is_unsealed(&self, state: &dyn Reader, key: &[u8], salt: &[u8; 32], value: &[u8]) -> bool {
        envelopes::is_unsealed(state, key, salt, value)
    }

    fn is_released(&self, state: &dyn Reader, key: &[u8]) -> bool {
        is_released(state, key)
    }

    fn has_released(&self, state: &dyn Reader) -> bool {
        has_released(state)
    }

    fn admits_proposals(&self, state: &dyn Reader) -> bool {
        catalog::confidential_spaces(state).next().is_some()
    }

    fn is_proposed(&self, state: &dyn Reader, key: &[u8], digest: &Digest) -> bool {
        envelopes::is_proposed(state, key, digest)
    }

    fn proposed(&self, state: &dyn Reader, from: &[u8]) -> Vec<ProposedValue> {
        envelopes::proposed(state, from)
    }
}
