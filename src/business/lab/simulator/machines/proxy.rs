//! Stands between the companies' programs and the members, to record and to lose requests.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{oneshot, watch};

use crate::plan::Fault;

const SUBMISSION: &[u8] = b"POST /v1/transactions";
const EVENTS: &[u8] = b"GET /v1/events";
const BUFFER_BYTES: usize = 32 * 1024;
/// A large event takes about this long on an ordinary link.
const SLOW_EVENT_TIME: Duration = Duration::from_secs(1);

#[derive(Clone, Default)]
pub(crate) struct Proxy(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    requests: Vec<u8>,
    trap: Option<Trap>,
    holds_events: watch::Sender<bool>,
    slows_events: bool,
}

struct Trap {
    fault: Fault,
    /// The number of submissions that still pass.
    spared: u8,
    crash: oneshot::Sender<()>,
}

impl Proxy {
    /// Opens a port that leads to `member`, and returns its URL.
    pub(crate) async fn listen(&self, member: SocketAddr) -> io::Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}", listener.local_addr()?);

        let proxy = self.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(proxy.clone().relay(client, member));
            }
        });
        Ok(url)
    }

    /// Returns the bytes of all requests since the last call.
    pub(crate) fn take_requests(&self) -> Vec<u8> {
        std::mem::take(&mut self.state().requests)
    }

    /// Runs `work`, and applies `fault` to its first submission after the `spared` ones. Returns
    /// `None` if the program has to be killed now.
    pub(crate) async fn disturb<T>(
        &self,
        fault: Option<Fault>,
        spared: Option<u8>,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        let (crash, crashed) = oneshot::channel();
        let spared = spared.unwrap_or(0);
        self.state().trap = fault.map(|fault| Trap {
            fault,
            spared,
            crash,
        });

        let result = tokio::select! {
            Ok(()) = crashed => None,
            result = work => Some(result),
        };
        self.state().trap = None;
        result
    }

    /// Holds back all event streams without closing them, or lets them continue.
    pub(crate) fn hold_events(&self, holds: bool) {
        self.state().holds_events.send_replace(holds);
    }

    /// Delays the events of all streams, which still open at once, or ends that delay.
    pub(crate) fn slow_events(&self, slows: bool) {
        self.state().slows_events = slows;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("the proxy has not panicked")
    }

    /// Records bytes of a request, and returns the trap if they set it off.
    fn inspect(&self, bytes: &[u8]) -> Option<Trap> {
        let mut state = self.state();
        state.requests.extend_from_slice(bytes);
        if !bytes.starts_with(SUBMISSION) {
            return None;
        }

        let trap = state.trap.as_mut()?;
        if trap.spared > 0 {
            trap.spared -= 1;
            return None;
        }
        state.trap.take()
    }

    async fn relay(self, mut client: TcpStream, member: SocketAddr) -> io::Result<()> {
        let mut member = TcpStream::connect(member).await?;
        member.set_nodelay(true)?;
        client.set_nodelay(true)?;

        let mut request = Vec::with_capacity(BUFFER_BYTES);
        let mut response = Vec::with_capacity(BUFFER_BYTES);
        let mut sprung: Option<Trap> = None;
        let mut holds_events = self.state().holds_events.subscribe();
        let mut is_stream = false;
        let loses_request =
            |trap: &mut Trap| matches!(trap.fault, Fault::LoseRequest | Fault::CrashBefore);

        let trap = loop {
            let count = tokio::select! {
                count = client.read_buf(&mut request) => count?,
                count = member.read_buf(&mut response) => count?,
            };
            if count == 0 {
                return Ok(());
            }

            if !request.is_empty() {
                is_stream = request.starts_with(EVENTS);
            }
            if is_stream {
                holds_events.wait_for(|holds| !holds).await.ok();
            }

            sprung = sprung.or(self.inspect(&request));
            if let Some(trap) = sprung.take_if(|trap| loses_request(trap) || !response.is_empty()) {
                break trap;
            }
            member.write_all(&request).await?;

            let is_slow = is_stream && self.state().slows_events;
            if is_slow && let Some(event) = memchr::memmem::find(&response, b"data: ") {
                client.write_all(&response[..event]).await?;
                response.drain(..event);
                tokio::time::sleep(SLOW_EVENT_TIME).await;
            }
            client.write_all(&response).await?;
            request.clear();
            response.clear();
        };

        // The connection stays open, so that the program does not try again before it is killed.
        if matches!(trap.fault, Fault::CrashBefore | Fault::CrashAfter) {
            trap.crash.send(()).ok();
            client.read_to_end(&mut request).await?;
        }
        Ok(())
    }
}
