//! Tries the readers on files that OpenSSL creates.

use std::fs;
use std::process::Command;

use rustls::pki_types::{CertificateDer, UnixTime};

use crate::pem::{PemError, certificates, certified_key};
use crate::trust::{ServerCheck, Trust, check_own};

/// `new NAME CURVE OPTION…` creates a CA, and `server NAME CURVE CA OPTION…` a server's
/// certificate.
const FUNCTIONS: &str = r#"
new() {
    name=$1 curve=$2; shift 2
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:$curve -nodes -subj /CN=$name \
        -keyout $name.key -out $name.crt "$@"
}
named="-addext subjectAltName=DNS:localhost" leaf="-addext basicConstraints=CA:FALSE"
server() { a=$1 b=$2 ca=$3; shift 3; new $a $b -CA $ca.crt -CAkey $ca.key $named $leaf "$@"; }
"#;

struct Files(tempfile::TempDir);

impl Files {
    fn new(script: &str) -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        files.run(&format!("new ca P-384; {script}"));
        files
    }

    fn run(&self, script: &str) {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{FUNCTIONS}{script}")]);
        let done = shell.current_dir(&self.0).output().unwrap();
        assert!(done.status.success(), "{done:?}");
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.0.path().join(name)).unwrap()
    }

    fn chain(&self) -> Vec<CertificateDer<'static>> {
        certificates(&self.read("api.crt")).unwrap()
    }

    fn trust(&self) -> Trust {
        let mut trust = Trust::default();
        trust.add_file(&self.0.path().join("ca.crt")).unwrap();
        trust
    }

    fn verify(&self, trust: &Trust) -> Result<(), rustls::Error> {
        let (chain, name) = (self.chain(), "localhost".try_into().unwrap());
        trust.check(&chain[0], &chain[1..], &name, UnixTime::now())
    }
}

#[test]
fn a_server_is_trusted_through_its_issuers_or_by_its_own_certificate() {
    let through = "new middle P-256 -CA ca.crt -CAkey ca.key
        server api P-256 middle; cat middle.crt >>api.crt";
    for (script, is_usable, is_trusted) in [
        ("server api P-256 ca", true, true),
        (through, true, true),
        (&format!("{through}; cp middle.crt ca.crt"), true, true),
        ("new api P-256 $named; cp api.crt ca.crt", true, true),
        ("new api P-256 $named", true, false),
        ("server api P-256 ca -sha1", true, false),
        (
            "server api P-256 ca -addext extendedKeyUsage=clientAuth",
            false,
            false,
        ),
        // OpenSSL 3.2 and later create version 1 only with an option that earlier releases lack.
        (
            "old='new api P-256 -CA ca.crt -CAkey ca.key -config /dev/null'; $old -x509v1 || $old",
            false,
            false,
        ),
    ] {
        let files = Files::new(script);
        certified_key(files.chain(), &files.read("api.key")).expect(script);
        let own = check_own(&files.chain()[0], UnixTime::now());
        assert_eq!(own.is_ok(), is_usable, "{script}");
        assert_eq!(files.verify(&files.trust()).is_ok(), is_trusted, "{script}");
    }
}

#[test]
fn a_key_must_be_supported_and_match_its_certificate() {
    for (script, error) in [
        ("openssl ec -in api.key", None),
        ("cat ca.key", Some(PemError::Mismatch)),
        (
            "openssl ec -in api.key -aes128 -passout pass:secret",
            Some(PemError::NoKey),
        ),
        ("new api P-521; cat api.key", Some(PemError::Unsupported)),
    ] {
        let files = Files::new(&format!("server api P-384 ca; {script} >saved"));
        let pair = certified_key(files.chain(), &files.read("saved"));
        assert_eq!(pair.err(), error, "{script}");
    }
}

#[test]
fn a_file_yields_all_its_certificates_or_an_error() {
    let files = Files::new("server api P-256 ca");
    let parts = ["api.crt", "ca.crt", "api.key"];
    let parts = parts.map(|name| String::from_utf8(files.read(name)).unwrap());
    let expected = certificates(parts.concat().as_bytes()).unwrap();
    assert_eq!(expected.len(), 2);

    let marked = format!("\u{feff}{}", parts.concat()).replace('\n', "\r\n");
    for saved in [
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.clone().into_bytes(),
        [b"friendlyName: M\xfcller\n", parts.concat().as_bytes()].concat(),
    ] {
        assert_eq!(certificates(&saved).unwrap(), expected);
        certified_key(expected.clone(), &saved).unwrap();
    }

    for joined in [parts.join("\u{feff}"), parts.concat().replace("-\n-", "--")] {
        assert_eq!(certificates(joined.as_bytes()), Err(PemError::Misplaced));
    }
}

#[test]
fn a_renewed_ca_file_replaces_the_old_one_unless_it_is_damaged() {
    let files = Files::new("server api P-256 ca");
    let trust = files.trust();
    files.run("echo >ca.crt");
    files.verify(&trust).unwrap();
    files.run("new next P-256; cp next.crt ca.crt");
    let unknown = rustls::CertificateError::UnknownIssuer;
    assert_eq!(files.verify(&trust), Err(unknown.into()));
    files.run("server api P-256 next");
    files.verify(&trust).unwrap();
}
