//! Checks the construction against RFC 9180, the vectors that all clients share, and random damage.

use std::sync::LazyLock;

use hpke::kem::X25519HkdfSha256 as X25519;
use hpke::{Deserializable, Kem, OpModeR};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng, TryCryptoRng, TryRng};
use serde_json::Value;

use super::*;

static VECTORS: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../../tests/golden/confidential.json")).unwrap()
});

fn bytes(value: &Value) -> Vec<u8> {
    hex::decode(value.as_str().unwrap()).unwrap()
}

fn array(value: &Value) -> [u8; 32] {
    bytes(value).try_into().unwrap()
}

fn each(value: &Value) -> &[Value] {
    value.as_array().filter(|all| !all.is_empty()).unwrap()
}

fn reader() -> [u8; 32] {
    array(&VECTORS["reader"])
}

fn signer() -> [u8; 32] {
    array(&VECTORS["signer"])
}

fn secret() -> ReadingSecret {
    ReadingSecret::derive(&array(&VECTORS["seed"]), 0)
}

/// Returns each space of the vectors, with the keys from its grant.
fn spaces() -> impl Iterator<Item = (&'static Value, EpochKeys)> {
    each(&VECTORS["spaces"]).iter().map(|it| {
        let names = Names::from_byte(it["names"].as_u64().unwrap() as u8).unwrap();
        let space = Space::new(
            array(&it["origin"]),
            &bytes(&it["prefix"]),
            names,
            array(&it["id"]),
        );
        let epoch = Epoch::new(it["epoch"].as_u64().unwrap() as u32, array(&it["check"]));
        let keys = secret().open_grant(&space.unwrap(), epoch, &reader(), &bytes(&it["grant"]));
        (it, keys.unwrap())
    })
}

/// Supplies the randomness with which a vector's grant was made.
struct Fixed([u8; 32]);

impl TryRng for Fixed {
    type Error = !;

    fn try_next_u32(&mut self) -> Result<u32, !> {
        panic!("HPKE asks only for bytes")
    }

    fn try_next_u64(&mut self) -> Result<u64, !> {
        panic!("HPKE asks only for bytes")
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), !> {
        out.copy_from_slice(&self.0);
        Ok(())
    }
}

impl TryCryptoRng for Fixed {}

#[test]
fn the_library_opens_the_vector_of_rfc_9180_appendix_a_1_1() {
    let [material, encapsulated, ciphertext] = [
        "6db9df30aa07dd42ee5e8181afdb977e538f5e1fec8a06223f33f7013e525037",
        "37fda3567bdbd628e88668c3c8d7e97d1d1253b6d4ea6d44c150f741f1bf4431",
        "f938558b5d72f1a23810b4be2ab4f84331acc02fc97babc53a52ae8218a355a9\
         6d8770ac83d07bea87e13c512a",
    ]
    .map(|digits| hex::decode(digits).unwrap());
    let opened = hpke::single_shot_open::<hpke::aead::AesGcm128, hpke::kdf::HkdfSha256, X25519>(
        &OpModeR::Base,
        &X25519::derive_keypair(&material).0,
        &Deserializable::from_bytes(&encapsulated).unwrap(),
        b"Ode on a Grecian Urn",
        &ciphertext,
        b"Count-0",
    );
    assert_eq!(opened.unwrap(), b"Beauty is truth, truth beauty");
}

#[test]
fn reading_keys_match_the_vectors() {
    for (generation, encoded) in (0..).zip(each(&VECTORS["reading_keys"])) {
        let key = ReadingSecret::derive(&array(&VECTORS["seed"]), generation).public();
        assert_eq!(
            (key.to_bytes().to_vec(), key.generation()),
            (bytes(encoded), generation)
        );
        assert_eq!(ReadingKey::from_bytes(&bytes(encoded)), Ok(key));
    }
    for encoded in each(&VECTORS["invalid_reading_keys"]) {
        assert_eq!(
            ReadingKey::from_bytes(&bytes(encoded)),
            Err(Error::ReadingKey),
            "{encoded}"
        );
    }
}

#[test]
fn a_grant_opens_only_for_its_reader_and_with_the_right_secrets() {
    for (vector, keys) in spaces() {
        let rng = &mut Fixed(array(&vector["grant_randomness"]));
        let grant = keys.grant(&reader(), &secret().public(), rng);
        assert_eq!(grant.to_vec(), bytes(&vector["grant"]));
        let error = |space: &Space, reader, grant: &[u8]| {
            secret()
                .open_grant(space, keys.epoch(), &reader, grant)
                .unwrap_err()
        };
        let space = keys.space();
        assert_eq!(error(space, signer(), &grant), Error::GrantUnreadable);
        assert_eq!(error(space, reader(), &grant[1..]), Error::GrantUnreadable);
        assert_eq!(
            error(space, reader(), &[0; GRANT_BYTES]),
            Error::GrantUnreadable
        );
        for grant in each(&vector["mismatched_grants"]) {
            assert_eq!(error(space, reader(), &bytes(grant)), Error::GrantMismatch);
        }
        let mut others = [space.clone(), space.clone(), space.clone()];
        others[0].origin[0] ^= 1;
        others[1].prefix.push(b'x');
        others[2].names = Names::from_byte(3 - space.names as u8).unwrap();
        for other in others {
            assert_eq!(error(&other, reader(), &grant), Error::GrantMismatch);
        }
    }
}

#[test]
fn envelopes_and_disclosures_match_the_vectors() {
    for (vector, keys) in spaces() {
        for it in each(&vector["envelopes"]) {
            let [key, value, nonce, stored_key, envelope, name] =
                ["key", "value", "nonce", "stored_key", "envelope", "name"]
                    .map(|name| bytes(&it[name]));
            let sealed = keys.seal(&key, &signer(), &value, &nonce).unwrap();
            assert_eq!(
                (&sealed.stored_key, &sealed.envelope),
                (&stored_key, &envelope)
            );
            let opened = keys.open(&stored_key, &signer(), &envelope).unwrap();
            assert_eq!((&opened.key, &opened.value), (&key, &value));
            let name_secret = it["name_secret"]
                .is_string()
                .then(|| array(&it["name_secret"]));
            let claim = Disclosure::new(array(&it["opening"]), name_secret, name, value);
            assert_eq!(
                keys.disclose(&stored_key, &signer(), &envelope).unwrap(),
                claim
            );
            assert_eq!(claim.verify(&stored_key, &signer(), &envelope), Ok(key));

            let mut false_claims = [(); 4].map(|()| claim.clone());
            false_claims[0].value.push(0);
            false_claims[1].name = b"18".to_vec();
            false_claims[2].opening[0] ^= 1;
            false_claims[3].name_secret = Some([0; 32]);
            for claim in false_claims {
                assert_eq!(
                    claim.verify(&stored_key, &signer(), &envelope),
                    Err(Error::Disclosure)
                );
            }
        }
    }
}

#[test]
fn the_envelopes_of_a_dishonest_writer_do_not_open() {
    for (vector, keys) in spaces() {
        for it in each(&vector["invalid_envelopes"]) {
            let opened = keys.open(
                &bytes(&it["stored_key"]),
                &signer(),
                &bytes(&it["envelope"]),
            );
            assert_eq!(opened, Err(Error::EnvelopeUnreadable), "{}", it["why"]);
        }
        assert_eq!(
            keys.open(&keys.space().prefix, &signer(), b"price 120"),
            Err(Error::NotEnvelope)
        );
    }
}

#[test]
fn a_hidden_name_opens_only_directly_after_the_prefix() {
    let (_, keys) = spaces()
        .find(|it| it.1.space.names == Names::Hidden)
        .unwrap();
    let mut dishonest = keys.clone();
    dishonest.space.prefix.extend(b"deeper/");
    let sealed = dishonest.seal(&dishonest.space.prefix, &signer(), b"price 120", b"");
    let sealed = sealed.unwrap();
    assert_eq!(
        keys.open(&sealed.stored_key, &signer(), &sealed.envelope),
        Err(Error::EnvelopeUnreadable)
    );
}

#[test]
fn a_tag_has_only_lower_case_hex_digits() {
    for byte in 0..=u8::MAX {
        let key = [&b"_private/a/"[..], &[b'0'; 40], &[byte], &[b'f'; 23]].concat();
        assert_eq!(
            Space::has_stored_form(b"_private/a/", Names::Hidden, &key),
            b"0123456789abcdef".contains(&byte)
        );
    }
}

#[test]
fn padding_matches_the_vectors() {
    let (_, keys) = spaces().next().unwrap();
    let seal = |length| keys.seal(&keys.space().prefix, &signer(), &vec![0; length], b"");
    for size in each(&VECTORS["sizes"]) {
        let sealed = seal(size["value"].as_u64().unwrap() as usize).unwrap();
        assert_eq!(sealed.envelope.len(), size["envelope"]);
        assert!(
            keys.open(&sealed.stored_key, &signer(), &sealed.envelope)
                .is_ok()
        );
    }
    assert_eq!(seal(CONTENT_BYTES_MAX + 1), Err(Error::TooLong));
}

#[test]
fn a_repeated_nonce_does_not_repeat_a_salt() {
    let (_, keys) = spaces().next().unwrap();
    let seal = |value| {
        keys.seal(&keys.space().prefix, &signer(), value, b"id")
            .unwrap()
            .envelope
    };
    assert_eq!(seal(b"price 120"), seal(b"price 120"));
    assert_ne!(seal(b"price 120")[5..37], seal(b"price 121")[5..37]);
}

#[test]
fn a_new_epoch_keeps_the_names_and_needs_a_new_grant() {
    let rng = &mut ChaCha8Rng::seed_from_u64(1);
    assert_eq!(
        EpochKeys::create([0; 32], b"alice/", Names::Hidden, rng).unwrap_err(),
        Error::Prefix
    );
    let first = EpochKeys::create([0; 32], b"_private/alice/", Names::Hidden, rng).unwrap();
    assert_eq!(first.stored_key(b"_private/bob/17"), Err(Error::Key));
    let (second, key) = (
        first.epoch_after(first.epoch().number, rng).unwrap(),
        b"_private/alice/17",
    );
    let Sealed {
        stored_key,
        envelope,
    } = second.seal(key, &signer(), b"price 120", b"").unwrap();
    assert_eq!(first.stored_key(key).unwrap(), stored_key);
    assert_eq!(
        first.open(&stored_key, &signer(), &envelope),
        Err(Error::OtherEpoch { epoch: 2 })
    );
    let grant = second.grant(&reader(), &secret().public(), rng);
    let granted = secret()
        .open_grant(first.space(), second.epoch(), &reader(), &grant)
        .unwrap();
    assert_eq!(
        granted
            .open(&stored_key, &signer(), &envelope)
            .unwrap()
            .value,
        b"price 120"
    );
}

#[test]
fn an_envelope_opens_only_unchanged_at_its_own_key_and_for_its_own_signer() {
    for (_, keys) in spaces() {
        for seed in 0..300 {
            let rng = &mut ChaCha8Rng::seed_from_u64(seed);
            let mut random =
                |most| Vec::from_iter((0..rng.random_range(0..most)).map(|_| rng.random::<u8>()));
            let (key, value) = (
                [keys.space().prefix.clone(), random(70)].concat(),
                random(200),
            );
            let mut signer = signer();
            let Sealed {
                mut stored_key,
                mut envelope,
            } = keys.seal(&key, &signer, &value, &random(9)).unwrap();
            let opened = keys.open(&stored_key, &signer, &envelope).unwrap();
            assert_eq!((opened.key, opened.value), (key, value), "seed {seed}");
            let length = rng.random_range(0..envelope.len());
            assert!(
                keys.open(&stored_key, &signer, &envelope[..length])
                    .is_err(),
                "seed {seed}"
            );
            let parts: [&mut [u8]; 3] = [&mut envelope, &mut stored_key, &mut signer];
            let part = &mut *parts[seed as usize % 3];
            part[rng.random_range(0..part.len())] ^= 1 << rng.random_range(0..8);
            assert!(
                keys.open(&stored_key, &signer, &envelope).is_err(),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn debug_output_shows_no_secret() {
    let (_, keys) = spaces().next().unwrap();
    let space = keys.space();
    let epoch = keys.epoch();
    assert_eq!(
        format!("{keys:?}"),
        format!("EpochKeys {{ space: {space:?}, epoch: {epoch:?}, .. }}")
    );

    let public = secret().public();
    assert_eq!(
        format!("{:?}", secret()),
        format!("ReadingSecret {{ public: {public:?}, .. }}")
    );

    let sealed = keys.seal(&space.prefix, &signer(), b"120", b"").unwrap();
    let opened = keys.open(&sealed.stored_key, &signer(), &sealed.envelope);
    assert_eq!(format!("{:?}", opened.unwrap()), "Opened { .. }");

    let disclosure = keys.disclose(&sealed.stored_key, &signer(), &sealed.envelope);
    assert_eq!(format!("{:?}", disclosure.unwrap()), "Disclosure { .. }");
}

/// Returns an envelope that commits to `value` at `key`, as a writer who ignores all limits would.
fn committed(opening: &[u8; 32], key: &[u8], value: &[u8]) -> Vec<u8> {
    let names = [Names::Visible as u8];
    let epoch = 1u32.to_le_bytes();
    let salt = [7; 32];
    let fields: [&[u8]; 7] = [&names, &epoch, &salt, key, &signer(), b"", value];
    let commitment = crate::mac::mac(opening, "commit", &fields);

    let mut envelope = [&names[..], &epoch, &salt, &commitment].concat();
    envelope.resize(crate::envelope::envelope_bytes(b"", value), 0);
    envelope
}

#[test]
fn a_disclosure_is_rejected_beyond_the_limits_for_keys_and_values() {
    let opening = [1; 32];
    let content_bytes_max = 128 * 1024 - 2 * 64 - 6;
    for (key_bytes, value_bytes, is_valid) in [
        (1024, content_bytes_max, true),
        (1025, 1, false),
        (20, content_bytes_max + 1, false),
    ] {
        let mut key = PRIVATE.as_bytes().to_vec();
        key.resize(key_bytes, b'k');
        let value = vec![0; value_bytes];
        let envelope = committed(&opening, &key, &value);

        let claim = Disclosure::new(opening, None, Vec::new(), value);
        let verdict = claim.verify(&key, &signer(), &envelope);
        let expected = if is_valid {
            Ok(key)
        } else {
            Err(Error::Disclosure)
        };
        assert_eq!(verdict, expected, "{key_bytes} and {value_bytes} bytes");
    }
}

#[test]
fn an_envelope_whose_body_is_empty_or_not_padded_has_no_header() {
    let envelope = committed(&[1; 32], b"_private/a", b"value");
    assert!(Header::read(&envelope).is_ok());

    for missing_bytes in [1, 64] {
        let shorter = &envelope[..envelope.len() - missing_bytes];
        assert_eq!(Header::read(shorter), Err(Error::NotEnvelope));
    }
}
