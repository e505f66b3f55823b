//! Formats the members, the ballots and the audit log. Ids that other commands take are shown in
//! full.

use serde::Serialize;

use super::super::output::{short, table};
use super::super::overlay::members;
use crate::api::{HistoryEntry, Membership, OverlayStatus};
use crate::committee::{Height, MemberId};

/// The output of `member log`.
#[derive(Serialize)]
pub(super) struct Log {
    /// The height of the state that was read.
    pub(super) height: Height,
    /// The entries of the audit log, oldest first.
    pub(super) history: Vec<HistoryEntry>,
}

impl Log {
    pub(super) fn table(&self) -> String {
        if self.history.is_empty() {
            "the audit log has no matching entries".to_owned()
        } else {
            history(&self.history)
        }
    }
}

/// The output of `member list`.
#[derive(Serialize)]
pub(super) struct Listed {
    #[serde(flatten)]
    pub(super) membership: Membership,
    /// What one member's gossip layer (overlay) knows about the others. It is `None` if the overlay
    /// only broadcasts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) overlay: Option<OverlayStatus>,
}

impl Listed {
    pub(super) fn table(&self) -> String {
        let text = shown(&self.membership);
        match &self.overlay {
            Some(overlay) => format!("{text}\n\n{}", members::shown(overlay)),
            None => text,
        }
    }
}

/// Formats the members, the open ballots, and the audit log if it was requested.
fn shown(found: &Membership) -> String {
    let heads = [
        "id",
        "name",
        "status",
        "weight",
        "seated",
        "addresses",
        "tags",
    ];
    let rows = found.members.iter().map(|member| {
        vec![
            member.id.to_string(),
            member.name.clone(),
            member.status.clone(),
            member.weight.to_string(),
            if member.seated { "yes" } else { "no" }.to_owned(),
            member.addresses.join(" "),
            member.tags.join(" "),
        ]
    });
    let mut text = table(&heads, &rows.collect::<Vec<_>>());
    if !found.ballots.is_empty() {
        let heads = [
            "ballot",
            "what",
            "member",
            "name",
            "approvals",
            "rejections",
        ];
        let rows = found.ballots.iter().map(|ballot| {
            let member = ballot.member.map(|id| id.to_string());
            vec![
                ballot.id.to_string(),
                ballot.what.clone(),
                member.unwrap_or_default(),
                ballot.name.clone().unwrap_or_default(),
                format!("{} of {}", ballot.approvals.len(), found.votes_needed),
                ballot.rejections.len().to_string(),
            ]
        });
        text = format!("{text}\n\n{}", table(&heads, &rows.collect::<Vec<_>>()));
    }
    if !found.history.is_empty() {
        text = format!("{text}\n\n{}", history(&found.history));
    }
    text
}

fn history(entries: &[HistoryEntry]) -> String {
    let heads = ["height", "by", "member", "what"];
    let id = |id: Option<MemberId>| id.map_or_else(|| "-".into(), short);
    let rows = entries.iter().map(|entry| {
        vec![
            entry.height.to_string(),
            id(entry.by),
            id(entry.member),
            entry.what.clone(),
        ]
    });
    table(&heads, &rows.collect::<Vec<_>>())
}
