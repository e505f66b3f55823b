//! What stores of clouds say that emulators of them do not: lost answers, conflicts, refusals.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use object_store::aws::AmazonS3Builder;
use rustls::ServerConfig;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use sha2::{Digest, Sha256};

use super::server::{Asked, Reply, Server};
use super::transport::{Peer, Transport};
use super::*;

/// One bucket, by paths; conditions hold as S3 and Azure document them.
#[derive(Default)]
struct Bucket(Mutex<BTreeMap<String, Vec<u8>>>);

impl Bucket {
    fn reply(&self, asked: &Asked) -> Reply {
        let mut held = self.0.lock().expect("no panic");
        let found = held.get(&asked.path).cloned();
        let marks = |bytes: &[u8]| {
            let tag = hex::encode(bytes);
            format!("etag: \"{tag}\"\r\nlast-modified: Sat, 01 Jan 2000 00:00:00 GMT\r\n")
        };
        if asked.method != "PUT" {
            return match found {
                Some(bytes) => Reply::Says(200, marks(&bytes), bytes),
                None => not_found(),
            };
        }
        let tag = found
            .as_ref()
            .map(|bytes| format!("\"{}\"", hex::encode(bytes)));
        let wanted = asked.headers.get("if-match");
        let is_new = asked.headers.contains_key("if-none-match");
        if is_new && found.is_some() || wanted.is_some() && wanted != tag.as_ref() {
            return says(412, "PreconditionFailed");
        }
        held.insert(asked.path.clone(), asked.body.clone());
        Reply::Says(200, marks(&asked.body), Vec::new())
    }
}

/// What a request must bear that is signed with the key `key` and its secret `word`.
///
/// Source: AWS Signature Version 4 for S3, 'authenticating requests: using the authorization
/// header'.
fn signature(asked: &Asked) -> String {
    let given = &asked.headers["authorization"];
    let (_, names) = given.split_once("SignedHeaders=").expect("names");
    let names = names.split(',').next().expect("their end");
    let headers = names
        .split(';')
        .map(|name| format!("{name}:{}\n", asked.headers[name]));
    let (path, query) = asked.path.split_once('?').unwrap_or((&asked.path, ""));
    let canonical = [
        &asked.method,
        path,
        query,
        &headers.collect::<String>(),
        names,
        &hex::encode(Sha256::digest(&asked.body)),
    ];
    let time = &asked.headers["x-amz-date"];
    let scope = format!("{}/us-east-1/s3/aws4_request", &time[..8]);
    let digest = hex::encode(Sha256::digest(canonical.join("\n")));
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{digest}");
    let key = scope
        .split('/')
        .fold(b"AWS4word".to_vec(), |key, part| mac(&key, part));
    let signature = hex::encode(mac(&key, &text));
    format!("AWS4-HMAC-SHA256 Credential=key/{scope}, SignedHeaders={names}, Signature={signature}")
}

/// HMAC-SHA256 with a key that is shorter than a block.
fn mac(key: &[u8], text: &str) -> Vec<u8> {
    let pad = |mark: u8| {
        let key = key.iter().copied().chain(std::iter::repeat(0));
        key.take(64).map(|byte| byte ^ mark).collect::<Vec<u8>>()
    };
    let inner = Sha256::digest([pad(0x36), text.into()].concat());
    Sha256::digest([pad(0x5c), inner.to_vec()].concat()).to_vec()
}

fn says(status: u16, code: &str) -> Reply {
    let body = format!("<Error><Code>{code}</Code><Message>{code} it is.\nMore</Message></Error>");
    Reply::Says(status, String::new(), body.into_bytes())
}

fn not_found() -> Reply {
    Reply::Says(404, String::new(), Vec::new())
}

fn s3_with(server: &Server, more: &[(&str, &str)]) -> Result<Objects, ObjectsError> {
    Objects::in_cloud("s3://kept/of", &s3_settings(server, more))
}

fn s3(server: &Server) -> Objects {
    s3_with(server, &[]).expect("settings")
}

fn s3_settings(server: &Server, more: &[(&str, &str)]) -> Environment {
    let endpoint = format!("http://{}", server.address);
    let settings = [
        ("AWS_ACCESS_KEY_ID", "key"),
        ("AWS_SECRET_ACCESS_KEY", "word"),
        ("AWS_ENDPOINT_URL", &endpoint),
        ("AWS_ALLOW_HTTP", "true"),
    ];
    let settings = settings.iter().chain(more);
    let settings = settings.map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    let settings: BTreeMap<String, String> = settings.collect();
    settings.into_iter().collect()
}

fn azure(server: &Server) -> Objects {
    let connection = format!(
        "AccountName=me;AccountKey=d29yZA==;BlobEndpoint=http://{}/me/",
        server.address
    );
    let settings = [
        ("AZURE_STORAGE_CONNECTION_STRING", connection),
        ("AZURE_ALLOW_HTTP", "true".into()),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value));
    let environment: Environment = settings.into_iter().collect();
    Objects::in_cloud("az://kept/of", &environment).expect("settings")
}

#[test]
fn who_wrote_an_object_whose_answer_got_lost_is_settled_by_reading_it() {
    for lost in [|| Reply::Closes, || says(500, "InternalError")] {
        let bucket = Arc::new(Bucket::default());
        let (there, puts) = (Arc::clone(&bucket), AtomicUsize::new(0));
        let server = Server::start(move |asked| {
            let reply = there.reply(asked);
            // Every other write is done, and nobody hears of it.
            let is_lost = asked.method == "PUT" && puts.fetch_add(1, Ordering::Relaxed) % 2 == 0;
            if is_lost { lost() } else { reply }
        });
        for client in [s3(&server), azure(&server)] {
            let (ours, theirs) = (Bytes::from("ours"), Bytes::from("theirs"));
            assert!(client.create("a", ours.clone()).expect("it answers"));
            assert!(!client.create("a", theirs.clone()).expect("it answers"));
            assert_eq!(client.get("a", 9).expect("there"), ours);
            let replaced = client.advance("a", &theirs, || Ok(true));
            assert!(replaced.expect("it answers"));
            assert_eq!(client.get("a", 9).expect("there"), theirs);
        }
        assert_eq!(bucket.0.lock().expect("no panic").len(), 2);
    }
}

#[test]
fn what_is_there_was_written_though_no_answer_ever_comes() {
    let bucket = Bucket::default();
    let server = Server::start(
        move |asked| match (asked.method.as_str(), bucket.reply(asked)) {
            ("PUT", _) => Reply::Closes,
            (_, reply) => reply,
        },
    );
    let client = s3(&server);
    assert!(client.create("a", "ours".into()).expect("there"));
    let other = client.create("a", "theirs".into());
    assert!(
        matches!(other, Err(ObjectsError::Failed { .. })),
        "{other:?}"
    );
}

#[test]
fn the_rest_of_an_object_that_stops_coming_is_asked_for() {
    let marks = "etag: \"1\"\r\nlast-modified: Sat, 01 Jan 2000 00:00:00 GMT\r\n";
    let server = Server::start(move |asked| match asked.headers.get("range") {
        None => Reply::Stops(marks.into(), b"12345678".into()),
        Some(range) => {
            assert_eq!(range, "bytes=4-7");
            let head = format!("{marks}content-range: bytes 4-7/8\r\n");
            Reply::Says(206, head, b"5678".into())
        }
    });
    let mut transport = Transport::new("AWS_ALLOW_HTTP", Peer::Store);
    transport.answer_timeout = Duration::from_secs(1);
    let store = AmazonS3Builder::new()
        .with_bucket_name("kept")
        .with_endpoint(format!("http://{}", server.address))
        .with_allow_http(true)
        .with_skip_signature(true)
        .with_http_connector(transport);
    let store = Arc::new(store.build().expect("settings"));
    let client = Objects::of(Cloud::new(store, "").expect("a runtime"), String::new());
    assert_eq!(client.get("a", 8).expect("whole"), &b"12345678"[..]);
}

#[test]
fn what_is_written_to_s3_bears_a_checksum_that_is_signed() {
    let bucket = Bucket::default();
    // As a bucket with Object Lock does.
    let server = Server::start(move |asked| match asked.headers.get("content-md5") {
        None if asked.method == "PUT" => says(400, "InvalidRequest"),
        _ => bucket.reply(asked),
    });
    let client = s3(&server);
    assert!(client.create("a", "hello".into()).expect("made"));
    client.get("a", 9).expect("there");
    let asked = &server.asked()[0];
    assert_eq!(asked.headers["content-md5"], "XUFAKrxLKna5cZ2REBfFkg==");
    let signed = &asked.headers["authorization"];
    assert!(signed.contains("SignedHeaders=content-md5;"), "{signed}");
    for asked in server.asked() {
        assert_eq!(signature(&asked), asked.headers["authorization"]);
    }
    let open = s3_with(&server, &[("AWS_SKIP_SIGNATURE", "true")]).expect("settings");
    assert!(open.create("b", "hello".into()).expect("made"));
}

#[test]
fn a_conflict_that_is_no_other_writer_is_told() {
    for (status, code, is_lasting, next) in [
        (409, "BlobImmutableDueToPolicy", true, "lists the locks"),
        (409, "ContainerBeingDeleted", false, "in a minute"),
        (409, "SnapshotsPresent", false, "in a minute"),
        (412, "LeaseIdMissing", false, "end the lease"),
    ] {
        let server = Server::start(move |asked| match asked.method.as_str() {
            "PUT" => says(status, code),
            _ => not_found(),
        });
        let error = azure(&server).create("a", "ours".into());
        assert_told(error.expect_err(code), code, is_lasting, next);
        // It is there: who may not replace it need not, and the tail's writer is told.
        let bucket = Bucket::default();
        bucket
            .0
            .lock()
            .expect("no panic")
            .insert("/me/kept/of/a".into(), vec![1]);
        let server = Server::start(move |asked| match asked.method.as_str() {
            "PUT" => says(status, code),
            _ => bucket.reply(asked),
        });
        let client = azure(&server);
        assert!(!client.create("a", "ours".into()).expect(code));
        let error = client.advance("a", &Bytes::from("ours"), || Ok(true));
        assert_told(error.expect_err(code), code, is_lasting, next);
    }
}

fn assert_told(error: ObjectsError, code: &str, is_lasting: bool, next: &str) {
    let told = error.to_string();
    assert!(told.contains(&format!("{code}: {code} it is.")), "{told}");
    let is_refused = matches!(error, ObjectsError::Refused { .. });
    assert_eq!(is_refused, is_lasting, "{told}");
    let ours = match error {
        ObjectsError::Refused { next, .. } => next,
        ObjectsError::Failed { what, .. } => what,
        ObjectsError::Address { .. }
        | ObjectsError::Folder { .. }
        | ObjectsError::Missing { .. }
        | ObjectsError::TooLong { .. } => panic!("{told}"),
    };
    assert!(ours.contains(next), "{ours}");
}

#[test]
fn what_nobody_can_mend_by_asking_again_is_asked_once() {
    for (status, head, code, next) in [
        (403, "", "AccessDenied", "permission"),
        (403, "", "InvalidAccessKeyId", "check the key"),
        (400, "", "ExpiredToken", "check the key"),
        (404, "", "NoSuchBucket", "create the bucket"),
        (501, "", "NotImplemented", "conditional writes"),
        (403, "", "InvalidObjectState", "restore it"),
        (302, "location: /login\r\n", "", "the endpoint"),
    ] {
        let server = Server::start(move |_| {
            let body = format!("<Error><Code>{code}</Code></Error>");
            Reply::Says(status, head.into(), body.into_bytes())
        });
        let client = s3(&server);
        let error = client.list("chain").expect_err(code);
        let ObjectsError::Refused { next: ours, .. } = &error else {
            panic!("{error}");
        };
        assert!(ours.contains(next), "{ours}");
        assert_eq!(server.asked().len(), 1, "{error}");
    }
}

#[test]
fn a_bucket_of_another_region_is_found_where_the_store_says() {
    for (status, head, region) in [
        (301, "x-amz-bucket-region: eu-west-3\r\n", ""),
        (400, "", "<Region>eu-west-3</Region>"),
    ] {
        let bucket = Bucket::default();
        let server = Server::start(move |asked| {
            let body = format!("<Code>AuthorizationHeaderMalformed</Code>{region}");
            if asked.headers["authorization"].contains("/eu-west-3/s3/") {
                bucket.reply(asked)
            } else {
                Reply::Says(status, head.into(), body.into_bytes())
            }
        });
        let client = s3(&server);
        assert!(client.create("a", "ours".into()).expect("made"));
        assert_eq!(client.get("a", 4).expect("there"), &b"ours"[..]);
        assert_eq!(server.asked().len(), 3, "it is told once");
    }
    let server = Server::start(|_| {
        let head = "x-amz-bucket-region: eu-west-3\r\n";
        Reply::Says(301, head.into(), Vec::new())
    });
    let error = s3(&server).list("chain");
    let Err(ObjectsError::Refused { next, .. }) = error else {
        panic!("{error:?}");
    };
    assert_eq!(next, "set AWS_REGION=eu-west-3");
    assert_eq!(server.asked().len(), 2);
}

#[test]
fn a_store_that_is_busy_is_asked_again() {
    let bucket = Bucket::default();
    let asked = AtomicUsize::new(0);
    let server = Server::start(move |request| match asked.fetch_add(1, Ordering::Relaxed) {
        0 => Reply::Says(
            503,
            "retry-after: 0\r\n".into(),
            b"<Code>SlowDown</Code>".into(),
        ),
        1 => Reply::Says(429, "retry-after: 0\r\n".into(), Vec::new()),
        2 => says(409, "ConditionalRequestConflict"),
        3 => says(400, "RequestTimeout"),
        _ => bucket.reply(request),
    });
    let client = s3(&server);
    assert!(client.create("a", "ours".into()).expect("made"));
    assert_eq!(server.asked().len(), 5);
}

#[test]
fn where_no_service_gives_credentials_the_settings_are_named() {
    let server = Server::start(|_| Reply::Hangs);
    let endpoint = format!("http://{}", server.address);
    let none = [
        ("AWS_ACCESS_KEY_ID", ""),
        ("AWS_SECRET_ACCESS_KEY", ""),
        ("AWS_METADATA_ENDPOINT", &endpoint),
    ];

    // Tokio's paused clock skips to the next timeout whenever all tasks are waiting.
    let settings = s3_settings(&server, &none);
    let (mut cloud, location) = Cloud::open("s3://kept/of", &settings).expect("settings");
    let mut builder = Builder::new_current_thread();
    cloud.runtime = builder.enable_all().start_paused(true).build().unwrap();
    let client = Objects::of(cloud, location);

    let off = [&none[..], &[("AWS_EC2_METADATA_DISABLED", "true")]].concat();
    for error in [client.list("chain").err(), s3_with(&server, &off).err()] {
        let told = match error {
            Some(ObjectsError::Refused { what, next, .. }) => format!("{what}; {next}"),
            // A service that does not answer may do so later.
            Some(ObjectsError::Failed { what, .. }) => what,
            other => panic!("{other:?}"),
        };
        for words in ["no credentials were found", "AWS_ACCESS_KEY_ID"] {
            assert!(told.contains(words), "{told}");
        }
    }
}

#[test]
fn settings_that_rely_on_a_profile_are_refused() {
    let server = Server::start(|_| Reply::Closes);
    let config = tempfile::NamedTempFile::new().expect("a file");
    let text = format!("[default]\nendpoint_url = http://{}", server.address);
    std::fs::write(&config, text).expect("it is writable");
    let config = ("AWS_CONFIG_FILE", config.path().to_str().expect("text"));

    // Opening a store sends no request.
    s3_with(&server, &[config]).expect("the environment has an endpoint");
    for more in [("AWS_PROFILE", "archive"), ("AWS_ENDPOINT_URL", "")] {
        let opened = s3_with(&server, &[config, more]);
        assert!(
            matches!(opened, Err(ObjectsError::Refused { .. })),
            "{more:?}"
        );
    }
}

/// A certificate for 127.0.0.1 signed by its own key, valid for a hundred years, and that key.
const SELF_MADE: (&str, &str) = (
    "308201473081faa00302010202145d55acdf06ef07c9aab2ab526e25690a3e93b542300506032b65703010310e30\
     0c06035504030c0573746f72653020170d3236313232313138303133325a180f3231323631313237313830313332\
     5a3010310e300c06035504030c0573746f7265302a300506032b65700321002ac2957b60aeadf16e796ea5022888\
     6afa97c13c4f3f1657675bfff4b7c7b875a3643062301d0603551d0e04160414b58be95bb62eda933a83ea6560b3\
     fe6f1f6245cc301f0603551d23041830168014b58be95bb62eda933a83ea6560b3fe6f1f6245cc300f0603551d13\
     0101ff040530030101ff300f0603551d110408300687047f000001300506032b657003410093fb280e3bdb2806e6\
     7a10f714701fd211b32c58751cc59e21123d4f1c259b8676e82bfb64d450aefc4c60c0b0604b238f96744b91817d\
     402b23cb0e51b51304",
    "302e020100300506032b657004220420e1fdbee1de22daaa1f150dee2743d4097dfd918f604a4e2fd3daa40fe019\
     4d3a",
);

#[test]
fn a_certificate_that_does_not_hold_is_looked_at_once() {
    let bytes = |text: &str| hex::decode(text).expect("it is hex");
    let certificate = CertificateDer::from(bytes(SELF_MADE.0));
    let key = PrivatePkcs8KeyDer::from(bytes(SELF_MADE.1));
    let provider = Arc::new(consortium_tls::classical_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the ring provider has suites of TLS 1.3")
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key.into());
    let config = Arc::new(config.expect("a certificate and its key"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoint = format!("https://{}", listener.local_addr().expect("it is bound"));
    let shown = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&shown);
    thread::spawn(move || {
        for mut socket in listener.incoming().map_while(Result::ok) {
            count.fetch_add(1, Ordering::Relaxed);
            let connection = rustls::ServerConnection::new(Arc::clone(&config));
            let mut connection = connection.expect("settings");
            // Who connects says that it does not hold.
            while connection.complete_io(&mut socket).is_ok() && connection.is_handshaking() {}
            socket.flush().ok();
        }
    });
    let server = Server::start(|_| Reply::Closes);
    let client = s3_with(&server, &[("AWS_ENDPOINT_URL", &endpoint)]).expect("settings");
    let error = client.list("chain").expect_err("nobody trusts it");
    let ObjectsError::Refused { what, next, .. } = &error else {
        panic!("{error}");
    };
    assert!(what.contains("invalid peer certificate"), "{what}");
    assert!(what.contains("the system's roots"), "{what}");
    assert!(next.contains("CONSORTIUM_EXTRA_ROOTS"), "{next}");
    assert_eq!(shown.load(Ordering::Relaxed), 1);
}

#[test]
fn an_object_that_no_archive_can_have_is_named() {
    let listed = "<ListBucketResult><Contents><Key>of/chain//x</Key><Size>1</Size>\
        <LastModified>2000-01-01T00:00:00Z</LastModified></Contents></ListBucketResult>";
    let server = Server::start(|_| Reply::Says(200, String::new(), listed.into()));
    let error = s3(&server).list("chain");
    let error = error.expect_err("it has no name of ours");
    assert!(matches!(error, ObjectsError::Refused { .. }), "{error}");
    assert!(error.to_string().contains("of/chain//x"), "{error}");
}

#[test]
fn an_erasure_notes_only_a_version_that_may_remain() {
    const MARKER: &str = "x-amz-delete-marker: true\r\n";

    // Each row has the object's version id, the response to a request for that version after the
    // deletion, and the number of versions that may remain.
    for (id, status, head, want) in [
        (None, 404, "", 0),
        (None, 400, "", 0),
        (None, 403, "", 0),
        (None, 200, "", 1),
        (Some("null"), 404, "", 0),
        (Some("null"), 405, MARKER, 0),
        (Some("null"), 200, "", 1),
        (Some("v1"), 403, "", 1),
    ] {
        let notes = Bucket::default();
        let deletions = AtomicUsize::new(0);
        let server = Server::start(move |asked| {
            let marks = "etag: \"1\"\r\nlast-modified: Sat, 01 Jan 2000 00:00:00 GMT\r\n";
            if asked.method == "POST" {
                deletions.fetch_add(1, Ordering::Relaxed);
                let body = "<DeleteResult><Deleted><Key>value</Key></Deleted></DeleteResult>";
                return Reply::Says(200, String::new(), body.into());
            }
            if asked.path.contains("versionId") {
                return Reply::Says(status, format!("{marks}{head}"), Vec::new());
            }
            if asked.path.ends_with("/value") && deletions.load(Ordering::Relaxed) == 0 {
                let id = id.map(|id| format!("x-amz-version-id: {id}\r\n"));
                return Reply::Says(
                    200,
                    format!("{marks}{}", id.unwrap_or_default()),
                    Vec::new(),
                );
            }
            notes.reply(asked)
        });

        let client = s3(&server);
        client.erase_and_note("value", "notes").expect("erased");
        let requests = server.asked();
        let notes = requests.iter().filter(|asked| asked.method == "PUT");
        assert_eq!(notes.count(), want, "{id:?} {status}");
        let needed = if id.is_some() { 3 } else { 4 };
        assert!(want > 0 || requests.len() == needed, "{requests:?}");
    }
}

#[test]
fn a_denied_deletion_names_the_erasure_and_the_permission() {
    let server = Server::start(|asked| {
        let body = "<DeleteResult><Error><Key>of/value</Key><Code>AccessDenied</Code>\
            <Message>Access Denied</Message></Error></DeleteResult>";
        match asked.method.as_str() {
            "POST" => Reply::Says(200, String::new(), body.into()),
            _ => not_found(),
        }
    });

    let client = s3(&server);
    let error = client.erase("value").expect_err("denied");
    assert!(error.is_failed_erasure(), "{error}");
    let ObjectsError::Refused { next, .. } = &error else {
        panic!("{error}");
    };
    assert!(next.contains("s3:DeleteObject"), "{next}");
}
