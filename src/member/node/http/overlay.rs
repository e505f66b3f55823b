//! Serves the gossip overlay's status and its user events over HTTP. A user event is a message that
//! an operator broadcasts to the other members.
//!
//! A request to broadcast a user event is called an *order*, and must be signed with this member's
//! identity key. Repeating an order does not send the event again.

use std::collections::BTreeMap;

use consortium_api::{
    AccusationEntry, KeyEntry, OverlayMember, OverlayStatus, Refusal, UserEventEntry,
    UserEventOrder, UserEvents,
};
use consortium_committee::MemberId;
use consortium_machine::Time;
use consortium_membership::{Accusation, Liveness};
use consortium_net::keyring::KeyId;
use consortium_net::{PeerRoute, Route};
use consortium_overlays::{PeerReport, UserEvent};

use crate::clock::Clock;
use crate::handle::Parts;
use crate::overlay::board::{ORDER_LASTS, Order, OverlayState};
use crate::threads::messages::ToReplica;

/// Returns the response to `GET /v1/overlay`.
pub(super) fn status(parts: &Parts) -> OverlayStatus {
    let published = parts.overlay.published();
    let net = parts.net.upgrade();
    let routes = net.as_ref().map(|net| net.routes()).unwrap_or_default();
    let keys = net.and_then(|net| Some(net.datagram_stats()?.keys));
    let own: Option<Vec<KeyId>> = keys
        .as_ref()
        .map(|keys| keys.iter().map(|key| key.0).collect());

    let entry = |(id, name): (MemberId, String)| {
        if id == parts.who.me {
            Some(member(&published, id, name, None, own.as_deref()))
        } else {
            let PeerRoute { route, keys } = routes.get(&id.0)?;
            Some(member(&published, id, name, Some(*route), keys.as_deref()))
        }
    };
    let key = |(id, encrypted, decrypted): (KeyId, u64, u64)| {
        KeyEntry::new(id.to_string(), encrypted, decrypted)
    };

    let mut status = OverlayStatus::new(parts.who.me, published.name.into());
    status.offers = published
        .offers
        .names()
        .into_iter()
        .map(String::from)
        .collect();
    status.members = names(parts).into_iter().filter_map(entry).collect();
    status.keys = keys.into_iter().flatten().map(key).collect();
    status
}

/// Returns the names of all members and observers. A name that is recorded on the chain overrides
/// one from the settings.
fn names(parts: &Parts) -> BTreeMap<MemberId, String> {
    let mut names = parts.observers.clone();
    names.insert(parts.who.me, parts.who.name.clone());
    let (_, register) = parts.shared_status.register();
    names.extend(
        register
            .members()
            .map(|(id, member)| (*id, member.name.clone())),
    );
    names
}

/// Returns the status entry of one member. `route` is `None` for this member itself.
fn member(
    published: &OverlayState,
    id: MemberId,
    name: String,
    route: Option<Route>,
    keys: Option<&[KeyId]>,
) -> OverlayMember {
    // If the overlay does not track this member, derive its liveness from the connection.
    let (route_name, liveness) = match route {
        None => ("self", Liveness::Alive),
        Some(Route::Datagrams) => ("datagrams", Liveness::Alive),
        Some(Route::Link) => ("link", Liveness::Alive),
        Some(Route::Foreign) => ("other_overlay", Liveness::Unknown),
        Some(Route::Down) => ("down", Liveness::Unknown),
    };

    let mut by_link = PeerReport::default();
    by_link.liveness = liveness;
    let known = published.peers.get(&id).cloned();
    let (peer, accusations) = known.unwrap_or((by_link, Vec::new()));
    let accusation = |accusation: Accusation| AccusationEntry {
        accuser: accusation.accuser,
        incarnation: accusation.incarnation,
        signature: accusation.signature,
    };

    let mut member = OverlayMember::new(id, name);
    member.state = peer.liveness.name().into();
    member.route = route_name.into();
    member.neighbour = published.report.neighbours.contains(&id);
    member.incarnation = peer.incarnation;
    member.round_trip_us = peer.round_trip.map(|span| span.0);
    member.tags = peer.tags.as_map().clone();
    member.keys = keys.map(|keys| keys.iter().map(KeyId::to_string).collect());
    member.accusations = accusations.into_iter().map(accusation).collect();
    member
}

/// Returns the response to `GET /v1/overlay/events`.
pub(super) fn events(parts: &Parts, from: u64) -> UserEvents {
    let (events, next) = parts.overlay.events(from);
    let names = names(parts);
    let entry = |(number, member, event): (u64, MemberId, UserEvent)| {
        let mut entry = UserEventEntry::new(number, member, event.time_us());
        entry.member_name = names.get(&member).cloned().unwrap_or_default();
        entry.name = event.name().into();
        entry.text = event.text().into();
        entry
    };

    let events = events.into_iter().map(entry).collect();
    UserEvents::new(events, next)
}

/// Handles `POST /v1/overlay/events`: checks the signed request and passes its event to the
/// replica.
pub(super) fn send(parts: &Parts, order: &UserEventOrder) -> Result<(), Refusal> {
    let invalid = |reason: String| Refusal::Invalid { reason };
    let who = &parts.who;
    let published = parts.overlay.published();
    let event = UserEvent::new(order.time_us, order.name.clone(), order.text.clone());
    let event = event.map_err(|error| invalid(error.to_string()))?;
    if !event.is_ordered(&who.chain, &who.identity.public(), &order.signature) {
        return Err(Refusal::BadSignature);
    }

    // Plain broadcast has no gossip that could carry the event.
    if published.offers.is_plain() {
        return Err(invalid(format!(
            "the overlay {} does not support user events: set overlay = \"swim\" in member.toml",
            published.name
        )));
    }

    let (_, register) = parts.shared_status.register();
    if !register
        .members()
        .any(|(id, member)| *id == who.me && member.is_met())
    {
        return Err(invalid(
            "only members can send events, and this node is not an active member of the ledger"
                .into(),
        ));
    }

    let send = || {
        parts
            .to_replica
            .try_send(ToReplica::UserEvent(event))
            .is_ok()
    };
    let time = Time(order.time_us);
    match parts
        .overlay
        .order(Clock::wall(), time, order.signature, send)
    {
        Order::Fresh | Order::Repeated => Ok(()),
        Order::Busy => Err(Refusal::Busy {
            retry_after_ms: 1_000,
        }),
        Order::Untimely => Err(invalid(format!(
            "the event was signed before this member started, or its timestamp differs from the \
             member's clock by more than {} seconds",
            ORDER_LASTS.as_ms() / 1_000
        ))),
    }
}
