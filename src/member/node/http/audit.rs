//! Builds the response to `GET /v1/ballots`, by adding names, times and descriptions to the ballots
//! and the audit trail of the membership register.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use consortium_api::{Ballots, Membership, NamedMember};
use consortium_application::Application;
use consortium_application::words::{describe, readable_json};
use consortium_blocks::{Feature, Founder, Genesis, time};
use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;
use consortium_datadir::store::audit_notes::{Notes, Proposal, sets_address};
use consortium_membership::register::{Act, BALLOT_BLOCKS_MAX, Deed, Register, words};

use super::responses::membership_at;
use crate::handle::Parts;

/// The audit trail repeats a proposal for each vote, so it abbreviates what is longer than this.
const LOGGED_CHARS_MAX: usize = 300;
/// As many changes of clients' names are shown as the audit trail has entries.
const CLIENT_CHANGES_MAX: usize = 1024;
/// The number of joint owners' requests that one response lists.
const OWNER_REQUESTS_MAX: usize = 1024;

/// Returns the open ballots as of the newest block, with the audit trail if `history` is set.
pub(super) fn ballots(parts: &Parts, history: bool) -> Ballots {
    let (height, register) = parts.shared_status.register();
    let application = &*parts.application;
    let notes = parts.index.audit_notes().get();
    let list = membership_at(application, height, &register, history);
    let time_us = |height| block_time_us(parts, height);

    let mut ballots = described(
        &parts.who.genesis,
        application,
        &register,
        &list,
        notes,
        history,
        time_us,
    );

    if let Some((services, member)) = parts.services() {
        ballots.owner_requests = services.owner_requests(member, OWNER_REQUESTS_MAX);
    }
    ballots
}

/// Adds names, times and descriptions to the ballots and the audit trail in `list`.
pub(super) fn described(
    genesis: &Genesis,
    application: &dyn Application,
    register: &Register,
    list: &Membership,
    mut notes: Notes,
    history: bool,
    block_time_us: impl Fn(Height) -> Option<u64>,
) -> Ballots {
    notes.add(register, usize::MAX);
    let names = names(&genesis.founders, register, &notes);
    let name_of = &|id: &MemberId| names.get(id).cloned();
    let label = |id: &MemberId| name_of(id).unwrap_or_else(|| NamedMember::label(id, "", false));

    let proposal = |id: &Digest| {
        Some(match notes.proposals.get(id)? {
            Proposal::Motion(motion, name) => words::motion(motion, name.as_deref(), name_of),
            Proposal::Operation(operation) => describe_moved(genesis, application, operation),
        })
    };

    let mut times = BTreeMap::new();
    let mut time_of = |height: Height| {
        let noted = notes.times_us.get(&height).copied();
        let find = || noted.or_else(|| block_time_us(height));
        times.entry(height).or_insert_with(find).map(time::write)
    };

    let mut found = Ballots::named(list, label);
    for ballot in &mut found.ballots {
        if let Some(description) = proposal(&ballot.id) {
            ballot.description = description;
        }

        let about = ballot.member.as_ref().map(|member| member.id);
        let asked = register.requests().find(|(id, ..)| Some(**id) == about);
        let asked = asked.map(|(_, _, request, _)| request.address.as_str());
        if let Some(address) = register.invited_address(&ballot.id).or(asked) {
            ballot.description += &format!(", at the address {address:?}");
        } else if let Some(Proposal::Motion(motion, _)) = notes.proposals.get(&ballot.id)
            && motion.newcomer().is_some()
        {
            ballot.description += ", at an address that it announces when it joins";
        }

        ballot.proposer = proposer(register, &ballot.id).map(|id| NamedMember::new(id, label(&id)));
        ballot.opened_time = time_of(ballot.opened);
        let is_timed = register.rules_in_effect().has(Feature::TimedBallots);
        ballot.expires = (!is_timed).then(|| ballot.opened.plus(BALLOT_BLOCKS_MAX));
        ballot.expires_time = register.deadline_us(&ballot.id).map(time::write);
    }

    let mut logged = BTreeMap::new();
    for (shown, (_, entry)) in found.history.iter_mut().zip(register.audit().entries()) {
        if let Deed::Ballot(id, _) = entry.deed {
            shown.ballot = Some(id);
        }
        let proposal = shown.ballot.and_then(|id| {
            let describe = || proposal(&id).map(abbreviate);
            logged.entry(id).or_insert_with(describe).clone()
        });

        shown.description = words::entry(entry, proposal, name_of);
        if sets_address(&entry.deed)
            && let Some(id) = entry.member
            && let Some(address) = notes.addresses.get(&(entry.height, id))
        {
            shown.description = format!("{}, {address:?}", shown.description);
        }
        shown.time = time_of(entry.height);
    }

    if history {
        add_clients(&mut found, register, label, time_of);
    }
    found
}

/// Adds the changes of clients' names. They are not in the audit trail, which is part of the
/// ledger's state, but follow from the register's current and former names.
fn add_clients(
    found: &mut Ballots,
    register: &Register,
    label: impl Fn(&MemberId) -> String,
    mut time_of: impl FnMut(Height) -> Option<String>,
) {
    let ids: BTreeMap<_, _> = register
        .assigned_names()
        .map(|(id, name)| (name, id))
        .collect();
    let mut changes = Vec::from_iter(register.name_changes());
    changes.sort_unstable();

    for change in newest_of_each(changes, |change| change.member, CLIENT_CHANGES_MAX) {
        let name = format!("{}/{}", change.member, change.client);
        let entry = found.add_client(change.height, change.key, &name, change.is_named);
        entry.member = ids
            .get(change.member)
            .map(|id| NamedMember::new(*id, label(id)));

        // The client of a former member may have lost its name without anyone revoking it.
        let is_by_member = change.is_named || register.is_company(change.member);
        entry.by = if is_by_member {
            entry.member.clone()
        } else {
            None
        };
        entry.time = time_of(change.height);
    }
}

/// Keeps at most `count` of `items`, which are sorted oldest first. It takes the newest of each
/// owner in turn, so that one owner's items cannot push out the others'.
fn newest_of_each<T, O: Ord>(items: Vec<T>, owner: impl Fn(&T) -> O, count: usize) -> Vec<T> {
    let mut seen = BTreeMap::<O, usize>::new();
    let ranked = items.into_iter().rev().enumerate().map(|(age, item)| {
        let rank = seen.entry(owner(&item)).or_default();
        *rank += 1;
        (*rank, age, item)
    });
    let mut ranked = Vec::from_iter(ranked);

    ranked.sort_by_key(|(rank, ..)| *rank);
    ranked.truncate(count);
    ranked.sort_by_key(|(_, age, _)| Reverse(*age));
    ranked.into_iter().map(|(.., item)| item).collect()
}

/// Returns the names to show for all current, former and prospective members that we know of.
///
/// A newcomer can choose another member's name, so a name appears on its own only if the ledger
/// assigned it to that member, or if no other member has had it. An applicant's never does, and
/// neither does a newcomer's that merely looks like another name, or could in another alphabet.
fn names(founders: &[Founder], register: &Register, notes: &Notes) -> BTreeMap<MemberId, String> {
    let assigned: BTreeSet<(MemberId, &str)> = register.assigned_names().collect();
    let original: BTreeSet<&str> = founders
        .iter()
        .map(|founder| founder.name.as_str())
        .collect();
    let founders = founders
        .iter()
        .map(|founder| (MemberId::of(&founder.identity), founder.name.as_str()));
    let known = assigned.iter().copied().chain(founders);
    let mut chosen: BTreeMap<_, _> = known.map(|(id, name)| (id, (name, true))).collect();

    for (id, (name, was_member)) in &notes.names {
        if *was_member || !chosen.contains_key(id) {
            chosen.insert(*id, (name.as_str(), *was_member));
        }
    }

    let mut counts = BTreeMap::<String, usize>::new();
    let mut spellings = BTreeMap::<String, BTreeSet<&str>>::new();
    for (name, _) in chosen.values().filter(|(_, was_member)| *was_member) {
        spellings.entry(outline(name)).or_default().insert(name);
        *counts.entry(name.to_lowercase()).or_default() += 1;
    }

    let label = |(id, (name, was_member)): (MemberId, (&str, bool))| {
        let is_unique = was_member && counts.get(&name.to_lowercase()) == Some(&1);
        let has_lookalike = spellings
            .get(&outline(name))
            .is_some_and(|names| names.len() > 1);
        let is_distinct = original.contains(name) || name.is_ascii() && !has_lookalike;
        let is_own = is_distinct && (is_unique || assigned.contains(&(id, name)));
        (id, NamedMember::label(&id, name, is_own))
    };
    chosen.into_iter().map(label).collect()
}

/// Returns the same text for names in ASCII that are easily mistaken for each other.
fn outline(name: &str) -> String {
    let name = name.to_ascii_lowercase().replace("rn", "m");
    name.replace(['i', '1'], "l").replace('0', "o")
}

/// Returns the member that opened the ballot `id`, if it is still on the list.
fn proposer(register: &Register, id: &Digest) -> Option<MemberId> {
    let own = register.ballots().map(|(id, ballot)| (id, ballot.by));
    let moved = register
        .application_ballots()
        .map(|(id, ballot)| (id, Some(ballot.by)));
    let number = own.chain(moved).find(|(other, _)| *other == id)?.1?;

    let members = register
        .members()
        .filter(|(_, member)| member.number == number);
    // A member that has changed its identity key has two entries until the next view.
    members
        .max_by_key(|(_, member)| member.status.has_joined())
        .map(|(id, _)| *id)
}

fn describe_moved(genesis: &Genesis, application: &dyn Application, operation: &[u8]) -> String {
    if let Ok(Act::MoveShares(change)) = Act::from_bytes(operation) {
        return format!("set the {}", words::shares(&change));
    }
    if let Ok(Act::Partner(act)) = Act::from_bytes(operation) {
        return act.to_string();
    }

    let name = genesis.parameters.application_name();
    describe(name, &readable_json(application, operation), usize::MAX)
}

fn abbreviate(text: String) -> String {
    match text.char_indices().nth(LOGGED_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Reads the time of a block that has no note, and notes it so that the block is read only once.
fn block_time_us(parts: &Parts, height: Height) -> Option<u64> {
    let header = parts.index.block_at(height).ok()??.header;
    parts.index.audit_notes().add_time(&header);
    Some(header.timestamp_us)
}

#[cfg(test)]
mod tests {
    use consortium_datadir::testing::World;

    use super::*;

    #[test]
    fn one_members_changes_do_not_push_out_the_others() {
        let changes = vec!["a1", "b1", "b2", "b3", "b4"];
        let kept = newest_of_each(changes, |it| it.as_bytes()[0], 3);
        assert_eq!(kept, ["a1", "b3", "b4"]);
    }

    #[test]
    fn a_newcomers_name_cannot_pass_for_another_member() {
        let genesis = World::new().genesis.clone();
        let (register, founder) = (Register::genesis(&genesis), &genesis.founders[0]);
        let copy = founder.name.to_uppercase();
        let cases = [
            ("erin", "erin".to_owned()),
            ("bob,carol", r#""bob,carol""#.to_owned()),
            ("olga", "olga (020202020202)".to_owned()),
            ("0Iga", "0Iga (030303030303)".to_owned()),
            ("\u{435}rin", "\u{435}rin (040404040404)".to_owned()),
            (&copy, format!("{copy} (050505050505)")),
        ];
        let id = |number| MemberId(Digest([number; 32]));
        let mut notes = Notes::default();
        for (number, (name, _)) in (0..).zip(&cases) {
            notes.names.insert(id(number), ((*name).to_owned(), true));
        }
        let shown = names(&genesis.founders, &register, &notes);
        for (number, (_, want)) in (0..).zip(&cases) {
            assert_eq!(shown[&id(number)], *want);
        }
    }
}
