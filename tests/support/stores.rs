//! Local emulators of cloud object stores, for the tests of archives.
//!
//! S3 is emulated by moto, and Azure Blob Storage by Azurite. Google Cloud Storage has a small mock
//! here, because its emulators ignore `x-goog-if-generation-match`. A test is skipped if its
//! emulator is not installed, and fails if the emulator does not start.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;

use crate::support::Running;

/// Without any credentials, moto refuses to delete or overwrite. It does not check the signature.
const S3_SIGNED: &str = "Authorization: AWS4-HMAC-SHA256 \
    Credential=key/20200101/us-east-1/s3/aws4_request, SignedHeaders=host, Signature=0\r\n";

/// How long an emulator may take to start listening.
const START_LIMIT: Duration = Duration::from_secs(120);
/// The exit code with which a shell, or a version manager's shim, reports a missing program.
const NO_PROGRAM: i32 = 127;

/// Azurite's built-in account, whose key is public.
const ACCOUNT: &str = "devstoreaccount1";
const ACCOUNT_KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";
/// A shared access signature for that account. Until 2099, it allows listing, reading, writing and
/// creating containers.
const ACCOUNT_GRANT: &str = "sv=2019-12-12&ss=b&srt=sco&sp=rwlc&se=2099-01-01\
    &sig=HL4xbvuLIQQJjFRMzxPBEN6%2F%2BjeI1xvT908gO030a1o%3D";

/// Environment variables with their values.
pub(crate) type Settings = [(&'static str, String)];

/// A store with one empty bucket. Dropping it stops its emulator.
pub(crate) struct Store {
    /// The URL of a prefix in the bucket.
    pub(crate) url: &'static str,
    /// The variables that give access to the store. The last one permits plain HTTP.
    pub(crate) settings: Vec<(&'static str, String)>,
    /// Variables that give access with another kind of credentials.
    pub(crate) other_settings: Vec<(&'static str, String)>,
    /// A secret from the settings, which must never appear in any output.
    pub(crate) secret: &'static str,
    /// A URL in a bucket that does not exist, and the store's error for it.
    pub(crate) nowhere: (&'static str, &'static str),
    /// Creates an empty object in the bucket, or replaces the object that has this name.
    put_empty: Box<dyn Fn(&str)>,
    _server: Option<(Running, tempfile::TempDir)>,
}

impl Store {
    /// Starts moto, and creates a bucket with Object Lock.
    pub(crate) fn s3() -> Option<Self> {
        Self::s3_with("x-amz-bucket-object-lock-enabled: true\r\n")
    }

    /// Starts moto, and creates a bucket in which an erasure leaves no old version.
    pub(crate) fn s3_without_versions() -> Option<Self> {
        Self::s3_with("")
    }

    fn s3_with(bucket_headers: &str) -> Option<Self> {
        let mut command = Command::new("moto_server");
        command.args(["-H", "127.0.0.1", "-p", "0"]);
        // This makes even short listings span several pages.
        command.env("MOTO_S3_DEFAULT_MAX_KEYS", "3");
        let (server, address) = started(command, "Running on ", "pip install 'moto[server,s3]'")?;
        make(&address, "/kept", bucket_headers);
        let folder = tempfile::tempdir().expect("a temporary folder");
        let settings = vec![
            ("AWS_ACCESS_KEY_ID", "key".into()),
            ("AWS_SECRET_ACCESS_KEY", "never-printed".into()),
            ("AWS_REGION", "us-east-1".into()),
            ("AWS_ENDPOINT", format!("http://{address}")),
            ("AWS_ALLOW_HTTP", "true".into()),
        ];
        Some(Self {
            url: "s3://kept/of/ledger",
            other_settings: settings.clone(),
            settings,
            secret: "never-printed",
            nowhere: ("s3://other/bucket", "NoSuchBucket"),
            put_empty: Box::new(move |name| make(&address, &format!("/kept/{name}"), S3_SIGNED)),
            _server: Some((server, folder)),
        })
    }

    /// Starts Azurite, and creates a container.
    pub(crate) fn azure() -> Option<Self> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut command = Command::new("azurite-blob");
        command.args(["--blobHost", "127.0.0.1", "--blobPort", "0"]);
        command.args(["--inMemoryPersistence", "--disableTelemetry"]);
        command.current_dir(folder.path());
        let (server, address) = started(command, "listens on ", "npm install -g azurite")?;
        let container = format!("/{ACCOUNT}/kept?restype=container&{ACCOUNT_GRANT}");
        make(&address, &container, "");
        let endpoint = format!("http://{address}/{ACCOUNT}");
        let grant = format!("BlobEndpoint={endpoint};SharedAccessSignature={ACCOUNT_GRANT}");
        let put_empty = move |name: &str| {
            let path = format!("/{ACCOUNT}/kept/{name}?{ACCOUNT_GRANT}");
            make(&address, &path, "x-ms-blob-type: BlockBlob\r\n");
        };
        Some(Self {
            url: "az://kept/of/ledger",
            settings: vec![
                ("AZURE_STORAGE_ACCOUNT_NAME", ACCOUNT.into()),
                ("AZURE_STORAGE_ACCOUNT_KEY", ACCOUNT_KEY.into()),
                ("AZURE_STORAGE_ENDPOINT", endpoint),
                ("AZURE_ALLOW_HTTP", "true".into()),
            ],
            other_settings: vec![
                ("AZURE_STORAGE_ACCOUNT", ACCOUNT.into()),
                ("AZURE_STORAGE_CONNECTION_STRING", grant),
                ("AZURE_ALLOW_HTTP", "true".into()),
            ],
            secret: ACCOUNT_KEY,
            nowhere: ("az://other/bucket", "ContainerNotFound"),
            put_empty: Box::new(put_empty),
            _server: Some((server, folder)),
        })
    }

    /// Starts a mock with the generations and preconditions that Google Cloud Storage documents.
    pub(crate) fn google() -> Self {
        let address = generations().to_string();
        let settings = vec![
            ("GOOGLE_BEARER_TOKEN", "never-printed".into()),
            ("GOOGLE_BASE_URL", format!("http://{address}")),
            ("GOOGLE_ALLOW_HTTP", "true".into()),
        ];
        let put_empty = move |name: &str| {
            let path = format!("/kept/{}", name.replace('/', "%2F"));
            make(&address, &path, "");
        };
        Self {
            url: "gs://kept/of/ledger",
            other_settings: settings.clone(),
            settings,
            secret: "never-printed",
            nowhere: ("gs://other/bucket", "404"),
            put_empty: Box::new(put_empty),
            _server: None,
        }
    }

    /// Creates directory markers for a chain, as a web console would.
    pub(crate) fn show_folder(&self, chain: &str) {
        self.empty(&format!("{chain}/"));
        self.empty(&format!("{chain}/more/"));
    }

    /// Sends a request without a body to moto, and returns the response, which must be a success.
    pub(crate) fn ask_s3(&self, method: &str, path: &str) -> String {
        self.send_to_s3(method, path, "")
    }

    /// Like [`Store::ask_s3`], but the request has a body.
    pub(crate) fn send_to_s3(&self, method: &str, path: &str, body: &str) -> String {
        let endpoint = self
            .settings
            .iter()
            .find(|(name, _)| *name == "AWS_ENDPOINT");
        let (_, endpoint) = endpoint.expect("the store is S3");

        send(
            endpoint.trim_start_matches("http://"),
            method,
            path,
            S3_SIGNED,
            body,
        )
    }

    /// Replaces the archive's object `name` with an empty one.
    pub(crate) fn empty(&self, name: &str) {
        (self.put_empty)(&format!("of/ledger/{name}"));
    }
}

/// Starts a server, and returns the address that it prints after `mark` and `http://`. If it is not
/// installed, reports the test as skipped with the hint `install`.
fn started(mut command: Command, mark: &str, install: &str) -> Option<(Running, String)> {
    let name = command.get_program().to_string_lossy().into_owned();
    let (reader, writer) = std::io::pipe().expect("a pipe");
    let errors = writer.try_clone().expect("a pipe");
    command.stdin(Stdio::null()).stdout(writer).stderr(errors);
    let spawned = command.spawn();
    drop(command); // This closes our copies of the writing end.
    let missing = || {
        consortium_testing::skip(&format!("{name} is not installed ({install})"));
        None
    };
    let mut server = match spawned {
        Err(error) if error.kind() == ErrorKind::NotFound => return missing(),
        spawned => Running(spawned.expect("what is installed can be run")),
    };
    let (sender, receiver) = mpsc::sync_channel(2);
    let mark = format!("{mark}http://");
    // The thread keeps reading, because a full pipe would block the server.
    thread::spawn(move || {
        let mut text = String::new();
        for line in BufReader::new(reader).lines().map_while(Result::ok) {
            if let Some((_, address)) = line.split_once(&mark) {
                sender.try_send(Ok(address.trim().to_owned())).ok();
            }
            text = format!("{text}{line}\n");
        }
        sender.try_send(Err(text)).ok();
    });
    let address = receiver.recv_timeout(START_LIMIT);
    match address.unwrap_or_else(|_| Err(format!("nothing in {START_LIMIT:?}"))) {
        Ok(address) => Some((server, address)),
        Err(text) => {
            server.0.kill().ok(); // It may already have exited.
            match server.0.wait().expect("the process exits").code() {
                Some(NO_PROGRAM) => missing(),
                _ => panic!("{name} is installed and does not start: {text}"),
            }
        }
    }
}

/// Creates a bucket or an empty object at `path`.
fn make(address: &str, path: &str, head: &str) {
    send(address, "PUT", path, head, "");
}

fn send(address: &str, method: &str, path: &str, head: &str, body: &str) -> String {
    let mut socket = TcpStream::connect(address).expect("it listens");
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {}\r\n{head}\
         Connection: close\r\n\r\n{body}",
        body.len()
    );
    socket.write_all(request.as_bytes()).expect("sent");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).expect("answered");
    assert!(answer.starts_with("HTTP/1.1 20"), "{path}: {answer}");
    answer
}

/// Objects with their generations, which count from 1.
type Held = Arc<Mutex<BTreeMap<String, (u64, Bytes)>>>;

/// Serves one bucket, `kept`, until the process ends.
fn generations() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    listener.set_nonblocking(true).expect("a socket");
    let routes = Router::new()
        .route("/kept", get(list))
        .route("/kept/{name}", get(read).put(write).delete(remove))
        .layer(DefaultBodyLimit::disable())
        .with_state(Held::default());
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    thread::spawn(move || {
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
            axum::serve(listener, routes).await.expect("it serves");
        });
    });
    address
}

async fn list(State(held): State<Held>, Query(request): Query<BTreeMap<String, String>>) -> String {
    let held = held.lock().expect("no panic");
    let found = held
        .iter()
        .filter(|(name, _)| name.starts_with(&request["prefix"]));
    let entries = found.map(|(name, (generation, bytes))| {
        let (size, time) = (bytes.len(), "2000-01-01T00:00:00Z");
        format!(
            "<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{time}</LastModified>\
             <ETag>{generation}</ETag></Contents>"
        )
    });
    let entries: String = entries.collect();
    format!("<ListBucketResult>{entries}</ListBucketResult>")
}

async fn read(State(held): State<Held>, Path(name): Path<String>, request: HeaderMap) -> Response {
    let found = held.lock().expect("no panic").get(&name).cloned();
    let Some((generation, bytes)) = found else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let range = request.get("range").map(|range| {
        let last = range.to_str().ok()?.strip_prefix("bytes=0-")?;
        last.parse::<usize>().ok()
    });
    let Some(last) = range else {
        return (marks(generation), bytes).into_response();
    };
    let last = last.expect("a beginning").min(bytes.len() - 1);
    let range = format!("bytes 0-{last}/{}", bytes.len());
    let (status, range) = (StatusCode::PARTIAL_CONTENT, [("content-range", range)]);
    (status, marks(generation), range, bytes.slice(..=last)).into_response()
}

async fn write(
    State(held): State<Held>,
    Path(name): Path<String>,
    request: HeaderMap,
    bytes: Bytes,
) -> Response {
    let mut held = held.lock().expect("no panic");
    // Generation 0 means that the object does not exist.
    let generation = held.get(&name).map_or(0, |(generation, _)| *generation);
    let wanted = request.get("x-goog-if-generation-match");
    if wanted.is_some_and(|wanted| *wanted != generation.to_string()) {
        return StatusCode::PRECONDITION_FAILED.into_response();
    }
    held.insert(name, (generation + 1, bytes));
    marks(generation + 1).into_response()
}

async fn remove(State(held): State<Held>, Path(name): Path<String>) -> StatusCode {
    let removed = held.lock().expect("no panic").remove(&name);
    removed.map_or(StatusCode::NOT_FOUND, |_| StatusCode::NO_CONTENT)
}

/// Returns the response headers that describe an object.
fn marks(generation: u64) -> [(&'static str, String); 3] {
    [
        ("etag", format!("\"{generation}\"")),
        ("last-modified", "Sat, 01 Jan 2000 00:00:00 GMT".into()),
        ("x-goog-generation", generation.to_string()),
    ]
}
