//! Keys that sign often, unpacked once into tables: a check then adds points and doubles none.
//!
//! Source: ZIP-215 for the rule; Brickell, Gordon, McCurley and Wilson (1992) for the tables.
//! In: the keys of a view, checks. Out: verdicts. Holds: a verdict is that of
//! [`super::Verifier::ed25519`] on every input; nothing here is secret, so time may vary.
//! Elsewhere: every other key (`verified`), who keeps the tables (`node`).

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use curve25519_dalek::constants::ED25519_BASEPOINT_POINT;
use curve25519_dalek::edwards::{CompressedEdwardsY, EdwardsPoint};
use curve25519_dalek::scalar::Scalar;
use sha2::{Digest as _, Sha512};

use super::{Check, PublicKey};

/// Keys that get a table, of 640 KiB each; further ones are checked without.
const KEYS_MAX: usize = 32;
/// Digits of a scalar to the base of 256.
const PLACES: usize = 32;
/// A digit is between this and its negative.
const DIGIT_MAX: usize = 128;

static BASE: LazyLock<Multiples> = LazyLock::new(|| Multiples::of(ED25519_BASEPOINT_POINT));

/// Tables of some ed25519 keys. Each is made when its key is first met, for the price of about
/// twenty checks; bytes that are no point have none.
#[derive(Debug, Default)]
pub struct UnpackedKeys(BTreeMap<PublicKey, OnceLock<Option<Multiples>>>);

impl UnpackedKeys {
    /// For the first 32 of `keys`.
    pub fn new(keys: impl IntoIterator<Item = PublicKey>) -> Self {
        let keys = keys.into_iter().take(KEYS_MAX);
        Self(keys.map(|key| (key, OnceLock::new())).collect())
    }

    /// Whether the signature holds; nothing where its key is not among these.
    pub fn verdict(&self, check: &Check) -> Option<bool> {
        let unpack = || point(check.key.as_bytes()).map(|key| Multiples::of(-key));
        let minus_key = self.0.get(&check.key)?.get_or_init(unpack);
        let rest = minus_key.as_ref().and_then(|table| rest(table, check));
        Some(rest.is_some_and(|rest| rest.is_small_order()))
    }
}

/// sB − kA − R, which the cofactor must take to nothing; none where R is no point or s is not
/// reduced.
fn rest(minus_key: &Multiples, check: &Check) -> Option<EdwardsPoint> {
    let signature = &check.signature.0;
    let (r, s) = (signature.first_chunk()?, signature.last_chunk()?);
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

/// A point times every positive digit at every place.
#[derive(Debug)]
struct Multiples(Vec<EdwardsPoint>);

impl Multiples {
    fn of(mut unit: EdwardsPoint) -> Self {
        let mut table = Vec::with_capacity(PLACES * DIGIT_MAX);
        for _ in 0..PLACES {
            let mut multiple = EdwardsPoint::default();
            for _ in 0..DIGIT_MAX {
                multiple += unit;
                table.push(multiple);
            }
            unit = multiple + multiple;
        }
        Self(table)
    }

    /// `sum` plus `scalar` times the point.
    fn add_to(&self, sum: EdwardsPoint, scalar: &Scalar) -> EdwardsPoint {
        let mut carry = 0;
        // All terms are fetched before the first is added, so that their cache misses overlap.
        let terms: [_; PLACES] = std::array::from_fn(|place| {
            let digit = i16::from(scalar.as_bytes()[place]) + carry;
            carry = i16::from(digit > DIGIT_MAX as i16);
            let digit = digit - 256 * carry;
            let at = usize::from(digit.unsigned_abs()).saturating_sub(1);
            (digit, self.0[place * DIGIT_MAX + at])
        });
        assert_eq!(carry, 0, "a reduced scalar has 253 bits");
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
