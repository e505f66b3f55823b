//! Ed25519 keys and signatures (RFC 8032).
//!
//! A secret key is never printed, and its memory is zeroed when it is dropped. The same types also
//! support a fast, insecure scheme for the simulator and tests, so that simulations do not spend
//! their time on signatures.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::{Zeroize, ZeroizeOnDrop};

use super::digest::hex_in;
use super::{Digest, Domain, ParseDigestError, SignBytes};

/// A 32-byte public key. Text formats encode it as hex.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PublicKey(pub Digest);

impl PublicKey {
    /// Returns the raw bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0.0
    }

    /// Returns whether someone can be the only holder of this Ed25519 key. That is not the case if
    /// the bytes are not a curve point, or if the point has small order, so that anyone can sign.
    pub fn can_be_held(&self) -> bool {
        let point = curve25519_dalek::edwards::CompressedEdwardsY(self.0.0).decompress();
        point.is_some_and(|point| !point.is_small_order())
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key {:?}", self.0)
    }
}

impl FromStr for PublicKey {
    type Err = ParseDigestError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        text.parse().map(Self)
    }
}

/// A 64-byte signature. Text formats encode it as hex.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Signature(pub [u8; 64]);

impl fmt::Debug for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sig {}", hex::encode(&self.0[..4]))
    }
}

impl Serialize for Signature {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(hex_in(&self.0, &mut [0; 128]))
        } else {
            let (low, high) = self.0.split_at(32);
            (half(low), half(high)).serialize(serializer)
        }
    }
}

fn half(bytes: &[u8]) -> [u8; 32] {
    bytes
        .try_into()
        .expect("a signature must split into two halves of 32 bytes")
}

impl<'de> Deserialize<'de> for Signature {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut bytes = [0; 64];
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            hex::decode_to_slice(&text, &mut bytes).map_err(serde::de::Error::custom)?;
        } else {
            let (low, high) = <(Digest, Digest)>::deserialize(deserializer)?;
            bytes[..32].copy_from_slice(&low.0);
            bytes[32..].copy_from_slice(&high.0);
        }
        Ok(Self(bytes))
    }
}

/// A secret key. It cannot be displayed or serialized, and its `Debug` output is redacted.
///
/// Clones share one heap allocation, which is zeroed when the last clone is dropped. Moving or
/// cloning a key therefore leaves no copy of the secret in memory.
#[derive(Clone)]
pub struct SecretKey(Arc<Secret>);

#[derive(Zeroize, ZeroizeOnDrop)]
struct Secret {
    seed: [u8; 32],
    /// The expanded signing key. It is cached because deriving it from the seed costs as much as
    /// signing. It is `None` for the simulator's insecure keys.
    expanded: Option<ed25519_zebra::SigningKey>,
    #[zeroize(skip)]
    public: PublicKey,
    /// The simulation's hash key, if this key uses the simulated scheme.
    #[zeroize(skip)]
    world: Option<Digest>,
}

impl SecretKey {
    /// Creates an Ed25519 key from a 32-byte seed, which should come from the operating system's
    /// random number generator.
    ///
    /// Pass the seed by reference to avoid leaving a copy on the stack.
    pub fn from_seed(seed: impl Borrow<[u8; 32]>) -> Self {
        let key = Self::expanded(seed.borrow());
        wipe_stack();
        key
    }

    #[inline(never)]
    fn expanded(seed: &[u8; 32]) -> Self {
        let expanded = ed25519_zebra::SigningKey::from_bytes(seed);
        let public = ed25519_zebra::VerificationKeyBytes::from(&expanded);
        Self(Arc::new(Secret {
            seed: *seed,
            expanded: Some(expanded),
            public: PublicKey(Digest(public.into())),
            world: None,
        }))
    }

    /// Creates an insecure key for simulations. Its signatures are keyed hashes, and `world` is the
    /// hash key.
    pub(crate) fn simulated(seed: [u8; 32], world: Digest) -> Self {
        Self(Arc::new(Secret {
            seed,
            expanded: None,
            public: PublicKey(Digest::of(Domain::Audit, &seed)),
            world: Some(world),
        }))
    }

    /// Returns the secret seed, which is needed to write the key file and to configure TLS.
    pub fn seed(&self) -> &[u8; 32] {
        &self.0.seed
    }

    /// Returns the corresponding public key.
    pub fn public(&self) -> PublicKey {
        self.0.public
    }

    /// Signs `statement`.
    pub fn sign(&self, statement: &SignBytes) -> Signature {
        let bytes = statement.as_slice();
        let secret = &*self.0;
        match (&secret.expanded, &secret.world) {
            (Some(key), _) => {
                let signature = sign_with(key, bytes);
                wipe_stack();
                signature
            }
            (None, world) => simulated_signature(&world.unwrap_or_default(), &secret.public, bytes),
        }
    }
}

#[inline(never)]
fn sign_with(key: &ed25519_zebra::SigningKey, bytes: &[u8]) -> Signature {
    Signature(key.sign(bytes).to_bytes())
}

/// An upper bound on the stack space that key expansion or signing uses.
const STACK_BYTES: usize = 16 << 10;

/// Zeroes the stack below the caller, where earlier computations may have left parts of a secret.
#[inline(never)]
pub(super) fn wipe_stack() {
    let mut room = [0_u128; STACK_BYTES / size_of::<u128>()];
    std::hint::black_box(&mut room).zeroize();
}

/// Keys are compared by their public keys.
impl PartialEq for SecretKey {
    fn eq(&self, other: &Self) -> bool {
        self.0.public == other.0.public
    }
}

impl Eq for SecretKey {}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("secret")
    }
}

/// Computes a signature of the simulated scheme. This fast keyed hash distinguishes keys and
/// statements, but is not cryptographically secure.
pub(super) fn simulated_signature(world: &Digest, key: &PublicKey, bytes: &[u8]) -> Signature {
    let mut state: [u64; 2] = [0x243f_6a88_85a3_08d3, bytes.len() as u64];
    let parts = [&world.0[..], key.as_bytes(), bytes];
    for chunk in parts.iter().flat_map(|part| part.chunks(8)) {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        let mixed = (state[0] ^ u64::from_le_bytes(word)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        state[0] = mixed.rotate_left(29);
        state[1] = (state[1] ^ mixed)
            .wrapping_mul(0xbf58_476d_1ce4_e5b9)
            .rotate_left(31);
    }

    let mut signature = [0; 64];
    for (place, word) in signature.as_chunks_mut().0.iter_mut().zip(state) {
        *place = word.to_le_bytes();
    }
    Signature(signature)
}
