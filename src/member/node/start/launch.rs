//! Runs a member together with its HTTP server, from startup to shutdown.
//!
//! Starting can take a long time, for example if a checkpoint has to be fetched, so the HTTP server
//! is available from the beginning and reports the progress. A start can be cancelled. Cancelling
//! does not wait for the network, and waits for the disk for at most [`START_END_MAX`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use consortium_api::access::Gate;
use consortium_api::{self as api, HostSwitch};
use consortium_committee::MemberId;
use consortium_datadir::config::ConfigError;
use consortium_datadir::error::NodeError;
use consortium_datadir::{keys, read_genesis};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Node;
use super::member_files::{Options, name_of};
use super::signals::{outlive_hangups, signalled};
use crate::access::{self, Exposure};
use crate::directory::Admission;
use crate::http::server::HttpServer;
use crate::http::startup::StartingMember;
use crate::status::progress::Progress;
use crate::threads::no_thread;

/// How long the threads may take to shut down.
const END_MAX: Duration = Duration::from_secs(6);
/// How long a cancelled start may take to stop. Abandoning it after that is as safe as a crash, and
/// the next start resumes from the data on disk.
const START_END_MAX: Duration = Duration::from_secs(4);

/// The stack size of the thread that starts a member, which matches a typical main thread.
const STACK_BYTES: usize = 8 << 20;

/// A member's startup, which can be observed and cancelled.
pub struct Launch {
    progress: Arc<Progress>,
    host_switch: Arc<HostSwitch>,
    gate: Arc<Gate>,
    admission: Option<Admission>,
}

impl Launch {
    /// Prepares to start the member in `options`, without starting it yet.
    ///
    /// # Errors
    ///
    /// Fails if the genesis file or the identity key cannot be read, if the API's certificate or
    /// tokens cannot be used, or if the setting `api_open` forbids the API's address.
    pub fn new(options: &Options) -> Result<Self, NodeError> {
        Self::with_gate(options, access::start(&options.dir, &options.config)?)
    }

    /// Like [`Launch::new`], but with a certificate and tokens that are already loaded.
    pub fn with_gate(options: &Options, gate: Arc<Gate>) -> Result<Self, NodeError> {
        let genesis = read_genesis(&options.dir, &options.config)?;
        let id = MemberId::of(&keys::identity(&options.dir)?.public());

        let progress = Arc::<Progress>::default();
        let starting_member = StartingMember {
            member: api::MemberName {
                id,
                name: name_of(&genesis, &id, &options.config),
                chain: genesis.chain(),
            },
            progress: Arc::clone(&progress),
        };

        let settings = &options.config;
        let hosts = api::AllowedHosts::new(settings.api_hosts.clone());
        Ok(Self {
            admission: settings.api_ledger_keys.then(|| Admission {
                gate: Arc::clone(&gate),
                settings: settings.clone(),
            }),
            gate: Arc::clone(&gate),
            host_switch: Arc::new(HostSwitch::new(Arc::new(starting_member), hosts, gate)),
            progress,
        })
    }

    /// Returns the progress of the start.
    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Returns the backend for the HTTP server, which can be served before the member has started.
    pub fn entrance(&self) -> Arc<HostSwitch> {
        Arc::clone(&self.host_switch)
    }

    /// Starts the member and connects the HTTP backend to it. Returns `None` if the future
    /// `cancelled` completes first.
    ///
    /// # Errors
    ///
    /// Fails for the same reasons as [`Node::start`]. No vote has been sent in that case.
    pub async fn start(
        &self,
        options: Options,
        cancelled: impl Future<Output = ()>,
    ) -> Result<Option<Node>, NodeError> {
        let (sender, mut receiver) = oneshot::channel();
        let progress = Arc::clone(&self.progress);
        // Use a plain thread, because the runtime would wait for a blocking task at shutdown.
        let starting = move || drop(sender.send(Node::start_with_progress(options, &progress)));
        let builder = thread::Builder::new().name("start".into());
        let builder = builder.stack_size(STACK_BYTES);
        builder.spawn(starting).map_err(no_thread)?;

        let lost = |_| NodeError::Failed {
            reason: "the startup thread exited unexpectedly".into(),
        };
        let started = tokio::select! {
            started = &mut receiver => started.map_err(lost)?,
            () = cancelled => {
                self.progress.end();
                let Ok(Ok(started)) = timeout(START_END_MAX, receiver).await else {
                    tracing::warn!(
                        "the member was told to stop while it was starting, but is still busy \
                         after {} s. No longer waiting for it; this is as safe as a crash, and \
                         the next start resumes from the data on disk",
                        START_END_MAX.as_secs()
                    );
                    return Ok(None);
                };
                started
            }
        };

        match started {
            Ok(node) if self.progress.is_ended() => {
                finish(node).await?;
                Ok(None)
            }
            Ok(node) => {
                node.handle.parts.directory.attach(self.admission.clone());
                node.shared_status.findings.watch(&self.gate);
                self.host_switch.open(Arc::new(node.handle()));
                Ok(Some(node))
            }
            Err(NodeError::Ended) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Runs the member in `options.dir` and its HTTP server until SIGTERM, SIGINT or a failure, and
/// then shuts down within ten seconds.
///
/// `started` is called with the peer address and the HTTP address once the member is running.
///
/// # Errors
///
/// Fails if the member cannot start or fails later. It also fails if the member needs a restart
/// because it is far behind or its local database is damaged. `consortium start` performs that
/// restart automatically.
pub async fn run(
    options: Options,
    started: impl FnOnce(SocketAddr, SocketAddr),
) -> Result<(), NodeError> {
    let address = options.config.listen_api;
    let named = |source| NodeError::System {
        what: format!("cannot listen on {address}"),
        source,
    };
    let listener = tokio::net::TcpListener::bind(address)
        .await
        .map_err(named)?;
    let api_address = listener.local_addr().map_err(named)?;

    let exposure = Exposure::at_start(&options.dir, &options.config).map_err(ConfigError::from)?;
    let launch = Launch::new(&options)?;
    outlive_hangups();

    for warning in exposure.warnings {
        tracing::warn!("{warning}");
    }

    let server = HttpServer::spawn(listener, launch.entrance(), options.config.api_idle());

    let node = launch.start(options, signalled()).await;
    if let Ok(Some(node)) = &node {
        started(node.p2p_addr(), api_address);
        node.wait().await;
    }

    server.stop().await;
    let Some(node) = node? else {
        return Ok(());
    };

    let restarts = node.restarts();
    finish(node).await?;
    if restarts {
        let reason = "this member must restart to recover its data: start it again".into();
        return Err(NodeError::Failed { reason });
    }
    Ok(())
}

/// Shuts a member down without blocking the runtime's threads.
async fn finish(node: Node) -> Result<(), NodeError> {
    let ended = tokio::task::spawn_blocking(move || node.shutdown());
    match timeout(END_MAX, ended).await {
        Ok(Ok(ended)) => ended,
        Ok(Err(error)) => Err(NodeError::Failed {
            reason: error.to_string(),
        }),
        // No data is lost, because everything that was acknowledged is in the log.
        Err(_) => Err(NodeError::Failed {
            reason: "the member's threads did not stop in time".into(),
        }),
    }
}
