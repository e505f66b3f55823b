//! Events as a browser's EventSource reads them, while its member starts again.

use std::future::pending;
use std::time::{Duration, Instant};

use reqwest::Client;
use tokio::time::timeout;

use super::*;

/// How long events are waited for; far above what it takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

/// What the HTML standard has an EventSource keep.
struct EventSource {
    client: Client,
    address: String,
    /// The id of the last event.
    last: String,
    /// Until it connects again, as the server asks.
    retry: Duration,
    ids: Vec<String>,
}

impl EventSource {
    fn new(address: String) -> Self {
        Self {
            client: consortium_testing::http(),
            address,
            last: String::new(),
            retry: Duration::from_millis(100),
            ids: Vec::new(),
        }
    }

    /// Reads until `count` events came, over as many connections as it takes.
    async fn read(&mut self, count: usize) {
        let start = Instant::now();
        while self.ids.len() < count {
            assert!(start.elapsed() < LIMIT, "{} of {count}", self.ids.len());
            let mut request = self.client.get(&self.address);
            request = request.header("accept", "text/event-stream");
            if !self.last.is_empty() {
                request = request.header("last-event-id", &self.last);
            }
            // Nobody listens there: it tries again.
            if let Ok(answer) = request.send().await {
                assert_eq!(answer.status(), 200, "any other status ends it for good");
                self.take(answer, count).await;
            }
            if self.ids.len() < count {
                // Never ready: it waits for as long as the server asks.
                timeout(self.retry, pending::<()>()).await.ok();
            }
        }
    }

    async fn take(&mut self, mut answer: reqwest::Response, count: usize) {
        let mut text = String::new();
        while let Ok(Some(piece)) = answer.chunk().await {
            text += str::from_utf8(&piece).expect("events are short, and no letter is cut");
            while let Some((message, rest)) = text.split_once("\n\n") {
                for line in message.lines() {
                    if let Some(id) = line.strip_prefix("id: ") {
                        self.last = id.to_owned();
                        self.ids.push(id.to_owned());
                    }
                    if let Some(ms) = line.strip_prefix("retry: ") {
                        self.retry = Duration::from_millis(ms.parse().expect("a number"));
                    }
                }
                text = rest.to_owned();
            }
            if self.ids.len() >= count {
                return;
            }
        }
    }
}

#[test]
fn a_browser_reads_every_event_once_through_restarts_of_its_member() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, 4, &[]);
    let put = |key: &str| place.done(&["submit", "--dir", "ledger", "put", key, "value"]);
    let address = place.urls().swap_remove(0);
    let mut source = EventSource::new(format!("{address}/v1/events?from=0"));
    let runtime = runtime();
    put("before");
    runtime.block_on(source.read(1));
    let mut member: Option<Running> = None;
    for number in 1..=2 {
        match member.take() {
            None => signal("KILL", Dev::members(&place)[0]),
            Some(member) => member.kill(),
        }
        put(&format!("while it is down {number}"));
        // It is read while it starts, from the first moment of its door on.
        let reads = runtime.spawn(async move {
            source.read(1 + number).await;
            source
        });
        member = Some(place.launch("ledger/member-0", &[]));
        source = runtime.block_on(reads).expect("every answer lets it go on");
    }
    assert_eq!(source.ids, ["0", "1", "2"]);
}
