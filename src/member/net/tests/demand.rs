//! Links that are open only while one end needs them.

use std::collections::BTreeSet;

use super::*;

/// Starts two members that know each other. `is_on_demand` says which of them close unneeded links.
fn pair(is_on_demand: [bool; 2]) -> [Member; 2] {
    let ((first, first_at), (second, second_at)) = (socket(), socket());
    let start = |name: u8, listener, other: Peer| {
        let mut options = options(name, listener, vec![other]);
        options.limits.ping_interval = Duration::from_millis(20);
        let overlay = OverlayOptions {
            is_on_demand: is_on_demand[usize::from(name) - 1],
            ..OverlayOptions::default()
        };
        Member::start_for(System::default(), overlay, options)
    };
    [
        start(1, first, peer(2, second_at)),
        start(2, second, peer(1, first_at)),
    ]
}

fn exchange(first: &Member, second: &Member) {
    for (from, to, name) in [(first, second, 2), (second, first, 1)] {
        for lane in Lane::ALL {
            let sent = from.net.send(id(name), lane, Bytes::from_static(b"hello"));
            assert_eq!(sent, Sent::Queued);
            assert_eq!(to.next().payload, "hello");
        }
    }
}

#[test]
fn a_link_opens_when_either_end_needs_it_and_closes_when_neither_does() {
    let members = pair([true, true]);
    let [first, second] = &members;
    assert_eq!(first.net.unlinked(), BTreeSet::from([id(2)]));
    let sent = first
        .net
        .send(id(2), Lane::Votes, Bytes::from_static(b"lost"));
    assert_eq!(sent, Sent::Full, "nothing piles up for an unlinked peer");
    for (member, other) in [(first, 2), (second, 1)] {
        member.net.set_unneeded(&BTreeSet::new());
        assert_eq!(first.event(), Event::Up(id(2)));
        assert_eq!(second.event(), Event::Up(id(1)));
        exchange(first, second);
        member.net.set_unneeded(&BTreeSet::from([id(other)]));
        assert_eq!(first.event(), Event::Down(id(2)));
        assert_eq!(second.event(), Event::Down(id(1)));
        for member in &members {
            member.until_net("it stops dialing", |net| !net.unlinked().is_empty());
        }
        assert!(member.net.is_unneeded_by(&id(other)));
    }
}

#[test]
fn a_peer_that_dials_everybody_is_dialed_back_and_keeps_its_link() {
    let [first, second] = pair([true, false]);
    assert_eq!(first.event(), Event::Up(id(2)));
    // Each pong changes the state, so this waits for several of them.
    let pongs = std::cell::Cell::new(0);
    first.until_net("pings are answered", |_| {
        pongs.replace(pongs.get() + 1) > 12
    });
    assert!(first.net.unlinked().is_empty());
    assert!(!first.net.is_unneeded_by(&id(2)));
    exchange(&first, &second);
}

#[test]
fn flushed_payloads_stay_in_order_with_those_that_the_connections_task_writes() {
    let [first, second] = pair([false, false]);
    assert_eq!(first.event(), Event::Up(id(2)));
    let payload = |number: u8| {
        let length = if number.is_multiple_of(16) {
            200_000
        } else {
            100
        };
        Bytes::from(vec![number; length])
    };
    for round in 0..8_u8 {
        let numbers = (0..32).map(|number| 32 * round + number);
        for number in numbers.clone() {
            first.net.enqueue(id(2), Lane::Votes, payload(number));
            first.net.flush(id(2), Lane::Votes);
        }
        for number in numbers {
            assert_eq!(second.next().payload, payload(number));
        }
    }
}
