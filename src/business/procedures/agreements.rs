//! Finds the open agreements that a change of a key ends, and withdraws a former key's proposals.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;
use consortium_api::Signers;
use consortium_client::Page;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_records::{Agreement, AgreementState, FieldSpace, LIMIT_MAX, Query, Stamp};

use crate::clients::{self, Member};
use crate::field_spaces::companies_with;
use crate::ledger::{Clients, Ledger, RequestError, Scan};

/// Returns the query for the open agreements of `member` and its clients.
pub fn query(member: &str) -> Query {
    Query::Agreements {
        member: member.to_owned(),
        from: Bytes::new(),
        limit: LIMIT_MAX,
    }
}

/// Returns an agreement from a list together with its update, which lists leave out.
pub async fn with_update(scan: &Scan<'_>, listed: &Agreement) -> Result<Agreement, RequestError> {
    if listed.lacks_update()
        && let Some(whole) = scan
            .answer(Query::AgreementTerms(listed.id))
            .await?
            .agreements
            .pop()
    {
        return Ok(whole);
    }
    Ok(listed.clone())
}

/// Returns whether the key that signed `stamp` has lost its name since. `read_at` is the height of
/// the state that has the stamp. A stamp above that height was inherited from a predecessor ledger.
pub fn is_void(stamp: &Stamp, names: &Signers, read_at: Height) -> bool {
    let now = stamp.signer.as_deref().and_then(|name| names.key_of(name));
    let is_newer_than_names = names.height.0 < stamp.height && stamp.height <= read_at.0;
    !is_newer_than_names && now != Some(stamp.client)
}

/// Returns the time by which the deadlines in `page` are judged. An idle ledger has no recent block
/// whose time would show that a deadline has passed.
pub(crate) fn now_us(page: &Page) -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let now_us = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
    page.time_us.max(now_us)
}

/// Returns the open agreements with private fields that the company of `identity` can read, each
/// with its proposer. They cannot execute once that key has been replaced.
pub(crate) async fn encrypted_for(
    ledger: &Ledger,
    identity: &PublicKey,
) -> Result<BTreeMap<Digest, String>, RequestError> {
    let mut found = BTreeMap::new();
    let names = ledger.signers().await?;
    let Some(own) = names.entry_of(identity) else {
        return Ok(found);
    };

    // A reader need not be a party, so the agreements of all its partners are searched.
    let scan = Scan::start(ledger).await?;
    for partner in companies_with(ledger, &own.member).await? {
        let mut next = scan.first(query(&partner)).await?;
        while let Some(page) = next {
            for listed in &page.answer.agreements {
                if listed.state_at(now_us(&page)) != AgreementState::Open {
                    continue;
                }
                let whole = with_update(&scan, listed).await?;
                if has_part_for(&whole, &own.member) {
                    found.insert(whole.id, whole.proposer.signer.unwrap_or_default());
                }
            }
            next = scan.next(&page).await?;
        }
    }
    Ok(found)
}

fn has_part_for(agreement: &Agreement, company: &str) -> bool {
    let changes = agreement.ordinary_terms().changes.iter();
    let mut spaces = changes.filter_map(|(key, _)| FieldSpace::of(key));
    spaces.any(|(space, _)| space.companies().contains(company))
}

/// Withdraws the open proposals of `old`, a former key of the member with `identity`, and reports
/// their ids. They would otherwise use up its quota, and come back if the key were named again.
pub async fn withdraw_orphans(
    ledger: &Ledger,
    identity: &SecretKey,
    old: &PublicKey,
    mut report: impl FnMut(Digest),
) -> Result<(), clients::Error> {
    let member = Member::of(ledger, identity).await?;
    let mut orphans = Vec::new();

    let scan = Scan::start(ledger).await?;
    scan.each_page(query(&member.name), |page| {
        let all = page.answer.agreements.iter();
        // The key may have another name by now, under which its proposals are valid.
        let all = all.filter(|agreement| {
            agreement.proposer.client == *old
                && is_void(&agreement.proposer, &member.named, page.height)
        });
        let open = all.filter(|agreement| agreement.state_at(page.time_us) == AgreementState::Open);
        orphans.extend(open.map(|agreement| agreement.id));
    })
    .await?;

    let client = ledger.records_client(identity.clone()).await?;
    for id in orphans {
        // This fails if a party has just rejected the agreement, which has the same effect.
        let submitted = client.reject(id).await.map_err(RequestError::from)?;
        if submitted.result.is_some_and(|result| result.code == 0) {
            report(id);
        }
    }
    Ok(())
}
