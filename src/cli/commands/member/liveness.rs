//! The extra table that `member list` prints. It shows which members are alive and how they are
//! reached, according to one member's gossip layer (overlay).

use std::time::Duration;

use consortium_api::{OverlayMember, OverlayStatus};
use consortium_engine_client::Api;

use crate::shell::output::table;
use crate::shell::target::{QUICK, Targets};
use crate::shell::terminal::printable;

/// Fetches one member's overlay status. Returns `None` if no member responds, or if the overlay
/// only broadcasts and so has nothing to add.
pub(crate) async fn known(targets: &Targets) -> Option<OverlayStatus> {
    let ask = async |api: Api, limit: Duration| api.overlay(limit.min(QUICK)).await;
    let status = targets.first(ask).await.ok();
    status.filter(|status| status.offers != ["broadcast"])
}

/// Formats the members as a table.
pub(crate) fn shown(status: &OverlayStatus) -> String {
    let row = |member: &OverlayMember| {
        let tags = member
            .tags
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let round_trip = member
            .round_trip_us
            .map(|us| format!("{:.1} ms", us as f64 / 1e3));

        let cells = [
            member.name.clone(),
            member.state.clone(),
            member.route.clone(),
            if member.neighbour { "yes" } else { "" }.into(),
            round_trip.unwrap_or_default(),
            member
                .incarnation
                .map(|number| number.to_string())
                .unwrap_or_default(),
            tags.collect::<Vec<_>>().join(" "),
        ];
        cells.iter().map(|cell| printable(cell)).collect()
    };

    let heads = [
        "name",
        "state",
        "route",
        "neighbour",
        "round trip",
        "incarnation",
        "tags",
    ];
    let mut rows: Vec<Vec<String>> = status.members.iter().map(row).collect();
    rows.sort();

    let asked = status
        .members
        .iter()
        .find(|member| member.id == status.member);
    let asked = asked.map_or("one member", |member| &member.name);
    let title = printable(&format!("members as seen by {asked} over {}:", status.name));
    format!("{title}\n{}", table(&heads, &rows))
}
