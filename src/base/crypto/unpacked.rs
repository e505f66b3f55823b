//! Faster signature verification for keys that sign often, such as those of the committee.
//!
//! Each key gets a table of precomputed multiples (the fixed-base method of Brickell, Gordon,
//! McCurley and Wilson, 1992), so verification needs only point additions. The result must equal
//! that of [`super::Verifier::ed25519`] (ZIP-215) for every input. The code is not constant-time,
//! because it handles no secrets.

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use curve25519_dalek::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek::edwards::{CompressedEdwardsY, EdwardsPoint};
use curve25519_dalek::scalar::Scalar;
use sha2::{Digest as _, Sha512};

use super::{Check, PublicKey};

/// The maximum number of keys with a table. Each table takes 640 KiB.
const KEYS_MAX: usize = 32;
/// The number of base-256 digits in a scalar.
const DIGITS: usize = 32;
/// The largest magnitude of a signed digit.
const DIGIT_MAX: usize = 128;

static BASE: LazyLock<Multiples> = LazyLock::new(|| Multiples::of(ED25519_BASEPOINT_POINT));

/// Precomputed tables for a set of Ed25519 keys. A table is built on the key's first use, which
/// costs about as much as twenty verifications.
#[derive(Debug, Default)]
pub struct UnpackedKeys(BTreeMap<PublicKey, OnceLock<Option<Multiples>>>);

impl UnpackedKeys {
    /// Creates a set from the first 32 of `keys`.
    pub fn new(keys: impl IntoIterator<Item = PublicKey>) -> Self {
        let keys = keys.into_iter().take(KEYS_MAX);
        Self(keys.map(|key| (key, OnceLock::new())).collect())
    }

    /// Returns whether the signature is valid, or `None` if its key is not in the set.
    pub fn verdict(&self, check: &Check) -> Option<bool> {
        let unpack = || point(check.key.as_bytes()).map(|key| Multiples::of(-key));
        let minus_key = self.0.get(&check.key)?.get_or_init(unpack);

        let rest = minus_key.as_ref().and_then(|table| residual(table, check));
        Some(rest.is_some_and(|rest| rest.is_small_order()))
    }
}

/// Computes sB − kA − R, which has small order if and only if the signature is valid. Returns
/// `None` if R is not a curve point or s is not reduced.
fn residual(minus_key: &Multiples, check: &Check) -> Option<EdwardsPoint> {
    let signature = &check.signature.0;
    let r = signature.first_chunk()?;
    let s = signature.last_chunk()?;
    let s = Option::from(Scalar::from_canonical_bytes(*s))?;

    let challenge = Sha512::new()
        .chain_update(r)
        .chain_update(check.key.as_bytes())
        .chain_update(check.statement.as_slice());
    let k = Scalar::from_bytes_mod_order_wide(&challenge.finalize().into());

    Some(minus_key.add_to(BASE.add_to(-point(r)?, &s), &k))
}

fn point(bytes: &[u8; 32]) -> Option<EdwardsPoint> {
    CompressedEdwardsY(*bytes).decompress()
}

/// The multiples d · 256^i · P of a point P, for each position i and each digit d from 1 to 128.
#[derive(Debug)]
struct Multiples(Vec<EdwardsPoint>);

impl Multiples {
    fn of(mut unit: EdwardsPoint) -> Self {
        let mut table = Vec::with_capacity(DIGITS * DIGIT_MAX);
        for _ in 0..DIGITS {
            let mut multiple = EdwardsPoint::default();
            for _ in 0..DIGIT_MAX {
                multiple += unit;
                table.push(multiple);
            }
            unit = multiple + multiple;
        }
        Self(table)
    }

    /// Returns `sum` + `scalar` · P.
    fn add_to(&self, sum: EdwardsPoint, scalar: &Scalar) -> EdwardsPoint {
        let mut carry = 0;
        // Load all terms before adding any, so that their cache misses overlap.
        let terms: [_; DIGITS] = std::array::from_fn(|place| {
            let digit = i16::from(scalar.as_bytes()[place]) + carry;
            carry = i16::from(digit > DIGIT_MAX as i16);
            let digit = digit - 256 * carry;
            let at = usize::from(digit.unsigned_abs()).saturating_sub(1);
            (digit, self.0[place * DIGIT_MAX + at])
        });
        assert_eq!(
            carry, 0,
            "a reduced scalar must fit in 253 bits and leave no carry"
        );

        terms.iter().fold(sum, |sum, (digit, term)| match digit {
            ..0 => sum - term,
            0 => sum,
            1.. => sum + term,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_multiplies_by_every_digit_at_every_place() {
        let scalars = (0..=u8::MAX).map(|byte| {
            let mut bytes = [byte; 32];
            bytes[31] &= 0x0f;
            Scalar::from_bytes_mod_order(bytes)
        });
        for scalar in scalars.chain([-Scalar::ONE]) {
            let product = BASE.add_to(EdwardsPoint::default(), &scalar);
            assert_eq!(product, EdwardsPoint::mul_base(&scalar), "{scalar:?}");
        }
    }
}
