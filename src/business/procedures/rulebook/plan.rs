//! Works out what a rulebook would change, whose approvals it needs, and what would stop fitting.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_blocks::{Feature, LedgerRules};
use consortium_records::{
    Declarations, Entry, Keep, NeededApprovals, Query, Range, RulebookProposal, SpaceTerms,
    SpaceTransition, Who,
};
use consortium_rulebook::{Edition, Finding, Group, Report, Rulebook, Space, pinned, unpinned};
use consortium_rules::RuleSet;

use super::edition;
use super::sentences::{self, Section, Sentence, Topic, list, shown};
use super::state::{Adopted, Proposed, Records, Standing, basis_of};
use super::{
    Error, agreements, companies, declared_at, derived, documents, labels, private_fields,
    protections, recount,
};
use crate::{frozen, upgrade};

/// The entries of one space that a plan names. It counts the others.
const NAMED_ENTRIES_MAX: usize = 10;

/// How many of the existing entries a plan tries against new rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// A limited number in each space, and the plan says so if there are more.
    Quick,
    All,
}

/// What a text would change on a ledger.
#[derive(Clone, Debug)]
pub struct Plan {
    pub rulebook: Rulebook,
    pub proposal: RulebookProposal,
    /// The version that is in effect.
    pub replaces: Option<Adopted>,
    /// What happens to each declared space, in the order of the file, and then to the spaces for
    /// their documents.
    pub transitions: Vec<SpaceTransition>,
    pub needed: NeededApprovals,
    pub voters: BTreeSet<String>,
    /// The changes in words. A space that stays as it is has no section.
    pub sections: Vec<Section>,
    /// The names of the spaces with changed rules that only readers check.
    pub with_new_private_rules: BTreeSet<String>,
    /// Whether the members would keep other declarations, as after an upgrade of the ledger.
    pub has_new_declarations: bool,
}

impl Plan {
    /// Plans the text of a `file`. `proposer` is the member that would propose it, if known.
    pub async fn of_text(
        records: &Records<'_>,
        file: &str,
        proposer: Option<&str>,
        depth: Depth,
    ) -> Result<Self, Error> {
        let rules = upgrade::rules_as_to(records.ledger, Feature::ProtectedRecords).await?;
        let text = &stored_text(file, rules);
        let rulebook = Rulebook::parse(text)?;
        if let Some(refusal) = rulebook.refusals().first() {
            let reason = refusal.to_string();
            return Err(Error::Impossible { reason });
        }
        if !rules.has(Feature::ProtectedRecords)
            && rulebook
                .spaces()
                .iter()
                .any(Space::declares_erasable_content)
        {
            let reason = "an erasable document needs format 7: upgrade the ledger first".into();
            return Err(Error::Impossible { reason });
        }
        let declarations = rulebook.declarations_for(rules);
        let declarations = declarations.expect("only edition 1 has none, and it is refused");
        upgrade::require_writable::<Error>(records.ledger).await?;
        recount::require_format(records, &rulebook).await?;

        let declared = documents::all_terms(&rulebook);
        let (replaces, standings) =
            tokio::try_join!(records.current(), records.standings(&declared))?;

        // This release may be unable to read the text of a later one.
        let previous = replaces.as_ref().map(|old| Rulebook::parse(&old.text));
        let previous = previous.and_then(Result::ok);

        // A field can have been private in any of them, even if the latest does not declare it.
        let mut earlier_rulebooks = Vec::new();
        if replaces.is_some() {
            for version in records.versions().await? {
                earlier_rulebooks.extend(Rulebook::parse(&version.text).ok());
            }
        }

        let mut sections = Vec::new();
        let mut with_new_private_rules = BTreeSet::new();
        for (space, standing) in rulebook.spaces().iter().zip(&standings) {
            let before = declared_at(previous.as_ref(), &space.prefix);
            let mut section = sentences::of_space(space, before, &standing.transition);
            section.extend(sentences::of_removed_fields(
                space,
                before,
                &standing.transition,
            ));
            section.extend(sentences::of_writer_fields(space, before));

            let mut earlier = Vec::new();
            for old in &earlier_rulebooks {
                earlier.extend(declared_at(Some(old), &space.prefix));
            }
            let private = private_fields::of_space(space, before, &earlier, &standing.transition);
            section.extend(private.sentences);
            let moved = private_fields::of_moved_name(space, &earlier_rulebooks, &earlier);
            section.extend(moved);
            if sentences::have_private_rules_changed(space, before) {
                with_new_private_rules.insert(space.name.clone());
            }
            if let Some(previous) = &previous {
                section.extend(sentences::of_member_fields(space, &rulebook, previous));
            }
            if standing.transition.current.is_some() && !standing.transition.is_unused {
                section.extend(
                    recount::obstacles(records, space, &rulebook, previous.as_ref()).await?,
                );
            }
            section.extend(obstacles(records, &space.groups, standing).await?);
            section.extend(misfits(records, space, &standing.transition, depth).await);
            section.extend(sentences::of_untried_values(
                space,
                &rulebook,
                previous.as_ref(),
                &standing.transition,
            ));
            sections.push(section);
        }
        for standing in &standings[rulebook.spaces().len()..] {
            let mut section =
                documents::section(&rulebook, previous.as_ref(), &standing.transition, rules);
            section.extend(obstacles(records, &[], standing).await?);
            sections.push(section);
        }
        sections.extend(sentences::of_dropped_spaces(&rulebook, previous.as_ref()));
        sections.extend(documents::left_out(&rulebook, previous.as_ref()));

        let number = replaces.as_ref().map_or(0, |old| old.number);
        let basis = basis_of(number, &standings);
        let transitions = Vec::from_iter(standings.into_iter().map(|each| each.transition));
        sections
            .push(agreements::misfits(records, &rulebook, previous.as_ref(), &transitions).await);
        sections.push(private_fields::unannounced(records, &rulebook).await?);
        let is_new_edition = previous.as_ref().map(Rulebook::edition) != Some(Edition::Second);
        if is_new_edition {
            sections.push(edition::section(records, &declarations).await?);
        }
        let in_effect = records.declarations().await?;
        sections.push(protections::section(&declarations, in_effect.as_ref()));
        sections.push(derived::time_zone(&rulebook, previous.as_ref()));
        sections.push(derived::without_pins(text, rules));
        sections.push(companies::section(
            records,
            &rulebook,
            previous.as_ref(),
            rules,
        ));
        sections.push(labels::section(&rulebook, previous.as_ref()));
        sections.retain(|section| !section.sentences.is_empty());

        let voters = records.voters();
        let bound = replaces.as_ref().map(|old| old.parties.bound.clone());
        let bound = bound.unwrap_or_default();
        let proposer = proposer.unwrap_or_default();
        let is_company = |name: &str| records.is_company(name);
        let mut needed = NeededApprovals::of(proposer, &transitions, &bound, &voters, &is_company);
        needed.needs_vote |= is_new_edition;
        let mut proposal = RulebookProposal::new(basis, text.to_owned(), declared);
        let has_new_declarations = in_effect.as_ref() != Some(&declarations);
        proposal.declarations = Some(declarations);

        Ok(Self {
            proposal,
            needed,
            voters: voters.into_iter().map(str::to_owned).collect(),
            rulebook,
            replaces,
            transitions,
            sections,
            with_new_private_rules,
            has_new_declarations,
        })
    }

    /// Plans an open proposal, and checks that it would do exactly what its text says.
    pub async fn of_proposal(
        records: &Records<'_>,
        proposed: &Proposed,
        depth: Depth,
    ) -> Result<Self, Error> {
        if proposed.is_outdated {
            return Err(Error::Outdated);
        }

        let open = &proposed.open;
        let text = &open.proposal.text;
        let mut plan = Self::of_text(records, text, Some(&open.proposer), depth).await?;

        let has_same_text = plan.proposal.text == *text;
        if has_same_text && plan.proposal.spaces != open.proposal.spaces {
            return Err(Error::Mismatch);
        }

        // The ledger has been upgraded since the proposal was made.
        let is_protected = |proposal: &RulebookProposal| {
            let declarations = proposal.declarations.as_ref();
            declarations.is_some_and(Declarations::has_protections)
        };
        if is_protected(&plan.proposal) && !is_protected(&open.proposal) {
            return Err(Error::Outdated);
        }

        // An approver's own file has no pins, so it would not reveal a forged one.
        if !has_same_text {
            let reason = "its table `pinned` is not what this release would add. The proposer's \
                          release may know another rule for the time zone"
                .into();
            return Err(Error::Impossible { reason });
        }
        if plan.proposal.declarations != open.proposal.declarations {
            return Err(Error::Mismatch);
        }
        if plan.proposal.basis != open.proposal.basis {
            return Err(Error::Outdated);
        }

        // A space that was empty may have got an entry, so that the change now needs a vote.
        if plan.needed.needs_vote && !open.needed.needs_vote {
            return Err(Error::Outdated);
        }
        plan.needed.clone_from(&open.needed);
        Ok(plan)
    }

    /// Checks the text. A problem of a space that stays as it is counts only as a warning, so that
    /// any ledger can adopt its own export. It leaves out the warnings of the version in effect.
    pub fn check(&self) -> Report {
        let is_unchanged = |finding: &mut Finding| {
            let mut all = self.rulebook.spaces().iter().zip(&self.transitions);
            all.any(|(space, transition)| space.name == finding.space && !transition.is_change())
                && !self.with_new_private_rules.contains(&finding.space)
        };

        let mut report = self.rulebook.check();
        if let Some(old) = &self.replaces
            && let Ok(previous) = Rulebook::parse(&old.text)
        {
            for known in previous.check().warnings {
                let warnings = &mut report.warnings;
                warnings.retain(|new| new.space != known.space || new.message != known.message);
            }
        }

        let excused = report.problems.extract_if(.., is_unchanged);
        report.warnings.extend(excused);
        report
    }

    /// Returns whether any space would be created or changed.
    pub fn changes_spaces(&self) -> bool {
        self.transitions.iter().any(SpaceTransition::is_change)
    }

    /// Returns the number of the version in effect, if it has this text and no space changes.
    pub fn already_in_effect(&self) -> Option<u64> {
        let current = self.replaces.as_ref()?;
        let is_same = current.text == self.proposal.text
            && !self.changes_spaces()
            && !self.has_new_declarations;
        is_same.then_some(current.number)
    }

    /// Returns the first reason why the ledger would reject the plan.
    pub fn obstacle(&self) -> Option<&str> {
        let mut all = self.sections.iter().flat_map(|section| &section.sentences);
        let found = all.find(|sentence| sentence.topic == Topic::Obstacle)?;
        Some(&found.text)
    }
}

/// Returns the text that a proposal of `file` stores. Before format 7, a partner's release may be
/// unable to read a pin.
fn stored_text(file: &str, rules: LedgerRules) -> String {
    if rules.has(Feature::PinnedRulebooks) {
        pinned(file)
    } else {
        unpinned(file)
    }
}

/// Returns the reasons why the ledger would reject the change of one space. The ledger checks a
/// proposal itself, so these are only the common ones, with advice.
async fn obstacles(
    records: &Records<'_>,
    groups: &[Group],
    standing: &Standing,
) -> Result<Vec<Sentence>, Error> {
    let transition = &standing.transition;
    let declared = &transition.declared;
    let current = transition.current.as_ref();
    let prefix = shown(&declared.prefix);
    if !transition.is_change() {
        return Ok(Vec::new());
    }

    let mut reasons = Vec::new();
    let already_named = current.map(|current| current.named_members());
    let mut added = &declared.named_members() - &already_named.unwrap_or_default();
    // The ledger would accept such a reader, and whoever joined under its name could then read.
    let fixed_readers = groups.iter().flat_map(|group| &group.companies);
    added.extend(fixed_readers.map(String::as_str));
    let strangers = &added - &records.companies();
    if !strangers.is_empty() {
        let names = list(&strangers, "or");
        reasons.push(format!("No company of the ledger is called {names}."));
    }

    if let Some(other) = &standing.overlapping {
        reasons.push(format!(
            "The prefix {prefix} overlaps the space {} of {}. Choose another prefix, or first \
             remove that space with `consortium space remove`, once no rulebook declares it.",
            shown(&other.prefix),
            other.owner
        ));
    } else if current.is_none() {
        reasons.extend(earlier_use(records, declared).await?);
    }

    if current.is_some_and(|current| declared.replaces(current)) && !transition.is_unused {
        reasons.push(format!(
            "The space {prefix} has had records, so `forgettable` and `hide_keys` cannot change. \
             Declare a new space instead."
        ));
    } else if declared.needs_secrets(current) && declared.key_holder(current).is_none() {
        reasons.push(format!(
            "A rulebook can set the readers of {prefix} only if a member that owns the space is \
             itself a reader before and afterwards. Keep one such owner, and \
             remove it with a later rulebook."
        ));
    }

    let obstacles = reasons.into_iter();
    let mut sentences = Vec::from_iter(obstacles.map(|text| Sentence::new(Topic::Obstacle, text)));
    sentences.extend(unknown_clients(records, transition));
    sentences.extend(possible_vote(records, transition));
    Ok(sentences)
}

/// Returns why the prefix of a new space is not free, if it has open, closed or deleted records.
async fn earlier_use(
    records: &Records<'_>,
    declared: &SpaceTerms,
) -> Result<Option<String>, Error> {
    // A closing reserves its prefix even if a list shows no record there.
    if let Some(closed) = records.scan.closing(&declared.prefix).await? {
        return Ok(Some(format!(
            "A new space needs a prefix without records, but {} has been closed. Choose another \
             prefix.",
            shown(&closed.prefix)
        )));
    }

    let query = Query::List(Range::of(declared.prefix.clone()), None).limited(1);
    if let Some(entry) = records.scan.answer(query).await?.entries.pop() {
        return Ok(Some(occupied(&declared.owner, &entry)));
    }

    // A new space purges the deleted records under its prefix, but only if their histories are
    // short. They are longer if a vote has removed an earlier space. This looks at one page only.
    let query = Query::histories(declared.prefix.clone(), None);
    let versions = records.scan.answer(query).await?.entries;
    for history in versions.chunk_by(|one, next| one.key == next.key) {
        if history.len() as u64 > u64::from(Keep::OUTSIDE.versions) {
            return Ok(Some(format!(
                "A new space needs a prefix without records, but the deleted record {} has too \
                 long a history. Choose another prefix.",
                shown(&history[0].key)
            )));
        }
    }
    Ok(None)
}

/// Explains what the `owner` of a new space can do about an `entry` under its prefix.
fn occupied(owner: &Who, entry: &Entry) -> String {
    let key = shown(&entry.key);
    let company = owner.accounts().next().unwrap_or("OWNER");
    let signer = entry
        .version
        .as_ref()
        .and_then(|version| version.signer.as_ref());

    let problem = "A new space needs a prefix without records";
    match signer {
        Some(signer) => format!(
            "{problem}, but {signer} has written {key}. Choose another prefix. Under {company}/, \
             no other company can write."
        ),
        None => format!(
            "{problem}, but a key without a name has written {key}. Choose another prefix. Before \
             the first rulebook, the owner can also run `consortium space create --evict`."
        ),
    }
}

/// Warns if a space that looks unused may have had entries, which only the ledger can tell.
fn possible_vote(records: &Records<'_>, transition: &SpaceTransition) -> Option<Sentence> {
    let current = transition.current.as_ref()?;
    let if_used = SpaceTransition::new(transition.declared.clone(), Some(current.clone()));
    let is_company = |name: &str| records.is_company(name);

    let is_decisive = if_used.needs_vote(&is_company) && !transition.needs_vote(&is_company);
    let may_have_expired = transition.is_unused && current.settings.keep != Keep::default();
    let text =
        "It has no records. If it has had some that expired, this change also needs a ballot.";
    (is_decisive && may_have_expired).then(|| Sentence::new(Topic::Warning, text))
}

/// Warns of a client that is named before it exists, which is allowed but often a typo.
fn unknown_clients(records: &Records<'_>, transition: &SpaceTransition) -> Option<Sentence> {
    let declared = &transition.declared;
    let named = declared.settings.writers.iter().chain([&declared.owner]);
    let named = named.chain(declared.readers.iter().flatten());

    let clients = named.filter(|who| matches!(who, Who::Client(..)));
    let names = clients.map(Who::to_string);
    let unknown = BTreeSet::from_iter(names.filter(|name| records.names.key_of(name).is_none()));
    if unknown.is_empty() {
        return None;
    }

    let text = format!("No key has the name {} yet.", list(&unknown, "or"));
    Some(Sentence::new(Topic::Warning, text))
}

/// Names the existing entries that the new rules of `space` would reject.
async fn misfits(
    records: &Records<'_>,
    space: &Space,
    transition: &SpaceTransition,
    depth: Depth,
) -> Vec<Sentence> {
    let Some(current) = &transition.current else {
        return Vec::new();
    };
    if transition.is_unused || current.rule_set == transition.declared.rule_set {
        return Vec::new();
    }

    let mut sentences = Vec::new();
    let mut add = |text| sentences.push(Sentence::new(Topic::Misfit, text));
    let mut named = 0;
    let on_frozen = |key: &Bytes, why| {
        named += 1;
        if named <= NAMED_ENTRIES_MAX {
            add(format!("The record {} does not fit: {why}.", shown(key)));
        }
    };

    let is_thorough = depth == Depth::All;
    let added = added_rules(&space.rule_set, &current.rule_set);
    let rules = added.as_ref().unwrap_or(&space.rule_set);
    let report = frozen::find(records.ledger, rules, &space.prefix, is_thorough, on_frozen).await;

    let frozen::Report { tried, frozen, .. } = report;
    if frozen > 0 {
        add(format!(
            "{frozen} of {tried} records would stop fitting. They stay, but can change only to a \
             value that fits."
        ));
    }
    if let Some(gap) = report.gap {
        add(format!("Only {tried} records were tried: {gap}."));
    }
    sentences
}

/// Returns the `declared` rules that the `stored` set lacks, or `None` if that cannot be told.
///
/// An entry is tried as a rewrite of itself. An unchanged rule can reject that too, for example if
/// it demands a reason for every correction, but the plan is not the cause.
fn added_rules(declared: &RuleSet, stored: &[u8]) -> Option<RuleSet> {
    let current = RuleSet::from_any_bytes(stored)?;
    let mut added = RuleSet::large(declared.revision());
    for rule in declared.rules() {
        if !current.rules().contains(rule) {
            added.add(rule.message(), rule.expression()).ok()?;
        }
    }
    Some(added)
}

#[cfg(test)]
mod tests {
    use consortium_rules::{Revision, Rule, RuleSet};

    use super::added_rules;

    #[test]
    fn only_new_and_changed_rules_are_tried_on_entries() {
        let set = |rules: &[(&str, &str)]| {
            let mut set = RuleSet::new(Revision::NEWEST);
            for (message, expression) in rules {
                set.add(message, expression).expect("a valid rule");
            }
            set
        };
        let same = ("same", "old == null");
        let current = set(&[same, ("changed", "new.kwh < 9")]);
        let declared = set(&[same, ("changed", "new.kwh < 5"), ("new", "new.kwh > 0")]);

        let added = added_rules(&declared, &current.to_bytes()).expect("readable rules");
        let messages = Vec::from_iter(added.rules().iter().map(Rule::message));
        assert_eq!(messages, ["changed", "new"]);
    }
}
