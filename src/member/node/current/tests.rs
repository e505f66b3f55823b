//! Tests of the frames, of the peers' requests and of the count of a relayed read.

use std::time::{Instant, SystemTime};

use consortium_api::statements::{Attestation, Statement};
use consortium_blocks::testing;
use consortium_committee::{Height, MemberId, View, ViewId};
use consortium_crypto::{Digest, SecretKey};
use consortium_host::current_reads::{Attested, Decision, Signed};
use consortium_net::{Presence, Reach};

use super::WAIT;
use super::frame::{Frame, MARK, ReadId};
use super::requests::{REQUESTS_OF_ONE_MAX, RESPONSES_PER_ROUND, ROUND, Requests, Response};
use super::tally::{Outlook, Tally};
use crate::status::report::Report;

const NONCE: Digest = Digest([7; 32]);

fn read(number: u64) -> ReadId {
    ReadId {
        nonce: NONCE,
        number,
    }
}

fn at(height: u64) -> Attested {
    Attested {
        view: ViewId(0),
        height: Height(height),
    }
}

fn signed(height: u64, certified: u64) -> Signed {
    Signed::UpTo {
        height: Height(height),
        certified: at(certified),
    }
}

#[test]
fn frames_keep_their_encoding_and_malformed_ones_are_ignored() {
    let encoded = |kind: u8, text: &[u8]| {
        let number = [2, 1, 0, 0, 0, 0, 0, 0];
        [&[0xfc; 4][..], &[kind], &[7; 32], &number, text].concat()
    };
    for (frame, bytes) in [
        (Frame::Request(read(258)), encoded(0, b"")),
        (Frame::Response(read(258), None), encoded(1, b"")),
        (
            Frame::Response(read(258), Some("a.b".into())),
            encoded(1, b"a.b"),
        ),
    ] {
        assert_eq!(frame.to_bytes(), bytes);
        assert_eq!(Frame::from_bytes(&bytes), Some(frame));
    }

    for bytes in [
        MARK.to_vec(),
        encoded(0, b"")[..44].to_vec(),
        encoded(0, b"more"),
        encoded(1, b"\xff"),
        encoded(1, &[b'a'; Attestation::BYTES_MAX + 1]),
        encoded(2, b""),
    ] {
        assert_eq!(Frame::from_bytes(&bytes), None, "{bytes:?}");
    }
}

#[test]
fn a_request_waits_for_the_certificate_and_is_declined_at_its_deadline() {
    let start = Instant::now();
    let to = MemberId::default();
    let response = |number, attested| Response {
        to,
        id: read(number),
        attested,
    };

    let mut requests = Requests::default();
    requests.push(start, to, read(1));
    assert_eq!(requests.take_due(start, signed(5, 4)), []);
    requests.push(start, to, read(2));
    let due = requests.take_due(start, signed(6, 5));
    assert_eq!(due, [response(1, Some(at(5)))]);

    assert_eq!(requests.deadline(), Some(start + WAIT));
    let due = requests.take_due(start + WAIT, signed(6, 5));
    assert_eq!(due, [response(2, None)]);
    assert_eq!(requests.deadline(), None);
}

#[test]
fn a_flood_of_requests_is_paced_and_bounded_and_delays_no_other_peer() {
    let start = Instant::now();
    let [flooder, other] = [1, 2].map(|byte| MemberId(Digest([byte; 32])));
    let mut requests = Requests::default();
    for number in 0..10_000 {
        requests.push(start, flooder, read(number));
    }
    let mut responses = requests.take_due(start, signed(1, 1)).len();
    assert_eq!(responses, RESPONSES_PER_ROUND);
    assert_eq!(requests.deadline(), Some(start + ROUND));

    requests.push(start, other, read(0));
    let due = requests.take_due(start, signed(1, 1));
    assert_eq!(Vec::from_iter(due.iter().map(|due| due.to)), [other]);

    while let Some(now) = requests.deadline() {
        responses += requests.take_due(now, signed(1, 1)).len();
    }
    assert_eq!(responses, REQUESTS_OF_ONE_MAX);
}

/// A committee of four, of which the first member relays.
struct Committee {
    view: View,
    keys: Vec<SecretKey>,
    tally: Tally,
}

fn up() -> Presence {
    let report = Report {
        height: Height(0),
        is_halted: false,
        version: None,
    };
    Presence {
        reach: Reach::Up,
        report: Some(report.to_bytes()),
    }
}

fn silent(reach: Reach) -> Presence {
    Presence {
        reach,
        report: None,
    }
}

fn down() -> Presence {
    silent(Reach::Down {
        since: SystemTime::UNIX_EPOCH,
        is_exact: true,
    })
}

impl Committee {
    fn new(peers: [Presence; 3]) -> Self {
        let view = testing::genesis().view().expect("a valid genesis file");
        let mut keys: Vec<SecretKey> = (0..=4).map(testing::identity).collect();
        keys.retain(|key| view.seat_of(&MemberId::of(&key.public())).is_some());
        assert_eq!((keys.len(), view.sizes().q), (4, 3));

        let tally = Tally::new(MemberId::of(&keys[0].public()), NONCE);
        let mut committee = Self { view, keys, tally };
        for (peer, presence) in (1..).zip(peers) {
            committee.sees(peer, &presence);
        }
        committee
    }

    fn id(&self, member: usize) -> MemberId {
        MemberId::of(&self.keys[member].public())
    }

    fn sees(&mut self, peer: usize, presence: &Presence) {
        self.tally.on_presence(self.id(peer), Some(presence));
    }

    fn attestation(&self, member: usize, view: u64, height: u64) -> String {
        let claims = Attestation::new(NONCE, ViewId(view), Height(height));
        claims.sign(&self.keys[member], self.view.chain())
    }

    fn responds(&mut self, peer: usize, text: Option<String>) {
        self.tally
            .on_response(self.id(peer), text, self.view.chain());
    }

    fn attests(&mut self, peer: usize, height: u64) {
        self.responds(peer, Some(self.attestation(peer, 0, height)));
    }

    /// Judges the read after the first member has attested height 5.
    fn outlook(&self, certified: u64) -> Outlook {
        let own = Decision::Attest(at(5));
        self.tally.outlook(&self.view, Height(certified), own)
    }
}

fn asked_committee() -> Committee {
    let mut committee = Committee::new([up(), up(), up()]);
    assert_eq!(committee.tally.take_unasked().len(), 3);
    committee
}

#[test]
fn a_faulty_peer_neither_counts_nor_delays_a_quorum_of_others() {
    let sample = asked_committee();
    let other_nonce = Attestation::new(Digest::ZERO, ViewId(0), Height(5));
    let claims = Attestation::new(NONCE, ViewId(0), Height(5));
    let valid = sample.attestation(1, 0, 5);
    let unsigned = valid.rsplit_once('.').expect("a signature").0;

    for lie in [
        None,
        Some("rubbish".to_owned()),
        Some(format!("{unsigned}.{}", "A".repeat(86))),
        Some(other_nonce.sign(&sample.keys[1], sample.view.chain())),
        Some(claims.sign(&sample.keys[1], &Digest::ZERO)),
        Some(sample.attestation(2, 0, 5)),
        Some(sample.attestation(1, 0, u64::MAX)),
        Some(sample.attestation(1, u64::MAX, 5)),
    ] {
        let mut committee = asked_committee();
        committee.responds(1, lie.clone());
        committee.attests(2, 5);
        assert_eq!(committee.outlook(5), Outlook::Possible, "{lie:?}");

        committee.attests(3, 4);
        assert_eq!(committee.outlook(5), Outlook::Quorum, "{lie:?}");
        let listed = committee.tally.attestations(&sample.view, Height(5));
        assert_eq!(listed.len(), 2, "{lie:?}");
    }
}

#[test]
fn a_relay_catches_up_with_the_lowest_quorum() {
    let mut committee = asked_committee();
    for (peer, height) in [(1, 7), (2, 8), (3, 9)] {
        committee.attests(peer, height);
    }
    assert_eq!(committee.outlook(7), Outlook::Possible);
    assert_eq!(committee.outlook(8), Outlook::Quorum);

    // A member without a vote of its own needs three peers.
    let outlook = |height| {
        committee
            .tally
            .outlook(&committee.view, height, Decision::Decline)
    };
    assert_eq!(outlook(Height(8)), Outlook::Possible);
    assert_eq!(outlook(Height(9)), Outlook::Quorum);
}

#[test]
fn a_relay_gives_up_at_once_if_too_few_peers_can_attest() {
    let starting = Presence {
        reach: Reach::Up,
        report: Some(Vec::new()),
    };
    for unable in [starting, silent(Reach::Up), down()] {
        let mut committee = Committee::new([up(), unable.clone(), unable.clone()]);
        assert_eq!(committee.outlook(5), Outlook::Impossible, "{unable:?}");
        assert_eq!(committee.tally.take_unasked(), [committee.id(1)]);
    }

    let mut committee = asked_committee();
    committee.responds(1, None);
    assert_eq!(committee.outlook(5), Outlook::Possible);
    committee.sees(2, &down());
    assert_eq!(committee.outlook(5), Outlook::Impossible);
}

#[test]
fn a_peer_without_a_link_is_asked_once_it_has_reported() {
    let mut committee = Committee::new([silent(Reach::Unlinked), up(), down()]);
    assert_eq!(committee.tally.take_unasked(), [committee.id(2)]);

    for presence in [silent(Reach::Connecting), silent(Reach::Up)] {
        committee.sees(1, &presence);
        assert_eq!(committee.outlook(5), Outlook::Possible);
        assert_eq!(committee.tally.take_unasked(), []);
    }

    committee.sees(1, &up());
    assert_eq!(committee.tally.take_unasked(), [committee.id(1)]);
    committee.sees(1, &up());
    assert_eq!(committee.tally.take_unasked(), []);
}

#[test]
fn a_relay_keeps_waiting_if_a_peer_is_in_a_later_view() {
    let mut committee = asked_committee();
    committee.responds(1, None);
    committee.responds(2, None);
    committee.responds(3, Some(committee.attestation(3, 1, 6)));
    assert_eq!(committee.outlook(5), Outlook::Possible);
}
