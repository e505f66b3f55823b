//! Lets OpenSSL verify signatures and chains.
//!
//! Our TLS libraries lack ECDSA with SHA-512, the curve P-521, the Brainpool curves, keys that are
//! restricted to RSA-PSS, and critical certificate policies, all of which an authority may use. We
//! run the commands `cms` and `verify`, because `ts -verify` does not support RSA-PSS.

use std::process::{Command, Output};
use std::{fs, io};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::pki_types::CertificateDer;
use x509_cert::der::Encode;

use crate::token::granted;
use crate::{Token, TokenError};

/// The number of bytes in one line of a PEM file.
const PEM_LINE_BYTES: usize = 48;

/// Verifies that the certificate which the token names, and no other, has signed it.
pub(crate) fn verify_signature(token: &Token) -> Result<(), TokenError> {
    // Loading the system's roots would take three quarters of the time.
    let arguments = "cms -verify -binary -noverify -nointern -no-CAfile -no-CApath -no-CAstore \
                     -certfile signer -inform DER -in token";
    let files = [
        ("token", granted(token.response())?.to_der()?),
        ("signer", pem(&token.signer.certificate.der)),
    ];
    run(arguments, &files)?.map_err(|_| TokenError::Signature)
}

/// Verifies that a chain leads from the signer to one of `roots` at the token's time.
pub(crate) fn verify_chain(
    token: &Token,
    issuers: &[CertificateDer<'_>],
    roots: &[CertificateDer<'_>],
) -> Result<(), TokenError> {
    // A root need not be self-signed, and SHA-1 and short keys are rejected. Unlike `-CAfile`, the
    // option `-trusted` excludes the system's roots.
    let arguments = format!(
        "verify -purpose timestampsign -partial_chain -auth_level 2 -attime {} \
         -trusted roots -untrusted issuers signer",
        token.time_seconds()
    );
    let files = [
        ("roots", roots.iter().flat_map(pem).collect()),
        ("issuers", issuers.iter().flat_map(pem).collect()),
        ("signer", pem(&token.signer.certificate.der)),
    ];
    run(&arguments, &files)?.map_err(|why| TokenError::Untrusted { why })
}

/// Returns the verdict of `openssl`, or an error if it has not reached one.
fn run(arguments: &str, files: &[(&str, Vec<u8>)]) -> Result<Result<(), String>, TokenError> {
    let failed = |why| TokenError::NeedsOpenssl { why };
    let output = output(arguments, files).map_err(|error| failed(error.to_string()))?;

    match output.status.code() {
        None => Err(failed(output.status.to_string())),
        Some(0) => Ok(Ok(())),
        Some(_) => {
            // The first line names the certificate, and the second one its defect.
            let messages = String::from_utf8_lossy(&output.stderr);
            let reason = Vec::from_iter(messages.lines().take(2)).join(": ");
            Ok(Err(format!("`openssl` has rejected it with {reason:?}")))
        }
    }
}

/// Runs `openssl` in a temporary directory that contains `files`.
fn output(arguments: &str, files: &[(&str, Vec<u8>)]) -> io::Result<Output> {
    let dir = tempfile::tempdir()?;
    for (name, contents) in files {
        fs::write(dir.path().join(name), contents)?;
    }

    Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(&dir)
        .output()
}

fn pem(certificate: &CertificateDer<'_>) -> Vec<u8> {
    let lines = certificate.chunks(PEM_LINE_BYTES);
    let lines = String::from_iter(lines.map(|line| BASE64_STANDARD.encode(line) + "\n"));
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n").into_bytes()
}
