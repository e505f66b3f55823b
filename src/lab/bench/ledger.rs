//! Measures a ledger: fills its state, applies the load, and repeats the load beside a flood.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use consortium_admin::ClusterMember;
use consortium_api::{Role, Wait};
use consortium_blocks::{GROUP_TRANSACTIONS_MAX, Genesis};
use consortium_engine_client::Api;
use consortium_engine_client::committee::Height;
use futures_util::future::LocalBoxFuture;
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::audit::{STATUS_TIMEOUT, audit, newest_status};
use crate::clients::{Acknowledged, Clients, Shared};
use crate::cold::ColdPages;
use crate::load::{FILL_WRITERS, Measured, drive, fill, measure};
use crate::report::{Figures, Flooded, Report, Transfers, ratio};
use crate::resource_usage::Gauge;
use crate::workload::Workload;
use crate::{BenchError, Load, Pace, Payment, Profile, Progress, block_on};

/// The interval at which a member is asked for its latest checkpoint.
const CHECKPOINT_POLL: Duration = Duration::from_millis(250);
/// The interval at which a killed member is asked whether it still runs.
const EXIT_POLL: Duration = Duration::from_millis(10);
/// How much longer a flood lasts than the warm-up and the measurement beside it.
const FLOOD_MARGIN: Duration = Duration::from_millis(300);

/// The running ledger to measure.
pub struct LedgerTarget<'a> {
    pub apis: Vec<Api>,
    pub genesis: Option<&'a Genesis>,
    /// The members whose processes and directories are known to be on this machine.
    pub local: Vec<&'a ClusterMember>,
    /// The members to which the clients submit.
    pub submit_to: SubmitTo,
    pub flood: Option<Flood>,
    /// Whether to kill a follower first. `local` must then have a member for each of `apis`.
    pub has_one_down: bool,
    /// Whether to measure typed puts and then transfers. The ledger's application must have an
    /// [`Extension`](crate::Extension), and must be ready for its payments.
    pub has_transfers: bool,
}

/// The members whose addresses the clients get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubmitTo {
    /// All members. A ledger's client stays with a random one, and etcd's takes them in turn.
    Any,
    /// Only the first member that has this role when the measurement starts.
    First(Role),
}

/// Other clients that submit as fast as they can, with keys and a thread of their own.
pub struct Flood {
    /// The number of transactions in flight.
    pub clients: u32,
    /// The members' addresses. They must not share connections with those of the [`LedgerTarget`].
    pub apis: Vec<Api>,
}

impl<'a> LedgerTarget<'a> {
    /// Applies `load`, and then checks that each acknowledged transaction executed exactly once.
    pub fn measure(
        self,
        load: Load,
        profile: Option<&'a Profile>,
        progress: Progress<'a>,
    ) -> LocalBoxFuture<'a, Result<Report, BenchError>> {
        Box::pin(async move {
            newest_status(&self.apis).await?;

            let (denials, mut denied) = mpsc::channel(1);
            let shared = Shared {
                genesis: Arc::new(self.genesis.ok_or(BenchError::NoGenesis)?.clone()),
                workload: Workload::new(&load)?,
                executed: Arc::default(),
                rejected: Arc::default(),
                denials,
            };

            tokio::select! {
                biased;
                Some(error) = denied.recv() => Err(error.into()),
                report = self.run(&shared, &load, profile, progress) => report,
            }
        })
    }

    async fn run(
        &self,
        shared: &Shared,
        load: &Load,
        profile: Option<&Profile>,
        progress: Progress<'_>,
    ) -> Result<Report, BenchError> {
        let fill_seconds = self.fill(shared, load).await?;
        if self.has_one_down {
            self.kill_follower().await?;
        }

        let first = newest_status(&self.apis).await?.tip.sequence;
        shared.executed.store(0, Ordering::Relaxed);

        let chosen = self.chosen_members().await?;
        let new_clients = || Clients::new(shared, load, &self.apis[chosen.clone()]);
        let mut clients = new_clients()?;
        let mut size_bytes = load.size_bytes;
        if self.has_transfers {
            clients.open_accounts().await?;
            clients = clients.paying(Payment::Note);
            size_bytes = clients.next_operation(0).len();
        }

        let clients = Arc::new(clients);
        let gauge = Gauge::of(self);
        let _cold = if load.is_cold {
            Some(ColdPages::start(&gauge.dirs).map_err(BenchError::Cold)?)
        } else {
            None
        };

        let mut checkpoints = BTreeSet::new();
        let measured = tokio::select! {
            measured = measure(&clients, load, &gauge, profile, progress) => measured?,
            never = self.watch_checkpoints(&mut checkpoints) => match never {},
        };

        let mut report = Report::of(
            self.apis.len(),
            &Load {
                size_bytes,
                ..*load
            },
            &measured,
        );
        report.fill_seconds = fill_seconds;
        let is_measured = |height: &&Height| Some(height.0 as f64) > measured.before.height;
        report.checkpoints = checkpoints.iter().filter(is_measured).count();
        let mut committed = measured.outcome.committed;

        if self.has_transfers {
            let clients = Arc::new(new_clients()?.paying(Payment::Transfer));
            shared.rejected.store(0, Ordering::Relaxed);
            let measured = measure(&clients, load, &gauge, None, Box::new(|_, _| {})).await?;

            let figures = Figures::of(&measured);
            let rates = [&figures, &report.figures].map(|each| Some(each.committed_per_second));
            report.transfers = Some(Transfers {
                ratio: ratio(rates[0], rates[1]),
                conflicts: shared.rejected.load(Ordering::Relaxed),
                figures,
            });
            committed.extend(measured.outcome.committed);
        }

        if let Some(flood) = &self.flood {
            let apis = flood.apis[chosen].to_vec();
            let (measured, flood_per_second) =
                beside_flood(&clients, load, shared, flood.clients, apis).await?;
            let figures = Figures::of(&measured);

            // Latencies cover only committed writes, so they mean nothing if some have failed.
            let p99 = |figures: &Figures| {
                (figures.committed > 0 && figures.failed == 0).then_some(figures.latency_ms.p99)
            };
            report.flooded = Some(Flooded {
                flood_clients: flood.clients,
                flood_per_second,
                latency_p99_ratio: ratio(p99(&figures), p99(&report.figures)),
                committed: figures.committed,
                failed: figures.failed,
                latency_ms: figures.latency_ms,
            });
            committed.extend(measured.outcome.committed);
        }

        let proved = shared.executed.load(Ordering::Relaxed);
        let findings = audit(&self.apis, first, proved, &committed, load.timeout).await?;
        report.lost = findings.lost;
        report.duplicated = findings.duplicated;
        report.unchecked = findings.unchecked;
        Ok(report)
    }

    /// Writes the records that the state should hold beforehand, and returns how long that took.
    async fn fill(&self, shared: &Shared, load: &Load) -> Result<Option<f64>, BenchError> {
        if load.fill_keys == 0 {
            return Ok(None);
        }

        let filling = Load {
            pace: Pace::Closed(FILL_WRITERS),
            batch_signature: GROUP_TRANSACTIONS_MAX,
            wait: Wait::Durable,
            ..*load
        };

        let clients = Clients::new(shared, &filling, &self.apis)?;
        let start = Instant::now();
        fill(&clients, load).await?;
        Ok(Some(start.elapsed().as_secs_f64()))
    }

    /// Returns the positions in `apis` of the members to which the clients submit.
    async fn chosen_members(&self) -> Result<std::ops::Range<usize>, BenchError> {
        let SubmitTo::First(role) = self.submit_to else {
            return Ok(0..self.apis.len());
        };

        let member = self.first_in_role(role).await?;
        Ok(member..member + 1)
    }

    async fn first_in_role(&self, role: Role) -> Result<usize, BenchError> {
        for (member, api) in self.apis.iter().enumerate() {
            let status = api.status(STATUS_TIMEOUT).await;
            if status.is_ok_and(|status| status.order.role == role) {
                return Ok(member);
            }
        }

        Err(BenchError::NoMemberInRole)
    }

    /// Kills a follower, and waits until it no longer responds.
    async fn kill_follower(&self) -> Result<(), BenchError> {
        let member = self.first_in_role(Role::Follower).await?;
        let pid = self.local[member].pid;
        let pid = pid.and_then(|pid| Pid::from_raw(pid.cast_signed()));
        let pid = pid.expect("a member that was just started must have a process id");
        kill_process(pid, Signal::KILL).map_err(|error| BenchError::System(error.into()))?;

        while self.apis[member].status(STATUS_TIMEOUT).await.is_ok() {
            sleep(EXIT_POLL).await;
        }
        Ok(())
    }

    /// Collects the heights of the checkpoint blocks that the members report.
    async fn watch_checkpoints(&self, heights: &mut BTreeSet<Height>) -> ! {
        let mut member = 0;
        loop {
            match self.apis[member].status(STATUS_TIMEOUT).await {
                Ok(status) => drop(heights.insert(status.last_checkpoint)),
                Err(_) => member = (member + 1) % self.apis.len(),
            }
            sleep(CHECKPOINT_POLL).await;
        }
    }
}

/// Measures `polite` while other clients keep `in_flight` transactions in flight at `apis`. Also
/// returns how many transactions the flood committed per second.
async fn beside_flood(
    polite: &Arc<Clients>,
    load: &Load,
    shared: &Shared,
    in_flight: u32,
    apis: Vec<Api>,
) -> Result<(Measured<Acknowledged>, f64), BenchError> {
    let flood = Load {
        pace: Pace::Closed(in_flight),
        length: load.warm_up() + load.length + FLOOD_MARGIN,
        ..*load
    };

    let shared = shared.clone();
    let (done, flooded) = tokio::sync::oneshot::channel();
    let flooding = async move {
        let clients = Arc::new(Clients::new(&shared, &flood, &apis)?);
        let start = Instant::now();
        let outcome = drive(&clients, flood.pace, flood.length).await?;
        Ok::<_, BenchError>(outcome.committed.len() as f64 / start.elapsed().as_secs_f64())
    };

    // A thread of its own keeps the flood from delaying the polite client inside this process. It
    // is detached, so that an interrupted measurement does not wait for it.
    let thread = std::thread::Builder::new().name("flood".into());
    let run = move || drop(done.send(block_on(flooding).and_then(|result| result)));
    thread.spawn(run).map_err(BenchError::System)?;

    let measured = measure(polite, load, &Gauge::default(), None, Box::new(|_, _| {})).await?;
    let per_second = flooded
        .await
        .expect("the flood's thread should not panic")?;
    Ok((measured, per_second))
}
