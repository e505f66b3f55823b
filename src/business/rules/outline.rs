//! Describes rules in a simplified form, for tools that find out what a rule can evaluate to.
//!
//! An outline keeps the logic of a rule and the paths to the values that it reads. Parts that are
//! the same for every write are replaced by their results, and other calculations are opaque.

use crate::evaluate::Evaluator;
use crate::example::Example;
use crate::reads::Analysis;
use crate::set::RuleSet;
use crate::tree::{Binary, Input, Logic, Node, Unary};
use crate::value::{Scratch, Value};

/// An expression in the outline of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Term {
    /// The constant `null`.
    Null,
    /// A constant truth value.
    Bool(bool),
    /// A constant string.
    Text(String),
    /// A constant number, or the input `now` or `height`.
    Number,
    /// An expression that fails for every write.
    Failure,
    /// The input `old`.
    Old,
    /// The input `new`.
    New,
    /// The input `changes`.
    Changes,
    /// The variable of an enclosing loop, counted from the outermost one.
    Variable(usize),
    /// A list literal.
    List(Vec<Term>),
    /// `a.field` or `a["field"]`.
    Field(Box<Term>, String),
    /// `has(a.field)`.
    Has(Box<Term>, String),
    /// `!a`.
    Not(Box<Term>),
    /// `a == b`. The outline of `a != b` is its negation.
    Equal(Box<[Term; 2]>),
    /// `a < b`, or another comparison of order.
    Order(Box<[Term; 2]>),
    /// `a in b`.
    In(Box<[Term; 2]>),
    /// A chain of `&&`.
    And(Vec<Term>),
    /// A chain of `||`.
    Or(Vec<Term>),
    /// `condition ? a : b`.
    Conditional(Box<[Term; 3]>),
    /// A collection, and the expression that a macro such as `all` evaluates for each element.
    Loop(Box<[Term; 2]>),
    /// `signed(name)`.
    Signed(Box<Term>),
    /// `get(key)` or `after(key)`.
    Lookup {
        /// The key.
        key: Box<Term>,
        /// The key always begins with one of these.
        prefixes: Vec<Vec<u8>>,
    },
    /// Any other expression, with its operands. It fails if one of them fails.
    Other(Vec<Term>),
}

impl Term {
    /// Returns the expressions directly within this one.
    pub fn operands(&self) -> &[Self] {
        match self {
            Self::Field(operand, _)
            | Self::Has(operand, _)
            | Self::Not(operand)
            | Self::Signed(operand)
            | Self::Lookup { key: operand, .. } => std::slice::from_ref(operand),
            Self::Equal(pair) | Self::Order(pair) | Self::In(pair) | Self::Loop(pair) => &pair[..],
            Self::Conditional(parts) => &parts[..],
            Self::List(all) | Self::And(all) | Self::Or(all) | Self::Other(all) => all,
            Self::Null
            | Self::Bool(_)
            | Self::Text(_)
            | Self::Number
            | Self::Failure
            | Self::Old
            | Self::New
            | Self::Changes
            | Self::Variable(_) => &[],
        }
    }
}

/// Returns the outline of each rule of `set`, which belongs to the space with the prefix `space`.
/// The outline of `onForget(condition)` is that of its condition.
pub fn outline(set: &RuleSet, space: &[u8]) -> Vec<Term> {
    // All the constants share the budget of one write, which bounds the work for a hostile set.
    let mut context = Example::default();
    let mut steps = context.steps();
    let Scratch(heap) = &mut Scratch::default();
    let mut outliner = Outliner {
        evaluator: Evaluator::new(
            &set.literals,
            set.revision(),
            &mut context,
            &mut steps,
            heap,
        ),
        analysis: Analysis {
            rule: 0,
            literals: &set.literals,
            space,
        },
    };

    let rules = set.rules().iter();
    rules.map(|rule| outliner.term(&rule.root)).collect()
}

struct Outliner<'a> {
    evaluator: Evaluator<'a>,
    analysis: Analysis<'a>,
}

impl<'a> Outliner<'a> {
    fn term(&mut self, node: &'a Node) -> Term {
        if let Some(constant) = self.constant(node) {
            return constant;
        }

        let literals = self.analysis.literals;
        match node {
            Node::Input(Input::Old) => Term::Old,
            Node::Input(Input::New) => Term::New,
            Node::Input(Input::Changes) => Term::Changes,
            Node::Input(Input::Now | Input::Height) => Term::Number,
            Node::Variable(index, _) => Term::Variable(*index),
            Node::List(items) => Term::List(self.terms(items)),
            Node::Field(map, name) => Term::Field(self.boxed(map), literals[name.range()].into()),
            Node::Has(map, name) => Term::Has(self.boxed(map), literals[name.range()].into()),
            Node::Unary(Unary::OnForget | Unary::Dyn, operand) => self.term(operand),
            Node::Unary(Unary::Not, operand) => Term::Not(self.boxed(operand)),
            Node::Unary(Unary::Signed, name) => Term::Signed(self.boxed(name)),
            Node::Unary(Unary::Get | Unary::After, key) => self.lookup(key),
            // It asks for the key, but uses nothing of the value except that there is one.
            Node::Unary(Unary::Written, key) => {
                let is_absent = Term::Equal(Box::new([self.lookup(key), Term::Null]));
                Term::Other(vec![is_absent])
            }
            Node::Binary(function, operands) => binary(*function, *self.array(operands)),
            Node::Chain(Logic::And, operands) => Term::And(self.terms(operands)),
            Node::Chain(Logic::Or, operands) => Term::Or(self.terms(operands)),
            Node::Conditional(parts) => Term::Conditional(self.array(parts)),
            Node::Loop(_, parts) => Term::Loop(self.array(parts)),
            Node::Literal(_)
            | Node::Fraction(_)
            | Node::Input(_)
            | Node::Map(_)
            | Node::Matches(..)
            | Node::Substring(_)
            | Node::Round(_)
            | Node::Unary(..) => Term::Other(self.terms(node.children())),
        }
    }

    fn lookup(&mut self, key: &'a Node) -> Term {
        let mut reads = Vec::new();
        self.analysis.collect_key(key, true, &mut reads);
        Term::Lookup {
            key: self.boxed(key),
            prefixes: reads.into_iter().map(|read| read.prefix).collect(),
        }
    }

    fn boxed(&mut self, node: &'a Node) -> Box<Term> {
        Box::new(self.term(node))
    }

    fn terms(&mut self, nodes: &'a [Node]) -> Vec<Term> {
        nodes.iter().map(|node| self.term(node)).collect()
    }

    fn array<const N: usize>(&mut self, nodes: &'a [Node; N]) -> Box<[Term; N]> {
        Box::new(nodes.each_ref().map(|node| self.term(node)))
    }

    /// Returns the result of `node`, if it is the same scalar or a failure for every write.
    fn constant(&mut self, node: &'a Node) -> Option<Term> {
        if !is_constant(node) {
            return None;
        }

        match self.evaluator.evaluate(node) {
            Ok(Value::Null) => Some(Term::Null),
            Ok(Value::Bool(holds)) => Some(Term::Bool(holds)),
            Ok(Value::String(text)) => Some(Term::Text(self.evaluator.heap.str(text).into())),
            Ok(Value::Int(_) | Value::Number(_)) => Some(Term::Number),
            Err(failure) if !failure.is_fatal() => Some(Term::Failure),
            Ok(_) | Err(_) => None,
        }
    }
}

fn is_constant(node: &Node) -> bool {
    let varies = matches!(
        node,
        Node::Input(_)
            | Node::Variable(..)
            | Node::Unary(
                Unary::Signed | Unary::Company | Unary::Get | Unary::After | Unary::Written,
                _
            )
    );
    !varies && node.children().iter().all(is_constant)
}

fn binary(function: Binary, operands: [Term; 2]) -> Term {
    match (function, operands) {
        (Binary::Equal, operands) => Term::Equal(operands.into()),
        (Binary::NotEqual, operands) => Term::Not(Term::Equal(operands.into()).into()),
        (Binary::In, operands) => Term::In(operands.into()),
        (Binary::Index, [map, Term::Text(name)]) => Term::Field(map.into(), name),
        (
            Binary::Less | Binary::LessOrEqual | Binary::Greater | Binary::GreaterOrEqual,
            operands,
        ) => Term::Order(operands.into()),
        (_, operands) => Term::Other(operands.into()),
    }
}
