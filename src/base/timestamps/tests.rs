//! Tests requests and tokens against `openssl ts`.

use std::fs;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{Decode, Encode, Tag};

use crate::certificate::Certificate;
use crate::testing::{Authority, Profile, roots_of};
use crate::{Request, Roots, Token, TokenError};

const DATA: &[u8] = b"a statement";
const RSA: &str = "rsa:2048";
const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P384: &str = "ec -pkeyopt ec_paramgen_curve:P-384";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";

fn stamp(authority: &Authority) -> Result<Token, TokenError> {
    let request = Request::new(DATA).unwrap();
    request.accept(&authority.reply(&request.to_der()))
}

fn certificate(authority: &Authority, name: &str) -> Certificate {
    let der = CertificateDer::from_pem_file(authority.path(&format!("{name}.pem")));
    Certificate::read(der.unwrap()).unwrap()
}

fn trusting(authority: &Authority, names: &[&str]) -> Roots {
    let encoded = names.iter().map(|name| certificate(authority, name).der);
    Roots::new(encoded.collect()).unwrap()
}

/// Returns a response for the file `content`. `openssl cms` has more `options` than `openssl ts`.
fn sign_content(authority: &Authority, options: &str) -> Vec<u8> {
    authority.openssl(&format!(
        "cms -sign -cades -nodetach -binary -econtent_type 1.2.840.113549.1.9.16.1.4 \
         -in content -signer signer.pem -inkey signer.key -outform DER -out token {options}"
    ));
    let token = fs::read(authority.path("token")).unwrap();
    let granted = AnyRef::new(Tag::Sequence, &[2, 1, 0]).unwrap();
    vec![granted, AnyRef::from_der(&token).unwrap()]
        .to_der()
        .unwrap()
}

/// Writes `NAME.pem`, which is the certificate `of` with another expiry.
fn reissue(authority: &Authority, of: &str, name: &str, days: u32) {
    let section = if of == "signer" { of } else { "issuer" };
    authority.openssl(&format!(
        "x509 -req -in {of}.csr -CA root.pem -CAkey root.key -days {days} -extfile openssl.cnf \
         -extensions {section} -out {name}.pem"
    ));
}

fn with_settings(key: &'static str, settings: &'static str) -> Profile {
    Profile {
        key,
        settings,
        ..Profile::default()
    }
}

#[test]
fn a_token_is_trusted_only_under_its_own_root() {
    let stranger = Authority::new(Profile::default());
    let policy = Profile {
        extensions: "extendedKeyUsage = critical, timeStamping\n\
                     certificatePolicies = critical, 1.2.3.4",
        ..Profile::default()
    };

    for profile in [
        with_settings(RSA, "ess_cert_id_alg = sha1"),
        with_settings(RSA, "signer_digest = sha384"),
        with_settings(RSA, "signer_digest = sha512"),
        with_settings(P256, "ess_cert_id_alg = sha512"),
        with_settings(P256, "signer_digest = sha384"),
        with_settings(P256, "clock_precision_digits = 6"),
        with_settings(P256, "ordering = yes\ntsa_name = yes"),
        // The token then has its certificates out of order, and the signer's twice.
        with_settings(P256, "certs = all.pem"),
        with_settings(P384, "ess_cert_id_chain = yes"),
        with_settings(P384, "signer_digest = sha384"),
        with_settings(P384, "signer_digest = sha512"),
        with_settings(P521, "signer_digest = sha512"),
        policy,
    ] {
        let authority = Authority::new(profile);
        let token = stamp(&authority).unwrap_or_else(|error| panic!("{profile:?}: {error}"));
        assert!(token.authority().starts_with("CN=signer"));

        let both = roots_of(&[&stranger, &authority]);
        assert_eq!(both.verify(&token).err(), None, "{profile:?}");
        assert_eq!(
            Roots::of_signer(&token).verify(&token).err(),
            None,
            "{profile:?}"
        );
        let verdict = roots_of(&[&stranger]).verify(&token);
        let is_untrusted = matches!(verdict, Err(TokenError::Untrusted { .. }));
        assert!(is_untrusted, "{profile:?}: {verdict:?}");

        let mut forged = token.response().to_vec();
        *forged.last_mut().unwrap() ^= 1;
        let verdict = Token::read(&forged, DATA).and_then(|token| both.verify(&token));
        assert_eq!(verdict, Err(TokenError::Signature), "{profile:?}");
    }
}

#[test]
fn a_response_must_match_the_data_and_the_nonce() {
    let response = stamp(&Authority::new(Profile::default())).unwrap().response;
    let replayed = Request::new(DATA).unwrap().accept(&response);
    assert_eq!(replayed.unwrap_err(), TokenError::Mismatch);
    let misused = Token::read(&response, b"another statement");
    assert_eq!(misused.unwrap_err(), TokenError::Mismatch);
}

#[test]
fn no_changed_byte_changes_what_a_trusted_token_says() {
    let authority = Authority::new(with_settings(P256, "accuracy = secs:2, millisecs:500"));
    let roots = roots_of(&[&authority]);
    let token = stamp(&authority).unwrap();
    assert_eq!(token.latest_seconds(), token.time_seconds() + 4);

    let says = |token: &Token| {
        let times = (token.latest_seconds(), roots.verify(token));
        (times, token.authority().to_owned(), token.nonce.clone())
    };
    // Each change starts a process, so the quick run takes a sample.
    for position in (0..token.response.len()).step_by(consortium_testing::tiered(7, 1)) {
        let truncated = Token::read(&token.response[..position], DATA);
        assert!(matches!(truncated, Err(TokenError::Malformed { .. })));

        let mut changed = token.response.clone();
        changed[position] ^= 1;
        if let Ok(changed) = Token::read(&changed, DATA)
            && roots.verify(&changed).is_ok()
        {
            assert_eq!(says(&changed), says(&token), "byte {position}");
        }
    }
}

#[test]
fn a_token_is_granted_with_modifications_or_rejected_with_a_reason() {
    let token = stamp(&Authority::new(Profile::default())).unwrap();
    let mut fields = Vec::<AnyRef<'_>>::from_der(token.response()).unwrap();
    fields[0] = AnyRef::new(Tag::Sequence, &[2, 1, 1]).unwrap();
    let modified = Token::read(&fields.to_der().unwrap(), DATA).unwrap();
    assert_eq!(modified.time_seconds(), token.time_seconds());

    let strict = Authority::new(with_settings(P256, "digests = sha512"));
    let rejection = TokenError::Rejected {
        status: 2,
        text: "Message digest algorithm is not supported.".into(),
    };
    assert_eq!(stamp(&strict).unwrap_err(), rejection);
}

#[test]
fn a_certificate_must_be_valid_at_the_time_of_the_stamp() {
    let authorities = ["signer", "issuer", "root"].map(|name| {
        let authority = Authority::new(Profile::default());
        reissue(&authority, name, name, 0);
        (name, authority)
    });

    for (name, authority) in authorities {
        let expiry_seconds = certificate(&authority, name).expiry_seconds;
        let token = consortium_testing::until("an expired certificate", || {
            let token = stamp(&authority).unwrap();
            (token.time_seconds() > expiry_seconds).then_some(token)
        });

        for root in ["root", name] {
            let error = trusting(&authority, &[root]).verify(&token).unwrap_err();
            assert!(
                error.to_string().contains("has expired"),
                "{name} {root}: {error}"
            );
        }
    }
}

#[test]
fn a_token_expires_with_the_weakest_certificate_of_its_best_chain() {
    let authority = Authority::new(Profile {
        issuer_days: 100,
        ..Profile::default()
    });
    reissue(&authority, "root", "old-root", 10);
    reissue(&authority, "issuer", "new-issuer", 1000);
    let token = stamp(&authority).unwrap();

    for (roots, weakest) in [
        (&["root"][..], "issuer"),
        (&["old-root"], "old-root"),
        (&["old-root", "root"], "issuer"),
        (&["issuer"], "issuer"),
        (&["root", "new-issuer"], "signer"),
        (&["signer"], "signer"),
    ] {
        let trusted = trusting(&authority, roots).verify(&token).unwrap();
        let want = certificate(&authority, weakest).expiry_seconds;
        assert_eq!(trusted.expiry_seconds, want, "{roots:?}");
    }
}

#[test]
fn an_issuer_that_is_restricted_to_tls_cannot_vouch_for_an_authority() {
    let authority = Authority::new(Profile::default());
    let roots = roots_of(&[&authority]);
    roots.verify(&stamp(&authority).unwrap()).unwrap();

    let extensions = "basicConstraints = critical, CA:TRUE\nextendedKeyUsage = serverAuth";
    fs::write(authority.path("tls.cnf"), extensions).unwrap();
    authority.openssl(
        "x509 -req -in issuer.csr -CA root.pem -CAkey root.key -extfile tls.cnf -out issuer.pem",
    );
    let verdict = roots.verify(&stamp(&authority).unwrap());
    assert!(matches!(verdict, Err(TokenError::Untrusted { .. })));
}

#[test]
fn rsa_pss_is_verified_with_any_parameters() {
    // Like D-Trust's, this issuer has a key that is restricted to RSA-PSS.
    let authority = Authority::new(Profile {
        key: RSA,
        issuer_key: "rsa-pss -pkeyopt rsa_keygen_bits:2048",
        ..Profile::default()
    });
    let roots = roots_of(&[&authority]);
    stamp(&authority).unwrap();
    authority.openssl("ts -reply -config openssl.cnf -in reply.tsr -token_out -out token");
    authority.openssl("cms -verify -noverify -binary -inform DER -in token -out content");

    for (digest, mask, salt_bytes) in [
        ("sha256", "sha256", 32),
        ("sha384", "sha384", 48),
        ("sha512", "sha512", 64),
        ("sha256", "sha256", 20),
        ("sha512", "sha256", 64),
    ] {
        let options = format!(
            "-certfile issuer.pem -md {digest} -keyopt rsa_padding_mode:pss \
             -keyopt rsa_mgf1_md:{mask} -keyopt rsa_pss_saltlen:{salt_bytes}"
        );
        let mut response = sign_content(&authority, &options);
        let token = Token::read(&response, DATA).unwrap();
        assert_eq!(roots.verify(&token).err(), None, "{options}");

        *response.last_mut().unwrap() ^= 1;
        let verdict = Token::read(&response, DATA).and_then(|token| roots.verify(&token));
        assert!(verdict.is_err(), "{options}");
    }
}

/// The holder of a certificate from the same issuer must not be able to act as an authority.
#[test]
fn a_signer_needs_its_certificate_and_the_usage_for_time_stamps() {
    let authority = Authority::new(Profile {
        extensions: "extendedKeyUsage = serverAuth",
        ..Profile::default()
    });
    fs::write(authority.path("content"), "any").unwrap();

    for (option, want) in [
        ("-binary", TokenError::Usage),
        ("-nocerts", TokenError::NoCertificate),
    ] {
        let read = Token::read(&sign_content(&authority, option), DATA);
        assert_eq!(read.unwrap_err(), want);
    }
}
