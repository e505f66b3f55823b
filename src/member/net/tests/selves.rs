//! What members tell each other: how their clocks differ, and that a second process has
//! their identity.

use super::*;

/// Of member `name`, which tells and hears much.
fn talkative(name: u8, listener: TcpListener, peers: Vec<Peer>) -> Options {
    let mut options = options(name, listener, peers);
    options.limits.ping_interval = Duration::from_millis(50);
    options
}

#[test]
fn members_learn_how_far_their_clocks_are_apart() {
    const HOUR_US: i64 = 3_600_000_000;
    let ((a, at_a), (b, at_b)) = (socket(), socket());
    let late = System {
        wall_us: Box::new(|| crate::listener_notices::wall_us() - HOUR_US.unsigned_abs()),
        ..System::default()
    };
    let a = Member::start(talkative(1, a, vec![peer(2, at_b)]));
    let b = Member::start_on(late, talkative(2, b, vec![peer(1, at_a)]));
    for (member, other, ahead) in [(&a, 2, -HOUR_US), (&b, 1, HOUR_US)] {
        let is_near = |reports: &i64| reports.abs_diff(ahead) < 60_000_000;
        member.until_net("clocks are compared", |net| {
            net.clocks().get(&id(other)).is_some_and(is_near)
        });
        member.until_net("the round trip is known", |net| {
            net.round_trips().contains_key(&id(other))
        });
    }
}

#[test]
fn two_processes_with_one_identity_are_told_and_one_keeps_its_place() {
    let ((a, at_a), (b, at_b), (copy, _)) = (socket(), socket(), socket());
    let a = Member::start(talkative(1, a, vec![peer(2, at_b)]));
    let b = Member::start(talkative(2, b, vec![peer(1, at_a)]));
    let copy = Member::start(Options {
        seed: 77,
        ..talkative(2, copy, vec![peer(1, at_a)])
    });
    for twin in [&b, &copy] {
        twin.until_net("it is warned", |net| net.twins() == [id(1)]);
    }
    assert!(a.net.twins().is_empty(), "who is alone is not");
    // One of them is refused again and again, and the connection of the other stands.
    let before = a.net.stats();
    a.until("the copy knocks", |now| {
        now.refused[&Refusal::Twin] > before.refused[&Refusal::Twin] + 3
    });
    let opened =
        b.net.stats().peers[&id(1)].votes.connects + copy.net.stats().peers[&id(1)].votes.connects;
    a.until("the copy knocks", |now| {
        now.refused[&Refusal::Twin] > before.refused[&Refusal::Twin] + 6
    });
    let later =
        b.net.stats().peers[&id(1)].votes.connects + copy.net.stats().peers[&id(1)].votes.connects;
    assert_eq!(opened, later);
}

#[test]
fn a_probe_names_the_obstacle_and_is_not_taken_for_a_connection() {
    let (member, at) = alone(|_| {});
    for (own, ledger, expected, outcome) in [
        (2, 1, 1, Ok(())),
        (3, 1, 1, Err(Refusal::Denied)),
        (2, 9, 1, Err(Refusal::WrongChain)),
        (2, 1, 3, Err(Refusal::StrangerKey)),
    ] {
        let probed = member.net.handle.block_on(async {
            let socket = tokio::net::TcpStream::connect(at)
                .await
                .expect("it listens");
            probe(
                socket,
                &secret(own),
                chain(ledger),
                secret(expected).public(),
            )
            .await
        });
        assert_eq!(probed, outcome);
    }
    member.until("every probe ends in its handshake", |now| {
        now.refused.values().sum::<u64>() == 4
    });
    assert!(lock(&member.net.shared.inbound).is_empty());
}
