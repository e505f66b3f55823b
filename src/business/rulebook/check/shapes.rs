//! Finds out which values a rule can have, without knowing the write.
//!
//! Each expression gets a list of *shapes* that covers every value that it can have. An expression
//! that always fails has none. If `true` is not among the shapes of a rule, no write can meet it.
//! The analysis assumes that the stored records have their declared types.
//!
//! Invariants:
//! - A rule that accepts some write is never said to reject them all. Tested by
//!   `a_rule_that_accepts_a_new_entry_is_never_refused`.

use std::collections::BTreeSet;
use std::rc::Rc;

use consortium_records::Who;
use consortium_rules::Term;
use toml_edit::Datetime;

use super::access::can_exist;
use crate::error::suggestion;
use crate::field::{Field, Kind};
use crate::kind::Form;
use crate::rulebook::Rulebook;
use crate::space::Space;

/// A longer list of shapes is replaced by [`Shape::Any`], which bounds the work for a hostile rule.
const SHAPES_MAX: usize = 256;

pub(super) const CHAINED_ORDER: &str = "orders a boolean and a value of another type, which fails. \
                                        Instead of a < b < c, write a < b && b < c";
pub(super) const MIXED_ORDER: &str = "orders two values of different types, which fails. To \
                                      compare a date with now, put timestamp(...) around both";

/// A set of values.
#[derive(Clone)]
enum Shape<'a> {
    Any,
    Null,
    Hidden,
    Bool(bool),
    Number,
    /// This string, or any string.
    Text(Option<&'a str>),
    /// A string that a field of the type `date` can have.
    Date,
    /// A string that a field of the type `time` can have.
    Time,
    /// An object with the declared fields. A stored one may also have those of older rulebooks.
    Record {
        fields: &'a [Field],
        is_stored: bool,
    },
    /// An element of `changes`.
    Change,
    /// A list whose elements have these shapes.
    List(Rc<[Shape<'a>]>),
}

type Shapes<'a> = Vec<Shape<'a>>;

/// The writes that an analysis considers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Write {
    Creation,
    Change,
    /// A change for which `signed` is false with every argument.
    ChangeByStranger,
    Deletion,
    Any,
}

/// What is wrong with parts of a rule. Each text continues a sentence that begins with the rule.
#[derive(Default)]
pub(super) struct Notes {
    /// Parts that fail whenever they are evaluated.
    pub(super) mistakes: Vec<String>,
    /// Parts that are probably not intended.
    pub(super) doubts: Vec<String>,
}

pub(super) struct Analysis<'a> {
    rulebook: &'a Rulebook,
    space: &'a Space,
    write: Write,
    variables: Vec<Shapes<'a>>,
    /// The undeclared fields that the rule has tested with `has` so far.
    tested: BTreeSet<&'a str>,
    /// How often `signed` has been taken for false in a [`Write::ChangeByStranger`].
    refused_signatures: usize,
    notes: Notes,
}

impl<'a> Analysis<'a> {
    /// Returns false only if `rule` rejects every such write.
    pub(super) fn can_be_true(
        rulebook: &'a Rulebook,
        space: &'a Space,
        rule: &'a Term,
        write: Write,
    ) -> bool {
        can_be(true, &Self::new(rulebook, space, write).shapes(rule))
    }

    pub(super) fn notes(rulebook: &'a Rulebook, space: &'a Space, rule: &'a Term) -> Notes {
        let mut analysis = Self::new(rulebook, space, Write::Any);
        analysis.shapes(rule);
        analysis.notes.doubts.dedup();
        analysis.notes
    }

    fn new(rulebook: &'a Rulebook, space: &'a Space, write: Write) -> Self {
        Self {
            rulebook,
            space,
            write,
            variables: Vec::new(),
            tested: BTreeSet::new(),
            refused_signatures: 0,
            notes: Notes::default(),
        }
    }

    fn shapes(&mut self, term: &'a Term) -> Shapes<'a> {
        bounded(match term {
            Term::Null => vec![Shape::Null],
            Term::Bool(holds) => vec![Shape::Bool(*holds)],
            Term::Text(text) => vec![Shape::Text(Some(text))],
            Term::Number => vec![Shape::Number],
            Term::Failure => Vec::new(),
            Term::Old => self.own_value(true, Write::Creation),
            Term::New => self.own_value(false, Write::Deletion),
            Term::Changes => vec![Shape::List([Shape::Change].into())],
            Term::Variable(index) => self.variables[*index].clone(),
            Term::List(items) => {
                let elements = items.iter().flat_map(|item| self.shapes(item));
                vec![Shape::List(bounded(elements.collect()).into())]
            }
            Term::Field(record, name) => {
                let records = self.contents(record);
                let fields = records.iter().flat_map(|record| self.field(record, name));
                fields.collect()
            }
            Term::Has(record, name) => {
                let records = self.contents(record);
                let results = records.iter().flat_map(|record| self.has(record, name));
                results.collect()
            }
            Term::Not(operand) => {
                let operand = self.contents(operand);
                truth(can_be(false, &operand), can_be(true, &operand))
            }
            Term::Equal(operands) => self.equality(operands),
            Term::Order(operands) => self.order(operands),
            Term::In(operands) => self.membership(operands),
            Term::And(operands) => self.chain(operands, false),
            Term::Or(operands) => self.chain(operands, true),
            Term::Conditional(parts) => self.conditional(parts),
            Term::Loop(parts) => {
                // The outline does not say which macro this is, so assume that it needs a signer.
                let known = self.refused_signatures;
                let shapes = self.each(parts);
                if self.refused_signatures > known {
                    truth(false, true)
                } else {
                    shapes
                }
            }
            Term::Signed(_) if self.write == Write::ChangeByStranger => {
                self.refused_signatures += 1;
                truth(false, true)
            }
            Term::Signed(name) => {
                let names = self.contents(name);
                let is_signer = |name: &Shape<'_>| {
                    matches!(
                        name,
                        Shape::Text(None) | Shape::Date | Shape::Time | Shape::Any
                    ) || matches!(name, Shape::Text(Some(name)) if can_sign(name))
                };
                truth(names.iter().any(is_signer), !names.is_empty())
            }
            Term::Lookup { key, prefixes } => self.lookup(key, prefixes),
            Term::Other(operands) => self.calculation(operands),
        })
    }

    /// Returns the shapes of `old` or `new`, which is `null` for the writes `without`.
    fn own_value(&self, is_stored: bool, without: Write) -> Shapes<'a> {
        let mut shapes = Vec::new();
        if self.write == without || self.write == Write::Any {
            shapes.push(Shape::Null);
        }
        if self.write != without {
            shapes.push(value_of(self.space, is_stored));
        }
        shapes
    }

    /// Returns the shapes of an operand that must be neither `null` nor hidden.
    fn contents(&mut self, term: &'a Term) -> Shapes<'a> {
        let mut shapes = self.shapes(term);
        if is_hidden(&shapes) {
            self.note_hidden();
        }
        shapes.retain(|shape| !matches!(shape, Shape::Null | Shape::Hidden));
        shapes
    }

    fn note_hidden(&mut self) {
        self.notes.mistakes.push(
            "uses the contents of a confidential or forgettable value, which members cannot read. \
             It can only compare such a value with null"
                .into(),
        );
    }

    fn field(&mut self, record: &Shape<'a>, name: &str) -> Shapes<'a> {
        match (record, name) {
            (Shape::Any, _) => vec![Shape::Any],
            (Shape::Change, "key") => vec![Shape::Text(None)],
            (Shape::Change, "old") => vec![Shape::Null, value_of(self.space, true)],
            (Shape::Change, "new") => vec![Shape::Null, value_of(self.space, false)],
            (Shape::Record { fields, is_stored }, _) => {
                if let Some(field) = fields.iter().find(|field| field.name == name) {
                    return self.declared(field, *is_stored);
                }

                if !self.tested.contains(name) {
                    self.notes.mistakes.push(undeclared(name, fields));
                }
                Vec::from_iter(is_stored.then_some(Shape::Any))
            }
            _ => Vec::new(),
        }
    }

    fn has(&mut self, record: &Shape<'a>, name: &'a str) -> Shapes<'a> {
        let Shape::Record { fields, is_stored } = record else {
            let can_be_map = matches!(record, Shape::Any | Shape::Change);
            return truth(can_be_map, can_be_map);
        };

        if let Some(field) = fields.iter().find(|field| field.name == name) {
            return truth(true, field.is_optional || *is_stored);
        }
        self.tested.insert(name);
        self.notes.doubts.push(undeclared(name, fields));
        truth(*is_stored, true)
    }

    fn declared(&self, field: &'a Field, is_stored: bool) -> Shapes<'a> {
        let exactly = |text: &'a String| Shape::Text(Some(text));
        let mut shapes = match Form::of(&field.kind) {
            _ if field.kind == Kind::Member => match field.companies.list(&self.rulebook.members) {
                Some(companies) => companies.iter().map(exactly).collect(),
                None => vec![Shape::Text(None)],
            },
            Form::Text => vec![Shape::Text(None)],
            Form::Choice(choices) => choices.iter().map(exactly).collect(),
            Form::Date => vec![Shape::Date],
            Form::Time => vec![Shape::Time],
            Form::Integer | Form::Decimal(_) => vec![Shape::Number],
            Form::Boolean => truth(true, true),
            Form::Document => vec![Shape::Any],
            Form::Lines(fields) => vec![Shape::List([Shape::Record { fields, is_stored }].into())],
        };
        if field.is_optional {
            shapes.push(Shape::Null);
        }
        shapes
    }

    fn equality(&mut self, [left, right]: &'a [Term; 2]) -> Shapes<'a> {
        let a = self.shapes(left);
        let b = self.shapes(right);
        let can_be_null = |shapes: &[Shape<'_>]| {
            let mut shapes = shapes.iter();
            shapes.any(|shape| matches!(shape, Shape::Null | Shape::Any))
        };
        if is_hidden(&a) && !can_be_null(&b) || is_hidden(&b) && !can_be_null(&a) {
            self.note_hidden();
        }

        self.note_mismatch(left, &a, right, &b);
        self.note_mismatch(right, &b, left, &a);
        truth(can_compare(true, &a, &b), can_compare(false, &a, &b))
    }

    /// Notes if `field`, which has the shapes `values`, never equals `other`.
    fn note_mismatch(
        &mut self,
        field: &Term,
        values: &[Shape<'a>],
        other: &Term,
        others: &[Shape<'a>],
    ) {
        let Term::Field(record, name) = field else {
            return;
        };
        if values.is_empty() || can_compare(true, values, others) {
            return;
        }

        let choices = Vec::from_iter(values.iter().filter_map(|value| {
            let Shape::Text(text) = value else {
                return None;
            };
            *text
        }));
        if let Term::Text(text) = other
            && !choices.is_empty()
        {
            let note = format!(
                "compares {name} with \"{text}\", which is not one of its values: {}",
                suggestion(text, choices)
            );

            // Only a stored record can have a value that an earlier rulebook allowed.
            if matches!(**record, Term::New) {
                self.notes.mistakes.push(note.clone());
            }
            self.notes.doubts.push(note);
        } else if let Term::Text(text) = other
            && let Some(form) = values.iter().find_map(form_of_time)
        {
            self.notes.doubts.push(format!(
                "compares {name} with \"{text}\", which is not {form}"
            ));
        } else if matches!(other, Term::Text(_) | Term::Number | Term::Bool(_)) {
            self.notes.doubts.push(format!(
                "compares {name} with a value of another type, which it never equals"
            ));
        }
    }

    /// Notes if `field` is a date or a time, and `other` is a string that does not begin like one.
    fn note_misordered(&mut self, field: &Term, values: &[Shape<'a>], other: &Term) {
        let (Term::Field(_, name), Term::Text(text)) = (field, other) else {
            return;
        };
        let Some(form) = values.iter().find_map(form_of_time) else {
            return;
        };

        // A prefix such as "2028" sorts properly among dates.
        let mut pairs = text.chars().zip("0000-00-00".chars());
        if !pairs.all(|(got, want)| got == want || (want == '0' && got.is_ascii_digit())) {
            self.notes.doubts.push(format!(
                "compares {name} with \"{text}\", which is not {form}"
            ));
        }
    }

    fn order(&mut self, [left, right]: &'a [Term; 2]) -> Shapes<'a> {
        let a = self.contents(left);
        let b = self.contents(right);
        self.note_misordered(left, &a, right);
        self.note_misordered(right, &b, left);

        let has_order = |a: &Shape<'_>, b: &Shape<'_>| {
            matches!(
                (a, b),
                (Shape::Any, _)
                    | (_, Shape::Any)
                    | (Shape::Number, Shape::Number)
                    | (
                        Shape::Text(_) | Shape::Date | Shape::Time,
                        Shape::Text(_) | Shape::Date | Shape::Time
                    )
                    | (Shape::Bool(_), Shape::Bool(_))
            )
        };

        let can_succeed = a.iter().any(|a| b.iter().any(|b| has_order(a, b)));
        if !can_succeed && !a.is_empty() && !b.is_empty() {
            let is_chain = a.iter().any(|shape| matches!(shape, Shape::Bool(_)));
            let doubt = if is_chain { CHAINED_ORDER } else { MIXED_ORDER };
            self.notes.doubts.push(doubt.into());
        }
        truth(can_succeed, can_succeed)
    }

    fn membership(&mut self, [element, collection]: &'a [Term; 2]) -> Shapes<'a> {
        let values = self.shapes(element);
        let collections = self.contents(collection);
        if let Term::List(items) = collection {
            for item in items {
                if let Term::Text(text) = item {
                    self.note_mismatch(element, &values, item, &[Shape::Text(Some(text))]);
                }
            }
        }
        if values.is_empty() {
            return Vec::new();
        }

        let can_contain = |collection: &Shape<'_>| {
            if let Shape::List(elements) = collection {
                return can_compare(true, &values, elements);
            }
            matches!(
                collection,
                Shape::Any | Shape::Record { .. } | Shape::Change
            )
        };
        truth(collections.iter().any(can_contain), !collections.is_empty())
    }

    /// One operand with the value `decisive` decides a chain, even if the others fail.
    fn chain(&mut self, operands: &'a [Term], decisive: bool) -> Shapes<'a> {
        let operands = Vec::from_iter(operands.iter().map(|operand| self.contents(operand)));
        let mut shapes = Vec::new();
        if operands.iter().any(|operand| can_be(decisive, operand)) {
            shapes.push(Shape::Bool(decisive));
        }
        if operands.iter().all(|operand| can_be(!decisive, operand)) {
            shapes.push(Shape::Bool(!decisive));
        }
        shapes
    }

    fn conditional(&mut self, [condition, then, otherwise]: &'a [Term; 3]) -> Shapes<'a> {
        let condition = self.contents(condition);
        let mut shapes = Vec::new();
        for (holds, branch) in [(true, then), (false, otherwise)] {
            let branch = self.shapes(branch);
            if can_be(holds, &condition) {
                shapes.extend(branch);
            }
        }
        shapes
    }

    /// The body cannot make a loop fail, because the collection may be empty.
    fn each(&mut self, [collection, body]: &'a [Term; 2]) -> Shapes<'a> {
        let collections = self.contents(collection);
        let mut elements = Vec::new();
        for collection in &collections {
            if let Shape::List(items) = collection {
                elements.extend_from_slice(items);
            } else {
                elements.push(Shape::Any);
            }
        }

        self.variables.push(bounded(elements));
        self.shapes(body);
        self.variables.pop();
        Vec::from_iter((!collections.is_empty()).then_some(Shape::Any))
    }

    fn lookup(&mut self, key: &'a Term, prefixes: &[Vec<u8>]) -> Shapes<'a> {
        if self.contents(key).is_empty() {
            return Vec::new();
        }

        let mut shapes = vec![Shape::Null];
        for prefix in prefixes {
            let space = self.rulebook.space_of(prefix);
            shapes.push(space.map_or(Shape::Any, |space| value_of(space, true)));
        }
        shapes
    }

    /// No calculation takes `null` or a hidden value as its first operand. A later operand can be
    /// one, because it may be a value in a map literal.
    fn calculation(&mut self, operands: &'a [Term]) -> Shapes<'a> {
        let mut can_succeed = true;
        if let Some((first, others)) = operands.split_first() {
            can_succeed = !self.contents(first).is_empty();
            for operand in others {
                can_succeed &= !self.shapes(operand).is_empty();
            }
        }
        Vec::from_iter(can_succeed.then_some(Shape::Any))
    }
}

/// Returns whether `signed(name)` can ever be true.
pub(super) fn can_sign(name: &str) -> bool {
    let who = name.parse::<Who>();
    who.is_ok_and(|who| who != Who::Everybody && can_exist(&who))
}

/// Returns the shape of a value that exists in `space`.
fn value_of(space: &Space, is_stored: bool) -> Shape<'_> {
    let fields = &space.fields;
    if !space.is_enforced() {
        Shape::Hidden
    } else if fields.is_empty() {
        Shape::Any
    } else {
        Shape::Record { fields, is_stored }
    }
}

fn undeclared(name: &str, fields: &[Field]) -> String {
    let advice = suggestion(name, fields.iter().map(|field| &*field.name));
    format!("uses the field '{name}', which is not declared: {advice}")
}

fn form_of_time(shape: &Shape<'_>) -> Option<&'static str> {
    if let Shape::Date = shape {
        return Some("a date such as 2027-01-31");
    }
    matches!(shape, Shape::Time).then_some("a time such as 2027-01-31T12:00:00Z")
}

/// Returns the rest of `text` if it begins with a valid date.
fn after_date(text: &str) -> Option<&str> {
    let (date, rest) = text.split_at_checked("2027-01-31".len())?;
    date.parse::<Datetime>().ok()?.date?;
    Some(rest)
}

fn bounded(shapes: Shapes<'_>) -> Shapes<'_> {
    if shapes.len() > SHAPES_MAX {
        return vec![Shape::Any];
    }
    shapes
}

/// Returns whether the value is hidden whenever it exists.
fn is_hidden(shapes: &[Shape<'_>]) -> bool {
    let mut existing = shapes.iter().filter(|shape| !matches!(shape, Shape::Null));
    existing.clone().next().is_some() && existing.all(|shape| matches!(shape, Shape::Hidden))
}

fn truth<'a>(can_be_true: bool, can_be_false: bool) -> Shapes<'a> {
    let results = [(can_be_true, true), (can_be_false, false)].into_iter();
    let possible = results.filter(|(is_possible, _)| *is_possible);
    possible.map(|(_, holds)| Shape::Bool(holds)).collect()
}

fn can_be(wanted: bool, shapes: &[Shape<'_>]) -> bool {
    shapes.iter().any(|shape| {
        matches!(shape, Shape::Any) || matches!(shape, Shape::Bool(holds) if *holds == wanted)
    })
}

/// Returns whether `==` can give `wanted` for some values of these shapes.
fn can_compare(wanted: bool, a: &[Shape<'_>], b: &[Shape<'_>]) -> bool {
    let can_give = |a: &Shape<'_>, b: &Shape<'_>| match (a, b) {
        (Shape::Any, _) | (_, Shape::Any) => true,
        (Shape::Null, Shape::Null) => wanted,
        (Shape::Null, _) | (_, Shape::Null) => !wanted,
        (Shape::Hidden, _) | (_, Shape::Hidden) => false,
        (Shape::Bool(a), Shape::Bool(b)) => (a == b) == wanted,
        (Shape::Text(Some(a)), Shape::Text(Some(b))) => (a == b) == wanted,
        (Shape::Date, Shape::Text(Some(text))) | (Shape::Text(Some(text)), Shape::Date) => {
            !wanted || after_date(text) == Some("")
        }
        (Shape::Time, Shape::Text(Some(text))) | (Shape::Text(Some(text)), Shape::Time) => {
            !wanted || after_date(text).is_some_and(|rest| !rest.is_empty())
        }
        (Shape::Text(_), Shape::Text(_) | Shape::Date | Shape::Time)
        | (Shape::Date, Shape::Text(_) | Shape::Date)
        | (Shape::Time, Shape::Text(_) | Shape::Time)
        | (Shape::Number, Shape::Number)
        | (Shape::List(_), Shape::List(_))
        | (Shape::Record { .. } | Shape::Change, Shape::Record { .. } | Shape::Change) => true,
        _ => !wanted,
    };
    a.iter().any(|a| b.iter().any(|b| can_give(a, b)))
}
