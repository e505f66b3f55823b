//! The thread that runs an embedded member with its HTTP server.
//!
//! It has its own runtime, so that a busy or blocked program cannot stall the member, and so that
//! dropping the member can wait for it. Unlike the command `start`, it handles no signals, because
//! those belong to the program.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use consortium_admin::LocalAccess;
use consortium_api::access::Gate;
use consortium_datadir::Config;
use consortium_node::access::{self, Exposure};
use consortium_node::{HttpServer, Launch, Node, Options};
use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::watch;

use crate::error::Source;

type Failure = Arc<dyn std::error::Error + Send + Sync>;

#[derive(Clone)]
enum Stage {
    Starting,
    Running,
    Ended(Result<(), Failure>),
}

/// Stops the member when it is dropped, and waits for that.
pub(crate) struct Supervisor {
    stop: watch::Sender<bool>,
    stage: watch::Receiver<Stage>,
    thread: Option<JoinHandle<()>>,
}

impl Supervisor {
    /// Starts the member in `dir`, and waits until it has recovered or downloaded its state.
    pub(crate) async fn start(dir: PathBuf) -> Result<Self, Source> {
        let (stop, stopped) = watch::channel(false);
        let (report, stage) = watch::channel(Stage::Starting);
        let run = move || {
            let ended = supervise(&dir, stopped, &report);
            if let Err(error) = &ended {
                tracing::error!(dir = %dir.display(), %error, "the member has stopped");
            }
            report.send_replace(Stage::Ended(ended.map_err(Failure::from)));
        };

        let thread = Some(thread::Builder::new().name("member".into()).spawn(run)?);
        let supervisor = Self {
            stop,
            stage,
            thread,
        };
        supervisor
            .reach(|stage| !matches!(stage, Stage::Starting))
            .await?;
        Ok(supervisor)
    }

    pub(crate) fn request_stop(&self) {
        self.stop.send_replace(true);
    }

    /// Waits until the member has stopped and has released its ports and its data.
    pub(crate) async fn ended(&self) -> Result<(), Source> {
        self.reach(|stage| matches!(stage, Stage::Ended(_))).await
    }

    async fn reach(&self, is_reached: fn(&Stage) -> bool) -> Result<(), Source> {
        let mut stages = self.stage.clone();
        let stage = stages.wait_for(is_reached).await;
        match &*stage.map_err(|_| "its thread has panicked")? {
            Stage::Ended(Err(failure)) => Err(Box::new(Arc::clone(failure))),
            Stage::Starting | Stage::Running | Stage::Ended(Ok(())) => Ok(()),
        }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.request_stop();
        if let Some(thread) = self.thread.take() {
            // A panic has already been printed.
            thread.join().ok();
        }
    }
}

/// Runs the member in `dir`, and starts it again when it asks for that, for example to fetch a
/// checkpoint.
fn supervise(
    dir: &Path,
    mut stopped: watch::Receiver<bool>,
    report: &watch::Sender<Stage>,
) -> Result<(), Source> {
    let runtime = Builder::new_multi_thread().enable_all().build()?;

    // The certificate and the tokens are checked for this address, so restarts keep all three.
    let config = Config::load(dir)?;
    let exposure = Exposure::at_start(dir, &config)?;
    for warning in &exposure.warnings {
        tracing::warn!("{warning}");
    }
    let gate = access::start(dir, &config)?;

    loop {
        let serving = serve(dir, exposure.address, &gate, &mut stopped, report);
        let Some(node) = runtime.block_on(serving)? else {
            return Ok(());
        };

        let restarts = node.restarts();
        // The node has its own runtimes, which must not be dropped inside ours.
        node.shutdown()?;
        if !restarts || *stopped.borrow() {
            return Ok(());
        }
    }
}

/// Runs the member once, and returns it when it must shut down, unless it never started.
async fn serve(
    dir: &Path,
    address: SocketAddr,
    gate: &Arc<Gate>,
    stopped: &mut watch::Receiver<bool>,
    report: &watch::Sender<Stage>,
) -> Result<Option<Node>, Source> {
    let mut options = Options::load(dir)?;
    options.config.listen_api = address;
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    LocalAccess::renew_token(dir)?;

    let launch = Launch::with_gate(&options, Arc::clone(gate))?;
    let server = HttpServer::spawn(listener, launch.entrance(), options.config.api_idle());
    let node = launch.start(options, until_stopped(stopped)).await;
    if let Ok(Some(node)) = &node {
        report.send_replace(Stage::Running);
        node.wait_until(until_stopped(stopped)).await;
    }

    server.stop().await;
    Ok(node?)
}

async fn until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means that the sender is gone, which also counts as stopping.
    stopped.wait_for(|is_stopped| *is_stopped).await.ok();
}
