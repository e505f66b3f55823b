//! Verifies the JSON Web Tokens that the provider signs, without any I/O.
//!
//! The library provides the public keys, but its types for tokens are not used. They reject a token
//! if any standard claim has an unusual type, such as a list in `email`, and they cannot represent
//! a logout token. The rules are those of OpenID Connect Core 1.0, section 3.1.3.7, and of OpenID
//! Connect Back-Channel Logout 1.0, section 2.6.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use openidconnect::core::CoreJwsSigningAlgorithm;
use openidconnect::{JsonWebKey, JsonWebKeyId, ProviderMetadataWithLogout};
use ring::hmac;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// How far the provider's clock may be ahead of the desk's.
const CLOCK_SKEW_S: u64 = 300;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Invalid {
    #[error("its token is malformed, or has another type than expected")]
    Format,
    // Neither the library nor ring implements the curve P-521.
    #[error(
        "it signs tokens with ES512, which the desk cannot verify. Set the provider to use \
         another algorithm for this client, such as RS256 or ES256"
    )]
    Es512,
    #[error("its token is not signed with a key and an algorithm that it has published")]
    Signature,
    #[error("its token was issued to another client")]
    Client,
    #[error("its token has expired or is not valid yet, so its clock or the desk's is wrong")]
    Time,
    #[error("it has not authenticated the person within `max_age_s`")]
    OldAuthentication,
    #[error("the claim '{name}' of its token is missing or wrong")]
    Claim { name: &'static str },
}

impl Invalid {
    /// Returns whether this fault of an ID token would keep anybody from signing in. A person can
    /// cause the others, for example with the code of another attempt.
    pub(super) fn is_general(&self) -> bool {
        !matches!(
            self,
            Self::OldAuthentication | Self::Claim { name: "nonce" }
        )
    }
}

/// A verified ID token.
pub(super) struct IdToken {
    pub(super) subject: String,
    pub(super) issued_s: u64,
    pub(super) claims: Value,
}

/// The provider's request to end sessions. It has a subject, a session, or both.
pub(crate) struct Logout {
    pub(crate) subject: Option<String>,
    pub(crate) session_id: Option<String>,
    pub(crate) issued_s: u64,
}

#[derive(Deserialize)]
struct Header {
    alg: CoreJwsSigningAlgorithm,
    kid: Option<JsonWebKeyId>,
    typ: Option<String>,
    cty: Option<Value>,
    crit: Option<Value>,
}

pub(super) struct Verifier {
    pub(super) metadata: ProviderMetadataWithLogout,
    pub(super) client_id: String,
    pub(super) secret: Option<String>,
    pub(super) now_s: u64,
}

impl Verifier {
    /// The person must have authenticated at most `age_max_s` before the token was issued.
    pub(super) fn id_token(
        &self,
        token: &str,
        nonce: &str,
        age_max_s: u64,
    ) -> Result<IdToken, Invalid> {
        let claims = self.claims(token)?;
        required_time(&claims, "exp")?;
        let issued_s = required_time(&claims, "iat")?;
        let subject = text(&claims, "sub").ok_or(Invalid::Claim { name: "sub" })?;
        if claims["nonce"] != nonce {
            return Err(Invalid::Claim { name: "nonce" });
        }

        // A token may have further audiences, as those of ZITADEL do, if it was issued to us.
        let is_shared = claims["aud"].as_array().is_some_and(|all| all.len() > 1);
        let holder = &claims["azp"];
        if (is_shared || !holder.is_null()) && *holder != self.client_id {
            return Err(Invalid::Client);
        }

        // The standard requires this claim, but some providers, such as Google, leave it out.
        if let Some(authenticated_s) = time(&claims, "auth_time")
            && issued_s.saturating_sub(authenticated_s) > age_max_s
        {
            return Err(Invalid::OldAuthentication);
        }
        Ok(IdToken {
            subject,
            issued_s,
            claims,
        })
    }

    pub(super) fn logout_token(&self, token: &str) -> Result<Logout, Invalid> {
        // The standard only recommends the first type. The event and the absent nonce are what
        // keeps an ID token from passing.
        let claims = self.claims_of_type(token, &["logout+jwt", "jwt"])?;
        if !claims["events"][LOGOUT_EVENT].is_object() {
            return Err(Invalid::Claim { name: "events" });
        }
        if !claims["nonce"].is_null() {
            return Err(Invalid::Claim { name: "nonce" });
        }

        let logout = Logout {
            subject: text(&claims, "sub"),
            session_id: text(&claims, "sid"),
            issued_s: required_time(&claims, "iat")?,
        };
        if logout.subject.is_none() && logout.session_id.is_none() {
            return Err(Invalid::Claim { name: "sub" });
        }
        Ok(logout)
    }

    /// Returns the `iat` of a token that the provider has signed as a logout for this desk,
    /// whatever else is wrong with it. A person can get an ID token, but not such a token.
    pub(super) fn genuine_logout_time(&self, token: &str) -> Option<u64> {
        let (_, claims) = self.signed_parts(token).ok()?;
        let is_logout = !claims["events"][LOGOUT_EVENT].is_null();
        let issued_s = time(&claims, "iat").unwrap_or(self.now_s);
        (is_logout && self.is_audience_of(&claims)).then_some(issued_s)
    }

    /// Returns the claims of an ordinary token that the provider has signed for the desk.
    pub(super) fn claims(&self, token: &str) -> Result<Value, Invalid> {
        self.claims_of_type(token, &["jwt", "jose"])
    }

    fn claims_of_type(&self, token: &str, types: &[&str]) -> Result<Value, Invalid> {
        let (header, claims) = self.signed_parts(token)?;
        let media_type = header.typ.as_deref().unwrap_or("jwt").to_lowercase();
        let is_expected = types.contains(&media_type.trim_start_matches("application/"));
        if !is_expected || header.cty.is_some() || header.crit.is_some() {
            return Err(Invalid::Format);
        }

        if claims["iss"] != self.metadata.issuer().as_str() {
            return Err(Invalid::Claim { name: "iss" });
        }
        if !self.is_audience_of(&claims) {
            return Err(Invalid::Client);
        }

        let start_s = time(&claims, "nbf").unwrap_or(0);
        let end_s = time(&claims, "exp").unwrap_or(u64::MAX);
        if start_s > self.now_s + CLOCK_SKEW_S || end_s <= self.now_s {
            return Err(Invalid::Time);
        }
        Ok(claims)
    }

    fn signed_parts(&self, token: &str) -> Result<(Header, Value), Invalid> {
        let (signed, signature) = token.rsplit_once('.').ok_or(Invalid::Format)?;
        let (header, payload) = signed.split_once('.').ok_or(Invalid::Format)?;
        let header = parse(header)?;
        self.check_signature(&header, signed.as_bytes(), &decode(signature)?)?;
        Ok((header, parse(payload)?))
    }

    fn is_audience_of(&self, claims: &Value) -> bool {
        let own = Value::from(self.client_id.as_str());
        let audience = &claims["aud"];
        *audience == own || audience.as_array().is_some_and(|all| all.contains(&own))
    }

    fn check_signature(
        &self,
        header: &Header,
        signed: &[u8],
        signature: &[u8],
    ) -> Result<(), Invalid> {
        let algorithm = &header.alg;
        if *algorithm == CoreJwsSigningAlgorithm::EcdsaP521Sha512 {
            return Err(Invalid::Es512);
        }
        let published = self.metadata.id_token_signing_alg_values_supported();
        if !published.contains(algorithm) {
            return Err(Invalid::Signature);
        }

        let is_valid = match (hmac_algorithm(algorithm), &self.secret) {
            // The library panics if an HMAC has the wrong length, and anybody can send a token.
            (Some(algorithm), Some(secret)) => {
                let key = hmac::Key::new(algorithm, secret.as_bytes());
                hmac::verify(&key, signed, signature).is_ok()
            }
            (Some(_), None) => false,
            // A key rejects an algorithm that does not fit its type, and no key fits `none`.
            (None, _) => self.metadata.jwks().keys().iter().any(|key| {
                let is_named = header.kid.is_none() || key.key_id() == header.kid.as_ref();
                is_named && key.verify_signature(algorithm, signed, signature).is_ok()
            }),
        };
        if !is_valid {
            return Err(Invalid::Signature);
        }
        Ok(())
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the others use public keys")]
fn hmac_algorithm(algorithm: &CoreJwsSigningAlgorithm) -> Option<hmac::Algorithm> {
    match algorithm {
        CoreJwsSigningAlgorithm::HmacSha256 => Some(hmac::HMAC_SHA256),
        CoreJwsSigningAlgorithm::HmacSha384 => Some(hmac::HMAC_SHA384),
        CoreJwsSigningAlgorithm::HmacSha512 => Some(hmac::HMAC_SHA512),
        _ => None,
    }
}

fn decode(part: &str) -> Result<Vec<u8>, Invalid> {
    BASE64_URL_SAFE_NO_PAD.decode(part).or(Err(Invalid::Format))
}

fn parse<T: DeserializeOwned>(part: &str) -> Result<T, Invalid> {
    serde_json::from_slice(&decode(part)?).or(Err(Invalid::Format))
}

/// Returns the claim `name` if it is a string that is not empty.
pub(super) fn text(claims: &Value, name: &str) -> Option<String> {
    let text = claims[name].as_str()?;
    (!text.is_empty()).then(|| text.to_owned())
}

fn time(claims: &Value, name: &str) -> Option<u64> {
    claims[name].as_f64().map(|seconds| seconds as u64)
}

fn required_time(claims: &Value, name: &'static str) -> Result<u64, Invalid> {
    time(claims, name).ok_or(Invalid::Claim { name })
}

#[cfg(test)]
mod tests {
    use openidconnect::JsonWebKeySet;
    use openidconnect::core::CoreJsonWebKey;
    use serde_json::json;

    use super::*;

    const ISSUER: &str = "https://id.example";

    fn verifier() -> Verifier {
        let metadata = serde_json::from_value::<ProviderMetadataWithLogout>(json!({
            "issuer": ISSUER,
            "authorization_endpoint": ISSUER,
            "jwks_uri": ISSUER,
            "response_types_supported": ["code"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": ["HS256", "RS256", "none"],
        }));
        let keys = JsonWebKeySet::new(vec![CoreJsonWebKey::new_symmetric(b"published".into())]);
        Verifier {
            metadata: metadata.unwrap().set_jwks(keys),
            client_id: "desk".into(),
            secret: Some("secret".into()),
            now_s: 5000,
        }
    }

    /// Signs the claims of a valid ID token, after each of the `changes`.
    fn token(header: &Value, changes: &[&Value], secret: &str) -> String {
        let mut claims = json!({
            "iss": ISSUER,
            "aud": "desk",
            "sub": "1",
            "nonce": "n",
            "iat": 5000,
            "exp": 5060,
        });
        for (name, value) in changes
            .iter()
            .flat_map(|change| change.as_object().unwrap())
        {
            claims[name] = value.clone();
        }

        let parts = [header, &claims].map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()));
        let signed = parts.join(".");
        let algorithm = if header["alg"] == "HS384" {
            hmac::HMAC_SHA384
        } else {
            hmac::HMAC_SHA256
        };
        let signature = hmac::sign(
            &hmac::Key::new(algorithm, secret.as_bytes()),
            signed.as_bytes(),
        );
        format!("{signed}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature))
    }

    fn wrong(name: &'static str) -> Option<Invalid> {
        Some(Invalid::Claim { name })
    }

    #[test]
    fn a_token_needs_the_right_type_and_signature() {
        use Invalid::{Format, Signature};
        let cases = [
            (json!({"alg": "HS256", "typ": "JWT"}), "secret", None),
            (json!({"alg": "HS256"}), "guess", Some(Signature)),
            (json!({"alg": "HS256"}), "published", Some(Signature)),
            (json!({"alg": "RS256"}), "published", Some(Signature)),
            (json!({"alg": "HS384"}), "secret", Some(Signature)),
            (json!({"alg": "none"}), "secret", Some(Signature)),
            (
                json!({"alg": "HS256", "typ": "at+jwt"}),
                "secret",
                Some(Format),
            ),
            (
                json!({"alg": "HS256", "cty": "JWT"}),
                "secret",
                Some(Format),
            ),
            (json!({"alg": "HS256", "crit": []}), "secret", Some(Format)),
        ];
        for (header, secret, expected) in cases {
            let token = token(&header, &[], secret);
            assert_eq!(verifier().claims(&token).err(), expected, "{header}");

            let unsigned = token.trim_end_matches(|letter| letter != '.');
            assert!(verifier().claims(unsigned).is_err(), "{header}");
        }
    }

    #[test]
    fn only_the_claims_that_secure_an_id_token_can_invalidate_it() {
        let cases = [
            (json!({"email": ["a", "b"], "address": 1, "name": {}}), None),
            (json!({"aud": ["desk", "portal"], "azp": "desk"}), None),
            (json!({"nbf": 5030, "auth_time": 4400.5}), None),
            (json!({"aud": ["desk", "portal"]}), Some(Invalid::Client)),
            (json!({"aud": ["portal"]}), Some(Invalid::Client)),
            (json!({"aud": null}), Some(Invalid::Client)),
            (json!({"azp": "portal"}), Some(Invalid::Client)),
            (json!({"nbf": 6000}), Some(Invalid::Time)),
            (json!({"exp": 5000}), Some(Invalid::Time)),
            (json!({"auth_time": 4399}), Some(Invalid::OldAuthentication)),
            (json!({"iss": "https://other.example"}), wrong("iss")),
            (json!({"exp": "never"}), wrong("exp")),
            (json!({"iat": null}), wrong("iat")),
            (json!({"sub": ""}), wrong("sub")),
            (json!({"nonce": "m"}), wrong("nonce")),
            (json!({"nonce": null}), wrong("nonce")),
        ];
        for (change, expected) in cases {
            let token = token(&json!({"alg": "HS256"}), &[&change], "secret");
            let verified = verifier().id_token(&token, "n", 600);
            assert_eq!(verified.err(), expected, "{change}");
        }
    }

    #[test]
    fn no_other_token_passes_for_a_logout_token() {
        let logout = json!({"nonce": null, "events": {LOGOUT_EVENT: {}}});
        let cases = [
            ("logout+jwt", json!({}), None),
            ("logout+jwt", json!({"sub": null, "sid": "s"}), None),
            ("logout+jwt", json!({"sub": null}), wrong("sub")),
            ("logout+jwt", json!({"nonce": "n"}), wrong("nonce")),
            ("logout+jwt", json!({"events": {}}), wrong("events")),
            ("logout+jwt", json!({"aud": "app"}), Some(Invalid::Client)),
            ("JWT", json!({}), None),
            ("JWT", json!({"events": null}), wrong("events")),
            ("JWT", json!({"nonce": "n"}), wrong("nonce")),
            ("at+jwt", json!({}), Some(Invalid::Format)),
        ];
        for (media_type, change, expected) in cases {
            let header = json!({"alg": "HS256", "typ": media_type});
            let token = token(&header, &[&logout, &change], "secret");
            assert_eq!(verifier().logout_token(&token).err(), expected, "{change}");
        }
    }
}
