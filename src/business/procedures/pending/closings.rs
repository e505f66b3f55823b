//! Finds the closings that wait for a company's consent.

use std::collections::{BTreeMap, BTreeSet};

use consortium_api::NamedMember;
use consortium_records::{LIMIT_MAX, Phase, Query, Range};

use super::{Item, Matter, awaited};
use crate::agreements::now_us;
use crate::closing::{records_of, rulebook};
use crate::ledger::{Ledger, RequestError, Scan};

pub async fn closings(ledger: &Ledger, members: &[NamedMember]) -> Result<Vec<Item>, RequestError> {
    let scan = Scan::start(ledger).await?;
    let mut waiting = Vec::new();

    let query = Query::ClosingRequests(Range::of("")).limited(LIMIT_MAX);
    scan.each_page(query, |page| {
        let all = page.answer.closing_requests.iter();
        for request in all.filter(|request| request.expires_us > now_us(page)) {
            let missing = awaited(members, |name| {
                request.awaited.iter().any(|writer| writer == name)
            });
            let matter = Matter::ClosingRequest(request.clone());
            waiting.push((request.prefix.clone(), Item::new(matter, missing)));
        }
    })
    .await?;

    // Only a voting member keeps books, so a frozen prefix waits for no other company.
    let names = Vec::from_iter(members.iter().map(|member| member.name.clone()));
    let signers = ledger.signers_named(&names).await?.signers;
    let is_keeper = |name: &str| {
        signers
            .iter()
            .any(|signer| signer.member == name && signer.has_vote())
    };

    let mut dropped = BTreeMap::new();
    for closing in scan.closings("").await? {
        let prefix = closing.prefix.clone();
        if closing.phase >= Phase::Dropping {
            dropped.insert(prefix, closing);
            continue;
        }

        let confirmed = &closing.confirmations;
        let missing = awaited(members, |name| {
            is_keeper(name) && confirmed.iter().all(|by| by.member != name)
        });
        waiting.push((prefix, Item::new(Matter::Closing(closing), missing)));
    }

    waiting.retain(|(_, item)| !item.waiting_for.is_empty());
    if waiting.is_empty() {
        return Ok(Vec::new());
    }

    // The command for the records covers all their companions, so those become one item.
    let rulebook = rulebook(ledger).await.ok().flatten();
    let mut items = Vec::new();
    let mut by_records = BTreeMap::<_, BTreeSet<String>>::new();
    for (prefix, item) in waiting {
        match records_of(rulebook.as_deref(), &prefix) {
            Some((_, records)) if dropped.contains_key(&records) => {
                let names = item.waiting_for.into_iter().map(|member| member.name);
                by_records.entry(records).or_default().extend(names);
            }
            Some(_) | None => items.push(item),
        }
    }
    for (records, names) in by_records {
        let matter = Matter::Companions(dropped[&records].clone());
        items.push(Item::new(
            matter,
            awaited(members, |name| names.contains(name)),
        ));
    }
    Ok(items)
}
