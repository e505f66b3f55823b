//! Runs real members, with their HTTP servers on loopback, inside the test's process.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use consortium_admin::LedgerOptions;
use consortium_api::{Condition, Membership, Settled, Wait};
use consortium_blocks::{GENESIS_VERSION, Genesis, LedgerRules, SignedGroup, Transaction, codec};
use consortium_committee::Height;
use consortium_datadir::{Config, init, keys};
use consortium_engine_client::Api;
use consortium_node::{HttpServer, Launch, Node, Options};
use consortium_testing::{LIMIT, until_async};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::watch;

use crate::ledger::{Ledger, Origin, QUICK};
use crate::upgrade::consent::Consent;

/// A ledger whose members stop when it is dropped.
pub struct TestLedger {
    // The members must stop before their directories are deleted.
    running: BTreeMap<PathBuf, Running>,
    root: TempDir,
    genesis: Genesis,
}

impl TestLedger {
    /// Founds a ledger of the newest format, and waits until all its members are ready.
    pub async fn start(application: &str, members: u16) -> Self {
        Self::of_format(application, members, GENESIS_VERSION).await
    }

    pub async fn of_format(application: &str, members: u16, format: u8) -> Self {
        let mut options = LedgerOptions::new(members, &Config::default().tables);
        options.founding.version = format;
        options.parameters.application = application.into();
        options.config.signs_operations = false;
        options.config.resources.log_file_mib = 8;
        options.config.resources.verify_threads = 1;

        let root = tempfile::tempdir().expect("a temporary directory");
        let dir = root.path().join("ledger");
        fs::create_dir(&dir).expect("it is new");
        let mut ledger = Self {
            running: BTreeMap::new(),
            genesis: options.create(&dir).expect("the files of a ledger"),
            root,
        };

        for number in 0..members.into() {
            ledger.start_member(&ledger.dir(number));
        }
        for api in ledger.connect().apis() {
            until_async("a member that is ready", async || {
                let is_ready = api.health(QUICK).await.ok()?.ready;
                let condition = api.status(QUICK).await.ok()?.views.condition;
                (is_ready && condition == Condition::Live).then_some(())
            })
            .await;
        }
        ledger
    }

    /// Returns the directory of the founder `number`.
    pub fn dir(&self, number: usize) -> PathBuf {
        init::member_dir(&self.path("ledger"), number)
    }

    /// Returns a path for a file or directory of the test's own.
    pub fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    pub fn genesis_file(&self) -> PathBuf {
        self.path("ledger").join(init::GENESIS_FILE)
    }

    /// Starts the member in `dir`, without waiting for it.
    pub fn start_member(&mut self, dir: &Path) {
        let (stop, stopped) = watch::channel(false);
        let own_dir = dir.to_owned();
        let thread = Some(thread::spawn(move || supervise(&own_dir, stopped)));
        self.running.insert(dir.into(), Running { stop, thread });
    }

    /// Stops the member in `dir`, and waits until it has released its data.
    pub fn stop_member(&mut self, dir: &Path) {
        self.running.remove(dir).expect("the member is running");
    }

    /// Returns a new connection to the members that are running.
    pub fn connect(&self) -> Ledger {
        let api = |dir: &PathBuf| {
            let address = Config::load(dir).expect("its settings").listen_api;
            Api::new(&format!("http://{address}")).expect("an address")
        };

        let apis = self.running.keys().map(api).collect();
        let origin = Origin::Listed { has_tls: false };
        Ledger::new(apis, origin, Some(self.genesis.clone()), LIMIT)
    }

    /// Executes `operation` as member `number` without a client, which would refuse to write on an
    /// old format.
    pub async fn execute_unchecked(&self, number: usize, operation: Vec<u8>) {
        let ledger = self.connect();
        let api = &ledger.apis()[number];
        let tip = api.status(QUICK).await.expect("a status").tip;
        let transaction = Transaction {
            sequence: tip.sequence,
            expiry: Height(tip.height.0 + 101),
            operation: operation.into(),
        };

        let secret = keys::identity(&self.dir(number)).expect("its key");
        let group = SignedGroup::sign(&self.genesis.chain(), &secret, &[transaction]);
        let answers = api.submit(codec::encode(&group).into(), Wait::Durable, LIMIT);
        let Some(Settled::Done(done)) = answers.await.expect("a response").transactions.pop()
        else {
            panic!("the operation was refused");
        };
        let result = done.result.expect("a result");
        assert_eq!(result.code, 0, "{result:?}");
    }

    /// Moves the ledger to the newest format.
    pub async fn upgrade(&self) {
        let ledger = self.connect();
        let dirs = Vec::from_iter(self.running.keys().cloned());
        let rules = LedgerRules::new(GENESIS_VERSION, self.genesis.rules().revision());
        let consent = Consent::new(&ledger, &dirs, rules)
            .await
            .expect("newer rules");
        crate::run(consent, &mut drop).await.expect("an upgrade");
    }

    /// Waits until the membership list of every running member satisfies `is_reached`.
    pub async fn until_listed(&self, is_reached: impl Fn(&Membership) -> bool) {
        for api in self.connect().apis() {
            until_async("a change of the membership", async || {
                is_reached(&api.membership(false, QUICK).await.ok()?).then_some(())
            })
            .await;
        }
    }
}

struct Running {
    stop: watch::Sender<bool>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.stop.send_replace(true);
        let has_failed = self
            .thread
            .take()
            .is_some_and(|thread| thread.join().is_err());
        assert!(!has_failed || thread::panicking(), "a member has failed");
    }
}

/// Runs the member in `dir`, and restarts it when it asks for that, as `consortium start` does.
fn supervise(dir: &Path, mut stopped: watch::Receiver<bool>) {
    let mut builder = Builder::new_multi_thread();
    let runtime = builder.worker_threads(1).enable_all().build();
    let runtime = runtime.expect("a runtime");

    while let Some(node) = runtime.block_on(serve(dir, &mut stopped)) {
        let restarts = node.restarts();
        // The node has its own runtimes, which must not be dropped inside ours.
        node.shutdown().expect("a clean shutdown");
        if !restarts || *stopped.borrow() {
            return;
        }
    }
}

/// Runs the member once, and returns it when it must shut down, unless it never started.
async fn serve(dir: &Path, stopped: &mut watch::Receiver<bool>) -> Option<Node> {
    let options = Options::load(dir).expect("its settings");
    let idle = Config::load(dir).expect("its settings").api_idle();
    let listener = TcpListener::bind(options.config.listen_api).await;
    let launch = Launch::new(&options).expect("its files");
    let server = HttpServer::spawn(listener.expect("a free port"), launch.entrance(), idle);

    let node = launch.start(options, until_stopped(stopped)).await;
    let node = node.expect("the member starts");
    if let Some(node) = &node {
        tokio::select! {
            () = until_stopped(stopped) => {}
            () = node.wait() => {}
        }
    }

    server.stop().await;
    node
}

async fn until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, which also counts as stopping.
    stopped.wait_for(|is_stopped| *is_stopped).await.ok();
}
