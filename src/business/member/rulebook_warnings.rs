//! Warns of rulebooks that wait for its answer, will soon expire, have unfinished totals, or should
//! be approved again.

use consortium_blocks::Feature;
use consortium_node::services::Member;
use consortium_records::unstable::{Admission, DECLARATIONS, INCOMPLETE_TOTALS};
use consortium_records::{Query, RULEBOOK, Range, RecordsReader};
use consortium_rulebook::{NamedZone, Rulebook};

use crate::closed::own_name;
use crate::queries::newest_answer;
use crate::served_books::ServedBooks;

const DAY_US: u64 = 86_400 * 1_000_000;
/// The proposer gets this much time to remind the others.
const EXPIRY_NOTICE_US: u64 = 2 * DAY_US;

pub(super) fn warnings(member: Member<'_>) -> Vec<String> {
    let Some(name) = own_name(member) else {
        return Vec::new();
    };
    let voters = member.register().1.voters_names();
    let voters = Vec::from_iter(voters.iter().map(ToString::to_string));
    let deadlines = member.state().rulebook_deadlines(&name, &voters);

    let now_us = member.tip().timestamp_us;
    let is_open = |deadline_us: &u64| *deadline_us > now_us;
    let unanswered = deadlines.unanswered_us.into_iter().filter(is_open);

    let mut warnings = Vec::new();
    let waiting = match unanswered.count() {
        0 => None,
        1 => Some("1 proposed rulebook waits".to_owned()),
        count => Some(format!("{count} proposed rulebooks wait")),
    };
    if let Some(waiting) = waiting {
        warnings.push(format!(
            "{waiting} for this member's answer. See the plan, and how to approve or reject it, \
             with: consortium member pending --dir MEMBER_DIR"
        ));
    }

    let own_us = deadlines.own_us.filter(is_open);
    if own_us.is_some_and(|deadline_us| deadline_us - now_us < EXPIRY_NOTICE_US) {
        warnings.push(
            "the rulebook that this member has proposed expires within 2 days. See whose approval \
             it lacks with: consortium rulebook show --dir MEMBER_DIR"
                .to_owned(),
        );
    }
    warnings
}

pub(super) fn incomplete_totals(member: Member<'_>, books: &ServedBooks) -> Option<String> {
    let query = Query::List(Range::of(INCOMPLETE_TOTALS), None).limited(1);
    if newest_answer(member, books, &query)?.entries.is_empty() {
        return None;
    }

    let warning = "the members are still counting a total that the rulebook has changed, and \
                   refuse the writes that read it. Counting advances with each block. To finish it \
                   now, repeat this for the rulebook in effect: consortium rulebook propose FILE \
                   --dir MEMBER_DIR";
    Some(warning.to_owned())
}

/// Warns if approving the same file again would correct its time zone or protect its records.
pub(super) fn outdated(member: Member<'_>, books: &ServedBooks) -> Vec<String> {
    const AGAIN: &str = "Have the companies approve the same file again: consortium rulebook \
                         propose FILE --dir MEMBER_DIR";

    let value_of = |key: &'static str| {
        let mut answer = newest_answer(member, books, &Query::Get(key.into(), None))?;
        answer.entries.pop()?.version?.value
    };
    let (Some(text), Some(terms)) = (value_of(RULEBOOK), value_of(DECLARATIONS)) else {
        return Vec::new();
    };
    let text = String::from_utf8_lossy(&text);

    let mut admission = Admission::default();
    let rules = member.register().1.rules_in_effect();
    let lacks_protections = rules.has(Feature::ProtectedRecords)
        && admission.add(DECLARATIONS.as_bytes(), &terms).is_ok()
        && admission
            .in_effect()
            .is_some_and(|terms| !terms.has_protections());

    let mut warnings = Vec::new();
    if lacks_protections
        && Rulebook::parse(&text).is_ok_and(|rulebook| rulebook.needs_protections())
    {
        warnings.push(format!(
            "the rulebook was approved before format 7, so a record that others refer to can \
             still be deleted, and no document can be erased. {AGAIN}"
        ));
    }

    if let Some(zone) = NamedZone::of_text(&text)
        && zone.has_newer_rule()
        && let Some(date) = zone.first_difference(member.tip().timestamp_us)
    {
        let first = if rules.has(Feature::PinnedRulebooks) {
            ""
        } else {
            "Upgrade the ledger first. "
        };
        warnings.push(format!(
            "the law of the time zone {} has changed since the rulebook was approved, so from \
             {date} its days begin at another hour than on the local clocks. {first}{AGAIN}",
            zone.name
        ));
    }
    warnings
}
