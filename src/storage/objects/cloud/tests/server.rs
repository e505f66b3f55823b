//! An HTTP server on loopback that answers what a test wants, and what emulators of stores
//! never do.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// What was asked.
#[derive(Clone, Debug)]
pub(super) struct Asked {
    pub(super) method: String,
    /// With what stands behind a `?`.
    pub(super) path: String,
    /// By names in small letters.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) body: Vec<u8>,
}

/// What comes back.
pub(super) enum Reply {
    /// A status, lines of the head, and a body.
    Says(u16, String, Vec<u8>),
    /// As `Says`, but nothing comes after half of the body.
    Stops(String, Vec<u8>),
    /// The connection closes.
    Closes,
    /// Nothing, as long as the server is there.
    Hangs,
}

/// The server; its threads end with the tests.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    asked: Arc<Mutex<Vec<Asked>>>,
}

impl Server {
    /// Answers what is asked, one request a connection.
    pub(super) fn start(reply: impl Fn(&Asked) -> Reply + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let asked = Arc::new(Mutex::new(Vec::new()));
        let (reply, log) = (Arc::new(reply), Arc::clone(&asked));
        thread::spawn(move || {
            for socket in listener.incoming().map_while(Result::ok) {
                let (reply, log) = (Arc::clone(&reply), Arc::clone(&log));
                thread::spawn(move || serve(socket, &*reply, &log));
            }
        });
        Self { address, asked }
    }

    /// Everything that was asked so far.
    pub(super) fn asked(&self) -> Vec<Asked> {
        self.asked.lock().expect("no panic").clone()
    }
}

fn serve(mut socket: TcpStream, reply: &dyn Fn(&Asked) -> Reply, log: &Mutex<Vec<Asked>>) {
    let Some(asked) = read(&socket) else {
        return;
    };
    log.lock().expect("no panic").push(asked.clone());
    match reply(&asked) {
        Reply::Says(status, head, body) => {
            let length = body.len();
            let head = format!("HTTP/1.1 {status} Said\r\n{head}content-length: {length}\r\n");
            let head = format!("{head}connection: close\r\n\r\n");
            let body = if asked.method == "HEAD" {
                Vec::new()
            } else {
                body
            };
            // Who asked may have gone.
            socket.write_all(&[head.into_bytes(), body].concat()).ok();
        }
        Reply::Stops(head, body) => {
            let (length, half) = (body.len(), &body[..body.len() / 2]);
            let head = format!("HTTP/1.1 200 Said\r\n{head}content-length: {length}\r\n\r\n");
            socket.write_all(&[head.as_bytes(), half].concat()).ok();
            socket.read_to_end(&mut Vec::new()).ok();
        }
        Reply::Closes => {}
        Reply::Hangs => {
            socket.read_to_end(&mut Vec::new()).ok(); // until who asked gives up
        }
    }
}

fn read(socket: &TcpStream) -> Option<Asked> {
    let mut reader = BufReader::new(socket);
    let mut line = String::new();
    reader.read_line(&mut line).ok()?;
    let mut words = line.split(' ').map(str::to_owned);
    let (method, path) = (words.next()?, words.next()?);
    let mut headers = BTreeMap::new();
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).ok()?;
        let Some((name, value)) = line.split_once(':') else {
            break;
        };
        headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
    }
    let length = headers.get("content-length");
    let mut body = vec![0; length.map_or(0, |length| length.parse().expect("a number"))];
    reader.read_exact(&mut body).ok()?;
    Some(Asked {
        method,
        path,
        headers,
        body,
    })
}
