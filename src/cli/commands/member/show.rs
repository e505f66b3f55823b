//! Formats the members, the ballots and the audit trail. Ids that other commands take are shown in
//! full.

use consortium_api::{
    AuditEntry, Ballots, Membership, NamedMember, OpenBallot, OverlayStatus, PartnerEntry,
    SignerEntry, Signers,
};
use consortium_committee::Height;
use consortium_crypto::PublicKey;
use serde::Serialize;
use serde_json::{Value, json};

use crate::commands::member::liveness;
use crate::shell::output::{or_dash, table, yes_or_no};

/// A cell names this many members, and only counts the others.
const NAMES_MAX: usize = 5;

/// The output of `member log`.
pub(super) struct Log {
    /// The height of the state that was read.
    pub(super) height: Height,
    /// The entries of the audit trail, oldest first.
    pub(super) history: Vec<AuditEntry>,
    /// The changes of clients' names, oldest first.
    pub(super) clients: Vec<AuditEntry>,
}

impl Log {
    pub(super) fn json(&self) -> Value {
        let history: Vec<Value> = self.history.iter().map(entry_json).collect();
        let clients: Vec<Value> = self.clients.iter().map(entry_json).collect();
        json!({ "height": self.height, "history": history, "clients": clients })
    }

    pub(super) fn table(&self) -> String {
        let mut all = [&self.history[..], &self.clients].concat();
        all.sort_by_key(|entry| entry.height);

        if all.is_empty() {
            "the audit trail has no matching entries".to_owned()
        } else {
            history(&all)
        }
    }
}

/// Returns an entry with the fields of `HistoryEntry`, in which members are ids, and the others.
fn entry_json(entry: &AuditEntry) -> Value {
    let mut json = json!(entry);
    for (field, member) in [("by", &entry.by), ("member", &entry.member)] {
        json[field] = json!(member.as_ref().map(|member| member.id));
        json[format!("{field}_name")] = json!(member.as_ref().map(|member| &member.name));
    }
    json
}

/// The output of `member list`.
#[derive(Serialize)]
pub(super) struct Listed {
    #[serde(flatten)]
    pub(super) membership: Membership,
    /// The companies that run no member.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) partners: Vec<Partner>,
    /// What one member's gossip layer (overlay) knows about the others. It is `None` if the overlay
    /// only broadcasts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) overlay: Option<OverlayStatus>,
    /// The ballots with names, and the audit trail if it was requested.
    #[serde(skip)]
    pub(super) described: Ballots,
}

/// A company that runs no member.
#[derive(Serialize)]
pub(super) struct Partner {
    name: String,
    key: PublicKey,
    #[serde(flatten)]
    standing: PartnerEntry,
}

/// Returns the partners among the signers in `names`.
pub(super) fn partners(names: Signers) -> Vec<Partner> {
    let partner = |signer: SignerEntry| {
        Some(Partner {
            name: signer.name,
            key: signer.key,
            standing: signer.partner?,
        })
    };
    names.signers.into_iter().filter_map(partner).collect()
}

impl Listed {
    pub(super) fn json(&self) -> Value {
        let mut json = json!(self);
        for (index, ballot) in self.membership.ballots.iter().enumerate() {
            if let Some(found) = self
                .described
                .ballots
                .iter()
                .find(|open| open.id == ballot.id)
            {
                let ballot = &mut json["ballots"][index];
                ballot["description"] = json!(found.description);
                ballot["opened_time"] = json!(found.opened_time);
                ballot["expires_time"] = json!(found.expires_time);
                ballot["waiting_for"] = found
                    .waiting_for
                    .iter()
                    .map(|member| json!(member.id))
                    .collect();
            }
        }

        if !self.described.history.is_empty() {
            json["history"] = self.described.history.iter().map(entry_json).collect();
        }
        json
    }

    pub(super) fn table(&self) -> String {
        let mut text = shown(&self.membership, &self.described);
        let partners = self.partner_rows();
        if !partners.is_empty() {
            let heads = ["key", "partner", "sponsor", "status"];
            text = format!("{text}\n\n{}", table(&heads, &partners));
        }

        match &self.overlay {
            Some(overlay) => format!("{text}\n\n{}", liveness::shown(overlay)),
            None => text,
        }
    }

    fn partner_rows(&self) -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        for Partner {
            name,
            key,
            standing,
        } in &self.partners
        {
            let status = match &standing.asked {
                Some(member) => format!("asks {member}"),
                None if standing.sponsored => "active".into(),
                None => "unsponsored".into(),
            };
            let sponsor = standing.sponsor.clone();
            rows.push(vec![key.to_string(), name.clone(), sponsor, status]);
        }
        for invited in &self.membership.invited_partners {
            rows.push(vec![
                invited.key.to_string(),
                invited.name.clone(),
                invited.sponsor.clone(),
                "invited".into(),
            ]);
        }
        rows
    }
}

/// Formats a cell with the names of `members`.
pub(super) fn names(members: &[NamedMember]) -> String {
    let (first, others) = members.split_at(members.len().min(NAMES_MAX));
    let first: Vec<&str> = first.iter().map(|member| member.name.as_str()).collect();
    match (first.join(","), others.len()) {
        (first, _) if first.is_empty() => "-".into(),
        (first, 0) => first,
        (first, others) => format!("{first} and {others} more"),
    }
}

/// Formats the members, the open ballots, and the audit trail if it was requested.
fn shown(found: &Membership, described: &Ballots) -> String {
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
            yes_or_no(member.seated),
            member.addresses.join(" "),
            member.tags.join(" "),
        ]
    });

    let mut text = table(&heads, &rows.collect::<Vec<_>>());
    if !described.ballots.is_empty() {
        text = format!("{text}\n\n{}", open_ballots(described));
    }
    if !described.history.is_empty() {
        text = format!("{text}\n\n{}", history(&described.history));
    }
    text
}

/// Returns when `ballot` expires, which is a time from format 4 and a block before that.
pub(super) fn deadline(ballot: &OpenBallot) -> Option<String> {
    let block = || ballot.expires.map(|height| format!("block {height}"));
    ballot.expires_time.clone().or_else(block)
}

pub(super) fn open_ballots(described: &Ballots) -> String {
    if described.ballots.is_empty() {
        return "there are no open ballots".into();
    }

    let heads = [
        "ballot",
        "opened",
        "expires",
        "by",
        "approvals",
        "rejected_by",
        "waiting_for",
        "what",
    ];
    let rows = described.ballots.iter().map(|ballot| {
        let block = || format!("block {}", ballot.opened);
        vec![
            ballot.id.to_string(),
            ballot.opened_time.clone().unwrap_or_else(block),
            or_dash(deadline(ballot)),
            names(ballot.proposer.as_slice()),
            format!("{} of {}", ballot.approvals.len(), described.votes_needed),
            names(&ballot.rejections),
            names(&ballot.waiting_for),
            ballot.description.clone(),
        ]
    });

    table(&heads, &rows.collect::<Vec<_>>())
}

fn history(entries: &[AuditEntry]) -> String {
    let rows = entries.iter().map(|entry| {
        vec![
            entry.height.to_string(),
            or_dash(entry.time.as_ref()),
            names(entry.by.as_slice()),
            entry.description.clone(),
        ]
    });
    table(&["height", "time", "by", "what"], &rows.collect::<Vec<_>>())
}
