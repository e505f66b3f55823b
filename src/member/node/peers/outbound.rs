//! Hands the replica's messages to the network.

use bytes::Bytes;
use consortium_committee::MemberId;
use consortium_net::{self as net, Net};
use consortium_replica::{Lane, Message};

/// Sends `frame`, which is the encoding of `message`, to the members in `to`.
pub(crate) fn send(net: &Net, to: &[MemberId], message: &Message, frame: Bytes) {
    let peers: Vec<net::PeerId> = to.iter().map(|member| member.0).collect();
    // The network counts the messages that a full queue drops, and the protocols resend them.
    net.broadcast(&peers, lane(message), frame);
}

/// Sends a message of the gossip protocol (overlay). It uses UDP if `may_be_lost` is set and UDP
/// works.
pub(crate) fn send_overlay(net: &Net, to: MemberId, message: &Message, may_be_lost: bool) {
    net.send_overlay(to.0, lane(message), message.to_bytes(), may_be_lost);
}

/// Returns the lane (connection) that carries `message`.
pub(crate) fn lane(message: &Message) -> net::Lane {
    match message.lane() {
        Lane::Votes => net::Lane::Votes,
        Lane::Bulk => net::Lane::Bulk,
    }
}
