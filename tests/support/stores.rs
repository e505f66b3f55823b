//! Object stores of clouds on this machine, for the tests of archives.
//!
//! Source: the documentation of moto and azurite. Out: where a store is and what reaches it.
//! Holds: Google Cloud Storage has a stand-in of our own, since all its emulators ignore
//! `x-goog-if-generation-match`; nothing is downloaded; what is not installed is told and left out,
//! what does not start fails the test. Elsewhere: what is kept there (`archive.rs`).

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

/// How long a server may take to listen; one that ends is seen at once.
const START_LIMIT: Duration = Duration::from_secs(120);
/// What a shell says, and a stand-in for programs of several versions, where there is no program.
const NO_PROGRAM: i32 = 127;

/// The account that azurite has by itself, and its key, which everybody knows.
const ACCOUNT: &str = "devstoreaccount1";
const ACCOUNT_KEY: &str =
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";
/// Signed with that key: until 2099 its holder may list, read and write, and make containers.
const ACCOUNT_GRANT: &str = "sv=2019-12-12&ss=b&srt=sco&sp=rwlc&se=2099-01-01\
    &sig=HL4xbvuLIQQJjFRMzxPBEN6%2F%2BjeI1xvT908gO030a1o%3D";

/// Variables of the environment.
pub(crate) type Settings = [(&'static str, String)];

/// A store with one empty bucket; its server ends with it.
pub(crate) struct Store {
    /// A place in the bucket.
    pub(crate) url: &'static str,
    /// What reaches it; the last one permits plain HTTP.
    pub(crate) settings: Vec<(&'static str, String)>,
    /// What reaches it in another way.
    pub(crate) other_settings: Vec<(&'static str, String)>,
    /// Stands in the settings and nowhere else.
    pub(crate) secret: &'static str,
    /// A place in no bucket, and what the store says of it.
    pub(crate) nowhere: (&'static str, &'static str),
    /// Shows a folder in the bucket, by an object without content, as the store's console does.
    show_folder: Box<dyn Fn(&str)>,
    _server: Option<(Running, tempfile::TempDir)>,
}

impl Store {
    /// S3 as moto has it: a bucket with Object Lock.
    pub(crate) fn s3() -> Option<Self> {
        let mut command = Command::new("moto_server");
        command.args(["-H", "127.0.0.1", "-p", "0"]);
        // Listings come in several pages.
        command.env("MOTO_S3_DEFAULT_MAX_KEYS", "3");
        let (server, address) = started(command, "Running on ", "pip install 'moto[server,s3]'")?;
        let locked = "x-amz-bucket-object-lock-enabled: true\r\n";
        make(&address, "/kept", locked);
        let folder = tempfile::tempdir().expect("a temporary folder");
        let file = |name: &str, text: String| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).expect("written");
            path.to_str().expect("text").to_owned()
        };
        let keys = "[archive]\naws_access_key_id = key\naws_secret_access_key = never-printed\n";
        let place = format!("[profile archive]\nregion = here\nendpoint_url = http://{address}\n");
        let other_settings = vec![
            ("AWS_PROFILE", "archive".into()),
            (
                "AWS_SHARED_CREDENTIALS_FILE",
                file("credentials", keys.into()),
            ),
            ("AWS_CONFIG_FILE", file("config", place)),
            ("AWS_ALLOW_HTTP", "true".into()),
        ];
        let settings = vec![
            ("AWS_ACCESS_KEY_ID", "key".into()),
            ("AWS_SECRET_ACCESS_KEY", "never-printed".into()),
            ("AWS_REGION", "us-east-1".into()),
            ("AWS_ENDPOINT", format!("http://{address}")),
            ("AWS_ALLOW_HTTP", "true".into()),
        ];
        Some(Self {
            url: "s3://kept/of/ledger",
            settings,
            other_settings,
            secret: "never-printed",
            nowhere: ("s3://other/bucket", "NoSuchBucket"),
            show_folder: Box::new(move |name| make(&address, &format!("/kept/{name}/"), "")),
            _server: Some((server, folder)),
        })
    }

    /// Azure Blob Storage as azurite has it.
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
        let show_folder = move |name: &str| {
            let path = format!("/{ACCOUNT}/kept/{name}/?{ACCOUNT_GRANT}");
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
            show_folder: Box::new(show_folder),
            _server: Some((server, folder)),
        })
    }

    /// Generations and conditions as Google Cloud Storage documents them; a stand-in.
    pub(crate) fn google() -> Self {
        let address = generations().to_string();
        let settings = vec![
            ("GOOGLE_BEARER_TOKEN", "never-printed".into()),
            ("GOOGLE_BASE_URL", format!("http://{address}")),
            ("GOOGLE_ALLOW_HTTP", "true".into()),
        ];
        let show_folder = move |name: &str| {
            let path = format!("/kept/{}%2F", name.replace('/', "%2F"));
            make(&address, &path, "");
        };
        Self {
            url: "gs://kept/of/ledger",
            other_settings: settings.clone(),
            settings,
            secret: "never-printed",
            nowhere: ("gs://other/bucket", "404"),
            show_folder: Box::new(show_folder),
            _server: None,
        }
    }

    /// Shows the folder of a chain as consoles do.
    pub(crate) fn show_folder(&self, chain: &str) {
        (self.show_folder)(&format!("of/ledger/{chain}"));
        (self.show_folder)(&format!("of/ledger/{chain}/more"));
    }
}

/// Starts a server and reads where it listens: behind `mark` and `http://`. Nothing where it is not
/// installed, which is told with how to `install` it.
fn started(mut command: Command, mark: &str, install: &str) -> Option<(Running, String)> {
    let name = command.get_program().to_string_lossy().into_owned();
    let (talk, talks) = std::io::pipe().expect("a pipe");
    let errors = talks.try_clone().expect("a pipe");
    command.stdin(Stdio::null()).stdout(talks).stderr(errors);
    let spawned = command.spawn();
    drop(command); // with its ends of the pipe
    let missing = || {
        let told = format!("skipped: {name} is not installed ({install})");
        // Past the capture of a test that passes.
        writeln!(std::io::stderr(), "{told}").expect("somebody listens");
        None
    };
    let mut server = match spawned {
        Err(error) if error.kind() == ErrorKind::NotFound => return missing(),
        spawned => Running(spawned.expect("what is installed can be run")),
    };
    let (tell, told) = mpsc::sync_channel(2);
    let mark = format!("{mark}http://");
    // Reads on to the end: a full pipe would stop the server.
    thread::spawn(move || {
        let mut said = String::new();
        for line in BufReader::new(talk).lines().map_while(Result::ok) {
            if let Some((_, address)) = line.split_once(&mark) {
                tell.try_send(Ok(address.trim().to_owned())).ok(); // who waited may have given up
            }
            said = format!("{said}{line}\n");
        }
        tell.try_send(Err(said)).ok();
    });
    let told = told.recv_timeout(START_LIMIT);
    match told.unwrap_or_else(|_| Err(format!("nothing in {START_LIMIT:?}"))) {
        Ok(address) => Some((server, address)),
        Err(said) => {
            server.0.kill().ok(); // it may have ended
            match server.0.wait().expect("it ends").code() {
                Some(NO_PROGRAM) => missing(),
                _ => panic!("{name} is installed and does not start: {said}"),
            }
        }
    }
}

/// Makes what has this path, a bucket or an object without content.
fn make(address: &str, path: &str, head: &str) {
    let mut socket = TcpStream::connect(address).expect("it listens");
    let asked = format!(
        "PUT {path} HTTP/1.1\r\nHost: {address}\r\nContent-Length: 0\r\n{head}\
         Connection: close\r\n\r\n"
    );
    socket.write_all(asked.as_bytes()).expect("sent");
    let mut answer = String::new();
    socket.read_to_string(&mut answer).expect("answered");
    assert!(answer.starts_with("HTTP/1.1 20"), "{path}: {answer}");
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

async fn list(State(held): State<Held>, Query(asked): Query<BTreeMap<String, String>>) -> String {
    let held = held.lock().expect("no panic");
    let found = held
        .iter()
        .filter(|(name, _)| name.starts_with(&asked["prefix"]));
    let told = found.map(|(name, (generation, bytes))| {
        let (size, time) = (bytes.len(), "2000-01-01T00:00:00Z");
        format!(
            "<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{time}</LastModified>\
             <ETag>{generation}</ETag></Contents>"
        )
    });
    let told: String = told.collect();
    format!("<ListBucketResult>{told}</ListBucketResult>")
}

async fn read(State(held): State<Held>, Path(name): Path<String>, asked: HeaderMap) -> Response {
    let found = held.lock().expect("no panic").get(&name).cloned();
    let Some((generation, bytes)) = found else {
        return StatusCode::NOT_FOUND.into_response();
    };
    let range = asked.get("range").map(|range| {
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
    asked: HeaderMap,
    bytes: Bytes,
) -> Response {
    let mut held = held.lock().expect("no panic");
    // None is there: generation 0.
    let generation = held.get(&name).map_or(0, |(generation, _)| *generation);
    let wanted = asked.get("x-goog-if-generation-match");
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

/// What stands beside every object.
fn marks(generation: u64) -> [(&'static str, String); 3] {
    [
        ("etag", format!("\"{generation}\"")),
        ("last-modified", "Sat, 01 Jan 2000 00:00:00 GMT".into()),
        ("x-goog-generation", generation.to_string()),
    ]
}
