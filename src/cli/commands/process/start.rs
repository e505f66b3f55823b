//! The `start` command, which runs one member and its HTTP server in this process.
//!
//! The HTTP server starts first, so that operators can watch a long bootstrap. The member runs
//! until a signal arrives, it fails, or its parent exits. A member that has fallen too far behind
//! is restarted within the process, so that it bootstraps from a checkpoint.

use std::fmt::Display;
use std::io::{self, IsTerminal, Read};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use clap::Args;
use consortium_admin::{Cluster, LocalAccess};
use consortium_api::access::Gate;
use consortium_bootstrap::Pin;
use consortium_datadir::{Config, NodeError, member_dir};
use consortium_node::access::{self, Exposure};
use consortium_node::{HttpServer, Launch, Node, Options};
use consortium_procedures::home::Home;
use consortium_procedures::takeover::{self, Claim, Prepared};
use consortium_storage::Store;
use futures_util::future::{FutureExt, Shared};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::shared::keys::Keys;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{NextStep, next, on_member};
use crate::shell::options::{Common, Progress};
use crate::shell::output::{Meter, say};
use crate::shell::runtime::runtime;
use crate::shell::signals::Signals;
use crate::shell::target::Targets;
use crate::shell::{logging, procedure};

#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// Trust only a chain in which view (epoch) VIEW starts at block DIGEST. Overrides member.toml.
    #[arg(long, value_name = "VIEW:DIGEST")]
    pub(crate) pin: Option<Pin>,
    /// Start a new member from the latest checkpoint, even if the others still have all blocks.
    #[arg(long)]
    pub(crate) from_checkpoint: bool,
    /// Stop when standard input is closed, so that the member exits with its parent.
    #[arg(long, hide = true)]
    pub(crate) until_input_ends: bool,
}

/// How long to wait for the member's ports and data directory lock. An earlier process that was
/// just killed may still hold them.
const RELEASE_WAIT_MAX: Duration = Duration::from_secs(2);
/// How often the progress of a start is updated.
const SHOW_EVERY: Duration = Duration::from_millis(200);
/// The name of the setting for the peer address.
const P2P: &str = "listen_p2p";
/// The interval between attempts to bind the ports and to lock the data directory.
const PAUSE: Duration = Duration::from_millis(20);

pub(crate) fn run<K: Keys>(common: &Common, args: &StartArgs) -> Result<(), Failure> {
    let next = "add --dir, as in `consortium start --dir ledger/member-0`";
    let dir = common.need_dir("'start' needs the member's directory", next)?;
    let options = prepare(common, dir)?;
    if args.from_checkpoint {
        Node::prefer_checkpoint(&options)?;
    }

    let runtime = runtime()?;
    let parent = args.until_input_ends.then(input_end);
    // If `dev` or `bench` started this process, that parent updates `cluster.json` itself.
    let is_alone = parent.is_none();
    let me = std::process::id();
    let signals = runtime.block_on(async {
        consortium_node::outlive_hangups();
        consortium_admin::reap_orphans();
        Signals::listen()
    })?;

    let mut runner = Runner {
        runtime: &runtime,
        common,
        pin: args.pin,
        signals,
        parent: parent.map(FutureExt::shared),
        api: None,
    };

    if is_alone {
        record_pid(dir, |_| Some(me));
    }
    let mut ended = Ok(Next::Again);
    while matches!(ended, Ok(Next::Again)) {
        ended = load(common, dir).and_then(|options| runner.run_once::<K>(dir, options));
    }
    if is_alone {
        record_pid(dir, |pid| pid.filter(|pid| *pid != me));
    }

    ended?;
    Ok(())
}

/// Checks the directory and the settings of the member in `dir`, and sets up its log output.
pub(crate) fn prepare(common: &Common, dir: &Path) -> Result<Options, Failure> {
    member_dir::check_dir(dir)?;
    let options = load(common, dir)?;
    logging::init(&options.config.log_level)?;

    let engine = &options.config.tables;
    if std::env::var("CONSORTIUM_TABLES").is_ok_and(|value| !value.is_empty() && value != *engine) {
        say(
            "note: CONSORTIUM_TABLES is ignored, because it names no storage engine. The variable \
             for `share --tables` is CONSORTIUM_SHARE_TABLES",
        );
    }
    Ok(options)
}

/// Loads the settings of the member in `dir`, with `--genesis` applied.
fn load(common: &Common, dir: &Path) -> Result<Options, Failure> {
    let mut options = Options::load(dir)?;
    if let Some(genesis) = &common.genesis {
        // `--genesis` is relative to the working directory, but the setting is relative to `dir`.
        let whole = std::path::absolute(genesis).map_err(|error| Failure::file(genesis, &error))?;
        options.config.genesis = whole;
    }
    Ok(options)
}

/// What to do after the member has stopped.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Stop,
    /// Start it again, because it fell too far behind and must fetch a checkpoint.
    Again,
}

impl Next {
    /// A request to stop takes precedence over a restart.
    fn after(is_stop_requested: bool, restarts: bool) -> Self {
        if restarts && !is_stop_requested {
            Self::Again
        } else {
            Self::Stop
        }
    }
}

/// The state that outlives restarts of the member within this process.
struct Runner<'a> {
    runtime: &'a Runtime,
    common: &'a Common,
    pin: Option<Pin>,
    signals: Signals,
    parent: Option<Shared<oneshot::Receiver<()>>>,
    /// The API as the first run set it up. Later runs keep its certificate and tokens, so that a
    /// damaged file cannot stop the member, and also the address for which they were checked.
    api: Option<(Exposure, Arc<Gate>)>,
}

impl Runner<'_> {
    /// Runs the member once, from opening its ports to its shutdown.
    fn run_once<K: Keys>(&mut self, dir: &Path, mut options: Options) -> Result<Next, Failure> {
        options.config.pin = self.pin.or(options.config.pin);
        let settings = Config::load(dir)?;
        let (mut exposure, gate) = match self.api.take() {
            Some((exposure, gate)) => (exposure, Some(gate)),
            None => (Exposure::at_start(dir, &settings)?, None),
        };

        options.config.listen_api = exposure.address;
        let listener = self.runtime.block_on(open(&mut options))?;
        exposure.address = options.config.listen_api;
        print_addresses(dir, &options.config, &exposure)?;

        let idle = settings.api_idle();
        exposure.warnings.clear();
        let gate = match gate {
            Some(gate) => gate,
            None => access::start(dir, &settings)?,
        };
        let launch = Launch::with_gate(&options, Arc::clone(&gate))?;
        self.runtime.block_on(claim::<K>(self.common, &options))?;
        self.api = Some((exposure, gate));

        let node = self.runtime.block_on(async {
            let server = HttpServer::spawn(listener, launch.entrance(), idle);
            let node = self.run(&launch, options).await;
            server.stop().await;
            node
        })?;

        let Some((node, is_stop_requested)) = node else {
            return Ok(Next::Stop);
        };
        let next = Next::after(is_stop_requested, node.restarts());
        // The node has its own runtimes, which must not be dropped inside ours.
        node.shutdown()?;
        Ok(next)
    }

    /// Starts the member and waits until it stops. Returns the member's node handle, and whether
    /// this process was asked to stop. Returns `None` if the request to stop came during startup.
    async fn run(
        &mut self,
        launch: &Launch,
        options: Options,
    ) -> Result<Option<(Node, bool)>, NodeError> {
        let is_over = stop_requested(&mut self.signals, self.parent.clone());
        let started = tokio::select! {
            started = launch.start(options, is_over) => started?,
            never = show(self.common, launch.progress()) => match never {},
        };

        let Some(node) = started else {
            tracing::info!("stopped while starting up; the next start will resume from here");
            return Ok(None);
        };

        let is_stop_requested = tokio::select! {
            // The node handles signals too, and stops when it gets one. Check for a signal first,
            // so that this stop is not mistaken for a request to restart.
            biased;
            () = stop_requested(&mut self.signals, self.parent.clone()) => true,
            () = node.wait() => false,
        };
        Ok(Some((node, is_stop_requested)))
    }
}

/// Shows the progress of startup as a bar on a terminal, or as JSON lines if requested. In other
/// cases the member logs the progress.
async fn show(common: &Common, progress: &consortium_node::Progress) -> ! {
    let is_bar = common.progress == Progress::Auto && std::io::stderr().is_terminal();
    if !is_bar && common.progress != Progress::Json {
        std::future::pending::<!>().await;
    }

    progress.show();
    let mut shown: Option<(&'static str, u64, Meter)> = None;
    loop {
        let now = progress.look();
        let stage = now.stage.name();
        match (now.measure(), &mut shown) {
            (Some((done, of)), Some((what, total, meter))) if (*what, *total) == (stage, of) => {
                meter.set(done);
            }
            (measured, other) => {
                // Clear the old bar before the new one is drawn.
                *other = None;
                let begun = |(done, of)| (stage, of, Meter::new(common, stage, of).resumed(done));
                shown = measured.map(begun);
            }
        }

        sleep(SHOW_EVERY).await;
    }
}

/// Updates this member's process id in `cluster.json`, if it belongs to a `dev` ledger.
fn record_pid(dir: &Path, change: impl Fn(Option<u32>) -> Option<u32>) {
    let Ok(dir) = dir.canonicalize() else { return };
    let Some(folder) = dir.parent() else { return };
    if let Err(error) = Cluster::update_pid(folder, &dir, change) {
        say(format!("note: {error}"));
    }
}

/// Binds the peer and HTTP addresses, and waits until no other process has locked the data.
///
/// A killed process keeps its ports and its lock until its last disk write completes. Waiting
/// briefly lets an immediate restart succeed. The operator's token is renewed once the HTTP port is
/// bound, because no other process can receive the new one.
async fn open(options: &mut Options) -> Result<TcpListener, Failure> {
    let config = &mut options.config;
    let deadline = Instant::now() + RELEASE_WAIT_MAX;
    let http = bind(config.listen_api, "listen_api", deadline).await?;
    let p2p = bind(config.listen_p2p, P2P, deadline).await?;

    // Record the actual ports, in case the settings asked for port 0.
    config.listen_api = http.local_addr().unwrap_or(config.listen_api);
    config.listen_p2p = p2p.local_addr().unwrap_or(config.listen_p2p);

    let data = options.dir.join(&config.data);
    while Store::is_owned(&data) && Instant::now() < deadline {
        sleep(PAUSE).await;
    }

    if let Err(error) = LocalAccess::renew_token(&options.dir) {
        say(format!("warning: cannot renew operator.token: {error}"));
    }

    let p2p = p2p.into_std();
    options.p2p = Some(p2p.map_err(|error| {
        Failure::refused(ErrorName::SystemError, error, "start the member again")
    })?);
    Ok(http)
}

/// Checks that [`open`] could bind both addresses. A running member may be holding them itself.
pub(crate) async fn check_ports(options: &Options) -> Result<(), Failure> {
    let config = &options.config;
    let data = options.dir.join(&config.data);
    let may_be_ours = || config.listen_api != config.listen_p2p && Store::is_owned(&data);

    // Keep the first address bound, because the second may conflict with it.
    let mut listeners = Vec::new();
    for (address, setting) in [(config.listen_api, "listen_api"), (config.listen_p2p, P2P)] {
        match TcpListener::bind(address)
            .await
            .map_err(|error| error.kind())
        {
            Ok(listener) => listeners.push(listener),
            Err(io::ErrorKind::AddrInUse) if may_be_ours() => {}
            // A service can have this capability although its operator's shell does not.
            Err(io::ErrorKind::PermissionDenied) => say(format!(
                "warning: the member needs CAP_NET_BIND_SERVICE to listen on {address} ({setting})"
            )),
            Err(kind) => match bind(address, setting, Instant::now() + RELEASE_WAIT_MAX).await {
                // A member that is just starting binds its ports before it locks its data.
                Err(_) if kind == io::ErrorKind::AddrInUse && may_be_ours() => {}
                bound => listeners.push(bound?),
            },
        }
    }
    Ok(())
}

async fn bind(
    address: SocketAddr,
    setting: &str,
    deadline: Instant,
) -> Result<TcpListener, Failure> {
    loop {
        let error = match TcpListener::bind(address).await {
            Ok(listener) => return Ok(listener),
            Err(error) => error,
        };

        let is_taken = error.kind() == std::io::ErrorKind::AddrInUse;
        if is_taken && Instant::now() < deadline {
            sleep(PAUSE).await;
            continue;
        }

        let next = advice_for_address(setting, &error);
        return Err(Failure::refused(
            ErrorName::CannotListen,
            format!("cannot listen on {address} ({setting}): {error}"),
            next,
        ));
    }
}

/// Returns advice for a failure to listen on an address. `setting` names the address's setting.
fn advice_for_address(setting: &str, error: &io::Error) -> NextStep {
    if error.kind() == io::ErrorKind::AddrInUse {
        return format!(
            "check whether this member is already running. If not, change {setting} in member.toml"
        )
        .into();
    }
    if error.kind() == io::ErrorKind::PermissionDenied {
        return format!(
            "set {setting} in member.toml to a port above 1023, or add CAP_NET_BIND_SERVICE to \
             both AmbientCapabilities and CapabilityBoundingSet in the systemd unit"
        )
        .into();
    }

    let change = format!("set {setting} in member.toml to an address of this machine");
    if setting != P2P {
        return change.into();
    }
    next![
        change,
        ", such as 0.0.0.0:7100. If the member has moved, also announce its new address with ",
        on_member("member address HOST:PORT --api URL"),
    ]
}

/// Prints the chain id, which operators compare by hand, and the addresses.
fn print_addresses(dir: &Path, config: &Config, exposure: &Exposure) -> Result<(), Failure> {
    let genesis = consortium_datadir::read_genesis(dir, config).map_err(NodeError::from)?;
    let name = &genesis.name;
    let chain = genesis.chain();
    say(format!("ledger '{name}', chain {chain}"));
    say(format!(
        "{}  members at {}",
        exposure.url(),
        config.listen_p2p
    ));

    for warning in &exposure.warnings {
        // Printed directly, so that no log filter can hide it.
        say(format!("warning: {warning}"));
    }
    Ok(())
}

/// Returns a future that completes when standard input is closed.
fn input_end() -> oneshot::Receiver<()> {
    let (sender, receiver) = oneshot::channel();
    thread::spawn(move || {
        let mut bytes = [0; 64];
        while matches!(std::io::stdin().read(&mut bytes), Ok(count) if count > 0) {}
        let _gone = sender.send(());
    });
    receiver
}

/// Waits until a signal arrives or the parent exits.
async fn stop_requested(signals: &mut Signals, parent: Option<Shared<oneshot::Receiver<()>>>) {
    let orphaned = async {
        match parent {
            Some(parent) => {
                let _gone = parent.await;
            }
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        () = signals.any() => {}
        () = orphaned => tracing::info!("stopping, because the parent process has exited"),
    }
}

/// Moves the seat to the member that is starting with `options`, if it was prepared for that.
pub(crate) async fn claim<K: Keys>(common: &Common, options: &Options) -> Result<(), Failure> {
    if !takeover::is_pending(&options.dir) {
        return Ok(());
    }

    consortium_node::check_member(options)?;
    let prepared =
        Prepared::load(&options.dir).map_err(|error| explain_claim(error, |never| never))?;
    let targets = Targets::find(&Common {
        dir: Some(prepared.old_dir().into()),
        ..common.clone()
    })?;

    let home = Home::from_environment(None);
    let explain = |error| explain_claim(error, K::failure);
    let claim = Claim::new(&targets, K::handover(&home, None), prepared).await;
    let claimed = consortium_procedures::run(claim.map_err(explain)?, &mut drop).await;
    claimed.map_err(|error| procedure::failure(error, explain))
}

/// Adds advice to `error`. `of_handover` does that for the application's errors.
fn explain_claim<E: Display>(error: takeover::Error<E>, of_handover: fn(E) -> Failure) -> Failure {
    match error {
        takeover::Error::Unprepared { .. } => Failure::refused(
            ErrorName::ReplacementUnfinished,
            error,
            "repeat `consortium member identity NEW_DIR`",
        ),
        takeover::Error::Refused { .. } => Failure::refused(
            ErrorName::IdentityNotAccepted,
            error,
            "keep the old member running, and check its entry with `consortium member list`",
        ),
        takeover::Error::Scopes(error) => error.into(),
        takeover::Error::Handover(error) => of_handover(error),
        takeover::Error::Request(error) => error.into(),
        takeover::Error::Vote(error) => error.into(),
        takeover::Error::Dir(error) => error.into(),
        takeover::Error::File(error) => error.into(),
        takeover::Error::Key(error) => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_cannot_be_listened_at_has_its_own_remedy() {
        for (kind, setting, remedy) in [
            (io::ErrorKind::AddrInUse, P2P, "already running"),
            (io::ErrorKind::PermissionDenied, P2P, "CAP_NET_BIND_SERVICE"),
            (
                io::ErrorKind::AddrNotAvailable,
                P2P,
                "consortium member address",
            ),
            (
                io::ErrorKind::AddrNotAvailable,
                "listen_api",
                "of this machine",
            ),
        ] {
            let next = advice_for_address(setting, &kind.into()).to_string();
            assert!(next.contains(setting) && next.contains(remedy), "{next}");
        }
    }

    #[test]
    fn a_signal_ends_a_member_that_would_begin_again() {
        for (is_stop_requested, restarts, next) in [
            (true, true, Next::Stop),
            (true, false, Next::Stop),
            (false, true, Next::Again),
            (false, false, Next::Stop),
        ] {
            assert_eq!(Next::after(is_stop_requested, restarts), next);
        }
    }
}
