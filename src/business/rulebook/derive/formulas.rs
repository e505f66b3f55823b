//! Compiles the expressions that give derived fields their values, and orders them.

use std::collections::BTreeSet;

use consortium_records::Mode;
use consortium_records::unstable::{Measure, Total};

use super::Flaw;
use super::names::{Expanded, Input, Names, Purpose};
use crate::compile::literal;
use crate::field::{Derivation, Field, Kind};
use crate::private::PrivateRule;
use crate::rulebook::Rulebook;
use crate::space::Space;

/// The formula or default of one derived field.
#[derive(Clone, Debug)]
pub(crate) struct Formula {
    pub(crate) field: String,
    /// The expression, which a constant does not need.
    pub(crate) value: Option<PrivateRule>,
    pub(crate) inputs: BTreeSet<Input>,
    /// Whether it is computed from fields of its record that never change.
    has_kept_inputs: bool,
    /// Whether all that it reads in other records never changes.
    has_lasting_lookups: bool,
    /// An input that one of its readers cannot read, if the rulebook states such a reader.
    pub(crate) discloses: Option<String>,
}

impl Formula {
    /// Returns the fields of its own record that it uses. It is computed again if one changes.
    pub(crate) fn own_inputs(&self) -> Vec<&str> {
        let own = self.inputs.iter().filter(|input| input.via.is_empty());
        own.map(|input| input.name.as_str()).collect()
    }
}

impl Space {
    /// Returns the total that has the highest number of a key, if a field counts on from it.
    pub(crate) fn numbering(&self) -> Option<Total> {
        let mut derivations = self.fields.iter().map(|field| &field.derivation);
        derivations
            .any(|derivation| *derivation == Some(Derivation::Next))
            .then(|| Total {
                source: self.prefix.clone(),
                measure: Measure::Highest,
            })
    }

    /// Returns the fields whose values no other writer can choose, if a write states those that are
    /// `is_stated`. This includes the fields that are computed only from such fields.
    pub fn settled_fields(&self, is_stated: impl Fn(&str) -> bool) -> BTreeSet<&str> {
        let mut settled = BTreeSet::from_iter(self.fields.iter().map(|field| field.name.as_str()));
        settled.retain(|name| self.keeps(name) || is_stated(name));

        for formula in &self.formulas {
            let is_computed = self.field(&formula.field).is_some_and(Field::is_computed);
            let own_inputs = formula.own_inputs();
            if is_computed
                && formula.has_lasting_lookups
                && own_inputs.iter().all(|name| settled.contains(name))
            {
                settled.insert(formula.field.as_str());
            }
        }
        settled
    }

    /// Returns whether the field `name` keeps its first value for as long as its record exists.
    pub fn keeps(&self, name: &str) -> bool {
        let Some(field) = self.field(name) else {
            return false;
        };
        let mut formulas = self.formulas.iter();
        self.settings.mode == Mode::Once
            || field.is_fixed && !field.is_optional
            || formulas.any(|formula| formula.field == name && formula.has_kept_inputs)
    }
}

impl Rulebook {
    /// Returns the fields, each with its space, that a formula or a default derives from the field
    /// `name` of `space`. That can be through other fields, references and totals.
    pub fn derived_from<'a>(&'a self, space: &'a str, name: &'a str) -> Vec<(&'a str, &'a str)> {
        let mut found = vec![(space, name)];
        let mut next = 0;
        while let Some(&source) = found.get(next) {
            for space in self.spaces() {
                for formula in &space.formulas {
                    let derived = (space.name.as_str(), formula.field.as_str());
                    let mut inputs = formula.inputs.iter();
                    if inputs.any(|input| self.reveals(input, source)) && !found.contains(&derived)
                    {
                        found.push(derived);
                    }
                }
            }
            next += 1;
        }
        found.split_off(1)
    }

    /// Returns whether `input` is the field `name` of `space`, or a total that uses it.
    fn reveals(&self, input: &Input, (space, name): (&str, &str)) -> bool {
        if !input.is_total {
            return input.space == space && input.name == name;
        }

        let owners = self.spaces().iter().filter(|own| own.name == input.space);
        owners.flat_map(|own| &own.totals).any(|total| {
            total.name == input.name
                && total.source == space
                && total.inputs.iter().any(|field| field == name)
        })
    }
}

impl<'a> Names<'a> {
    /// Returns the formulas of `space`, each after those whose fields it uses.
    pub(crate) fn formulas(self, space: &'a Space) -> Result<Vec<Formula>, Flaw> {
        let mut waiting = Vec::new();
        for field in &space.fields {
            if let Some(derivation) = &field.derivation {
                let formula = self.formula(space, field, derivation);
                waiting.push(formula.map_err(|flaw| Flaw::new(space, &field.name, flaw))?);
            }
        }

        let mut ordered: Vec<Formula> = Vec::new();
        while let Some(first) = waiting.first() {
            let is_waiting = |name: &&str| waiting.iter().any(|other| other.field == *name);
            let is_ready = |formula: &Formula| !formula.own_inputs().iter().any(is_waiting);
            let Some(index) = waiting.iter().position(is_ready) else {
                let names = Vec::from_iter(waiting.iter().map(|formula| formula.field.as_str()));
                let message = format!("the definitions of {} are circular", names.join(", "));
                return Err(Flaw::new(space, &first.field, message));
            };

            let mut formula = waiting.remove(index);
            let is_kept = |name: &&str| {
                let mut earlier = ordered.iter();
                space.keeps(name)
                    || earlier.any(|other| other.field == *name && other.has_kept_inputs)
            };
            formula.has_kept_inputs = space.field(&formula.field).is_some_and(Field::is_computed)
                && formula.own_inputs().iter().all(is_kept);
            ordered.push(formula);
        }
        Ok(ordered)
    }

    fn formula(
        self,
        space: &'a Space,
        field: &Field,
        derivation: &Derivation,
    ) -> Result<Formula, String> {
        let mut formula = Formula {
            field: field.name.clone(),
            value: None,
            inputs: BTreeSet::new(),
            has_kept_inputs: false,
            has_lasting_lookups: false,
            discloses: None,
        };
        let expanded = match derivation {
            Derivation::Constant(_) => return Ok(formula),
            Derivation::Computed(source) => self.computation(source, space)?,
            Derivation::Next => self.next_number(space, field)?,
            Derivation::Today => Expanded {
                text: self.today(),
                ..Expanded::default()
            },
        };

        let value = PrivateRule::of_formula(space, &field.name, &expanded.text)?;
        formula.has_lasting_lookups = expanded.inputs.iter().all(|input| {
            let other = self.space(&input.space);
            input.via.is_empty() || other.keeps(&input.name) && !other.is_deletable
        });
        formula.value = Some(value);
        formula.inputs = expanded.inputs;
        Ok(formula)
    }

    fn computation(self, source: &str, space: &'a Space) -> Result<Expanded, String> {
        let source = self.with_absent_as_null(source, space);
        let expanded = self.expand(&source, space, Purpose::Formula)?;

        // Writers, members and readers evaluate it at different times, and must get one result.
        if let Some(name) = expanded.built_in.first() {
            return Err(format!(
                "a computed field cannot use {name}: use fields, references such as order.sum, or \
                 a field with default = \"today\""
            ));
        }
        let mut inputs = expanded.inputs.iter();
        if let Some(total) = inputs.find(|input| input.is_total && input.via.is_empty()) {
            return Err(format!(
                "a computed field cannot use the total {} of its own record, because it would not \
                 follow that total",
                total.name
            ));
        }
        Ok(expanded)
    }

    /// Returns the expression that counts on from the keys which differ only in `field`.
    fn next_number(self, space: &'a Space, field: &Field) -> Result<Expanded, String> {
        let unfit = || {
            let name = &field.name;
            format!("default = \"next\" needs a key that ends with {{{name}}}, after no digit")
        };
        let template = space.key.as_ref().ok_or_else(unfit)?;
        let (last, others) = template.parts.split_last().ok_or_else(unfit)?;
        let follows_digit = last.before.ends_with(|last: char| last.is_ascii_digit());
        if last.field != field.name || !template.end.is_empty() || follows_digit {
            return Err(unfit());
        }

        let total = space.numbering().expect("the field has this default");
        let mut operands = vec![literal(&total.key_prefix())];
        for part in others {
            let is_number = space
                .field(&part.field)
                .is_some_and(|own| own.kind == Kind::Integer);
            let conversion = if is_number { "string" } else { "" };
            operands.push(literal(&part.before));
            operands.push(format!("{conversion}({})", part.field));
        }
        operands.push(literal(&last.before));

        let source = format!("after({}).total + 1", operands.join(" + "));
        self.expand(&source, space, Purpose::Formula)
    }
}
