//! The compiled form of an expression, in which all names have been resolved.

use crate::value::{Span, Value};

#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// A scalar. A string refers to the literals of its rule set.
    Literal(Value),
    /// A number that is written with a point or an exponent, even if it is whole.
    Fraction(Value),
    Input(Input),
    /// The variable of an enclosing loop, counted from the outermost one, and its name.
    Variable(usize, Box<str>),
    List(Vec<Node>),
    /// Keys and values in turn.
    Map(Vec<Node>),
    Field(Box<Node>, Span),
    Has(Box<Node>, Span),
    /// A text, and a pattern that is known to compile.
    Matches(Box<Node>, Span),
    /// A text, a start and optionally an end.
    Substring(Vec<Node>),
    /// A dividend, a divisor, and the number of decimal places.
    Round(Box<[Node; 3]>),
    Unary(Unary, Box<Node>),
    Binary(Binary, Box<[Node; 2]>),
    /// A chain of `&&` or of `||`.
    Chain(Logic, Vec<Node>),
    /// A collection, and the expression for each of its elements.
    Loop(Macro, Box<[Node; 2]>),
    Conditional(Box<[Node; 3]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Input {
    Key,
    Old,
    New,
    Now,
    Height,
    Signers,
    Changes,
    Written,
}

impl Input {
    pub(crate) const ALL: [Self; 8] = [
        Self::Key,
        Self::Old,
        Self::New,
        Self::Now,
        Self::Height,
        Self::Signers,
        Self::Changes,
        Self::Written,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Old => "old",
            Self::New => "new",
            Self::Now => "now",
            Self::Height => "height",
            Self::Signers => "signers",
            Self::Changes => "changes",
            Self::Written => "written",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Macro {
    All,
    Exists,
    ExistsOne,
    Filter,
    Map,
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
    Company,
    Get,
    After,
    Written,
    Timestamp,
    Duration,
    Year,
    Month,
    Date,
    Weekday,
    Hours,
    Sum,
    Distinct,
    /// The root of a rule about erasure. Its value is that of its operand.
    OnForget,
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
    Split,
    Date,
    AddDays,
}

impl Node {
    pub(crate) fn children(&self) -> &[Self] {
        match self {
            Self::Literal(_) | Self::Fraction(_) | Self::Input(_) | Self::Variable(..) => &[],
            Self::List(nodes)
            | Self::Map(nodes)
            | Self::Chain(_, nodes)
            | Self::Substring(nodes) => nodes,
            Self::Field(node, _)
            | Self::Has(node, _)
            | Self::Matches(node, _)
            | Self::Unary(_, node) => std::slice::from_ref(node),
            Self::Binary(_, nodes) | Self::Loop(_, nodes) => &nodes[..],
            Self::Conditional(nodes) | Self::Round(nodes) => &nodes[..],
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

    /// Returns whether the expression does more with one of `inputs` than compare it with `null`.
    pub(crate) fn uses_contents(&self, inputs: &[Input]) -> bool {
        if let Self::Input(input) = self {
            return inputs.contains(input);
        }

        let is_only_tested = |child: &Self| self.is_null_test() && matches!(child, Self::Input(_));
        self.children()
            .iter()
            .any(|child| !is_only_tested(child) && child.uses_contents(inputs))
    }

    /// Returns whether the expression has `/` or `%`.
    pub(crate) fn divides(&self) -> bool {
        matches!(self, Self::Binary(Binary::Divide | Binary::Remainder, _))
            || self.children().iter().any(Self::divides)
    }

    /// Returns whether the expression calls `function`.
    pub(crate) fn calls(&self, function: Unary) -> bool {
        matches!(self, Self::Unary(called, _) if *called == function)
            || self.children().iter().any(|child| child.calls(function))
    }

    /// Returns whether the expression mentions one of `inputs`.
    pub(crate) fn mentions(&self, inputs: &[Input]) -> bool {
        matches!(self, Self::Input(input) if inputs.contains(input))
            || self.children().iter().any(|child| child.mentions(inputs))
    }

    /// Returns whether the expression does more with a field that has one of these `names` than
    /// compare it with `null`.
    pub(crate) fn uses_field(&self, names: &[&str], literals: &str) -> bool {
        if let Self::Field(_, name) = self
            && names.contains(&&literals[name.range()])
        {
            return true;
        }

        let mut operands = self.children().iter().flat_map(|child| {
            let is_only_tested = self.is_null_test() && matches!(child, Self::Field(..));
            if is_only_tested {
                child.children()
            } else {
                std::slice::from_ref(child)
            }
        });
        operands.any(|child| child.uses_field(names, literals))
    }
}
