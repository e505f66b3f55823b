//! Datagrams and the keyring: alone, and between networks on loopback.

use std::collections::BTreeSet;
use std::net::UdpSocket;

use proptest::test_runner::RngSeed;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, RngExt, SeedableRng};

use super::super::datagram::{OVERHEAD_BYTES, PAYLOAD_BYTES_MAX, Secret, Window};
use super::super::datagram_path::Path;
use super::super::datagram_socket::Fate;
use super::super::keyring::{KEYS_MAX, Key, KeyId, Keyring, KeyringError};
use super::*;

fn key(name: u8) -> Key {
    Key([name; 32].into())
}

fn keyring(names: &[u8]) -> Keyring {
    let with = |keyring: Keyring, name: &u8| keyring.with(key(*name)).expect("there is room");
    names.iter().fold(Keyring::default(), with)
}

fn swim(keys: &[u8]) -> OverlayOptions {
    OverlayOptions {
        name: Some("swim"),
        keyring: Some(keyring(keys)),
        ..OverlayOptions::default()
    }
}

fn member(name: u8, listener: TcpListener, other: Peer, overlay: OverlayOptions) -> Member {
    let mut options = options(name, listener, vec![other]);
    options.limits.ping_interval = Duration::from_millis(20);
    Member::start_for(System::default(), overlay, options)
}

/// Members 1 and 2, up for each other.
fn pair_of(first: OverlayOptions, second: OverlayOptions) -> (Member, Member) {
    loop {
        let ((a, at_a), (b, at_b)) = (socket(), socket());
        let a = member(1, a, peer(2, at_b), first.clone());
        let b = member(2, b, peer(1, at_a), second.clone());
        // A port that is free for links may be taken for datagrams.
        let is_bound = |member: &Member, overlay: &OverlayOptions| {
            member.net.datagram_stats().is_some() == overlay.keyring.is_some()
        };
        if is_bound(&a, &first) && is_bound(&b, &second) {
            assert_eq!((a.event(), b.event()), (Event::Up(id(2)), Event::Up(id(1))));
            return (a, b);
        }
    }
}

/// Members 1 and 2, where datagrams of the first arrive.
fn open_pair(keys: &[u8]) -> (Member, Member) {
    let (a, b) = pair_of(swim(keys), swim(keys));
    a.until_route(Route::Datagrams);
    (a, b)
}

impl Member {
    fn until_route(&self, route: Route) {
        self.until_net("a route", |net| net.routes()[&id(2)].route == route);
    }

    fn fate(&self, fate: Fate) -> u64 {
        self.net.datagram_stats().expect("a socket").fates[&fate]
    }

    fn until_fate(&self, fate: Fate, least: u64) {
        self.until_net("datagrams", |_| self.fate(fate) >= least);
    }

    /// Sends to member 2.
    fn tell(&self, payload: &[u8], may_be_lost: bool) {
        let payload = Bytes::copy_from_slice(payload);
        self.net
            .send_overlay(id(2), Lane::Votes, payload, may_be_lost);
    }

    /// Has `payload` arrive at `to`, which is member 2; gives whether it came over the link.
    fn takes_link(&self, to: &Member, payload: &[u8], may_be_lost: bool) -> bool {
        let frames = || to.net.stats().peers[&id(1)].votes.received;
        let before = frames();
        self.tell(payload, may_be_lost);
        let inbound = to.next();
        assert_eq!((inbound.from, &inbound.payload[..]), (id(1), payload));
        frames() > before
    }

    /// Has `payload` arrive as a datagram; a busy machine may close the path for a moment.
    fn takes_datagram(&self, to: &Member, payload: &[u8]) {
        let is_datagram = (0..20).any(|_| {
            self.until_route(Route::Datagrams);
            !self.takes_link(to, payload, true)
        });
        assert!(is_datagram, "{} bytes", payload.len());
    }

    /// The next datagram for member 2, which is not sent.
    fn seal(&self, key: &Key, payload: &[u8]) -> Vec<u8> {
        let peer_list = self.net.shared.peer_list();
        let mut path = lock(&peer_list.links[&id(2)].path);
        let path = path.as_mut().expect("both take datagrams");
        let counter = path.count();
        path.secret.seal(key, counter, &[&[1], payload].concat())
    }

    /// Sends `datagram` to this member from a socket of the test.
    fn is_sent(&self, datagram: &[u8]) {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("a port");
        let sent = socket.send_to(datagram, self.net.local_addr());
        assert_eq!(sent.expect("loopback takes it"), datagram.len());
    }
}

/// cortex 4327, alertmanager 1412 and 1415: what was too large for a packet never left.
#[test]
fn a_message_takes_the_plane_that_its_size_needs() {
    let (a, b) = open_pair(&[7]);
    assert!(a.takes_link(&b, &[9; PAYLOAD_BYTES_MAX], true));
    assert!(a.takes_link(&b, &vec![9; 600_000], true));
    assert!(a.takes_link(&b, b"must not be lost", false));
    a.takes_datagram(&b, &[]);
    a.takes_datagram(&b, &[9; PAYLOAD_BYTES_MAX - 1]);
}

#[test]
fn nothing_is_sent_to_who_runs_another_overlay_or_names_none() {
    let other = OverlayOptions {
        name: Some("brahms"),
        ..swim(&[])
    };
    for second in [other, OverlayOptions::default()] {
        let (a, b) = pair_of(swim(&[]), second);
        a.until_route(Route::Foreign);
        a.tell(b"of the overlay", true);
        a.tell(b"of the overlay", false);
        a.net.send(id(2), Lane::Votes, Bytes::from("a vote"));
        assert_eq!(b.next().payload, "a vote");
        assert!(!a.net.shares_overlay(&id(2)));
        assert_eq!(a.fate(Fate::Sent), 0);
    }
}

#[test]
fn a_network_that_names_no_overlay_has_no_socket_and_sends_to_all() {
    let (a, b) = pair_of(OverlayOptions::default(), swim(&[]));
    assert_eq!(a.net.datagram_stats(), None);
    a.tell(b"as ever", true);
    assert_eq!(b.next().payload, "as ever");
}

#[test]
fn the_link_is_taken_where_datagrams_are_not_offered_do_not_open_or_do_not_arrive() {
    let without = OverlayOptions {
        keyring: None,
        ..swim(&[])
    };
    let lossy = OverlayOptions {
        loss_percent: 100,
        ..swim(&[7])
    };
    let pairs = [
        pair_of(swim(&[7]), without),
        pair_of(swim(&[7]), swim(&[8])),
        pair_of(lossy, swim(&[7])),
    ];
    pairs[1].1.until_fate(Fate::Unreadable, 3);
    pairs[2].0.until_fate(Fate::Lost, 3);
    for (a, b) in pairs {
        assert!(a.takes_link(&b, b"probe", true));
    }
}

#[test]
fn a_port_that_is_taken_for_datagrams_leaves_the_links() {
    let ((a, at_a), (b, at_b)) = (socket(), socket());
    let _taken = UdpSocket::bind(at_b); // by us or by another
    let a = member(1, a, peer(2, at_b), swim(&[]));
    let b = member(2, b, peer(1, at_a), swim(&[]));
    a.until_route(Route::Link);
    assert_eq!(b.net.datagram_stats(), None);
    assert!(a.takes_link(&b, b"probe", true));
}

#[test]
fn datagrams_that_stop_arriving_give_way_to_the_link_and_come_back() {
    let (a, b) = open_pair(&[7]);
    b.net.set_keyring(&keyring(&[8]));
    // Again and again: one loss hides behind a datagram that arrived in the same time.
    a.until_net("the link", |net| {
        a.tell(b"lost", true);
        net.routes()[&id(2)].route == Route::Link
    });
    b.net.set_keyring(&keyring(&[8, 7]));
    a.until_route(Route::Datagrams);
    let keys = Some(keyring(&[8, 7]).ids());
    a.until_net("its keys", |net| net.routes()[&id(2)].keys == keys);
}

/// The list of things to do of memberlist: nobody finds out how large a packet may be.
#[test]
fn a_path_opens_by_a_trial_of_the_largest_size() {
    let listener = UdpSocket::bind("127.0.0.1:0").expect("a port");
    listener.set_read_timeout(Some(PATIENCE)).expect("a time");
    let at = listener.local_addr().expect("it is bound");
    let mut path = Path::new(Secret::new(&[1; 40]), at);
    let (a, _b) = open_pair(&[]);
    let datagrams = a.net.shared.datagrams.as_ref().expect("a socket");
    datagrams.before_ping(&mut path);
    let length = listener.recv(&mut [0; 2_000]).expect("the trial");
    assert_eq!(length, OVERHEAD_BYTES + PAYLOAD_BYTES_MAX);
    path.ponged(0);
    assert!(!path.is_open());
    path.ponged(1);
    assert!(path.is_open());
}

#[test]
fn a_path_bears_one_loss_and_any_silence_and_closes_at_the_second_loss() {
    let mut path = Path::new(Secret::new(&[1; 40]), nowhere());
    // Whether something was sent before the ping, what the pong says, whether it is open then.
    for (sends, taken, is_open) in [
        (true, 1, true),
        (false, 1, true),
        (false, 1, true),
        (true, 1, true),
        (true, 2, true),
        (true, 2, true),
        (true, 2, false),
        (true, 2, false),
        (true, 3, true),
    ] {
        sends.then(|| path.count());
        path.pinged();
        path.ponged(taken);
        assert_eq!(path.is_open(), is_open);
    }
}

#[test]
fn a_datagram_is_taken_once_and_a_changed_one_does_not_use_its_counter_up() {
    let (a, b) = open_pair(&[7]);
    let datagram = a.seal(&key(7), b"once");
    assert!(!datagram.windows(4).any(|part| part == b"once"));
    let mut changed = datagram.clone();
    changed[17] ^= 1;
    b.is_sent(&changed);
    b.until_fate(Fate::Unreadable, 1);
    b.is_sent(&datagram);
    assert_eq!(b.next().payload, "once");
    b.is_sent(&datagram);
    b.until_fate(Fate::Repeated, 1);
    // Back at its sender it names no connection.
    let before = a.fate(Fate::Stranger);
    a.is_sent(&datagram);
    a.until_fate(Fate::Stranger, before + 1);
    assert!(a.inbox.try_recv().is_err() && b.inbox.try_recv().is_err());
}

/// The security notes of memberlist: whoever holds the key speaks for every member.
#[test]
fn the_keyring_gives_no_authority() {
    let (a, b) = open_pair(&[7]);
    let mut guessed = [0; 40];
    guessed[..8].copy_from_slice(&a.seal(&key(7), b"seen on the wire")[..8]);
    b.is_sent(&Secret::new(&guessed).seal(&key(7), 1 << 40, b"\x01as member 1"));
    b.until_fate(Fate::Unreadable, 1);
    // Nor does a secret outlast its member's place on the list.
    let (late, before) = (a.seal(&key(7), b"late"), b.fate(Fate::Stranger));
    b.net.set_peers(Vec::new(), Vec::new());
    b.is_sent(&late);
    b.until_fate(Fate::Stranger, before + 1);
    assert!(b.inbox.try_recv().is_err());
}

/// memberlist 357, 360, 361, 363 and 369: one packet crashed its receiver.
#[test]
fn datagrams_of_any_content_and_length_are_counted_and_dropped() {
    let (a, b) = open_pair(&[7, 8]);
    let refused = [
        Fate::Malformed,
        Fate::Stranger,
        Fate::Unreadable,
        Fate::Repeated,
    ];
    let count = || refused.map(|fate| b.fate(fate)).iter().sum::<u64>();
    let (real, before) = (a.seal(&key(7), b"real"), count());
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let edges = [0, 1, 31, 32, 33, 1_352, 1_353, 9_000, 65_507];
    for round in 0..1_000 {
        let length = edges.get(round / 3).copied();
        let mut datagram = vec![0; length.unwrap_or_else(|| rng.random_range(0..1_500))];
        rng.fill_bytes(&mut datagram);
        // Nothing of a real one, its token, its token and counter.
        let known = datagram.len().min(round % 3 * 8);
        datagram[..known].copy_from_slice(&real[..known]);
        b.is_sent(&datagram);
        b.until_net("each is counted", |_| count() > before + round as u64);
    }
    assert_eq!(count(), before + 1_000);
    assert!(refused[..3].iter().all(|fate| b.fate(*fate) > 0));
    a.takes_datagram(&b, b"still there");
}

#[test]
fn a_peer_that_floods_costs_its_share_of_memory_and_no_more() {
    let (a, b) = open_pair(&[]);
    let credits = Arc::clone(
        &b.net.shared.peer_list().links[&id(1)]
            .lane(Lane::Votes)
            .credits,
    );
    let charge = OVERHEAD_BYTES + 1 + 1_000 + FRAME_CHARGE_BYTES;
    let others = u32::try_from(credits.available_permits() - 10 * charge).expect("8 MiB");
    let _held = credits.try_acquire_many_owned(others).expect("all is free");
    for _ in 0..30 {
        b.is_sent(&a.seal(&Key::default(), &[0; 1_000]));
    }
    b.until_fate(Fate::Crowded, 20);
    assert_eq!(b.inbox.try_iter().count(), 10);
    b.is_sent(&a.seal(&Key::default(), b"room again"));
    assert_eq!(b.next().payload, "room again");
}

#[test]
fn the_share_that_the_settings_name_is_lost() {
    let lossy = OverlayOptions {
        loss_percent: 10,
        ..swim(&[])
    };
    let (a, _b) = pair_of(lossy, swim(&[]));
    // A listener of the test that reads nothing.
    let sink = UdpSocket::bind("127.0.0.1:0").expect("a port");
    let mut path = Path::new(Secret::new(&[1; 40]), sink.local_addr().expect("bound"));
    let datagrams = a.net.shared.datagrams.as_ref().expect("a socket");
    (0..2_000).for_each(|_| datagrams.before_ping(&mut path));
    // 200 are expected, with a standard deviation of 13.
    assert!((140..260).contains(&a.fate(Fate::Lost)));
}

/// memberlist 341 and 342: a keyring that changed under its readers.
#[test]
fn a_keyring_that_changes_under_traffic_loses_no_datagram() {
    let (a, b) = open_pair(&[7, 8]);
    use std::sync::atomic::{AtomicBool, Ordering};
    let is_over = AtomicBool::new(false);
    let change = || {
        let keyrings = [&[7, 8][..], &[8, 7], &[8, 9, 7]].map(keyring);
        for keyring in keyrings.iter().cycle().take(1_000_000) {
            if is_over.load(Ordering::Relaxed) {
                break;
            }
            a.net.set_keyring(keyring);
            b.net.set_keyring(keyring);
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(change);
        for number in 0..200u8 {
            a.takes_datagram(&b, &[number]);
        }
        is_over.store(true, Ordering::Relaxed);
    });
    assert_eq!(b.fate(Fate::Unreadable), 0);
}

#[test]
fn the_first_key_encrypts_all_decrypt_and_each_counts_its_operations() {
    let (a, b) = open_pair(&[7, 8]);
    let counts = |member: &Member, name| {
        let keys = member.net.datagram_stats().expect("a socket").keys;
        let found = keys.into_iter().find(|(id, ..)| *id == key(name).id());
        found.map(|(_, sealed, opened)| (sealed, opened))
    };
    assert_eq!((counts(&a, 8), counts(&b, 8)), (Some((0, 0)), Some((0, 0))));
    a.net.set_keyring(&keyring(&[8, 7]));
    a.takes_datagram(&b, b"under the new key");
    assert!(matches!(counts(&a, 8), Some((1.., 0))));
    assert!(matches!(counts(&b, 8), Some((0, 1..))));
    assert!(
        matches!(counts(&a, 7), Some((1.., _))),
        "it keeps its counts"
    );
    a.net.set_keyring(&keyring(&[8]));
    assert_eq!(counts(&a, 7), None);
}

#[test]
fn a_keyring_that_nothing_could_be_encrypted_under_is_refused() {
    let (ring, id) = (keyring(&[7, 8, 9]), key(7).id());
    assert_eq!(ring.without(id), Err(KeyringError::InUse { id }));
    assert_eq!(ring.using(key(9).id()), Ok(keyring(&[9, 7, 8])));
    assert_eq!(ring.without(key(8).id()), Ok(keyring(&[7, 9])));
    assert_eq!(ring.with(key(8)), Ok(ring.clone()));
    let id = key(1).id();
    assert_eq!(ring.using(id), Err(KeyringError::Absent { id }));
    assert_eq!(Keyring::parse(" \n"), Err(KeyringError::Empty));
    assert_eq!(Keyring::parse("c2hvcnQ="), Err(KeyringError::NoKey));
    let full = keyring(&[1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(full.keys().len(), KEYS_MAX);
    assert_eq!(full.with(key(9)), Err(KeyringError::Full));
    assert_eq!(Keyring::parse(&full.reveal()), Ok(full));
    assert_eq!(id.to_string().parse(), Ok(id));
    assert_eq!(key(1).reveal().parse(), Ok(id));
    assert!(!format!("{ring:?}").contains(&key(7).reveal()[..8]));
}

/// memberlist 368: a field of the protocol's version made its reader panic.
#[test]
fn any_two_offers_agree_on_what_both_have() {
    let offers = [
        (None, false),
        (Some("a"), false),
        (Some("a"), true),
        (Some("b"), true),
    ];
    let end = |(name, has_datagrams)| identity(1).offering(name, has_datagrams);
    for (first, second) in offers.iter().flat_map(|a| offers.map(|b| (*a, b))) {
        let (listener, offered) = (end(first), end(second).protocols(Lane::Bulk));
        let mut names = listener.protocols(Lane::Bulk).into_iter();
        let chosen = names.find(|name| offered.contains(name));
        let negotiated = listener
            .negotiated(chosen.as_deref())
            .expect("a lane at least");
        assert_eq!(end(second).negotiated(chosen.as_deref()), Some(negotiated));
        let shares = first.0.is_some() && first.0 == second.0;
        assert_eq!(negotiated.shares_overlay, shares);
        assert_eq!(negotiated.has_datagrams, shares && first.1 && second.1);
        assert_eq!(listener.negotiated(Some(b"consortium/255/\xff")), None);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn the_window_takes_each_of_the_newest_counters_once(
        counters in vec(prop_oneof![9 => 0..400u64, 1 => u64::MAX - 200..], 0..100),
    ) {
        let (mut window, mut seen) = (Window::default(), BTreeSet::new());
        for counter in counters {
            let age = seen.last().unwrap_or(&0u64).saturating_sub(counter);
            let is_fresh = age < 128 && seen.insert(counter);
            prop_assert_eq!(window.is_fresh(counter), is_fresh);
            is_fresh.then(|| window.mark(counter));
        }
    }

    #[test]
    fn any_text_is_a_keyring_that_reads_back_or_is_refused(
        text in "([A-Za-z0-9+/]{42}[AQ=]=[ \n]?|[0-9a-f]{16}|\\PC){0,4}",
    ) {
        if let Ok(keyring) = Keyring::parse(&text) {
            prop_assert_eq!(Keyring::parse(&keyring.reveal()), Ok(keyring));
        }
        if let Ok(id) = text.parse::<KeyId>() {
            prop_assert_eq!(id.to_string().parse(), Ok(id));
        }
    }
}
