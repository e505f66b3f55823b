//! Describes which companies a rulebook lets in.

use std::collections::BTreeSet;

use consortium_blocks::{Feature, LedgerRules};
use consortium_rulebook::Rulebook;

use super::sentences::{Section, Topic, list};
use super::state::Records;

/// Says whether `rulebook` opens the spaces to partners, and which of its names nobody has yet.
pub(super) fn section(
    records: &Records<'_>,
    rulebook: &Rulebook,
    previous: Option<&Rulebook>,
    rules: LedgerRules,
) -> Section {
    let mut section = Section::new("Companies");
    if rulebook.has_partners() && !previous.is_some_and(Rulebook::has_partners) {
        section.add(
            Topic::Access,
            "A field of the type member can name any company of the ledger, including a partner \
             that one member admits later.",
        );
    }

    let signing = rulebook.signing_companies();
    let named = BTreeSet::from_iter(rulebook.members().union(&signing).map(String::as_str));
    let free = &named - &records.companies();
    if !free.is_empty() {
        let text = format!(
            "No company is called {} yet. Any member can admit a partner under such a name, which \
             then has the rights that this rulebook gives the name.",
            list(&free, "or")
        );
        section.add(Topic::Warning, text);
    }

    // Any member could admit a key of its own under that name, and then meet the rule alone.
    let earlier = previous
        .map(Rulebook::signing_companies)
        .unwrap_or_default();
    let mut unknown = &signing - &earlier;
    unknown.retain(|company| free.contains(company.as_str()));
    if rules.has(Feature::Partners) && !unknown.is_empty() {
        let text = format!(
            "A rule names the signer {}, which is no company of the ledger. Correct the name, or \
             admit the company first.",
            list(&unknown, "and")
        );
        section.add(Topic::Obstacle, text);
    }
    section
}
