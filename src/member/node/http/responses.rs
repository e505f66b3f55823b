//! Builds the HTTP responses about blocks, values, views, members and faults. All of them are read
//! from the member's stored data.

use std::collections::HashMap;

use consortium_api::{
    self as api, BallotEntry, BlockKind, BlockTransaction, Encoding, HistoryEntry, MemberEntry,
    Membership, Refusal, Value,
};
use consortium_application::kv::Operation;
use consortium_application::{Application, Reader, ordered_json};
use consortium_blocks::{Body, Step, time};
use consortium_committee::{Height, MemberId, ViewId};
use consortium_crypto::Digest;
use consortium_datadir::store::index::{StoredResult, client_and_sequence};
use consortium_datadir::store::proofs::{self, LookupError};
use consortium_datadir::store::view_chain::{self, Opened, newest_view};
use consortium_membership::register::describe::operation_json;
use consortium_membership::register::{Ballot, Entry, Member, Register};
use consortium_replica::{Block, Outcome};

use super::host::not_found;
use super::retention;
use crate::handle::Parts;

/// A response that lists a block's transactions is cut off once their operations and results reach
/// this many bytes. A correct leader's blocks are smaller than this, so usually only long results
/// cause a cut.
const PAGE_TRANSACTIONS_BYTES: usize = 4 << 20;
/// The most bytes of evidence on one page. The first piece of evidence is returned even if it is
/// larger.
const PAGE_EVIDENCE_BYTES: usize = 256 << 10;
/// The most bytes of reconfiguration blocks and their certificates on one page. The first one is
/// returned even if it is larger.
const PAGE_STEPS_BYTES: usize = 512 << 10;

/// Converts a transaction's result to its API form.
pub(crate) fn outcome(outcome: &Outcome) -> api::Outcome {
    api::Outcome::new(outcome.code, &outcome.bytes)
}

/// Returns the value of `key`. The query is encoded in the format of the key-value application.
pub(crate) fn lookup(reader: &dyn Reader, key: &[u8]) -> Result<Option<Vec<u8>>, Refusal> {
    let malformed = |reason: String| Refusal::Malformed { reason };
    let request = Operation::Get { key }.to_bytes();
    let request = request.map_err(|error| malformed(error.to_string()))?;

    let answer = reader.query(&request);
    let answer = answer.map_err(|error| malformed(error.to_string()))?;
    Ok(match answer.split_first() {
        Some((1, value)) => Some(value.to_vec()),
        Some(_) | None => None,
    })
}

/// Builds the response for an uncertified read of `key` at `height`.
pub(crate) fn value(key: &[u8], value: Option<&[u8]>, height: Height) -> Value {
    let (key, _) = Encoding::write(key);
    let written = value.map(Encoding::write);
    Value {
        key,
        encoding: written.as_ref().map_or(Encoding::Utf8, |(_, form)| *form),
        value: written.map(|(text, _)| text),
        height,
        state_root: None,
        certified: false,
        proof: None,
    }
}

/// Returns the block at `height` with one page of its transactions.
pub(crate) fn block(parts: &Parts, height: Height, page: api::Page) -> Result<api::Block, Refusal> {
    let genesis = Block {
        header: parts.who.genesis.header(),
        body: Body::Genesis(parts.who.chain),
    };
    let block = match height {
        Height(0) => Some(genesis),
        height => parts.index.block_at(height).map_err(not_found)?,
    };

    let what = format!("block {height}");
    let missing = |error| retention::missing(parts, &what, height, error);
    let block = block.ok_or_else(|| missing(proofs::absent(what.clone())))?;
    let (count, transactions) = page_of(parts, &block, page).map_err(missing)?;

    let certificate = parts.index.certificate_from(height).map_err(not_found)?;
    let certificate = if height > Height(0) {
        certificate
    } else {
        None
    };
    let committee = committee(parts, Opened::of(&block.header)).map_err(not_found)?;
    let signers = certificate.iter().flat_map(|held| held.signers.iter());
    let signers = signers.filter_map(|seat| committee.get(seat.index()).copied());

    Ok(api::Block {
        time: time::write(block.header.timestamp_us),
        digest: block.header.digest(),
        kind: kind(&block.body),
        signers: signers.collect(),
        transactions_count: count,
        transactions,
        header: block.header,
    })
}

/// Returns the members of a view's committee, ordered by their index in it.
fn committee(parts: &Parts, opened: Opened) -> Result<Vec<MemberId>, LookupError> {
    let founders = parts.who.genesis.founders.iter();
    match opened.view {
        ViewId(0) => Ok(founders
            .map(|founder| MemberId::of(&founder.identity))
            .collect()),
        ViewId(_) => view_chain::committee(&parts.index, opened),
    }
}

/// Returns one page of the history of views (committee changes).
pub(crate) fn views(parts: &Parts, from: ViewId, limit: u32) -> Result<api::Views, LookupError> {
    let index = &parts.index;
    let certified = parts.shared_status.newest_certified();
    let newest = certified.map(|certified| newest_view(index, &certified));
    let founders = Opened {
        view: ViewId(0),
        at: Height(0),
    };
    let newest = newest.transpose()?.unwrap_or(founders);

    let most = (limit as usize, PAGE_STEPS_BYTES);
    let steps = view_chain::steps(index, from, newest, most)?.into_iter();

    let entry = |step: Step| api::ViewEntry {
        view: step.body.next,
        height: step.header.height,
        digest: step.header.digest(),
        committee: step.body.seats.iter().map(|seat| seat.member).collect(),
        step,
    };
    Ok(api::Views {
        newest: newest.view,
        views: steps.map(entry).collect(),
    })
}

fn kind(body: &Body) -> BlockKind {
    match body {
        Body::Genesis(_) => BlockKind::Genesis,
        Body::Freeze(_) => BlockKind::Freeze,
        Body::Assemble(_) => BlockKind::Assemble,
        Body::Reconfiguration(_) => BlockKind::Reconfiguration,
        Body::Checkpoint(_) => BlockKind::Checkpoint,
        Body::Transactions(_) => BlockKind::Transactions,
    }
}

fn page_of(
    parts: &Parts,
    block: &Block,
    page: api::Page,
) -> Result<(u32, Vec<BlockTransaction>), LookupError> {
    let kept = parts.index.results(block.header.height)?;
    // Transaction groups of two clients can have the same digest, as the client is not hashed.
    let results: HashMap<_, &StoredResult> = kept
        .iter()
        .filter_map(|one| Some(((client_and_sequence(one).0, one.place?), one)))
        .collect();

    let places: HashMap<_, _> = kept
        .iter()
        .map(|one| (client_and_sequence(one), one.executed.index))
        .collect();
    let (_, register) = parts.shared_status.register();

    let last = page.first.saturating_add(page.limit);
    let mut count = 0;
    let mut shown = Vec::new();
    let mut bytes = 0;
    let bounds = parts.who.genesis.parameters.bounds();
    for group in proofs::groups(&parts.index, block)? {
        let digest = group.digest();
        let transactions = proofs::transactions(&group, &bounds)?;
        for (index, transaction) in (0..).zip(&transactions) {
            if (page.first..last).contains(&count) && bytes < PAGE_TRANSACTIONS_BYTES {
                let result = results.get(&(group.client, (digest, index)));
                let result = result.map(|kept| proofs::whole_result(&parts.index, &kept.executed));
                let result = result.transpose()?;
                bytes += transaction.operation.len();
                bytes += result.as_ref().map_or(0, |result| result.bytes.len());

                // A block can assign a name to a signing key or remove the name, so look up the
                // name as of this transaction's index. One that did not execute has none.
                let place = places.get(&(group.client, transaction.sequence));
                let place = place.copied().unwrap_or_default();
                let signer = register.signer_at(&group.client, block.header.height, place);
                shown.push(BlockTransaction {
                    signer: signer.name(),
                    client: group.client,
                    sequence: transaction.sequence,
                    digest: transaction.digest(),
                    operation: operation_json(&transaction.operation, |bytes| {
                        ordered_json(&*parts.application, bytes)
                    }),
                    result: result.as_ref().map(outcome),
                });
            }
            count += 1;
        }
    }

    Ok((count, shown))
}

/// Returns the membership register as of the newest block.
pub(crate) fn membership(parts: &Parts, history: bool) -> Membership {
    let (height, register) = parts.shared_status.register();
    membership_at(&*parts.application, height, &register, history)
}

/// Converts `register`, which is the one after the block at `height`.
pub(super) fn membership_at(
    application: &dyn Application,
    height: Height,
    register: &Register,
    history: bool,
) -> Membership {
    let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
    let majority = register.majority();

    Membership {
        height,
        view: register.view().0,
        voters: count(majority.members),
        votes_needed: count(majority.needed),
        changed: register.is_changed(),
        parameters: *register.rules(),
        clients_count: register.clients_count().map(count),
        members: register
            .members()
            .map(|(id, member)| member_entry(id, member))
            .collect(),
        ballots: register
            .ballots()
            .filter(|(id, ballot)| super::ballots::is_open(register, id, ballot.opened, height))
            .map(|(id, ballot)| ballot_entry(register, id, ballot))
            .chain(super::ballots::of_application(
                application,
                register,
                height,
            ))
            .collect(),
        invited_partners: register
            .invited_partners()
            .map(|(key, name, sponsor)| consortium_api::InvitedPartner {
                name: name.into(),
                key: *key,
                sponsor: sponsor.into(),
            })
            .collect(),
        history: if history {
            let entries = register.audit().entries();
            entries
                .map(|(place, entry)| history_entry(place, entry))
                .collect()
        } else {
            Vec::new()
        },
    }
}

fn member_entry(id: &MemberId, member: &Member) -> MemberEntry {
    let addresses = Some(member.address.clone()).filter(|address| !address.is_empty());
    MemberEntry {
        id: *id,
        name: member.name.clone(),
        status: member.status.name().into(),
        weight: member.weight,
        tags: member.tags.clone(),
        addresses: addresses.into_iter().collect(),
        seated: member.is_seated,
        identity: member.identity,
        consensus: member.consensus(),
        admitted: member.admitted,
        newcomer: member.is_newcomer,
    }
}

fn ballot_entry(register: &Register, id: &Digest, ballot: &Ballot) -> BallotEntry {
    let newcomer = ballot.motion.newcomer();
    let asked = register
        .requests()
        .find(|(_, key, ..)| Some(*key) == newcomer);
    let motion = &ballot.motion;
    let invited = register.invited_name(id);
    let asked = asked.map(|(_, _, request, _)| request.name.as_str());

    let what = match (invited, register.invited_address(id)) {
        (Some(name), Some(address)) => format!("{motion} as {name} at {address}"),
        (Some(name), None) => format!("{motion} as {name}"),
        (None, _) => motion.to_string(),
    };

    BallotEntry {
        id: *id,
        kind: motion.name().into(),
        what,
        member: ballot.motion.member(),
        name: invited.or(asked).map(str::to_owned),
        opened: ballot.opened,
        approvals: register.approvals(ballot),
        rejections: register.rejections(ballot),
    }
}

fn history_entry(place: u64, entry: &Entry) -> HistoryEntry {
    HistoryEntry {
        place,
        height: entry.height,
        by: entry.by,
        member: entry.member,
        what: entry.deed.to_string(),
    }
}

/// Returns one page of the stored evidence of faults, limited by [`PAGE_EVIDENCE_BYTES`].
pub(crate) fn faults(parts: &Parts, page: api::Page) -> api::Faults {
    let kept = parts.shared_status.faults();
    let mut shown: Vec<api::FaultEntry> = Vec::new();
    let mut bytes = 0;
    let pages = kept
        .iter()
        .skip(page.first as usize)
        .take(page.limit as usize);
    for fault in pages {
        let Some(evidence) = &fault.evidence else {
            continue;
        };

        let (height, regency) = evidence.place();
        let evidence = evidence.to_bytes();
        bytes += evidence.len();
        if bytes > PAGE_EVIDENCE_BYTES && !shown.is_empty() {
            break;
        }

        shown.push(api::FaultEntry {
            who: fault.who,
            kind: fault.kind,
            height,
            regency,
            evidence: hex::encode(evidence),
        });
    }

    api::Faults {
        faults_count: u32::try_from(kept.len()).unwrap_or(u32::MAX),
        seen: parts.shared_status.overview().0.faults,
        faults: shown,
    }
}
