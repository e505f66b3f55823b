//! Finds the calculations of a rule that have the same outcome for every write.
//!
//! An outline does not say which function a calculation applies, so this module infers types from
//! the text of the rule. It replaces each part that always fails, or is always true or false, with
//! a constant. The analysis of shapes then decides whether a write can meet what remains.
//! The types also reveal some parts that work, but probably not as their author expects.

use std::collections::BTreeSet;
use std::ops::Range;

use consortium_rules::{Revision, Rule, RuleSet, Term, outline};

use super::operations::{self, Type};
use super::shapes::{CHAINED_ORDER, MIXED_ORDER};
use super::tokens::{is_number, is_string, is_word, plain_string, tokens};
use crate::field::{Field, Kind};
use crate::space::Space;

const FAILURE: &str = "(1 / 0)";

/// The binary operators, from those that bind least tightly.
const LEVELS: [&[&str]; 5] = [
    &["||"],
    &["&&"],
    &["==", "!=", "<", "<=", ">", ">=", "in"],
    &["+", "-"],
    &["*", "/", "%"],
];
const ORDERS: [&str; 4] = ["<", "<=", ">", ">="];
const LOOPS: [&str; 5] = ["all", "exists", "exists_one", "filter", "map"];

/// A rule in which the parts with a known outcome have been replaced.
pub(super) struct Simplified {
    /// It is `None` if there is nothing to replace.
    pub(super) term: Option<Term>,
    /// What is wrong with those parts. Each text continues a sentence that begins with the rule.
    pub(super) doubts: Vec<String>,
    /// Texts of the same form about parts that work, and so never explain a rejection.
    pub(super) pitfalls: BTreeSet<String>,
    /// Texts of the same form about parts that work, but give wrong results.
    pub(super) mistakes: BTreeSet<String>,
}

/// Returns `None` if the rule is not understood.
pub(super) fn simplify(space: &Space, rule: &Rule) -> Option<Simplified> {
    let source = rule.expression();
    let mut inference = Inference {
        space,
        source,
        tokens: tokens(source)?,
        position: 0,
        variables: Vec::new(),
        replacements: Vec::new(),
        doubts: Vec::new(),
        pitfalls: BTreeSet::new(),
        mistakes: BTreeSet::new(),
    };
    inference.expression()?;
    if inference.position < inference.tokens.len() {
        return None;
    }

    let mut text = source.to_owned();
    for (range, constant) in inference.replacements.into_iter().rev() {
        text.replace_range(range, constant);
    }
    let term = if text == source {
        None
    } else {
        let mut set = RuleSet::large(Revision::NEWEST);
        set.add(rule.message(), &text).ok()?;
        outline(&set, &space.prefix).pop()
    };
    Some(Simplified {
        term,
        doubts: inference.doubts,
        pitfalls: inference.pitfalls,
        mistakes: inference.mistakes,
    })
}

/// What is known about the value of an expression.
#[derive(Clone, Copy)]
enum Operand<'a> {
    Key,
    String(&'a str),
    Field(&'a Field),
    Of(Type<'a>),
}

impl<'a> Operand<'a> {
    fn type_of(self) -> Type<'a> {
        match self {
            Self::Key | Self::String(_) => Type::Text,
            Self::Field(field) => Type::of(field),
            Self::Of(found) => found,
        }
    }

    fn field(self, name: &str) -> Self {
        let field = self.type_of().field(name);
        field.map_or(Self::Of(Type::Unknown), Self::Field)
    }
}

/// Reads a rule by recursive descent. The compiler has already limited its depth.
struct Inference<'a> {
    space: &'a Space,
    source: &'a str,
    tokens: Vec<Range<usize>>,
    position: usize,
    variables: Vec<(&'a str, Type<'a>)>,
    /// Parts of the source that do not overlap, in ascending order.
    replacements: Vec<(Range<usize>, &'static str)>,
    doubts: Vec<String>,
    pitfalls: BTreeSet<String>,
    mistakes: BTreeSet<String>,
}

impl<'a> Inference<'a> {
    fn peek(&self) -> &'a str {
        let token = self.tokens.get(self.position);
        token.map_or("", |token| &self.source[token.clone()])
    }

    fn take(&mut self) -> Option<&'a str> {
        let token = self.peek();
        self.position += 1;
        (!token.is_empty()).then_some(token)
    }

    fn skip(&mut self, token: &str) -> bool {
        let is_next = self.peek() == token;
        self.position += usize::from(is_next);
        is_next
    }

    fn require(&mut self, token: &str) -> Option<()> {
        self.skip(token).then_some(())
    }

    fn expression(&mut self) -> Option<Operand<'a>> {
        let condition = self.binary(0)?;
        if !self.skip("?") {
            return Some(condition);
        }

        let then = self.expression()?.type_of();
        self.require(":")?;
        let is_same = self.expression()?.type_of() == then;
        Some(Operand::Of(if is_same { then } else { Type::Unknown }))
    }

    fn binary(&mut self, level: usize) -> Option<Operand<'a>> {
        let Some(operators) = LEVELS.get(level) else {
            return self.unary();
        };

        let start = self.position;
        let mut left = self.binary(level + 1)?;
        while operators.contains(&self.peek()) {
            let operator = self.take()?;
            let right = self.binary(level + 1)?;
            left = self.apply(start, operator, &[left, right]);
        }
        Some(left)
    }

    fn unary(&mut self) -> Option<Operand<'a>> {
        let start = self.position;
        if matches!(self.peek(), "!" | "-") {
            let operator = self.take()?;
            let operand = self.unary()?;
            return Some(self.apply(start, operator, &[operand]));
        }

        let mut value = self.primary()?;
        loop {
            if self.skip(".") {
                value = self.member(start, value)?;
            } else if self.skip("[") {
                let index = self.expression()?;
                self.require("]")?;
                value = match index {
                    Operand::String(name) => value.field(name),
                    Operand::Key | Operand::Field(_) | Operand::Of(_) => {
                        self.apply(start, "[]", &[value, index])
                    }
                };
            } else {
                return Some(value);
            }
        }
    }

    /// Reads the field or the call of a method that follows a dot.
    fn member(&mut self, start: usize, receiver: Operand<'a>) -> Option<Operand<'a>> {
        let name = self.take()?;
        if !self.skip("(") {
            return Some(receiver.field(name));
        }

        let mut operands = vec![receiver];
        if LOOPS.contains(&name) {
            let variable = self.take()?;
            self.require(",")?;
            self.variables
                .push((variable, receiver.type_of().element()));
            self.items(")")?;
            self.variables.pop();
        } else {
            operands.extend(self.items(")")?);
        }
        Some(self.apply(start, name, &operands))
    }

    fn primary(&mut self) -> Option<Operand<'a>> {
        let start = self.position;
        Some(match self.take()? {
            "(" => self.items(")")?.pop()?,
            "[" => self.items("]").map(|_| Operand::Of(Type::List(&[])))?,
            "{" => self.items("}").map(|_| Operand::Of(Type::Map(&[])))?,
            token if is_string(token) => {
                plain_string(token).map_or(Operand::Of(Type::Text), Operand::String)
            }
            token if is_number(token) => Operand::Of(Type::Number),
            token if !token.starts_with(is_word) => return None,
            function if self.peek() == "(" => {
                self.require("(")?;
                let operands = self.items(")")?;
                self.apply(start, function, &operands)
            }
            name => self.named(name),
        })
    }

    /// Reads the arguments of a call, or the contents of a list or map.
    fn items(&mut self, end: &str) -> Option<Vec<Operand<'a>>> {
        let mut items = Vec::new();
        while !self.skip(end) {
            items.push(self.expression()?);
            if !self.skip(",") && !self.skip(":") && self.peek() != end {
                return None;
            }
        }
        Some(items)
    }

    fn named(&self, name: &str) -> Operand<'a> {
        let mut variables = self.variables.iter().rev();
        if let Some((_, found)) = variables.find(|(variable, _)| *variable == name) {
            return Operand::Of(*found);
        }

        let has_fields = self.space.is_enforced() && !self.space.fields.is_empty();
        Operand::Of(match name {
            "key" => return Operand::Key,
            "old" | "new" if has_fields => Type::Map(&self.space.fields),
            "now" | "height" => Type::Number,
            "true" | "false" => Type::Bool,
            "signers" | "changes" => Type::List(&[]),
            _ => Type::Unknown,
        })
    }

    /// Returns the result of the operation that has just been read from the token `start` on.
    fn apply(&mut self, start: usize, operation: &str, operands: &[Operand<'a>]) -> Operand<'a> {
        if let Some(holds) = self.known_truth(operation, operands) {
            self.replace(start, if holds { "(true)" } else { "(false)" });
            return Operand::Of(Type::Bool);
        }

        let types = Vec::from_iter(operands.iter().map(|operand| operand.type_of()));
        if let Some(result) = operations::result(operation, &types) {
            self.note_pitfalls(start, operation, operands);
            return Operand::Of(result);
        }

        self.replace(start, FAILURE);
        self.doubts.push(failure(operation, &types));
        Operand::Of(Type::Unknown)
    }

    /// Notes an operation on a field that succeeds, but can have a surprising result.
    fn note_pitfalls(&mut self, start: usize, operation: &str, operands: &[Operand<'a>]) {
        for operand in operands {
            let Operand::Field(field) = operand else {
                continue;
            };
            let name = &field.name;

            if field.kind == Kind::Time && ORDERS.contains(&operation) {
                self.mistakes.insert(format!(
                    "orders the time '{name}' as text, which ignores its offset from UTC. Put \
                     timestamp(...) around both sides"
                ));
            }
            if operation == "has" && field.is_optional && self.is_only_test(start, name) {
                self.pitfalls.insert(format!(
                    "uses has(...) on the optional field '{name}', which is also true for null. To \
                     require a value, also test that the field is not null"
                ));
            }
        }
    }

    /// Returns whether the test at the token `start` is not negated, and nothing else in the rule
    /// uses the field `name`. Another use usually fails for `null`, or handles it.
    fn is_only_test(&self, start: usize, name: &str) -> bool {
        let texts = Vec::from_iter(self.tokens.iter().map(|token| &self.source[token.clone()]));
        let is_negated = texts[..start].ends_with(&["!"]);
        let use_count = texts.iter().filter(|text| **text == name).count();
        !is_negated && use_count == 1
    }

    /// Returns the result of a test that the prefix or the types of its operands decide.
    fn known_truth(&mut self, operation: &str, operands: &[Operand<'a>]) -> Option<bool> {
        let prefix = &self.space.prefix[..];
        let other_key = match (operation, operands) {
            ("startsWith", [Operand::Key, Operand::String(text)]) => {
                if prefix.starts_with(text.as_bytes()) {
                    return Some(true);
                }
                text
            }
            ("==" | "!=", [Operand::Key, Operand::String(text)])
            | ("==" | "!=", [Operand::String(text), Operand::Key]) => text,
            ("==" | "!=", [a, b]) if are_unequal_times(a.type_of(), b.type_of()) => {
                self.doubts.push(format!(
                    "compares {} with {}, which it never equals",
                    a.type_of().name(),
                    b.type_of().name()
                ));
                return Some(operation == "!=");
            }
            _ => return None,
        };
        if other_key.as_bytes().starts_with(prefix) {
            return None;
        }

        self.doubts.push(format!(
            "compares the key with \"{other_key}\", but every key of the space begins with \"{}\"",
            String::from_utf8_lossy(prefix)
        ));
        Some(operation == "!=")
    }

    fn replace(&mut self, start: usize, constant: &'static str) {
        let range = self.tokens[start].start..self.tokens[self.position - 1].end;
        self.replacements
            .retain(|(part, _)| part.end <= range.start);
        self.replacements.push((range, constant));
    }
}

/// Other values of different types can both be `null`, so they are left to the analysis of shapes.
fn are_unequal_times(a: Type<'_>, b: Type<'_>) -> bool {
    let is_time = |found| matches!(found, Type::Timestamp | Type::Duration);
    a != b && a != Type::Unknown && b != Type::Unknown && (is_time(a) || is_time(b))
}

fn failure(operation: &str, types: &[Type<'_>]) -> String {
    if ORDERS.contains(&operation) {
        let is_chain = matches!(types, [Type::Bool, _]);
        let doubt = if is_chain { CHAINED_ORDER } else { MIXED_ORDER };
        return doubt.into();
    }

    let names = Vec::from_iter(types.iter().map(|found| found.name())).join(" and ");
    let advice = match (operation, types) {
        ("+", [Type::Text, Type::Number] | [Type::Number, Type::Text]) => {
            ". To join them, put string(...) around the number"
        }
        _ => "",
    };
    format!("applies '{operation}' to {names}, which fails{advice}")
}
