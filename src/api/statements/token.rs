//! Reads the tokens that callers present, which any JWT library (RFC 7519) may have written.
//!
//! Only our own programs write the other statements, so those have one exact form. A token may have
//! further header parameters and claims, which are ignored unless they ask for a restriction. A
//! signer who adds `scope` expects a weaker token, and must not get one with all of the key's
//! rights.
//!
//! Invariants:
//! - No other kind of statement passes for a token, because each names its own `typ`. Tested by
//!   `a_token_is_accepted_or_its_refusal_names_the_field`.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use consortium_blocks::{json, time};
use consortium_crypto::{Digest, PublicKey};
use serde_json::{Map, Value};

use super::{KeyToken, Statement, TOKEN_SECONDS_MAX, Unverified};

/// The names of our algorithm in RFC 8037 and in RFC 9864.
const ALGORITHMS: [&str; 2] = ["EdDSA", "Ed25519"];

/// The claims with which standards, common identity services and our own options limit what a token
/// may do or who may use it. We enforce none of them.
const RESTRICTIONS: [&str; 10] = [
    "scope",
    "scopes",
    "scp",
    "authorization_details",
    "permissions",
    "roles",
    "cnf",
    "may",
    "reads",
    "writes",
];

/// How early a token is accepted. Signers often set `nbf` to the time on their own clock, which is
/// never exactly ours.
const NBF_LEEWAY: Duration = Duration::from_secs(2);

type Fields = Map<String, Value>;

/// The reason why a token is not accepted. Its text continues a sentence that starts with "the
/// token", and names the header parameter or claim at fault.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TokenError(String);

impl<'a> Unverified<'a, KeyToken> {
    /// Decodes a token from any JWT library, and checks everything except its signature. `member`
    /// is our identity key, and `now` is the time since 1970.
    ///
    /// # Errors
    ///
    /// Fails unless `text` is a token for this ledger and member that is valid now.
    pub fn parse_token(
        text: &'a str,
        chain: &Digest,
        member: &PublicKey,
        now: Duration,
    ) -> Result<Self, TokenError> {
        if text.len() > KeyToken::BYTES_MAX {
            let limit = KeyToken::BYTES_MAX;
            return Err(TokenError(format!("is longer than {limit} bytes")));
        }
        let not_compact = || malformed("it must have three parts that are separated by dots");
        let (signed, signature) = text.rsplit_once('.').ok_or_else(not_compact)?;
        let (header, claims) = signed.split_once('.').ok_or_else(not_compact)?;

        let header = decode(header, "header")?;
        check_header(&header)?;

        let claims = decode(claims, "payload")?;
        let issuer = parsed(claims.get("iss"))
            .ok_or_else(|| malformed("the claim `iss` must be the signer's public key in hex"))?;
        check_recipient(&claims, chain, member)?;
        check_restrictions(&claims)?;
        let exp = check_times(&claims, now)?;

        Ok(Self {
            issuer,
            claims: KeyToken::new(*member, exp),
            signed,
            signature,
        })
    }
}

fn malformed(reason: &str) -> TokenError {
    TokenError(format!("is malformed: {reason}"))
}

fn decode(part: &str, name: &str) -> Result<Fields, TokenError> {
    let Ok(bytes) = BASE64.decode(part) else {
        let reason = format!("its {name} is not base64url without padding");
        return Err(malformed(&reason));
    };

    match json::parse(&bytes) {
        Ok(Value::Object(fields)) => Ok(fields),
        Ok(_) => Err(malformed(&format!("its {name} is not a JSON object"))),
        Err(error) => Err(malformed(&format!("its {name} is invalid JSON: {error}"))),
    }
}

fn parsed<T: std::str::FromStr>(value: Option<&Value>) -> Option<T> {
    value?.as_str()?.parse().ok()
}

fn check_header(header: &Fields) -> Result<(), TokenError> {
    let algorithm = header.get("alg").and_then(Value::as_str);
    if !algorithm.is_some_and(|name| ALGORITHMS.contains(&name)) {
        return Err(malformed(
            "the header parameter `alg` must be EdDSA or Ed25519",
        ));
    }

    if header.contains_key("crit") {
        let reason = "has the header parameter `crit`, but no extension is supported";
        return Err(TokenError(reason.into()));
    }

    // `typ` is a media type, so its case does not matter, and its first part is optional.
    if let Some(kind) = header.get("typ") {
        let kind = kind.as_str().unwrap_or_default().to_ascii_lowercase();
        let kind = kind.strip_prefix("application/").unwrap_or(&kind);
        if kind != "jwt" && kind != KeyToken::TYPE {
            let own = KeyToken::TYPE;
            let reason = format!("the header parameter `typ` must be {own} or JWT, or be absent");
            return Err(malformed(&reason));
        }
    }
    Ok(())
}

fn check_recipient(claims: &Fields, chain: &Digest, member: &PublicKey) -> Result<(), TokenError> {
    let named: Digest = parsed(claims.get("chain"))
        .ok_or_else(|| malformed("the claim `chain` must be the ledger's chain id in hex"))?;
    if named != *chain {
        let reason = "was signed for another ledger, according to its claim `chain`";
        return Err(TokenError(reason.into()));
    }

    let audiences = match claims.get("aud") {
        Some(Value::Array(list)) => list.as_slice(),
        Some(one) => std::slice::from_ref(one),
        None => return Err(malformed("the claim `aud` is missing")),
    };
    let is_member = |audience| parsed::<PublicKey>(Some(audience)) == Some(*member);
    if !audiences.iter().any(is_member) {
        let reason = "was signed for another member: its claim `aud` must contain this member's \
                      identity key in hex";
        return Err(TokenError(reason.into()));
    }
    Ok(())
}

fn check_restrictions(claims: &Fields) -> Result<(), TokenError> {
    match RESTRICTIONS.iter().find(|name| claims.contains_key(**name)) {
        Some(name) => Err(TokenError(format!(
            "has the claim `{name}`, which is not enforced, because a token has all the rights of \
             its key; remove the claim, or sign with a key that has fewer rights"
        ))),
        None => Ok(()),
    }
}

/// Returns the second in which the token expires.
fn check_times(claims: &Fields, now: Duration) -> Result<u64, TokenError> {
    let seconds = |name: &str| {
        let reason = || format!("the claim `{name}` must be a number of seconds since 1970");
        let number = claims.get(name).and_then(Value::as_f64);
        number.ok_or_else(|| malformed(&reason()))
    };
    let shown = |seconds: u64| time::write(seconds * 1_000_000).replace(".000000Z", "Z");

    // The cast drops a fraction, so a token never lasts longer than its signer has said.
    let exp = seconds("exp")? as u64;
    if exp > now.as_secs() + TOKEN_SECONDS_MAX {
        let reason = "is valid for more than 12 hours, according to its claim `exp`";
        return Err(TokenError(reason.into()));
    }
    if exp <= now.as_secs() {
        let end = shown(exp);
        return Err(TokenError(format!(
            "expired at {end}, according to its claim `exp`"
        )));
    }

    if claims.contains_key("nbf") && seconds("nbf")? > (now + NBF_LEEWAY).as_secs_f64() {
        let clock = shown(now.as_secs());
        return Err(TokenError(format!(
            "is not valid yet, according to its claim `nbf`: this member's clock shows {clock}"
        )));
    }
    Ok(exp)
}

#[cfg(test)]
mod tests {
    use consortium_crypto::SecretKey;
    use serde_json::json;

    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn member() -> PublicKey {
        SecretKey::from_seed([1; 32]).public()
    }

    fn parse(text: &str) -> Result<Unverified<'_, KeyToken>, TokenError> {
        Unverified::parse_token(text, &Digest::ZERO, &member(), Duration::from_secs(NOW))
    }

    /// Returns a valid token without a signature, in which the header parameter or claim `name` is
    /// set to `value`, or is removed if that is null.
    fn token_with(name: &str, value: &Value) -> String {
        let mut parts = [
            json!({"alg": "EdDSA", "typ": "JWT"}),
            json!({"iss": member(), "chain": Digest::ZERO, "aud": member(), "exp": NOW + 60}),
        ];
        let is_claim = !["alg", "typ", "kid", "crit"].contains(&name);
        let fields = parts[usize::from(is_claim)].as_object_mut().unwrap();
        fields.insert(name.into(), value.clone());
        fields.retain(|_, value| !value.is_null());

        let [header, claims] = parts.map(|part| BASE64.encode(part.to_string()));
        format!("{header}.{claims}.")
    }

    #[test]
    fn a_token_is_accepted_or_its_refusal_names_the_field() {
        let other = SecretKey::from_seed([2; 32]).public();
        for (name, value) in [
            ("alg", json!("Ed25519")),
            ("typ", Value::Null),
            ("typ", json!("application/Consortium-Token+JWT")),
            ("kid", json!("billing")),
            ("aud", json!(["https://gateway.example", other, member()])),
            ("exp", json!(NOW as f64 + 60.9)),
            ("nbf", json!(NOW as f64 + 0.5)),
            ("iat", json!(NOW + 5)),
            ("sub", json!("billing")),
            ("trace", json!({"id": "a".repeat(2_000)})),
        ] {
            let claims = parse(&token_with(name, &value)).map(|token| token.claims);
            assert_eq!(claims, Ok(KeyToken::new(member(), NOW + 60)), "{name}");
        }

        for (name, value) in [
            ("alg", json!("none")),
            ("alg", Value::Null),
            ("typ", json!("consortium-grant+jwt")),
            ("typ", json!(1)),
            ("crit", json!(["other"])),
            ("iss", json!("billing")),
            ("chain", Value::Null),
            ("chain", json!(other)),
            ("aud", Value::Null),
            ("aud", json!([])),
            ("aud", json!(other)),
            ("exp", Value::Null),
            ("exp", json!(NOW)),
            ("exp", json!(-1)),
            ("exp", json!(1e300)),
            ("exp", json!(NOW + TOKEN_SECONDS_MAX + 1)),
            ("nbf", json!(NOW + 3)),
            ("nbf", json!("tomorrow")),
            ("scope", json!("read")),
            ("cnf", json!({})),
        ] {
            let error = parse(&token_with(name, &value)).unwrap_err().to_string();
            assert!(error.contains(&format!("`{name}`")), "{value}: {error}");
        }
    }

    #[test]
    fn a_restriction_is_refused_even_with_our_own_type() {
        let header = BASE64.encode(r#"{"alg": "EdDSA", "typ": "consortium-token+jwt"}"#);
        for name in RESTRICTIONS {
            let token = token_with(name, &json!("read"));
            let (_, rest) = token.split_once('.').unwrap();
            assert!(parse(&format!("{header}.{rest}")).is_err(), "{name}");
        }
    }

    #[test]
    fn a_repeated_claim_is_refused() {
        let header = BASE64.encode(r#"{"alg": "EdDSA"}"#);
        let claims = BASE64.encode(r#"{"nbf": 9000000000, "nbf": 0}"#);
        let error = parse(&format!("{header}.{claims}.")).unwrap_err();
        assert!(error.0.contains("duplicate field `nbf`"), "{error}");
    }
}
