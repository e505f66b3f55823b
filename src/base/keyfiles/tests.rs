//! Tries the readers on files that OpenSSL creates.

use std::fs;
use std::process::Command;

use rustls::pki_types::{CertificateDer, UnixTime};

use crate::obstacles::{Obstacle, check_server, of_error};
use crate::pem::{PemError, certificates, certified_key};
use crate::trust::{ServerCheck, Trust};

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
fn the_check_of_a_server_predicts_the_verdict_of_a_client() {
    let through = |options: &str| {
        let middle = format!("new middle P-256 -CA ca.crt -CAkey ca.key {options}");
        format!("{middle}; server api P-256 middle; cat middle.crt >>api.crt")
    };
    let pss = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=ca -keyout ca.key -out ca.crt
        server api P-256 ca -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen";
    for (script, obstacle) in [
        ("server api P-256 ca", None),
        ("server api P-384 ca -sha384; cat ca.crt >>api.crt", None),
        (&through(""), None),
        (&(through("") + "; cp middle.crt ca.crt"), None),
        ("new api P-256 $named; cp api.crt ca.crt", None),
        (
            "new api P-256 $named $leaf -sha512; cp api.crt ca.crt",
            None,
        ),
        (
            "new ca P-384 -sha512; server api P-256 ca; cat ca.crt >>api.crt",
            None,
        ),
        ("server api P-256 ca -sha512", Some(Obstacle::Signature)),
        (&format!("{pss}:digest"), None),
        (&format!("{pss}:max"), Some(Obstacle::Padding)),
        (
            "named='-addext subjectAltName=email:a@b'; server api P-256 ca",
            Some(Obstacle::NoNames),
        ),
        ("server api P-256 ca -sha1", Some(Obstacle::Signature)),
        (&through("-sha512"), Some(Obstacle::Signature)),
        (
            "new ca P-521; server api P-256 ca",
            Some(Obstacle::IssuerKey),
        ),
        (
            "server api P-256 ca -addext extendedKeyUsage=clientAuth",
            Some(Obstacle::Usage),
        ),
        (
            "new api P-256 -CA ca.crt -CAkey ca.key $leaf",
            Some(Obstacle::NoNames),
        ),
        (
            "new api P-256 -CA ca.crt -CAkey ca.key $named",
            Some(Obstacle::Authority),
        ),
        // OpenSSL 3.2 and later create version 1 only with an option that earlier releases lack.
        (
            "old='new api P-256 -CA ca.crt -CAkey ca.key -config /dev/null'; $old -x509v1 || $old",
            Some(Obstacle::Version),
        ),
    ] {
        let files = Files::new(script);
        certified_key(files.chain(), &files.read("api.key")).expect(script);
        assert_eq!(check_server(&files.chain()).err(), obstacle, "{script}");
        let rejection = files.verify(&files.trust()).err();
        assert_eq!(rejection.is_some(), obstacle.is_some(), "{script}");
        if !matches!(
            obstacle,
            Some(Obstacle::NoNames | Obstacle::Authority | Obstacle::Padding)
        ) {
            assert_eq!(rejection.as_ref().and_then(of_error), obstacle, "{script}");
        }
    }
}

#[test]
fn a_key_is_accepted_or_its_obstacle_is_named() {
    let (java, unsupported) = ("openssl pkcs8 -topk8 -nocrypt", PemError::Unsupported);
    for (script, error) in [
        ("openssl ec -in api.key", None),
        ("openssl pkey -in api.key -outform DER", None),
        ("openssl ec -in api.key -no_public", None),
        (&format!("openssl ec -in api.key -no_public | {java}"), None),
        (
            &format!("new api P-256; openssl ec -in api.key -no_public | {java}"),
            None,
        ),
        ("openssl ec -in ca.key -no_public", Some(PemError::Mismatch)),
        ("cat ca.key", Some(PemError::Mismatch)),
        (
            "openssl pkey -in api.key -aes128 -passout pass:secret",
            Some(PemError::NoKey),
        ),
        (
            "openssl ec -in api.key -aes128 -passout pass:secret",
            Some(PemError::NoKey),
        ),
        (
            "new api P-521; cat api.key",
            Some(unsupported(Obstacle::P521)),
        ),
        (
            "new api secp256k1; cat api.key",
            Some(unsupported(Obstacle::Key)),
        ),
    ] {
        let files = Files::new(&format!("server api P-384 ca; {script} >saved"));
        let pair = certified_key(files.chain(), &files.read("saved"));
        assert_eq!(pair.err(), error, "{script}");
    }
}

#[test]
fn another_format_gets_a_command_that_converts_it() {
    for (script, options) in [
        (
            "openssl pkcs12 -export -in ca.crt -inkey ca.key -passout pass:",
            "-passin pass:",
        ),
        ("openssl crl2pkcs7 -nocrl -certfile ca.crt", ""),
        ("openssl crl2pkcs7 -nocrl -certfile ca.crt -outform DER", ""),
        ("openssl x509 -in ca.crt -trustout", ""),
    ] {
        let files = Files::new(&format!("{script} >FILE"));
        let Err(PemError::Format { command, .. }) = certificates(&files.read("FILE")) else {
            panic!("the output of `{script}` was not recognised");
        };
        files.run(&format!("{command} {options}"));
        let [converted, original] = ["FILE.pem", "ca.crt"].map(|it| certificates(&files.read(it)));
        assert_eq!(converted.unwrap(), original.unwrap());
    }
}

#[test]
fn files_are_read_however_they_were_saved_and_joined() {
    let files = Files::new("server api P-256 ca");
    let parts = ["api.crt", "ca.crt", "api.key"];
    let parts = parts.map(|name| String::from_utf8(files.read(name)).unwrap());
    let expected = certificates(parts.concat().as_bytes()).unwrap();
    assert_eq!(expected.len(), 2);
    let marked = format!("\u{feff}{}", parts.join("\u{feff}")).replace('\n', "\r\n");
    for saved in [
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.clone().into_bytes(),
        parts.concat().replace('\n', " \n    ").into_bytes(),
        parts.concat().replace("-\n-", "--").into_bytes(),
        [b"friendlyName: M\xfcller\n", parts.concat().as_bytes()].concat(),
    ] {
        assert_eq!(certificates(&saved).unwrap(), expected);
        certified_key(expected.clone(), &saved).unwrap();
    }
    assert_eq!(certificates(&expected[0]).unwrap(), expected[..1]);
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
