//! The sentences of a plan about labels, units, columns and actions.
//!
//! They change no rule, but they decide what people believe that they sign.

use std::collections::BTreeMap;

use consortium_rulebook::{Action, Field, Kind, Rulebook};

use super::sentences::{Section, Topic, list};

const UNIT: &str = "unit";

/// Each value in words, by the item that has it and the name of its setting.
#[derive(Default)]
struct Settings(BTreeMap<(String, &'static str), String>);

/// Describes the settings that differ from those of `previous`.
pub(super) fn section(rulebook: &Rulebook, previous: Option<&Rulebook>) -> Section {
    let Settings(mut old) = previous.map(Settings::of).unwrap_or_default();
    let mut section = Section::new("Labels and actions at the desks");
    for (key, value) in Settings::of(rulebook).0 {
        let (item, setting) = &key;
        match old.remove(&key) {
            None => section.add(
                Topic::Change,
                format!("The {setting} of {item} is {value}."),
            ),
            Some(before) if before == value => {}
            Some(before) => {
                let text = format!("The {setting} of {item} becomes {value}. It was {before}.");
                section.add(Topic::Change, text);
                if *setting == UNIT {
                    let text =
                        "Records and open agreements then show their old figures in that unit.";
                    section.add(Topic::Warning, text);
                }
            }
        }
    }

    for (item, setting) in old.keys() {
        section.add(
            Topic::Change,
            format!("The {setting} of {item} is removed."),
        );
    }
    section
}

impl Settings {
    fn of(rulebook: &Rulebook) -> Self {
        let mut settings = Self::default();
        for (company, label) in rulebook.labels() {
            settings.add(&format!("the company {company}"), "label", [label]);
        }

        for space in rulebook.spaces() {
            let name = &space.name;
            settings.add(name, "label", &space.label);
            settings.add(name, "list of columns", &space.columns);
            settings.add(name, "list of sums", &space.sums);
            settings.add(name, "amount", &space.amount);
            settings.add_fields(name, &space.fields);
            for figure in &space.figures {
                let path = format!("{name}.{}", figure.name);
                settings.add(&path, "label", &figure.label);
                if let Some(source) = figure.source() {
                    settings.add(&path, "formula", [&source.to_owned()]);
                    settings.add(&path, UNIT, &figure.unit);
                }
            }
            for action in &space.actions {
                let item = format!("the action {name}.{}", action.name);
                settings.0.insert((item, "button"), in_words(action));
            }
        }
        settings
    }

    fn add_fields(&mut self, parent: &str, fields: &[Field]) {
        for field in fields {
            let path = format!("{parent}.{}", field.name);
            self.add(&path, "label", &field.label);
            self.add(&path, UNIT, &field.unit);
            for (choice, label) in &field.choice_labels {
                self.add(&format!("{path} = {choice:?}"), "label", [label]);
            }
            if let Kind::Lines(cells) = &field.kind {
                self.add_fields(&path, cells);
            }
            if field.is_multiline {
                self.0
                    .insert((path, "input"), "a box of several lines".into());
            }
        }
    }

    fn add<'a>(
        &mut self,
        item: &str,
        setting: &'static str,
        values: impl IntoIterator<Item = &'a String>,
    ) {
        let quoted = Vec::from_iter(values.into_iter().map(|value| format!("{value:?}")));
        if !quoted.is_empty() {
            self.0.insert((item.into(), setting), list(quoted, "and"));
        }
    }
}

fn in_words(action: &Action) -> String {
    let parties = list(action.by.iter().map(|party| &party.source), "and");
    let mut clauses = vec![format!("is offered to {parties}")];
    if let Some(when) = &action.when {
        clauses.push(format!("is open if `{}`", when.source));
    }
    if let Some(due) = &action.due {
        clauses.push(format!("is due by `{}`", due.source));
    }
    if action.is_task {
        clauses.push("appears in the inbox".into());
    }

    if action.reference.is_some() {
        clauses.push(format!("creates a record in {}", action.target));
    }
    if !action.asks.is_empty() {
        clauses.push(format!("asks for {}", action.asks.join(", ")));
    }
    if action.sets != "{}" {
        clauses.push(format!("sets {}", action.sets));
    }
    format!("{:?}, which {}", action.label, list(clauses, "and"))
}
