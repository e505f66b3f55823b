//! Describes the rulebook, as far as a caller may see it.

use std::collections::BTreeSet;

use consortium_records::{Mode, Who};
use consortium_rulebook::{
    Action, Companies, Derivation, Field, Figure, Form, Kind, Rulebook, Space,
};
use consortium_sheets::Json;

use crate::access::caller::Caller;
use crate::access::rights::Right;
use crate::actions::constants;
use crate::api::{self, FieldType};
use crate::config::ALL_SPACES;
use crate::desk::Desk;
use crate::problem::Problem;
use crate::spaces::{ActiveRulebook, text_of};

impl Desk {
    pub(crate) async fn rulebook(&self, caller: &Caller) -> Result<api::Rulebook, Problem> {
        let rulebook = self.mirror.rulebook();
        let mut members = BTreeSet::from_iter(rulebook.members().cloned());
        if rulebook.has_partners() {
            let names = self.ledger.signers().await?;
            members.extend(names.signers.into_iter().map(|signer| signer.member));
        }

        let writers = [&self.company, &self.signer];
        let is_us = |who: &Who| *who == Who::Everybody || writers.contains(&&who.to_string());

        let mut spaces = Vec::new();
        for space in rulebook.spaces() {
            let Ok(view) = caller.view(Right::Read, &rulebook, &space.name) else {
                continue;
            };

            let is_writer = space.settings.actual_writers().any(is_us);
            let write_obstacle = match caller.view(Right::Write, &rulebook, &space.name) {
                _ if !is_writer => Some(format!(
                    "the rulebook does not let {} write here",
                    self.company
                )),
                Ok(_) => None,
                Err(denial) => Some(denial.of_write()),
            };

            let figures = space.figures.iter();
            let figures = figures.filter(|figure| caller.sees_figure(&rulebook, space, figure));
            let totals = Vec::from_iter(figures.flat_map(|figure| show_columns(figure, space)));
            let is_shown = |name: &&String| match space.figure(name) {
                Some(figure) => caller.sees_figure(&rulebook, space, figure),
                None => view.shows(name),
            };
            let actions = space.actions.iter();
            let rules = space.written_rules.iter().cloned();
            let key_fields = space.key.iter().flat_map(|key| key.fields());
            let erasable = view.fields().filter(|field| has_erasable_data(field));
            let may_erase = self.require_eraser(caller, space, &rulebook);
            spaces.push(api::Space {
                name: space.name.clone(),
                prefix: text_of(&space.prefix),
                label: space.label.clone(),
                columns: space.columns.iter().filter(is_shown).cloned().collect(),
                sums: space.sums.iter().filter(is_shown).cloned().collect(),
                amount: space.amount.as_ref().filter(is_shown).cloned(),
                totals,
                related: relations(space, caller, &rulebook),
                actions: actions
                    .filter_map(|action| show_action(action, caller, &rulebook))
                    .collect(),
                description: space.description.clone(),
                key_template: space.key.as_ref().map(ToString::to_string),
                key_fields: key_fields.map(str::to_owned).collect(),
                mode: show_mode(space.settings.mode),
                is_confidential: space.readers.is_some(),
                fields: view.fields().map(show_field).collect(),
                has_hidden_fields: !view.is_whole(),
                rules: rules
                    .map(|(message, expression)| api::Rule {
                        message,
                        expression,
                    })
                    .collect(),
                may_write: caller.may(Right::Write, &rulebook, &space.name),
                is_writer,
                write_obstacle,
                may_approve: caller.may(Right::Approve, &rulebook, &space.name),
                is_forgettable: space.settings.is_forgettable,
                erasable_fields: erasable.map(|field| field.name.clone()).collect(),
                erase_obstacle: may_erase.err().map(|problem| problem.message),
                approvers: self.approvers_max(&space.name, &rulebook),
            });
        }

        let parsed = rulebook.parsed.as_ref();
        Ok(api::Rulebook {
            title: parsed.and_then(Rulebook::title).map(str::to_owned),
            labels: parsed.map(Rulebook::labels).cloned().unwrap_or_default(),
            time_zone: parsed.and_then(Rulebook::time_zone).map(str::to_owned),
            has_full_proofs: caller.may(Right::Prove, &rulebook, ALL_SPACES),
            members: members.into_iter().collect(),
            has_partners: rulebook.has_partners(),
            spaces,
        })
    }
}

fn has_erasable_data(field: &Field) -> bool {
    field.is_erasable
        || field.has_erasable_content
        || matches!(&field.kind, Kind::Lines(columns) if columns.iter().any(has_erasable_data))
}

fn show_columns(figure: &Figure, space: &Space) -> Vec<api::SpaceTotal> {
    let source = space.total(&figure.name).map(|total| &total.source);
    let show = |column: Field| api::SpaceTotal {
        name: column.name,
        label: column.label,
        unit: column.unit,
        places: figure.places,
        source: source.cloned(),
        formula: figure.source().map(str::to_owned),
        has_months: figure.has_months,
    };
    figure.columns().into_iter().map(show).collect()
}

fn relations(target: &Space, caller: &Caller, rulebook: &ActiveRulebook) -> Vec<api::Relation> {
    let reference = Kind::Reference {
        space: target.name.clone(),
    };
    let mut relations = Vec::new();
    for space in rulebook.spaces() {
        for field in space.fields.iter().filter(|field| field.kind == reference) {
            if caller.sees(rulebook, &space.name, &field.name) {
                relations.push(api::Relation {
                    space: space.name.clone(),
                    field: field.name.clone(),
                });
            }
        }
    }
    relations
}

fn show_action(
    action: &Action,
    caller: &Caller,
    rulebook: &ActiveRulebook,
) -> Option<api::SpaceAction> {
    caller.see_action(action, rulebook).ok()?;
    let mut asks = action.asks.clone();
    asks.retain(|name| caller.sees(rulebook, &action.target, name));
    let mut sets = constants(action).to_fields()?;
    sets.retain(|name, _| caller.sees(rulebook, &action.target, name));

    Some(api::SpaceAction {
        name: action.name.clone(),
        label: action.label.clone(),
        space: action.target.clone(),
        is_creation: action.reference.is_some(),
        asks,
        sets,
        reference: action.reference.clone(),
        is_task: action.is_task,
    })
}

fn show_mode(mode: Mode) -> api::Mode {
    if mode == Mode::Once {
        api::Mode::Once
    } else if mode == Mode::Grow {
        api::Mode::AppendOnly
    } else {
        api::Mode::Changeable
    }
}

fn show_field(field: &Field) -> api::Field {
    let mut default_value = None;
    let derivation = field
        .derivation
        .as_ref()
        .map(|derivation| match derivation {
            Derivation::Constant(json) => {
                let value = Json::parse(json.as_bytes()).unwrap_or_default();
                default_value = value.text().map(str::to_owned);
                api::Derivation::Constant
            }
            Derivation::Today => api::Derivation::Today,
            Derivation::Next => api::Derivation::Next,
            Derivation::Computed(_) | _ => api::Derivation::Computed,
        });

    let mut shown = api::Field {
        name: field.name.clone(),
        kind: FieldType::Text,
        label: field.label.clone(),
        choice_labels: (!field.choice_labels.is_empty()).then(|| field.choice_labels.clone()),
        unit: field.unit.clone(),
        is_multiline: field.is_multiline,
        description: field.description.clone(),
        is_optional: field.is_optional,
        is_fixed: field.is_fixed,
        readers: field.readers.clone(),
        is_erasable: field.is_erasable,
        derivation,
        default_value,
        places: None,
        choices: None,
        refers_to: None,
        lines: None,
    };

    shown.kind = match Form::of(&field.kind) {
        Form::Integer => FieldType::Integer,
        Form::Boolean => FieldType::Boolean,
        Form::Date => FieldType::Date,
        Form::Time => FieldType::Time,
        Form::Document => FieldType::Document,
        Form::Decimal(places) => {
            shown.places = places;
            FieldType::Decimal
        }
        Form::Choice(choices) => {
            shown.choices = Some(choices.to_vec());
            FieldType::Choice
        }
        Form::Lines(inner) => {
            shown.lines = Some(inner.iter().map(show_field).collect());
            FieldType::Lines
        }
        Form::Text => {
            if let Kind::Reference { space } = &field.kind {
                shown.refers_to = Some(space.clone());
                FieldType::Reference
            } else if field.kind == Kind::Member {
                if let Companies::Group(companies) = &field.companies {
                    shown.choices = Some(companies.iter().cloned().collect());
                }
                FieldType::Member
            } else {
                FieldType::Text
            }
        }
    };
    shown
}
