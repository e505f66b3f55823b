//! Starts members in one process on free loopback ports, for tests.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_blocks::{Parameters, SignedGroup, Transaction};
use consortium_committee::Height;
use consortium_crypto::{Digest, SecretKey};
use consortium_datadir::init::{self, Cluster};
use consortium_datadir::{Config, NodeError, Resources, read_genesis};
use consortium_offline::{Verdict as Verified, VerifyDir, verify_group};
use consortium_replica::{Denied, Verdict};
use tokio::net::TcpSocket;

use crate::{Handle, Node, Options, Promise, Refused, Settled, Settlement};

/// How long a test waits for something that must happen.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Reserves a loopback address without listening on it. The port stays bound until the process
/// ends, so the kernel does not assign it to another test. A listener can still bind it explicitly.
pub fn reserved() -> SocketAddr {
    static HOLDERS: std::sync::Mutex<Vec<TcpSocket>> = std::sync::Mutex::new(Vec::new());
    let holder = TcpSocket::new_v4().expect("a socket");
    holder.set_reuseaddr(true).expect("a socket option");
    let any = SocketAddr::from(([127, 0, 0, 1], 0));
    holder.bind(any).expect("loopback has free ports");
    let address = holder.local_addr().expect("it is bound");
    HOLDERS.lock().expect("no test panics here").push(holder);
    address
}

/// Listens on a reserved address, so that the port is still free when its member restarts.
pub fn free() -> (SocketAddr, TcpListener) {
    let address = reserved();
    (address, TcpListener::bind(address).expect("it is reserved"))
}

/// Creates the directories of `count` members and of `observers`, and binds a socket for each.
pub fn prepare_as(
    dir: &Path,
    count: usize,
    observers: usize,
    parameters: Parameters,
) -> (Vec<TcpListener>, Vec<TcpListener>) {
    let sockets: Vec<_> = (0..count).map(|_| free()).collect();
    let observers: Vec<_> = (0..observers).map(|_| free()).collect();
    let api = SocketAddr::from(([127, 0, 0, 1], 0));
    let config = Config {
        resources: Resources {
            log_file_mib: 8,
            verify_threads: 1,
            ..Resources::default()
        },
        ..Config::default()
    };
    let cluster = Cluster {
        name: "test".into(),
        addresses: sockets.iter().map(|(address, _)| (*address, api)).collect(),
        observers: observers
            .iter()
            .map(|(address, _)| (*address, api))
            .collect(),
        parameters,
        config,
    };
    init::found(dir, &cluster, &Default::default()).expect("directories are made");
    // Tests of pruning cannot wait for a week.
    for entry in std::fs::read_dir(dir).expect("a directory") {
        let path = entry.expect("readable").path().join("member.toml");
        if let Ok(text) = std::fs::read_to_string(&path) {
            std::fs::write(path, format!("keep_hours = 0\n{text}")).expect("written");
        }
    }
    let bound = |pairs: Vec<(SocketAddr, TcpListener)>| pairs.into_iter().map(|(_, s)| s).collect();
    (bound(sockets), bound(observers))
}

/// Starts the member `number` of the ledger in `dir`.
pub fn start(dir: &Path, number: usize, socket: Option<TcpListener>) -> Result<Node, NodeError> {
    start_in(&init::member_dir(dir, number), socket)
}

/// Starts one member for each of the sockets.
pub fn start_all(dir: &Path, sockets: Vec<TcpListener>) -> Vec<Node> {
    let start = |(number, socket)| start(dir, number, Some(socket)).expect("it starts");
    sockets.into_iter().enumerate().map(start).collect()
}

/// Creates a ledger with a single member and starts that member.
pub fn start_alone(parameters: Parameters) -> (tempfile::TempDir, Node) {
    let (folder, mut nodes) = start_many(1, parameters);
    (folder, nodes.remove(0))
}

/// Creates a ledger of `count` members and starts them.
pub fn start_many(count: usize, parameters: Parameters) -> (tempfile::TempDir, Vec<Node>) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (sockets, _) = prepare_as(folder.path(), count, 0, parameters);
    let nodes = start_all(folder.path(), sockets);
    (folder, nodes)
}

/// Starts the member `number` of the ledger in `folder` at the address in its settings.
#[track_caller]
pub fn resume(folder: &tempfile::TempDir, number: usize) -> Node {
    start(folder.path(), number, None).expect("it starts")
}

/// Stops a member that must not have failed.
#[track_caller]
pub fn stop(node: Node) {
    node.shutdown().expect("a clean end");
}

/// Starts the member that has the directory `dir`.
pub fn start_in(dir: &Path, socket: Option<TcpListener>) -> Result<Node, NodeError> {
    let mut options = Options::load(dir)?;
    options.p2p = socket;
    Node::start(options)
}

/// Returns the key of the tests' client.
pub fn client() -> SecretKey {
    SecretKey::from_seed([7; 32])
}

/// Returns a signed transaction that sets `key` to `value`.
pub fn group(chain: &Digest, sequence: u64, value: &[u8]) -> SignedGroup {
    let operation = consortium_application::kv::Operation::Put { key: b"key", value };
    let transaction = Transaction {
        sequence,
        expiry: Height(1_000),
        operation: operation.to_bytes().expect("a small operation").into(),
    };
    SignedGroup::sign(chain, &client(), &[transaction])
}

/// Sets `key` to one byte.
pub async fn put(node: &Node, sequence: u64, value: u8, promise: Promise) -> Settlement {
    put_bytes(node, sequence, &[value], promise).await
}

/// Sets `key` to `value`.
pub async fn put_bytes(node: &Node, sequence: u64, value: &[u8], promise: Promise) -> Settlement {
    let handle = node.handle();
    let group = group(&handle.genesis().chain(), sequence, value);
    let submitted = tokio::time::timeout(PATIENCE, admitted(&handle, group, promise));
    submitted.await.expect("answered in time")
}

/// Submits again as long as the member is busy, as clients do.
pub async fn admitted(handle: &Handle, group: SignedGroup, promise: Promise) -> Settlement {
    let handle = handle.clone();
    let submit = async move || match handle.submit(group.clone(), promise).await {
        Err(Refused::Denied(Denied::Busy { .. })) => None,
        settled => Some(settled.expect("admitted")),
    };
    consortium_testing::until_async("the member to admit the group", submit).await
}

/// Waits until `node` has executed at least `count` transactions.
pub async fn wait_until_executed(node: &Node, count: u64) {
    let mut executed = node.handle().executed();
    let reached = tokio::time::timeout(PATIENCE, executed.wait_for(|now| *now >= count));
    reached.await.expect("in time").expect("it runs");
}

/// Returns the result of the only transaction in `settlement`.
pub fn executed(settlement: &Settlement) -> &consortium_replica::Executed {
    match &settlement.transactions[..] {
        [(_, Settled::Answered(Verdict::Executed(e) | Verdict::Repeated(e), _))] => e,
        other => panic!("not executed: {other:?}"),
    }
}

/// Verifies a member's directory, where nothing may be wrong.
pub fn verified_in(dir: PathBuf) -> Verified {
    let verdict = verdict_in(dir);
    assert_eq!(verdict.faults, [], "{:?}", verdict.notes);
    verdict
}

/// Verifies a member's directory.
pub fn verdict_in(dir: PathBuf) -> Verified {
    let config = Config::load(&dir).expect("its settings");
    let genesis = read_genesis(&dir, &config).expect("its document");
    let progress = &mut |_, _| {};
    let verdict = verify_group(VerifyDir {
        dir,
        genesis,
        progress,
    });
    verdict.expect("it is readable").0
}

/// Copies a directory, even while its member runs.
pub fn copy_all(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("made");
    let mode = std::fs::metadata(from).expect("there").permissions();
    std::fs::set_permissions(to, mode).expect("chmod");
    for entry in std::fs::read_dir(from).expect("listed") {
        let entry = entry.expect("listed");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_all(&entry.path(), &target);
        } else if let Err(error) = std::fs::copy(entry.path(), target) {
            // A running member renames its spare log files in the background.
            assert!(!entry.path().exists(), "{entry:?}: {error}");
        }
    }
}

/// Listens on a reserved address, for [`start_in`].
pub fn free_socket() -> Option<TcpListener> {
    Some(free().1)
}
