//! The compiled form of an expression, in which all names have been resolved.

use crate::value::{Span, Value};

#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// A scalar. A string refers to the literals of its rule set.
    Literal(Value),
    Input(Input),
    /// The variable of an enclosing `all` or `exists`, counted from the outermost one.
    Variable(usize),
    List(Vec<Node>),
    /// Keys and values in turn.
    Map(Vec<Node>),
    Field(Box<Node>, Span),
    Has(Box<Node>, Span),
    Unary(Unary, Box<Node>),
    Binary(Binary, Box<[Node; 2]>),
    /// A chain of `&&` or of `||`.
    Chain(Logic, Vec<Node>),
    /// `all` or `exists`, with the collection and the condition.
    Loop(Logic, Box<[Node; 2]>),
    Conditional(Box<[Node; 3]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    Key,
    Old,
    New,
    Now,
    Height,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Logic {
    And,
    Or,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unary {
    Not,
    Negate,
    Size,
    Int,
    String,
    Dyn,
    Signed,
    Get,
    After,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binary {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Index,
    StartsWith,
    EndsWith,
    Contains,
    Decimal,
}

impl Node {
    pub(crate) fn children(&self) -> &[Self] {
        match self {
            Self::Literal(_) | Self::Input(_) | Self::Variable(_) => &[],
            Self::List(nodes) | Self::Map(nodes) | Self::Chain(_, nodes) => nodes,
            Self::Field(node, _) | Self::Has(node, _) | Self::Unary(_, node) => {
                std::slice::from_ref(node)
            }
            Self::Binary(_, nodes) | Self::Loop(_, nodes) => &nodes[..],
            Self::Conditional(nodes) => &nodes[..],
        }
    }

    /// Returns the number of nodes on the longest path down from this one.
    pub(crate) fn height(&self) -> usize {
        1 + self.children().iter().map(Self::height).max().unwrap_or(0)
    }

    /// Returns whether the node is `==` or `!=` with the literal `null` on one side. That is the
    /// only use of a hidden value that does not fail.
    pub(crate) fn is_null_test(&self) -> bool {
        let is_null = |node: &Self| matches!(node, Self::Literal(Value::Null));
        matches!(self, Self::Binary(Binary::Equal | Binary::NotEqual, _))
            && self.children().iter().any(is_null)
    }

    /// Returns whether the expression does more with `old` or `new` than compare it with `null`.
    pub(crate) fn uses_contents(&self) -> bool {
        let is_only_tested = |child: &Self| self.is_null_test() && matches!(child, Self::Input(_));
        matches!(self, Self::Input(Input::Old | Input::New))
            || (self.children().iter()).any(|child| !is_only_tested(child) && child.uses_contents())
    }

    /// Returns whether the expression mentions `old` or `new`.
    pub(crate) fn uses_values(&self) -> bool {
        matches!(self, Self::Input(Input::Old | Input::New))
            || self.children().iter().any(Self::uses_values)
    }
}
