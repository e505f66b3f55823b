//! The threshold scheme on the BLS12-381 curve, implemented with the `threshold_crypto` crate.
//!
//! It combines threshold BLS (Boldyreva, 2003), verifiable secret sharing (Feldman, 1987) and
//! hashed ElGamal encryption with a validity proof (Baek and Zheng, 2003). Points are compressed,
//! and field elements are 32 little-endian bytes.
//!
//! Invariants:
//! - A point in an encryption key, a dealing or an opening is accepted only if it is in the
//!   prime-order subgroup and is not the identity. Enforced by `point`.
//! - A dealing's proof covers all of its parts, so its ciphertexts cannot be reused in another
//!   dealing, and an opening reveals only one value. Tested by
//!   `no_part_of_a_dealing_is_part_of_another`.
//! - The types of `threshold_crypto` are not exposed outside this file. Enforced by `Share`.

use bytes::Bytes;
use serde_json::json;
use threshold_crypto as tc;
use threshold_crypto::ff::{PrimeField, PrimeFieldRepr};
use threshold_crypto::group::{CurveAffine, CurveProjective, EncodedPoint};
use threshold_crypto::pairing::Engine;
use threshold_crypto::pairing::bls12_381::{Bls12, Fr, FrRepr, G1, G1Affine, G2, G2Affine};
use threshold_crypto::poly::{Commitment, Poly};
use zeroize::Zeroize;

use super::super::keys::wipe_stack;
use super::super::{Digest, Domain, Hasher};
use super::{POINT_BYTES, Parts, Party, Receiver, SIGNATURE_BYTES, Terms, VALUE_BYTES};

/// One committee member's share of the committee's secret key.
pub struct Share(tc::SecretKeyShare);

impl std::fmt::Debug for Share {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("share")
    }
}

impl Share {
    /// Returns this committee member's signature share for `message`.
    pub fn sign(&self, message: &[u8]) -> Bytes {
        let signed = self.0.sign(message).to_bytes();
        wipe_stack();
        Bytes::copy_from_slice(&signed)
    }
}

/// Separates the uses of the hash function within this scheme.
#[derive(Clone, Copy)]
enum Purpose {
    /// Deriving the receiver's decryption key.
    Decrypt,
    /// Deriving the coefficients of the dealer's polynomial.
    Deal,
    /// Deriving the dealer's ephemeral encryption key.
    Encrypt,
    /// Deriving the one-time pad for a value.
    Pad,
    /// The proof of possession of a decryption key.
    Possession,
    /// The proof that binds the parts of a dealing together.
    Bind,
}

fn hasher(purpose: Purpose, context: &Digest) -> Hasher {
    let mut hasher = Hasher::new(Domain::Threshold);
    hasher.update(&[purpose as u8]);
    hasher.update(context.as_bytes());
    hasher
}

impl Party<'_> {
    /// Derives a uniform field element from this party's secret by rejection sampling of 255-bit
    /// values.
    fn element(&self, purpose: Purpose, number: usize) -> Fr {
        let mut tries = (0_u64..).map(|attempt| {
            let mut hasher = hasher(purpose, self.context);
            hasher.update(self.secret.seed());
            hasher.update(&(number as u64).to_le_bytes());
            hasher.update(&attempt.to_le_bytes());

            let mut bytes = hasher.finish().0;
            bytes[31] &= 0x7f;
            let element = element(&bytes);
            bytes.zeroize();
            element
        });

        // About nine in ten candidates are below the field's order.
        tries
            .find_map(|drawn| drawn)
            .expect("rejection sampling must eventually yield a field element")
    }
}

fn element(bytes: &[u8; VALUE_BYTES]) -> Option<Fr> {
    let mut repr = FrRepr::default();
    repr.read_le(&bytes[..]).ok()?;
    Fr::from_repr(repr).ok()
}

fn element_bytes(element: &Fr) -> [u8; VALUE_BYTES] {
    let mut bytes = [0; VALUE_BYTES];
    let written = element.into_repr().write_le(&mut bytes[..]);
    written.expect("a field element must fit in 32 bytes");
    bytes
}

/// Decodes a point, rejecting the identity and points outside the prime-order subgroup.
fn point<A: CurveAffine>(bytes: &[u8]) -> Option<A> {
    let mut encoded = A::Compressed::empty();
    if bytes.len() != A::Compressed::size() {
        return None;
    }

    encoded.as_mut().copy_from_slice(bytes);
    encoded
        .into_affine()
        .ok()
        .filter(|point: &A| !point.is_zero())
}

fn point_bytes<P: CurveProjective>(point: &P) -> Vec<u8> {
    point.into_affine().into_compressed().as_ref().to_vec()
}

/// Returns whether e(a, b) = e(c, d).
fn is_paired(a: impl Into<G1Affine>, b: G2, c: impl Into<G1Affine>, d: G2) -> bool {
    Bls12::pairing(a, b) == Bls12::pairing(c, d)
}

fn points(commitment: &[u8]) -> Option<Vec<G1Affine>> {
    commitment.chunks(POINT_BYTES).map(point).collect()
}

/// Evaluates the committed polynomial in the exponent, at the point for committee index `seat`.
fn evaluate(commitment: &[u8], seat: u16) -> Option<G1> {
    let points = points(commitment)?;

    // This is Horner's method. The index is shifted by one, because the value at zero is the
    // secret.
    let mut sum = G1::zero();
    for coefficient in points.iter().rev() {
        sum.mul_assign(u64::from(seat) + 1);
        sum.add_assign_mixed(coefficient);
    }
    Some(sum)
}

pub(super) fn sum(commitments: &[&[u8]]) -> Option<Bytes> {
    let (first, rest) = commitments.split_first()?;
    let mut sums: Vec<G1> = points(first)?
        .iter()
        .map(G1Affine::into_projective)
        .collect();

    for other in rest {
        for (sum, point) in sums.iter_mut().zip(points(other)?) {
            sum.add_assign_mixed(&point);
        }
    }

    let bytes: Vec<u8> = sums.iter().flat_map(point_bytes).collect();
    Some(bytes.into())
}

/// Hashes a committee index and its encryption key to a curve point. The proof of possession is
/// this point multiplied by the secret key.
fn possession(context: &Digest, seat: u16, key: &[u8]) -> G2 {
    let mut hasher = hasher(Purpose::Possession, context);
    hasher.update(&seat.to_le_bytes());
    hasher.update(key);
    tc::hash_g2(hasher.finish().0)
}

pub(super) fn key(party: &Party<'_>, seat: u16) -> Option<Bytes> {
    let secret = party.element(Purpose::Decrypt, 0);
    let mut bytes = point_bytes(&G1Affine::one().mul(secret));
    let mut proof = possession(party.context, seat, &bytes);
    proof.mul_assign(secret);
    wipe_stack();

    bytes.extend(point_bytes(&proof));
    Some(bytes.into())
}

pub(super) fn is_key(context: &Digest, seat: u16, key: &[u8], proof: &[u8]) -> bool {
    let Some(at) = point::<G1Affine>(key) else {
        return false;
    };
    let Some(proof) = point::<G2Affine>(proof) else {
        return false;
    };

    let held = possession(context, seat, key);
    is_paired(G1Affine::one(), proof.into_projective(), at, held)
}

/// Hashes a dealer's index and its dealing to a curve point. The dealing's proof is this point
/// multiplied by the ephemeral secret key.
fn dealing_point(context: &Digest, dealer: u16, parts: &Parts<'_>) -> G2 {
    let mut hasher = hasher(Purpose::Bind, context);
    hasher.update(&dealer.to_le_bytes());
    for part in [parts.commitment, parts.point, parts.values] {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    tc::hash_g2(hasher.finish().0)
}

/// Derives the one-time pad for `receiver` from the Diffie-Hellman secret `shared`.
fn pad(context: &Digest, dealer: u16, receiver: &Receiver, shared: &[u8]) -> Digest {
    let mut hasher = hasher(Purpose::Pad, context);
    hasher.update(&dealer.to_le_bytes());
    hasher.update(&receiver.seat.to_le_bytes());
    hasher.update(shared);
    hasher.finish()
}

/// Encrypts or decrypts a value by XOR with `pad`.
fn masked(value: &[u8], pad: &Digest) -> [u8; VALUE_BYTES] {
    let mut bytes = pad.0;
    for (byte, other) in bytes.iter_mut().zip(value) {
        *byte ^= other;
    }
    bytes
}

pub(super) fn deal(party: &Party<'_>, terms: &Terms<'_>, dealer: u16) -> Option<Bytes> {
    let numbers = 0..=terms.degree;
    let coefficients: Vec<Fr> = numbers
        .map(|number| party.element(Purpose::Deal, number))
        .collect();
    let in_group = |coefficient: &Fr| point_bytes(&G1Affine::one().mul(*coefficient));
    let commitment: Vec<u8> = coefficients.iter().flat_map(in_group).collect();
    let polynomial = Poly::from(coefficients); // `Poly` is zeroed on drop.

    let drawn = party.element(Purpose::Encrypt, 0);
    let mut values = Vec::new();
    for receiver in terms.receivers {
        let shared = point_bytes(&point::<G1Affine>(&receiver.key)?.mul(drawn));
        let mut bytes = element_bytes(&polynomial.evaluate(u64::from(receiver.seat) + 1));
        values.extend(masked(
            &bytes,
            &pad(terms.context, dealer, receiver, &shared),
        ));
        bytes.zeroize();
    }

    let at = point_bytes(&G1Affine::one().mul(drawn));
    let parts = Parts {
        commitment: &commitment,
        point: &at,
        proof: &[],
        values: &values,
    };
    let mut proof = dealing_point(terms.context, dealer, &parts);
    proof.mul_assign(drawn);
    wipe_stack();

    let dealing = [commitment, at, point_bytes(&proof), values].concat();
    Some(dealing.into())
}

pub(super) fn is_dealing(context: &Digest, dealer: u16, parts: &Parts<'_>) -> bool {
    let Some(at) = point::<G1Affine>(parts.point) else {
        return false;
    };
    let Some(proof) = point::<G2Affine>(parts.proof) else {
        return false;
    };

    points(parts.commitment).is_some()
        && is_paired(
            G1Affine::one(),
            proof.into_projective(),
            at,
            dealing_point(context, dealer, parts),
        )
}

/// Computes the Diffie-Hellman secret between this receiver and the dealer. To complain, the
/// receiver publishes this secret, so that anyone can decrypt the value.
fn shared_secret(party: &Party<'_>, parts: &Parts<'_>) -> Option<Vec<u8>> {
    let at = point::<G1Affine>(parts.point)?;
    Some(point_bytes(&at.mul(party.element(Purpose::Decrypt, 0))))
}

/// Decrypts a receiver's value with the Diffie-Hellman secret `shared`, and returns whether the
/// value contradicts the dealer's commitment.
fn is_wrong(
    terms: &Terms<'_>,
    dealer: u16,
    parts: &Parts<'_>,
    place: usize,
    shared: &[u8],
) -> bool {
    let receiver = &terms.receivers[place];
    let mut bytes = masked(
        parts.value(place),
        &pad(terms.context, dealer, receiver, shared),
    );
    let in_group = element(&bytes).map(|value| G1Affine::one().mul(value));
    bytes.zeroize();

    in_group.is_none() || in_group != evaluate(parts.commitment, receiver.seat)
}

pub(super) fn complaint(
    party: &Party<'_>,
    terms: &Terms<'_>,
    dealer: u16,
    parts: &Parts<'_>,
    place: usize,
) -> Option<Bytes> {
    let shared = shared_secret(party, parts)?;
    let wrong = is_wrong(terms, dealer, parts, place, &shared);
    wipe_stack();
    wrong.then(|| shared.into())
}

pub(super) fn convicts(
    terms: &Terms<'_>,
    dealer: u16,
    parts: &Parts<'_>,
    place: usize,
    opening: &[u8],
) -> bool {
    let Some(key) = point::<G1Affine>(&terms.receivers[place].key) else {
        return false;
    };
    let Some(proof) = point::<G2Affine>(parts.proof) else {
        return false;
    };
    let Some(shown) = point::<G1Affine>(opening) else {
        return false;
    };

    // The pairing shows that the opening is the true Diffie-Hellman secret. Without it, a receiver
    // could accuse an honest dealer by decrypting with any other point.
    let bound = dealing_point(terms.context, dealer, parts);
    is_paired(shown, bound, key, proof.into_projective())
        && is_wrong(terms, dealer, parts, place, opening)
}

pub(super) fn share<'d>(
    party: &Party<'_>,
    terms: &Terms<'_>,
    dealings: impl Iterator<Item = (u16, Parts<'d>)>,
    place: usize,
) -> Option<Share> {
    let mut sum = Poly::zero(); // `Poly` is zeroed on drop.
    for (dealer, parts) in dealings {
        let mut shared = shared_secret(party, &parts)?;
        let pad = pad(terms.context, dealer, &terms.receivers[place], &shared);
        let mut bytes = masked(parts.value(place), &pad);
        sum += Poly::constant(element(&bytes)?);
        bytes.zeroize();
        shared.zeroize();
    }

    let share = tc::SecretKeyShare::from_mut(&mut sum.evaluate(0_u64));
    wipe_stack();
    Some(Share(share))
}

/// Converts a public key to the library's type, which can only be built from bytes through serde.
fn public_keys(public: &[u8]) -> Option<tc::PublicKeySet> {
    if public.is_empty() {
        return None;
    }

    let coefficients: Vec<&[u8]> = public.chunks(POINT_BYTES).collect();
    let commitment: Result<Commitment, _> =
        serde_json::from_value(json!({ "coeff": coefficients }));
    Some(tc::PublicKeySet::from(commitment.ok()?))
}

pub(super) fn combine(
    public: &[u8],
    shares: &[(u16, Bytes)],
    message: &[u8],
) -> Result<Bytes, Vec<u16>> {
    let keys = public_keys(public).ok_or_else(Vec::new)?;
    let need = keys.threshold() + 1;

    let mut good = Vec::new();
    let mut bad = Vec::new();
    for (seat, bytes) in shares {
        let bytes = <[u8; SIGNATURE_BYTES]>::try_from(&bytes[..]).ok();
        match bytes.and_then(|bytes| tc::SignatureShare::from_bytes(bytes).ok()) {
            Some(share) => good.push((*seat, share)),
            None => bad.push(*seat),
        }
    }

    if good.len() < need {
        return Err(bad);
    }

    // Usually all shares are valid, so verify the combined signature first and the individual
    // shares only if that fails.
    if let Some(signature) = joined(&keys, &good[..need], message) {
        return Ok(signature);
    }

    good.retain(|(seat, share)| {
        let key = keys.public_key_share(u64::from(*seat));
        let is_valid = key.verify(share, message);
        if !is_valid {
            bad.push(*seat);
        }
        is_valid
    });
    if good.len() < need {
        return Err(bad);
    }

    joined(&keys, &good[..need], message).ok_or(bad)
}

fn joined(
    keys: &tc::PublicKeySet,
    shares: &[(u16, tc::SignatureShare)],
    message: &[u8],
) -> Option<Bytes> {
    let by_seat = shares.iter().map(|(seat, share)| (u64::from(*seat), share));
    let whole = keys.combine_signatures(by_seat).ok()?;
    let is_valid = keys.public_key().verify(&whole, message);
    is_valid.then(|| Bytes::copy_from_slice(&whole.to_bytes()))
}

pub(super) fn is_signed(public: &[u8], signature: &[u8], message: &[u8]) -> bool {
    // The first coefficient of the commitment is the committee's public key.
    let key = public.first_chunk::<POINT_BYTES>();
    let Some(key) = key.and_then(|bytes| tc::PublicKey::from_bytes(*bytes).ok()) else {
        return false;
    };

    let signature = <[u8; SIGNATURE_BYTES]>::try_from(signature).ok();
    let signature = signature.and_then(|bytes| tc::Signature::from_bytes(bytes).ok());
    signature.is_some_and(|signature| key.verify(&signature, message))
}
