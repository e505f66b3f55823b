//! Finds the member or the ballot that an argument refers to, by name or by the start of its id.
//!
//! Members and applicants choose their own names, so several can have the same one, and a name can
//! look like the start of an id. An argument that fits more than one is an error that lists them.
//! A full id always means that id.

use std::collections::BTreeMap;

use consortium_api::{BallotEntry, Ballots, Membership, NamedMember};
use consortium_committee::MemberId;
use consortium_crypto::Digest;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::{next, on_ledger};
use crate::shell::output::say;
use crate::shell::target::Targets;
use crate::shell::terminal;
use crate::shell::values::starts_id;

/// The members that an argument fits, with their names.
pub(crate) type Matches = BTreeMap<MemberId, String>;

pub(crate) fn ambiguous(text: &str, found: &Matches) -> Failure {
    let found = found
        .iter()
        .map(|(id, name)| format!("{id} ({})", terminal::line(name)));
    let found: Vec<String> = found.collect();
    Failure::usage(
        ErrorName::Ambiguous,
        format!("'{text}' could mean any of these: {}", found.join(", ")),
        "give the id, or enough of its first digits",
    )
}

fn unknown(text: &str) -> Failure {
    Failure::refused(
        ErrorName::NoMember,
        format!("no member is named '{text}' or has an id that starts with it"),
        next!["list the members with ", on_ledger("member list")],
    )
}

/// Returns the members on the list that `text` fits.
fn listed(text: &str, list: &Membership) -> Matches {
    // A member that has changed its identity key has two entries until the next view.
    let is_departing = |status: &str| matches!(status, "leaving" | "excluded");
    let mut named = list.members.iter().filter(|member| member.name == text);
    let has_staying = named.any(|member| !is_departing(&member.status));

    let found = list.members.iter().filter(|member| {
        starts_id(text, member.id)
            || member.name == text && !(has_staying && is_departing(&member.status))
    });
    found
        .map(|member| (member.id, member.name.clone()))
        .collect()
}

/// Returns the id of the member on the list that `text` refers to.
pub(crate) async fn member(targets: &Targets, text: &str) -> Result<MemberId, Failure> {
    if let Ok(id) = text.parse() {
        return Ok(id);
    }

    let (list, signers) = tokio::join!(targets.membership(false), signers(targets));
    let mut found = listed(text, &list?);
    // Applications know a member that has replaced another one by that one's name.
    found.extend(signers?.into_iter().filter(|(_, name)| name == text));

    match found.keys().collect::<Vec<_>>()[..] {
        [] => Err(unknown(text)),
        [id] => Ok(*id),
        _ => Err(ambiguous(text, &found)),
    }
}

/// Returns the ids of the current or former member that `text` refers to. A member that has changed
/// its identity key has several.
pub(crate) fn in_log(
    text: &str,
    list: &Membership,
    log: &Ballots,
) -> Result<Vec<MemberId>, Failure> {
    if let Ok(id) = text.parse() {
        return Ok(vec![id]);
    }

    let logged = log
        .history
        .iter()
        .flat_map(|record| record.by.iter().chain(&record.member));
    let entry = |member: &NamedMember| (member.id, member.name.clone());
    let is_named =
        |id: &MemberId, label: &str| label == text || label == NamedMember::label(id, text, true);
    let is_meant =
        |member: &&NamedMember| is_named(&member.id, &member.name) || starts_id(text, member.id);

    let mut found = listed(text, list);
    found.extend(logged.clone().filter(is_meant).map(entry));
    if found.is_empty() {
        // The log adds the id to some names, such as that of a rejected applicant.
        let is_labelled =
            |member: &&NamedMember| member.name == NamedMember::label(&member.id, text, false);
        found.extend(logged.filter(is_labelled).map(entry));
    }

    match found.len() {
        0 => Err(unknown(text)),
        2.. if found.iter().any(|(id, name)| !is_named(id, name)) => Err(ambiguous(text, &found)),
        _ => Ok(found.into_keys().collect()),
    }
}

/// Returns the open ballot whose id starts with `text`, or the only one about the member or
/// applicant that `text` refers to.
pub(crate) async fn ballot(targets: &Targets, text: &str) -> Result<BallotEntry, Failure> {
    let list = targets.membership(false).await?;
    let ballot = choose_ballot(text, &list)?;
    if text.parse::<Digest>().is_err() {
        let described = targets.ballots(false).await?.ballots;
        let described = described.iter().find(|open| open.id == ballot.id);
        let what = terminal::line(described.map_or(&ballot.what, |open| &open.description));
        say(format!("note: voting on the ballot {}: {what}", ballot.id));
    }
    Ok(ballot.clone())
}

fn choose_ballot<'a>(text: &str, list: &'a Membership) -> Result<&'a BallotEntry, Failure> {
    if let Some(ballot) = list
        .ballots
        .iter()
        .find(|ballot| text.parse() == Ok(ballot.id))
    {
        return Ok(ballot);
    }

    let mut members = listed(text, list);
    let subjects = list
        .ballots
        .iter()
        .filter_map(|ballot| Some((ballot.member?, ballot.name.as_deref())));
    for (id, name) in subjects.filter(|(id, name)| *name == Some(text) || starts_id(text, id)) {
        members
            .entry(id)
            .or_insert_with(|| format!("applicant {}", name.unwrap_or_default()));
    }
    match text.parse::<MemberId>() {
        Ok(id) => members.retain(|other, _| *other == id),
        Err(_) if members.len() > 1 => return Err(ambiguous(text, &members)),
        Err(_) => {}
    }

    let is_meant = |ballot: &&BallotEntry| {
        starts_id(text, ballot.id) || ballot.member.is_some_and(|id| members.contains_key(&id))
    };
    match list.ballots.iter().filter(is_meant).collect::<Vec<_>>()[..] {
        [one] => Ok(one),
        [] => Err(Failure::refused(
            ErrorName::NoBallot,
            format!("no open ballot has the id {text} or is about a member with that name or id"),
            next!["list the open ballots with ", on_ledger("ballot list")],
        )),
        ref several => Err(Failure::usage(
            ErrorName::Ambiguous,
            format!("{} open ballots fit '{text}'", several.len()),
            next!["give the id of one ballot from ", on_ledger("member list")],
        )),
    }
}

/// Returns the names by which applications know the voting members.
pub async fn signers(targets: &Targets) -> Result<Matches, Failure> {
    let list = targets.signers().await?;

    let members = list
        .signers
        .into_iter()
        .filter(|signer| signer.client.is_none());
    Ok(members
        .map(|signer| (MemberId::of(&signer.key), signer.member))
        .collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::shell::failure::Exit;
    use consortium_blocks::ViewRules;
    use consortium_crypto::SecretKey;

    fn id(start: &str) -> String {
        format!("{start:0<64}")
    }

    /// Returns a list with a member named like another's id, and an applicant named like a member.
    fn list() -> Membership {
        let member = |start: &str, name: &str, status: &str| {
            json!({
                "id": id(start), "name": name, "status": status, "weight": 1, "tags": [],
                "addresses": [], "seated": true, "admitted": 0,
                "identity": SecretKey::from_seed([1; 32]).public(),
            })
        };
        let ballot = |start: &str, about: &str, name: Option<&str>| {
            json!({
                "id": id(start), "kind": "", "what": "", "member": id(about), "name": name,
                "opened": 1, "approvals": [], "rejections": [],
            })
        };
        let list = json!({
            "height": 1, "view": 0, "voters": 4, "votes_needed": 3, "changed": false,
            "parameters": ViewRules::default(),
            "members": [
                member("aaaa1", "alice", "seated"), member("aaaa2", "bob", "seated"),
                member("bbbb1", "bob", "leaving"), member("cccc1", "bbbb", "seated"),
            ],
            "ballots": [
                ballot("1111", "aaaa2", None), ballot("2222", "dddd1", Some("alice")),
                ballot("3333", "eeee1", Some("eve")),
            ],
        });
        serde_json::from_value(list).expect("a list of members")
    }

    #[test]
    fn a_name_or_the_start_of_an_id_finds_all_members_that_it_could_mean() {
        for (text, want) in [
            ("alice", &["aaaa1"][..]),
            ("bob", &["aaaa2"]),
            ("AAAA1", &["aaaa1"]),
            ("aaaa", &["aaaa1", "aaaa2"]),
            ("bbbb", &["bbbb1", "cccc1"]),
            ("ccc", &[]),
            ("", &[]),
        ] {
            let found: Vec<_> = listed(text, &list())
                .keys()
                .map(ToString::to_string)
                .collect();
            assert_eq!(
                found,
                want.iter().map(|start| id(start)).collect::<Vec<_>>(),
                "{text}"
            );
        }
    }

    #[test]
    fn an_applicant_cannot_catch_votes_by_copying_a_name() {
        for (text, want) in [
            ("bob", Ok("1111")),
            ("eve", Ok("3333")),
            ("2222", Ok("2222")),
            (&id("dddd1"), Ok("2222")),
            ("alice", Err(Exit::Usage)),
            ("aaaa1", Err(Exit::Refused)),
        ] {
            let found = choose_ballot(text, &list()).map(|ballot| ballot.id.to_string());
            assert_eq!(
                found.map_err(|failure| failure.exit),
                want.map(id),
                "{text}"
            );
        }
    }
}
