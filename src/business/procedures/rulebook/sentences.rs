//! Describes the change of a space in plain sentences.
//!
//! Every difference between the ledger and the file appears. The rules that types compile into are
//! described as fields, unless the ledger has other rules than the previous text gives.

use std::collections::BTreeSet;
use std::fmt::Display;

use consortium_records::{
    Keep, MissingApprovals, Mode, NeededApprovals, SpaceTerms, SpaceTransition, Who,
};
use consortium_rulebook::{Companies, Field, Kind, Rulebook, Space, has_kind};
use consortium_rules::{Rule, RuleSet};
use serde::Serialize;

use super::{declared_at, derived};

const BY_LEDGER: &str = ", which the ledger enforces";

/// What a plan says about one space, or about the open agreements.
#[derive(Clone, Debug, Serialize)]
pub struct Section {
    pub heading: String,
    pub sentences: Vec<Sentence>,
}

/// One statement. It can quote what other parties wrote, so escape it before you show it.
#[derive(Clone, Debug, Serialize)]
pub struct Sentence {
    pub topic: Topic,
    pub text: String,
    /// The expression of a rule. Its line breaks matter, because they end comments.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expression: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    Change,
    /// Somebody gains or loses a right.
    Access,
    /// It cannot be undone, or only by a vote.
    Permanent,
    /// An existing entry or an open agreement would stop fitting.
    Misfit,
    Warning,
    /// The ledger would reject the plan.
    Obstacle,
}

impl Sentence {
    pub(super) fn new(topic: Topic, text: impl Into<String>) -> Self {
        Self {
            topic,
            text: text.into(),
            expression: None,
        }
    }
}

impl Section {
    pub(super) fn new(heading: impl Into<String>) -> Self {
        Self {
            heading: heading.into(),
            sentences: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, topic: Topic, text: impl Into<String>) {
        self.sentences.push(Sentence::new(topic, text));
    }

    pub(super) fn extend(&mut self, sentences: impl IntoIterator<Item = Sentence>) {
        self.sentences.extend(sentences);
    }

    /// Quotes `rule` as its author wrote it, if `space` has declared it.
    fn add_rule(&mut self, what: &str, rule: &Rule, space: Option<&Space>, remark: &str) {
        let text = format!("{what} \"{}\"{remark}:", rule.message());
        let source = space.and_then(|space| space.source_of_rule(rule.message()));
        self.sentences.push(Sentence {
            expression: Some(source.unwrap_or(rule.expression()).to_owned()),
            ..Sentence::new(Topic::Change, text)
        });
    }
}

/// Describes what happens to `space`. `before` is its declaration in the rulebook in effect.
pub(super) fn of_space(
    space: &Space,
    before: Option<&Space>,
    transition: &SpaceTransition,
) -> Section {
    let name = format!("{} ({})", space.name, shown(&space.prefix));
    let current = transition.current.as_ref();

    match current {
        Some(current) if !transition.declared.replaces(current) => {
            let verb = if transition.is_change()
                || have_private_rules_changed(space, before)
                || before
                    .is_some_and(|old| old.fields != space.fields || old.totals != space.totals)
                || have_unenforced_fields_changed(space, before)
            {
                "Change"
            } else {
                "Keep"
            };
            let mut section = Section::new(format!("{verb} the space {name}"));
            add_changes(&mut section, space, before, current, transition);
            section
        }
        Some(_) => new_space(format!("Remove and create again the space {name}"), space),
        None => new_space(format!("Create the space {name}"), space),
    }
}

/// Returns whether the rules that only readers check differ from those of `before`. The ledger does
/// not store these rules, so the space itself may stay as it is.
pub(super) fn have_private_rules_changed(space: &Space, before: Option<&Space>) -> bool {
    fn texts(space: &Space) -> Vec<(&str, &str)> {
        let rules = space.private_rules.iter();
        Vec::from_iter(rules.map(|rule| (&*rule.message, &*rule.expression)))
    }

    texts(space) != before.map(texts).unwrap_or_default()
}

/// Returns whether the fields of a space whose values the members cannot read differ from those of
/// `before`. Only clients check these fields, so the space itself may stay as it is.
fn have_unenforced_fields_changed(space: &Space, before: Option<&Space>) -> bool {
    if before.is_none() || space.is_enforced() {
        return false;
    }

    let mut section = Section::new("");
    add_fields(&mut section, space, before);
    !section.sentences.is_empty()
}

/// Says what happens to the stored values of the fields that `space` no longer declares.
pub(super) fn of_removed_fields(
    space: &Space,
    before: Option<&Space>,
    transition: &SpaceTransition,
) -> Vec<Sentence> {
    // A space without fields accepts any value.
    if transition.current.is_none() || transition.is_unused || space.fields.is_empty() {
        return Vec::new();
    }

    let mut sentences = Vec::new();
    for old in before.iter().flat_map(|before| &before.fields) {
        let name = &old.name;
        if space.fields.iter().any(|field| field.name == *name) {
            continue;
        }

        let text = if old.is_private() {
            format!(
                "Stored records keep their {name}, and nothing copies it to another field. A set \
                 that encrypts their private fields again must set {name} to null, and a write of \
                 a whole record deletes it."
            )
        } else {
            format!(
                "Stored records keep their {name}, and nothing copies it to another field. Such a \
                 record can change again once it is written whole without {name}."
            )
        };
        sentences.push(Sentence::new(Topic::Warning, text));
    }
    sentences
}

/// Says which stored values may stop fitting, although a plan does not try them.
pub(super) fn of_untried_values(
    space: &Space,
    rulebook: &Rulebook,
    previous: Option<&Rulebook>,
    transition: &SpaceTransition,
) -> Option<Sentence> {
    if transition.current.is_none() || transition.is_unused || space.fields.is_empty() {
        return None;
    }

    let before = declared_at(previous, &space.prefix);
    if !space.is_enforced() {
        let has_changed = before.is_none() || have_unenforced_fields_changed(space, before);
        let text = "Its records were not tried, so some of them may not fit the new fields.";
        return has_changed.then(|| Sentence::new(Topic::Warning, text));
    }

    let mut known = Vec::new();
    if let (Some(previous), Some(before)) = (previous, before) {
        known = targets(previous, &before.fields);
    }
    let mut names = Vec::new();
    for (name, target) in targets(rulebook, &space.fields) {
        // If the space had fields, then its entries have no values in a field that is new.
        let old = known.iter().find(|(other, _)| *other == name);
        let is_new_target = old.map_or(known.is_empty(), |(_, old)| *old != target);
        if target.is_some() && is_new_target {
            names.push(name);
        }
    }
    if names.is_empty() {
        return None;
    }

    let text = format!(
        "The stored values of {} were not looked up, and may name records that do not exist. A \
         reference is checked only when it changes.",
        list(&names, "and")
    );
    Some(Sentence::new(Topic::Warning, text))
}

/// Returns the name of each field, and the prefix of the space that it refers to, if any.
fn targets<'a>(rulebook: &'a Rulebook, fields: &[Field]) -> Vec<(String, Option<&'a [u8]>)> {
    let mut found = Vec::new();
    for field in fields {
        let mut prefix = None;
        if let Kind::Reference { space } = &field.kind {
            let target = rulebook.spaces().iter().find(|other| other.name == *space);
            prefix = target.map(|target| &target.prefix[..]);
        }
        found.push((field.name.clone(), prefix));

        if let Kind::Lines(cells) = &field.kind {
            for (name, prefix) in targets(rulebook, cells) {
                found.push((format!("{}.{name}", field.name), prefix));
            }
        }
    }
    found
}

fn new_space(heading: String, space: &Space) -> Section {
    let mut section = Section::new(heading);
    let settings = &space.settings;
    if let Some(description) = &space.description {
        section.add(Topic::Change, format!("Its description is: {description}"));
    }

    let owner = owners(&space.owner);
    let writers = list(settings.actual_writers(), "and");
    section.add(
        Topic::Access,
        format!("It belongs to {owner}, and {writers} may write."),
    );
    match &space.readers {
        Some(readers) if space.hides_keys => {
            let readers = list(readers, "and");
            section.add(
                Topic::Access,
                format!("Only {readers} can read its keys and values."),
            );
        }
        Some(readers) => {
            let readers = list(readers, "and");
            section.add(
                Topic::Access,
                format!("Only {readers} can read its values."),
            );
        }
        None if space.has_private_fields() => {
            let text = "Every member can read its keys and its public fields.";
            section.add(Topic::Access, text);
        }
        None => section.add(Topic::Access, "Every member can read it."),
    }

    if settings.mode != Mode::Change {
        section.add(Topic::Change, mode_in_words(settings.mode));
    }
    if settings.keep != Keep::default() {
        section.add(Topic::Change, keep_in_words(settings.keep));
    }

    add_fields(&mut section, space, None);
    add_finished(&mut section, space, None);
    for rule in &own_rules(space) {
        section.add_rule("It has the rule", rule, Some(space), BY_LEDGER);
    }
    derived::add_rules(&mut section, space, None);

    if settings.is_forgettable {
        section.add(Topic::Change, "Its owner can have values erased.");
    } else if space.groups.iter().any(|group| group.is_erasable) {
        let text = "Apart from its erasable fields, its values can never be erased.";
        section.add(Topic::Permanent, text);
    } else {
        section.add(Topic::Permanent, "Its values can never be erased.");
    }
    if !space.rule_set.rules().is_empty() || settings.mode != Mode::Change {
        let who = if space.owner.is_joint() && settings.mode == Mode::Change {
            "all its owners or a ballot"
        } else {
            "a ballot"
        };
        let text = format!("After its first record, only {who} can relax these terms.");
        section.add(Topic::Permanent, text);
    }
    section
}

fn add_finished(section: &mut Section, space: &Space, before: Option<&Space>) {
    if space.finished.as_ref() == before.and_then(|before| before.finished.as_ref()) {
        return;
    }

    let text = match &space.finished {
        Some(finished) => format!("A record can be closed only if {finished}."),
        None => "A record can be closed whether or not it is finished.".into(),
    };
    section.add(Topic::Change, text);
}

fn add_changes(
    section: &mut Section,
    space: &Space,
    before: Option<&Space>,
    current: &SpaceTerms,
    transition: &SpaceTransition,
) {
    let declared = &transition.declared;
    if before.is_none() && transition.is_change() {
        section.add(
            Topic::Change,
            "It exists, but was not part of the rulebook.",
        );
    }
    if let Some(before) = before.filter(|before| before.name != space.name) {
        section.add(Topic::Change, format!("It was called {}.", before.name));
    }
    if before.is_some_and(|before| before.description != space.description) {
        let description = space.description.as_deref().unwrap_or("(none)");
        section.add(
            Topic::Change,
            format!("Its description becomes: {description}"),
        );
    }

    add_access(section, declared, current);
    add_retention(section, transition, current);
    add_fields(section, space, before);
    add_finished(section, space, before);
    add_rules(section, space, before, current);
    derived::add_rules(section, space, before);

    let stricter = RuleSet::from_any_bytes(&current.rule_set).unwrap_or_default();
    let is_stricter =
        !stricter.includes(&space.rule_set) || declared.settings.mode > current.settings.mode;
    if is_stricter && !transition.is_unused {
        let text = "Taking back a stricter term needs a ballot, unless joint owners have set it.";
        section.add(Topic::Permanent, text);
    }
}

pub(super) fn add_access(section: &mut Section, declared: &SpaceTerms, current: &SpaceTerms) {
    if declared.owner != current.owner {
        let from = owners(&current.owner);
        let to = owners(&declared.owner);
        section.add(Topic::Access, format!("It passes from {from} to {to}."));
    }

    let writers = declared.settings.actual_writers().cloned().collect();
    let old_writers = current.settings.actual_writers().cloned().collect();
    add_writers(section, &writers, &old_writers);

    let is_private = declared.settings.has_private_fields();
    if is_private && !current.settings.has_private_fields() {
        let text = "It becomes a space with private fields.";
        section.add(Topic::Access, text);
    } else if !is_private && current.settings.has_private_fields() {
        let text = "It no longer has private fields, so clients send its values as plain text.";
        section.add(Topic::Permanent, text);
    }

    let mut add = |names: BTreeSet<Who>, topic, what: &str| {
        if !names.is_empty() {
            section.add(topic, format!("{} {what}.", list(&names, "and")));
        }
    };
    if let Some((readers, old_readers)) = declared.readers.as_ref().zip(current.readers.as_ref()) {
        let gained = "can read all past and future values, and the past cannot be taken away again";
        add(readers - old_readers, Topic::Permanent, gained);
        let lost = "can no longer read new values, but can still read the earlier ones";
        add(old_readers - readers, Topic::Access, lost);
    }
}

/// Says which fields of a record name its writers, if that changes.
pub(super) fn of_writer_fields(space: &Space, before: Option<&Space>) -> Option<Sentence> {
    let rule = space.writers_rule();
    if rule == before.and_then(Space::writers_rule) {
        return None;
    }

    let text = match rule {
        Some(message) => format!("A rule narrows its writers: {message}."),
        None => "Each of its writers can now write any record.".to_owned(),
    };
    Some(Sentence::new(Topic::Access, text))
}

/// Says who gains or loses the right to write. A member's name includes its clients.
fn add_writers(section: &mut Section, writers: &BTreeSet<Who>, old_writers: &BTreeSet<Who>) {
    let includes = |wide: &Who, narrow: &Who| match (wide, narrow) {
        (Who::Everybody, _) => true,
        (Who::Member(member), Who::Client(company, _)) => member == company,
        _ => wide == narrow,
    };

    let mut gained = writers - old_writers;
    let mut lost = old_writers - writers;
    let changed_count = gained.len() + lost.len();
    gained.retain(|new| !old_writers.iter().any(|old| includes(old, new)));
    lost.retain(|old| {
        let overlaps = |new| includes(new, old) || includes(old, new);
        !writers.iter().any(overlaps)
    });

    for (names, what) in [(&gained, "may now write"), (&lost, "may no longer write")] {
        if !names.is_empty() {
            section.add(Topic::Access, format!("{} {what}.", list(names, "and")));
        }
    }
    if gained.len() + lost.len() < changed_count {
        let new = list(writers, "and");
        let old = list(old_writers, "and");
        let text = format!("Its writers become {new}, instead of {old}.");
        section.add(Topic::Access, text);
    }
}

fn add_retention(section: &mut Section, transition: &SpaceTransition, current: &SpaceTerms) {
    let settings = &transition.declared.settings;
    if settings.mode != current.settings.mode {
        section.add(Topic::Change, mode_in_words(settings.mode));
    }
    if settings.keep == current.settings.keep {
        return;
    }
    section.add(Topic::Change, keep_in_words(settings.keep));

    // With the same mode, only the history can make the terms looser.
    let mut same_mode = transition.declared.clone();
    same_mode.settings.mode = current.settings.mode;
    if same_mode.loosens(current) && !transition.is_unused {
        let text = "The members drop the older versions of its records for good.";
        section.add(Topic::Permanent, text);
    }
}

fn add_fields(section: &mut Section, space: &Space, before: Option<&Space>) {
    let old_fields = before.map_or(&[][..], |before| &before.fields);
    let count = section.sentences.len();

    for field in &space.fields {
        let name = &field.name;
        let words = field_in_words(field);
        match old_fields.iter().find(|old| old.name == field.name) {
            None if before.is_some() => {
                section.add(Topic::Change, format!("The new field {name} is {words}."));
            }
            None => section.add(Topic::Change, format!("The field {name} is {words}.")),
            Some(old) if field_in_words(old) != words => {
                let old = field_in_words(old);
                let text = format!("The field {name} becomes {words}. It was {old}.");
                section.add(Topic::Change, text);
            }
            Some(_) => {}
        }
    }
    for old in old_fields {
        if space.fields.iter().all(|field| field.name != old.name) {
            section.add(Topic::Change, format!("The field {} is removed.", old.name));
        }
    }

    derived::add_totals(section, space, before);

    let position = |field: &Field| old_fields.iter().position(|old| old.name == field.name);
    if !space.fields.iter().filter_map(position).is_sorted() {
        let names = list(space.fields.iter().map(|field| &field.name), "and");
        let mut text = format!("The order of its fields becomes {names}.");
        if space.is_enforced() {
            text += " The ledger's rules follow that order, so they can change too.";
        }
        section.add(Topic::Change, text);
    }

    if space.key != before.and_then(|before| before.key.clone()) {
        let text = match &space.key {
            Some(template) => format!("Its keys have the form {}{template}.", shown(&space.prefix)),
            None => "Its keys no longer follow from the fields.".to_owned(),
        };
        section.add(Topic::Change, text);
    }

    if section.sentences.len() > count && !space.is_enforced() {
        let text = "The members cannot read its values, so the ledger does not enforce its fields.";
        section.add(Topic::Warning, text);
    }
}

fn add_rules(section: &mut Section, space: &Space, before: Option<&Space>, current: &SpaceTerms) {
    if space.rule_set.to_bytes() == current.rule_set {
        return;
    }
    let old_set = RuleSet::from_any_bytes(&current.rule_set).unwrap_or_default();
    let count = section.sentences.len();

    // The sentences about fields stand for their rules, if `before` gave the ledger those.
    let before = before.filter(|before| before.rule_set.to_bytes() == current.rule_set);
    let (mut new, mut old) = match before {
        Some(before) if before.fields != space.fields => (own_rules(space), own_rules(before)),
        Some(_) | None => (space.rule_set.rules().to_vec(), old_set.rules().to_vec()),
    };
    if let Some(before) = before {
        for (rules, space) in [(&mut new, space), (&mut old, before)] {
            rules.retain(|rule| {
                space
                    .derived_rules()
                    .all(|(message, _)| message != rule.message())
            });
        }
    }

    for rule in new.iter().filter(|rule| !old.contains(rule)) {
        let is_replaced = old.iter().any(|other| other.message() == rule.message());
        let what = if is_replaced {
            "It changes the rule"
        } else {
            "It gets the rule"
        };
        section.add_rule(what, rule, Some(space), BY_LEDGER);
    }
    for rule in &old {
        let mut private = space.private_rules.iter();
        if private.any(|other| other.is_written && other.message == rule.message()) {
            section.add_rule("The ledger no longer enforces the rule", rule, before, "");
        } else if new.iter().all(|other| other.message() != rule.message()) {
            section.add_rule("It loses the rule", rule, before, "");
        }
    }

    let is_reordered = old_set.includes(&space.rule_set) && space.rule_set.includes(&old_set);
    if section.sentences.len() == count && is_reordered && old_set.rules() != space.rule_set.rules()
    {
        section.add(Topic::Change, "Its rules are checked in another order.");
    }
}

/// Says how the values of the fields of the type `member` in `space` change.
pub(super) fn of_member_fields(
    space: &Space,
    rulebook: &Rulebook,
    previous: &Rulebook,
) -> Option<Sentence> {
    fn has_member(fields: &[Field]) -> bool {
        fields
            .iter()
            .any(|field| has_kind(field, &|kind| *kind == Kind::Member))
    }

    let is_same = rulebook.members() == previous.members() && !previous.has_partners();
    if is_same || rulebook.has_partners() || !has_member(&space.fields) {
        return None;
    }
    let members = list(rulebook.members(), "or");
    let text = format!("A field that holds a member can now hold {members}.");
    Some(Sentence::new(Topic::Change, text))
}

/// Describes the spaces of `previous` that `rulebook` leaves out.
pub(super) fn of_dropped_spaces(rulebook: &Rulebook, previous: Option<&Rulebook>) -> Vec<Section> {
    let mut sections = Vec::new();
    for space in previous.map_or(&[][..], Rulebook::spaces) {
        if declared_at(Some(rulebook), &space.prefix).is_some() {
            continue;
        }

        let prefix = shown(&space.prefix);
        let mut section = Section::new(format!("Leave out the space {} ({prefix})", space.name));
        let text = "It stays on the ledger as it is, with its records, writers and rules. \
                    `consortium space remove` removes a space.";
        section.add(Topic::Change, text);
        section.add(Topic::Warning, "It is retired, so it takes no more values.");
        sections.push(section);
    }
    sections
}

/// Says whose approvals a plan needs on a ledger with these `voters`.
pub fn needed_in_words(needed: &NeededApprovals, voters: &BTreeSet<String>) -> String {
    let voters = BTreeSet::from_iter(voters.iter().map(String::as_str));
    let voter_count = voters.len();
    let nobody = BTreeSet::new();
    let missing = needed.missing(&nobody, &voters);
    let text = format!("It needs the approval of {}.", missing_in_words(&missing));
    if needed.needs_vote {
        return text
            + " That includes as many members as a ballot needs, because it is the first rulebook \
               of edition 2, relaxes terms or overrules an owner.";
    }

    let mut with_vote = needed.clone();
    with_vote.needs_vote = true;
    let by_vote = with_vote.missing(&nobody, &voters);

    // A member must not take itself for one that has a veto.
    let dispensable = &missing.members - &needed.required;
    let named = by_vote.members.iter();
    let votes = by_vote.others + named.filter(|name| voters.contains(name.as_str())).count();
    if dispensable.is_empty() || votes == voter_count {
        return text;
    }
    format!(
        "{text} It can also take effect without {}, if {votes} of the {voter_count} members \
         approve.",
        list(&dispensable, "or")
    )
}

/// Names the members whose approvals are missing, as in `bank and 1 other member`.
pub fn missing_in_words(missing: &MissingApprovals) -> String {
    let mut names = Vec::from_iter(missing.members.iter().cloned());
    let other = if names.is_empty() { "" } else { "other " };
    match missing.others {
        0 => {}
        1 => names.push(format!("1 {other}member")),
        count => names.push(format!("{count} {other}members")),
    }
    list(&names, "and")
}

/// Returns the ledger's rules that do not follow from the fields and the key. Those are the rule
/// against deletions, and the written ones.
fn own_rules(space: &Space) -> Vec<Rule> {
    let all = space.rule_set.rules();
    let private = space.private_rules.iter().filter(|rule| rule.is_written);
    let written_count = space.written_rules.len() - private.count();
    let (generated, written) = all.split_at(all.len() - written_count);

    let against_deletion = generated
        .iter()
        .filter(|rule| rule.expression() == "new != null");
    against_deletion.chain(written).cloned().collect()
}

fn field_in_words(field: &Field) -> String {
    let mut words = field.kind.to_string();
    if let Companies::Group(companies) = &field.companies {
        words = list(companies, "or");
    }
    if let Kind::Lines(fields) = &field.kind {
        let each = |field: &Field| format!("{} ({})", field.name, field_in_words(field));
        words = format!(
            "a list of lines with {}",
            list(fields.iter().map(each), "and")
        );
    }

    match (field.is_optional, field.is_fixed) {
        (true, true) => words += ", which is optional and never changes once it is set",
        (true, false) => words += ", which is optional",
        (false, true) => words += ", which never changes",
        (false, false) => {}
    }
    if field.is_private() {
        words += " (private)";
    }
    words.extend(field.derivation.iter().map(derived::in_words));
    words
}

fn mode_in_words(mode: Mode) -> &'static str {
    match mode {
        Mode::Change => "Its records can be changed and deleted.",
        Mode::Grow => "Its records can only grow, and cannot be deleted.",
        Mode::Once => "Its records are written once, and can never be changed or deleted.",
    }
}

fn keep_in_words(keep: Keep) -> String {
    const DAY_SECONDS: u32 = 86_400;

    let time = if keep.seconds.is_multiple_of(DAY_SECONDS) {
        format!("{} days", keep.seconds / DAY_SECONDS)
    } else {
        format!("{} seconds", keep.seconds)
    };
    match (keep.versions, keep.seconds) {
        (0, 0) => "It keeps all versions of its records.".to_owned(),
        (0, _) => format!("It keeps a replaced version for {time}."),
        (count, 0) => format!("It keeps the newest {count} versions of each record."),
        (count, _) => format!("It keeps the newest {count} versions, each for at most {time}."),
    }
}

pub(super) fn owners(owner: &Who) -> String {
    if owner.is_joint() {
        format!("{} jointly", list(&Vec::from_iter(owner.accounts()), "and"))
    } else {
        owner.to_string()
    }
}

/// Joins `items` as in `a, b and c`, where `and` is the `conjunction`.
pub(super) fn list(items: impl IntoIterator<Item: Display>, conjunction: &str) -> String {
    let mut items = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    match items.pop() {
        Some(last) if items.is_empty() => last,
        Some(last) => format!("{} {conjunction} {last}", items.join(", ")),
        None => "nobody".to_owned(),
    }
}

/// Returns a key or a prefix as text. It is quoted if it could pass for a part of the sentence.
pub(super) fn shown(key: &[u8]) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "/_-.:".contains(letter);
    match str::from_utf8(key) {
        Ok(text) if text.chars().all(is_plain) => text.to_owned(),
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("\"{}\"", key.escape_ascii()),
    }
}
