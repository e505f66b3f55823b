//! Peers whose names resolve slowly, to several addresses, or elsewhere than before.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::RecvTimeoutError;

use super::*;

/// Each name leads where `look_up` says.
fn names(
    look_up: impl Fn(&str) -> std::io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
) -> System {
    System {
        look_up: Arc::new(look_up),
        ..System::default()
    }
}

fn named(name: u8, address: &str) -> Peer {
    Peer {
        address: address.into(),
        ..peer(name, nowhere())
    }
}

/// Member 2, and what it takes to reach it.
fn other(at_a: SocketAddr) -> (Member, SocketAddr) {
    let (b, at_b) = reserved_socket();
    (Member::start(options(2, b, vec![peer(1, at_a)])), at_b)
}

/// Blocks as a look-up does while a name server says nothing.
fn wait_out(span: Duration) {
    let (held, never) = channel::<()>();
    assert_eq!(never.recv_timeout(span), Err(RecvTimeoutError::Timeout));
    drop(held);
}

#[test]
fn a_slow_look_up_takes_no_time_from_the_connection() {
    let (a, at_a) = socket();
    let (_b, at_b) = other(at_a);
    let mut options = options(1, a, vec![named(2, "b.example:1")]);
    options.limits.handshake_timeout = Duration::from_secs(1);
    let slow = names(move |_| {
        wait_out(Duration::from_millis(1_500));
        Ok(vec![at_b])
    });
    let a = Member::start_on(slow, options);
    assert_eq!(a.event(), Event::Up(id(2)));
}

#[test]
fn a_look_up_without_end_holds_up_no_other_peer() {
    let (a, at_a) = socket();
    let (_b, at_b) = other(at_a);
    let (release, held) = std::sync::mpsc::sync_channel::<()>(0);
    let held = Mutex::new(held);
    let system = names(move |name| match name {
        "b.example:1" => Ok(vec![at_b]),
        _ => {
            // Ends with the test.
            let _ended = lock(&held).recv();
            Err(std::io::ErrorKind::NotFound.into())
        }
    });
    let peers = vec![named(3, "slow.example:1"), named(2, "b.example:1")];
    let a = Member::start_on(system, options(1, a, peers));
    assert_eq!(a.event(), Event::Up(id(2)));
    drop(release);
}

/// An address at which packets are dropped: its queue of connections is full.
fn dropping() -> (
    tokio::runtime::Runtime,
    tokio::net::TcpListener,
    Vec<TcpStream>,
) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build();
    let runtime = runtime.expect("a runtime");
    let listener = {
        let _inside = runtime.enter();
        let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
        let any = "127.0.0.1:0".parse().expect("an address");
        socket.bind(any).expect("loopback has free ports");
        socket.listen(1).expect("it is bound")
    };
    let at = listener.local_addr().expect("it is bound");
    let knock = || TcpStream::connect_timeout(&at, Duration::from_millis(300)).ok();
    let waiting: Vec<TcpStream> = std::iter::from_fn(knock).take(64).collect();
    assert!(waiting.len() < 64, "the queue never fills");
    (runtime, listener, waiting)
}

#[test]
fn addresses_that_drop_packets_or_say_nothing_are_passed_over() {
    let (a, at_a) = socket();
    let (_b, at_b) = other(at_a);
    let (_runtime, drops, _waiting) = dropping();
    let (_silent, says_nothing) = socket();
    let first = [drops.local_addr().expect("it is bound"), says_nothing];
    let mut options = options(1, a, vec![named(2, "b.example:1")]);
    options.limits.handshake_timeout = Duration::from_secs(1);
    let system = names(move |_| Ok([first.as_slice(), &[at_b]].concat()));
    let a = Member::start_on(system, options);
    assert_eq!(a.event(), Event::Up(id(2)));
    assert_eq!(a.net.stats().peers[&id(2)].votes.failures, 0);
}

#[test]
fn a_name_is_looked_up_anew_at_each_attempt() {
    let (a, at_a) = socket();
    let (_b, at_b) = other(at_a);
    let asked = AtomicUsize::new(0);
    let system = names(move |_| match asked.fetch_add(1, Ordering::Relaxed) {
        0..4 => Ok(vec![nowhere()]),
        4..8 => Err(std::io::ErrorKind::NotFound.into()),
        _ => Ok(vec![at_b]),
    });
    let a = Member::start_on(system, options(1, a, vec![named(2, "b.example:1")]));
    assert_eq!(a.event(), Event::Up(id(2)));
    assert!(a.net.unknown_names().is_empty(), "it is known again");
}

#[test]
fn a_peer_is_reached_where_it_was_last_while_no_name_is_found() {
    let (a, at_a) = socket();
    let (b, at_b) = other(at_a);
    let asked = AtomicUsize::new(0);
    // Once for each lane.
    let system = names(move |_| match asked.fetch_add(1, Ordering::Relaxed) {
        0..2 => Ok(vec![at_b]),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    });
    let a = Member::start_on(system, options(1, a, vec![named(2, "b.example:1")]));
    assert_eq!(a.event(), Event::Up(id(2)));
    a.until("both lanes are open", |s| {
        s.peers[&id(2)].bulk.connects == 1
    });
    b.net.shutdown();
    assert_eq!(a.event(), Event::Down(id(2)));
    let failures = a.net.stats().failed[&Refusal::Unreachable];
    a.until("it is looked for in vain", |s| {
        s.failed[&Refusal::Unreachable] > failures + 4
    });
    let again = TcpListener::bind(at_b).expect("the port is free again");
    let _b = Member::start(options(2, again, vec![peer(1, at_a)]));
    assert_eq!(a.event(), Event::Up(id(2)));
}
