//! An HTTP proxy on loopback that turns a correct member into a lying or stale one.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

/// Changes a request's path before the member sees it.
type Ask = dyn Fn(&str) -> String + Send + Sync;
/// Decides what happens to a submission, given its body.
type Submit = dyn Fn(Vec<u8>) -> Handling + Send + Sync;
/// Changes one line of a response's body, given the request's path.
type Tell = dyn Fn(&str, &str) -> String + Send + Sync;

/// The ways in which the proxy can handle a submission.
pub(crate) enum Handling {
    /// Passes this body on to the member.
    Forward(Vec<u8>),
    /// Sends this response. Its HTTP status is the field `status`, or otherwise 200.
    Respond(serde_json::Value),
}

/// A liar lacks these routes unless a test asks for them, because its lies would miss a batch.
const BATCH_ROUTES: [&str; 3] = ["/v1/queries", "/v1/dry-runs", "/v1/used-ids"];

pub(crate) struct Liar {
    address: SocketAddr,
    has_batches: Arc<AtomicBool>,
    is_over: Arc<AtomicBool>,
}

impl Liar {
    pub(crate) fn new(
        member: &str,
        ask: impl Fn(&str) -> String + Send + Sync + 'static,
        tell: impl Fn(&str, &str) -> String + Send + Sync + 'static,
    ) -> Self {
        Self::start(member, ask, Handling::Forward, tell)
    }

    /// A member that can submit other transactions than it was given.
    pub(crate) fn submitting(
        member: &str,
        submit: impl Fn(Vec<u8>) -> Vec<u8> + Send + Sync + 'static,
        tell: impl Fn(&str, &str) -> String + Send + Sync + 'static,
    ) -> Self {
        let forward = move |body| Handling::Forward(submit(body));
        Self::start(member, str::to_owned, forward, tell)
    }

    /// A member whose responses to submissions can come from the test.
    pub(crate) fn intercepting(
        member: &str,
        handle: impl Fn(Vec<u8>) -> Handling + Send + Sync + 'static,
    ) -> Self {
        Self::start(member, str::to_owned, handle, |_, line| line.to_owned())
    }

    fn start(
        member: &str,
        ask: impl Fn(&str) -> String + Send + Sync + 'static,
        submit: impl Fn(Vec<u8>) -> Handling + Send + Sync + 'static,
        tell: impl Fn(&str, &str) -> String + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let is_over = Arc::new(AtomicBool::new(false));
        let has_batches = Arc::new(AtomicBool::new(false));
        let passes_batches = Arc::clone(&has_batches);
        let ask = move |path: &str| {
            let is_batch = BATCH_ROUTES.iter().any(|route| path.starts_with(route));
            if is_batch && !passes_batches.load(Ordering::Relaxed) {
                return "/v1/unknown".to_owned();
            }
            ask(path)
        };
        let (ends, lies) = (Arc::clone(&is_over), Arc::new((ask, submit, tell)));
        let member = member.to_owned();
        thread::spawn(move || {
            let incoming = listener.incoming().flatten();
            for client in incoming.take_while(|_| !ends.load(Ordering::Relaxed)) {
                let (member, lies) = (member.clone(), Arc::clone(&lies));
                // A client may hang up at any time.
                thread::spawn(move || relay(client, &member, &lies.0, &lies.1, &lies.2).ok());
            }
        });
        Self {
            address,
            has_batches,
            is_over,
        }
    }

    pub(crate) fn with_batches(self) -> Self {
        self.has_batches.store(true, Ordering::Relaxed);
        self
    }

    /// A member that only changes what it is asked.
    pub(crate) fn asking(member: &str, from: &'static str, to: &'static str) -> Self {
        let ask = move |path: &str| path.replace(from, to);
        Self::new(member, ask, |_, line| line.to_owned())
    }

    /// A member that replaces `from` with `to` in all its responses.
    pub(crate) fn replacing(member: &str, from: String, to: String) -> Self {
        Self::new(member, str::to_owned, move |_, line| {
            line.replace(&from, &to)
        })
    }

    /// A member that applies `change` to each JSON response and each event, given the path.
    pub(crate) fn rewriting(
        member: &str,
        change: impl Fn(&str, &mut serde_json::Value) + Send + Sync + 'static,
    ) -> Self {
        Self::new(member, str::to_owned, move |path, line| {
            let text = line.strip_prefix("data: ").unwrap_or(line);
            let Ok(truth) = serde_json::from_str::<serde_json::Value>(text) else {
                return line.to_owned();
            };
            let mut lie = truth.clone();
            change(path, &mut lie);
            if lie == truth {
                return line.to_owned();
            }
            line.replace(text, &lie.to_string())
        })
    }

    /// A member that repeats its first response to each certified read.
    pub(crate) fn stale(member: &str) -> Self {
        let first = Mutex::new(BTreeMap::new());
        Self::new(member, str::to_owned, move |path, line| {
            if !path.contains("certified=") {
                return line.to_owned();
            }
            let mut first = first.lock().expect("no thread panics");
            String::clone(
                first
                    .entry(without_challenge(path))
                    .or_insert(line.to_owned()),
            )
        })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

impl Drop for Liar {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        // The listener sees the flag with its next connection.
        TcpStream::connect(self.address).ok();
    }
}

/// Returns `path` without the parameters of a current read, so that a liar recognises a request
/// that it has answered before.
pub(crate) fn without_challenge(path: &str) -> String {
    let is_kept = |parameter: &&str| {
        let mut names = ["current=", "nonce=", "relay="].into_iter();
        !names.any(|name| parameter.starts_with(name))
    };
    Vec::from_iter(path.split(['?', '&']).filter(is_kept)).join("&")
}

/// Returns the JSON that `member` responds with at `path`.
pub(crate) fn fetch(member: &str, path: &str) -> serde_json::Value {
    json_of(send(member, "GET", path, &[]))
}

/// Submits all `groups` to `member` before it reads any response, and returns the responses.
pub(crate) fn submit_together(member: &str, groups: &[Vec<u8>]) -> Vec<serde_json::Value> {
    let post = |group: &Vec<u8>| send(member, "POST", "/v1/transactions", group);
    let responses: Vec<_> = groups.iter().map(post).collect();
    responses.into_iter().map(json_of).collect()
}

fn json_of(response: io::Result<BufReader<TcpStream>>) -> serde_json::Value {
    let mut response = response.expect("the member runs");
    read_head(&mut response).expect("a head");
    serde_json::from_reader(response).expect("JSON")
}

/// Uses HTTP/1.0, so that the body of the response is not chunked and ends with the connection.
fn send(member: &str, method: &str, path: &str, body: &[u8]) -> io::Result<BufReader<TcpStream>> {
    let host = member.trim_start_matches("http://");
    let mut stream = TcpStream::connect(host)?;
    let head = format!(
        "{method} {path} HTTP/1.0\r\nhost: {host}\r\ncontent-length: {}\r\n\
         content-type: application/octet-stream\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat())?;
    Ok(BufReader::new(stream))
}

fn read_head(stream: &mut impl BufRead) -> io::Result<Vec<String>> {
    let is_in_head = |line: &io::Result<String>| !line.as_ref().is_ok_and(String::is_empty);
    stream.lines().take_while(is_in_head).collect()
}

fn respond(client: &mut TcpStream, response: &serde_json::Value) -> io::Result<()> {
    let status = response["status"].as_u64().unwrap_or(200);
    let head = format!("HTTP/1.0 {status} Intercepted\r\ncontent-type: application/json");
    client.write_all(format!("{head}\r\nconnection: close\r\n\r\n{response}").as_bytes())
}

fn relay(
    mut client: TcpStream,
    member: &str,
    ask: &Ask,
    submit: &Submit,
    tell: &Tell,
) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut request = BufReader::new(client.try_clone()?);
    let head = read_head(&mut request)?;
    let mut words = head.iter().flat_map(|line| line.split(' '));
    let (Some(method), Some(path)) = (words.next(), words.next()) else {
        return Ok(());
    };
    let length = head.iter().find_map(|line| {
        let line = line.to_lowercase();
        line.strip_prefix("content-length: ")?.parse().ok()
    });
    let mut body = vec![0; length.unwrap_or(0)];
    request.read_exact(&mut body)?;
    if method == "POST" && path.starts_with("/v1/transactions") {
        match submit(body) {
            Handling::Forward(changed) => body = changed,
            Handling::Respond(response) => return respond(&mut client, &response),
        }
    }

    let mut response = send(member, method, &ask(path), &body)?;
    let mut head = read_head(&mut response)?;
    head.retain(|line| !line.starts_with("content-length") && !line.starts_with("connection"));
    let head = head.join("\r\n") + "\r\nconnection: close\r\n\r\n";
    client.write_all(head.as_bytes())?;
    for line in response.lines() {
        client.write_all((tell(path, &line?) + "\n").as_bytes())?;
    }
    Ok(())
}
