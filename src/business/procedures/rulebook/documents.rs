//! Describes the changes of the companion spaces that hold the pieces of documents.

use consortium_blocks::{Feature, LedgerRules};
use consortium_records::{SpaceTerms, SpaceTransition};
use consortium_rulebook::{Rulebook, Space};

use super::sentences::{Section, Topic, add_access, list, owners, shown};

/// Returns the terms of the spaces in the order of the file, followed by those of their companions.
pub(super) fn all_terms(rulebook: &Rulebook) -> Vec<SpaceTerms> {
    let spaces = rulebook.spaces().iter();
    let companions = spaces.clone().filter_map(Space::documents_terms);
    spaces.map(Space::terms).chain(companions).collect()
}

/// Describes what happens to a companion of `rulebook`. The section is empty if nothing does.
pub(super) fn section(
    rulebook: &Rulebook,
    previous: Option<&Rulebook>,
    transition: &SpaceTransition,
    rules: LedgerRules,
) -> Section {
    let declared = &transition.declared;
    let space = rulebook.space_with_documents_at(&declared.prefix);
    let space = space.expect("a companion belongs to a space of its rulebook");
    let name = format!("documents of {} ({})", space.name, shown(&declared.prefix));
    let is_erasable =
        |space: &Space| space.has_erasable_documents() || !rules.has(Feature::ProtectedRecords);
    let erasure = if is_erasable(space) {
        format!("{} can erase any of them", owners(&declared.owner))
    } else {
        "only a ballot can erase them".to_owned()
    };

    let Some(current) = &transition.current else {
        let mut section = Section::new(format!("Create the space for the {name}"));
        let text = format!(
            "It holds their encrypted pieces. {} may upload, and {erasure}.",
            list(&declared.settings.writers, "and"),
        );
        section.add(Topic::Access, text);
        return section;
    };

    let mut section = Section::new(format!("Change the space for the {name}"));
    add_access(&mut section, declared, current);
    let before = previous.and_then(|old| old.space_with_documents_at(&declared.prefix));
    if before.is_none_or(|before| is_erasable(before) != is_erasable(space)) {
        let text = format!("From now on, {erasure}, including those that are already stored.");
        section.add(Topic::Access, text);
    }

    let mut with_new_access = current.clone();
    with_new_access.owner = declared.owner.clone();
    with_new_access.settings.writers = declared.settings.writers.clone();
    if with_new_access != *declared {
        let text = "It becomes forgettable and write-once, keeps its history, and has no rules.";
        section.add(Topic::Change, text);
    }
    section
}

/// Describes the companions that `previous` declares and `rulebook` does not, because their space
/// has another name or owner, or has no documents any more.
pub(super) fn left_out(rulebook: &Rulebook, previous: Option<&Rulebook>) -> Vec<Section> {
    let spaces = previous.map_or(&[][..], Rulebook::spaces).iter();
    let mut sections = Vec::new();
    for prefix in spaces.filter_map(Space::documents_prefix) {
        if rulebook
            .space_with_documents_at(prefix.as_bytes())
            .is_some()
        {
            continue;
        }

        let prefix = shown(prefix.as_bytes());
        let mut section = Section::new(format!("Leave out the space for documents at {prefix}"));
        let text = "It stays on the ledger with its owner and writers, so its documents can still \
                    be read. Nothing new is uploaded there.";
        section.add(Topic::Change, text);
        sections.push(section);
    }
    sections
}
