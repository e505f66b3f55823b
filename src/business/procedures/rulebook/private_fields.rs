//! The sentences of a plan about private fields: who can read them, who checks them, and what a
//! change reveals.

use std::collections::BTreeSet;

use consortium_records::{Mode, Query, SpaceTransition, Who};
use consortium_rulebook::{Field, Group, Rulebook, Space};

use super::Error;
use super::sentences::{Section, Sentence, Topic, have_private_rules_changed, list, shown};
use super::signatures::{LoneWrites, lone_writes};
use super::state::Records;

/// The number of keys that one query for reading keys can have.
const KEYS_PER_QUERY: usize = 32;

/// The number of conditions and changes that the ledger allows in an agreement.
const AGREED_KEYS_MAX: usize = 256;

/// Returns the companies that can be readers of a private field in `rulebook`.
pub fn possible_readers(rulebook: &Rulebook) -> BTreeSet<String> {
    let mut companies = BTreeSet::new();
    for group in rulebook.spaces().iter().flat_map(|space| &space.groups) {
        companies.extend(group.companies.iter().cloned());
        if !group.reader_fields.is_empty() {
            companies.extend(rulebook.members().iter().cloned());
        }
    }
    companies
}

/// Describes the private fields of `space`. `before` is its declaration in the rulebook in effect,
/// and `earlier` has its declarations in all rulebooks so far, newest first.
pub(super) fn of_space(
    space: &Space,
    before: Option<&Space>,
    earlier: &[&Space],
    transition: &SpaceTransition,
) -> Section {
    let mut section = Section::new("");
    let has_new_rules = have_private_rules_changed(space, before);
    if !transition.is_change() && !has_new_rules {
        return section;
    }

    let known = before.map(standing_sentences).unwrap_or_default();
    let mut sentences = standing_sentences(space);
    sentences.retain(|new| known.iter().all(|old| old.text != new.text));
    let (warnings, others): (Vec<_>, Vec<_>) = sentences
        .into_iter()
        .partition(|sentence| sentence.topic == Topic::Warning);
    section.extend(others);
    add_written_rules(&mut section, space, before);
    section.extend(warnings);

    let is_new = |field: &&String| {
        let mut old = before.iter().flat_map(|before| &before.groups);
        !old.any(|group| group.fields.contains(field))
    };
    let private = space.groups.iter().flat_map(|group| &group.fields);
    if transition.current.is_some()
        && let fields @ [_, ..] = &Vec::from_iter(private.filter(is_new))[..]
    {
        let text = format!(
            "Do not write {} before this rulebook is in effect. Until then, a value is published \
             if the space takes it as it is now.",
            list(fields, "or")
        );
        section.add(Topic::Warning, text);
    }

    // This applies to an unused space too, because applications are deployed before they write.
    section.extend(publications(space, earlier));
    if before.is_some_and(Space::has_private_fields) && !space.has_private_fields() {
        let text = "It must keep a private field, or clients would send the former ones as plain \
                    text. Make one of them optional instead of removing it.";
        section.add(Topic::Obstacle, text);
    }

    if transition.current.is_none() || transition.is_unused {
        return section;
    }
    for field in &space.fields {
        add_consequences(&mut section, space, field, earlier);
    }
    section.extend(split_readers(space, earlier));
    if has_new_rules && !space.private_rules.is_empty() {
        let text = "Its existing records were not tried against the types and rules that only \
                    readers check. A record that fails a new rule cannot change until it meets \
                    that rule, so limit the rule to new records and changed fields, as in \
                    `(old != null && new.amount == old.amount) || new.amount <= 120`.";
        section.add(Topic::Warning, text);
    }
    section
}

/// Says what it reveals that the name of `space` has had another prefix in the earlier `rulebooks`,
/// which are given newest first. A desk's callers name a space, so their writes follow the name,
/// while those of other programs stay with the prefix. `earlier` is as for [`of_space`].
pub(super) fn of_moved_name(
    space: &Space,
    rulebooks: &[Rulebook],
    earlier: &[&Space],
) -> Vec<Sentence> {
    let all = rulebooks.iter().flat_map(Rulebook::spaces);
    let namesakes = Vec::from_iter(all.filter(|old| old.name == space.name));
    let mut sentences = Vec::new();
    if space.readers.is_none() {
        // `of_space` reports the fields that were private under the same prefix.
        let reported = publications(space, earlier);
        sentences = publications(space, &namesakes);
        sentences.retain(|new| reported.iter().all(|known| known.text != new.text));
    }

    let Some(old) = namesakes.first().filter(|old| old.prefix != space.prefix) else {
        return sentences;
    };
    let name = &space.name;
    let prefix = shown(&old.prefix);
    let is_secret = |space: &Space| space.readers.is_some() || space.has_private_fields();
    if old.readers.is_some() && space.readers.is_none() {
        let text = format!(
            "The name {name} belongs to the confidential space {prefix}, so desks would publish \
             what their people and programs write under that name. Keep its `readers`, or give the \
             new space another name."
        );
        sentences.push(Sentence::new(Topic::Obstacle, text));
    } else if is_secret(space) && !is_secret(old) {
        let text = format!(
            "Its prefix was {prefix}. Every member can read what programs still write there, so \
             change their keys."
        );
        sentences.push(Sentence::new(Topic::Warning, text));
    }
    sentences
}

/// Says who reads the private fields of `space`, and what limits them.
fn standing_sentences(space: &Space) -> Vec<Sentence> {
    let mut section = Section::new("");
    for group in &space.groups {
        add_group(&mut section, group);
        section.extend(lone_writer(space, group));
    }
    section.extend(handover_limit(space));
    section.sentences
}

fn add_group(section: &mut Section, group: &Group) {
    let mut readers = Vec::new();
    for field in &group.reader_fields {
        readers.push(format!("the company in the field {field}"));
    }
    readers.extend(group.companies.iter().cloned());

    let fields = list(&group.fields, "and");
    let readers = list(readers, "and");
    let text = format!("Apart from the company that writes, only {readers} can read {fields}.");
    section.add(Topic::Access, text);
    if group.is_erasable {
        let text = format!("Each of these readers can have {fields} erased.");
        section.add(Topic::Access, text);
    }

    let text = format!(
        "The ledger does not enforce what is declared for {fields}. Only the readers' clients \
         check that."
    );
    section.add(Topic::Change, text);
}

fn add_written_rules(section: &mut Section, space: &Space, before: Option<&Space>) {
    let old = before.map_or(&[][..], |before| &before.private_rules);
    let mut add = |text, expression: &str| {
        section.sentences.push(Sentence {
            expression: Some(expression.to_owned()),
            ..Sentence::new(Topic::Change, text)
        });
    };

    for rule in space.private_rules.iter().filter(|rule| rule.is_written) {
        let earlier = old.iter().find(|other| other.message == rule.message);
        let verb = match earlier {
            Some(earlier) if earlier.expression == rule.expression => continue,
            Some(_) => "changes",
            None if before.is_some() => "gets",
            None => "has",
        };
        let message = &rule.message;
        let text = format!(
            "It {verb} the rule \"{message}\", which only the readers' clients check, and not the \
             ledger:"
        );
        add(
            text,
            space.source_of_rule(message).unwrap_or(&rule.expression),
        );
    }

    for rule in old.iter().filter(|rule| rule.is_written) {
        let mut written = space.written_rules.iter();
        if written.all(|(message, _)| *message != rule.message) {
            let text = format!("It loses the rule \"{}\":", rule.message);
            let source = before.and_then(|before| before.source_of_rule(&rule.message));
            add(text, source.unwrap_or(&rule.expression));
        }
    }
}

/// Warns if no second reader must sign the fields of `group`, and so check their rules first.
fn lone_writer(space: &Space, group: &Group) -> Option<Sentence> {
    let LoneWrites { creates, changes } = lone_writes(space, group);
    let verb = match (creates, changes) {
        (true, true) => "set and change",
        (true, false) => "set",
        (false, true) => "change",
        (false, false) => return None,
    };

    let mut text = format!(
        "No second signature stands behind the rules for {}. One company may be able to {verb} \
         them alone, so readers can mark and prove a breach, but cannot prevent it.",
        list(&group.fields, "and")
    );
    let fields = group.reader_fields.iter().map(|name| format!("new.{name}"));
    // A company that only reads, such as a regulator, should not have to sign every write.
    let is_writer = |name: &&String| {
        // If fields name the writers, the ledger's list has every company.
        if !space.writer_fields.is_empty() {
            return space.owner.accounts().any(|owner| owner == *name);
        }
        let mut writers = space.settings.writers.iter();
        writers.any(|who| *who == Who::Everybody || who.member() == Some(name.as_str()))
    };
    let writers = group.companies.iter().filter(is_writer);
    let companies = writers.map(|name| format!("{name:?}"));
    if let [first, second, ..] = &Vec::from_iter(fields.chain(companies))[..] {
        text += &format!(
            " To prevent it, add the rule new == null || signed({first}) && signed({second})."
        );
    }
    Some(Sentence::new(Topic::Warning, text))
}

/// Warns that an agreement can give only few records to another reader, because each of them is
/// then encrypted again.
fn handover_limit(space: &Space) -> Option<Sentence> {
    let can_change = |name: &String| {
        let mut fields = space.fields.iter();
        fields.any(|field| field.name == *name && !field.is_fixed && !space.keeps(name))
    };
    let groups = space.groups.iter();
    let moving = Vec::from_iter(groups.filter(|group| group.reader_fields.iter().any(can_change)));
    if moving.is_empty() || space.settings.mode != Mode::Change {
        return None;
    }

    // Each record needs a condition, its own change, and a part for each group.
    let records = AGREED_KEYS_MAX / (2 + moving.len());
    let fields = Vec::from_iter(moving.iter().flat_map(|group| &group.fields));
    let text = format!(
        "One agreement can hand over only about {records} records in which {} has been written, \
         because each of them is encrypted again.",
        list(fields, "or")
    );
    Some(Sentence::new(Topic::Warning, text))
}

/// Returns whether `space` takes a field with this `name` as plain text.
fn is_public(space: &Space, name: &str) -> bool {
    let mut fields = space.fields.iter();
    space.fields.is_empty() || fields.any(|field| field.name == name && !field.is_private())
}

/// Returns the latest declaration of the field `name`, if that has made it private.
fn last_private<'a>(earlier: &[&'a Space], name: &str) -> Option<&'a Field> {
    for space in earlier {
        if is_public(space, name) {
            return None;
        }
        if let Some(field) = space.fields.iter().find(|field| field.name == name) {
            return Some(field);
        }
    }
    None
}

/// Refuses to let `space` take a field as plain text that was private when it was last declared.
/// Running applications would publish it with their next write.
fn publications(space: &Space, earlier: &[&Space]) -> Vec<Sentence> {
    let mut seen = BTreeSet::new();
    let mut sentences = Vec::new();
    let groups = earlier.iter().flat_map(|old| &old.groups);
    for name in groups.flat_map(|group| &group.fields) {
        if seen.insert(name) && is_public(space, name) && last_private(earlier, name).is_some() {
            let text = format!(
                "The private field {name} cannot become public, because a later write would reveal \
                 its value to every member. Declare a public field with another name instead."
            );
            sentences.push(Sentence::new(Topic::Obstacle, text));
        }
    }
    sentences
}

/// Warns if readers change so that the private fields of `space` have none in common.
fn split_readers(space: &Space, earlier: &[&Space]) -> Option<Sentence> {
    let private = Vec::from_iter(space.fields.iter().filter(|field| field.is_private()));
    let reads_all = |reader| private.iter().all(|field| field.readers.contains(reader));
    let has_other_readers = |field: &&Field| {
        let old = last_private(earlier, &field.name);
        old.is_some_and(|old| {
            BTreeSet::from_iter(&old.readers) != BTreeSet::from_iter(&field.readers)
        })
    };
    if private.first()?.readers.iter().any(reads_all) || !private.iter().any(has_other_readers) {
        return None;
    }

    let text = "Its private fields have no reader in common. If no company reads all those of an \
                existing record, rewriting that record needs an agreement of its parties.";
    Some(Sentence::new(Topic::Warning, text))
}

/// Says what the declaration of `field` means for the values that `space` already has.
fn add_consequences(section: &mut Section, space: &Space, field: &Field, earlier: &[&Space]) {
    let name = &field.name;
    let Some(old) = last_private(earlier, name) else {
        // A space that no rulebook has declared takes any field as plain text.
        let was_public = earlier.is_empty() || earlier.iter().any(|old| is_public(old, name));
        if field.is_private() && was_public {
            let text = format!(
                "A field that was public cannot be made private for the past. Every member can \
                 still read each value of {name} that was written until now."
            );
            section.add(Topic::Permanent, text);
        }
        return;
    };

    if !field.is_private() {
        return;
    }

    let readers = BTreeSet::from_iter(&field.readers);
    let old_readers = BTreeSet::from_iter(&old.readers);
    if !readers.is_subset(&old_readers) {
        let gained = list(&readers - &old_readers, "and");
        let text = format!(
            "The readers of {name} gain {gained}. A later write of any private field of a record \
             can reveal its {name} to them, even if that write does not change it."
        );
        section.add(Topic::Permanent, text);

        let text = format!(
            "Until then, {name} stays hidden from {gained} in existing records. To open a record, \
             a party sets {name} to its present value. An import skips unchanged rows, so to open \
             many records, send a `put` of each to `consortium submit -` while nobody else \
             changes them. A record that the rules make final, or for which a private rule no \
             longer holds, cannot be opened, but a party can prove it with `consortium disclose`."
        );
        section.add(Topic::Warning, text);

        let mut groups = space.groups.iter();
        if let Some(group) = groups.find(|group| group.fields.contains(name)) {
            let text = format!(
                "A company that gains {name} becomes a reader of {}, with the same rights as the \
                 other readers.",
                list(&group.fields, "and")
            );
            section.add(Topic::Access, text);
        }
    }
    if !old_readers.is_subset(&readers) {
        let lost = list(&old_readers - &readers, "and");
        let text =
            format!("{lost} can no longer read new values of {name}, only the earlier ones.");
        section.add(Topic::Access, text);
    }
    if field.is_erasable && !old.is_erasable {
        let text = format!("The values of {name} that were written until now cannot be erased.");
        section.add(Topic::Permanent, text);
    }
    if old.is_erasable && !field.is_erasable {
        let text = format!("A later write of a record stores {name} so that it cannot be erased.");
        section.add(Topic::Permanent, text);
    }
}

/// Names the possible readers of private fields that have not announced a reading key.
pub(super) async fn unannounced(
    records: &Records<'_>,
    rulebook: &Rulebook,
) -> Result<Section, Error> {
    let mut lacking = possible_readers(rulebook);
    let identities = lacking.iter().flat_map(|name| records.names.key_of(name));
    for keys in Vec::from_iter(identities).chunks(KEYS_PER_QUERY) {
        let query = Query::ReadingKeys(keys.to_vec());
        for announced in records.scan.answer(query).await?.reading_keys {
            lacking.retain(|name| records.names.key_of(name) != Some(announced.stamp.client));
        }
    }

    let mut section = Section::new("Reading keys");
    if !lacking.is_empty() {
        let text = format!(
            "No reading key has been announced by {}. Until a company has one, nobody can write a \
             private field for it. It announces one by approving this rulebook, or with \
             `consortium reading-key announce`.",
            list(&lacking, "or")
        );
        section.add(Topic::Warning, text);
    }
    Ok(section)
}
