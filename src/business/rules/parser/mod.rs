//! Compiles an expression by recursive descent, following the grammar of the CEL language
//! definition. It also resolves `names`, so a misspelt name is found before the rule is stored.

use crate::lexer::{INTEGER_TOO_LARGE, Token, tokens};
use crate::number;
use crate::revision::Revision;
use crate::source::Problem;
use crate::source::SourceErrorKind::{Limit, Syntax, Unsupported};
use crate::tree::{Binary, Logic, Node, Unary};
use crate::value::{Span, Value};

mod names;

/// The most expressions that can be nested in brackets, arguments and conditionals. It bounds the
/// recursion of the parser.
const NESTING_MAX: usize = 32;
/// The greatest height of a compiled expression. It bounds the recursion of everything else.
const HEIGHT_MAX: usize = 64;
const TOO_DEEP: &str = "this expression is nested too deeply: split it into several rules";

/// The binary operators, from the lowest precedence to the highest.
const OPERATORS: [&[(&str, Binary)]; 3] = [
    &[
        ("==", Binary::Equal),
        ("!=", Binary::NotEqual),
        ("<", Binary::Less),
        ("<=", Binary::LessOrEqual),
        (">", Binary::Greater),
        (">=", Binary::GreaterOrEqual),
        ("in", Binary::In),
    ],
    &[("+", Binary::Add), ("-", Binary::Subtract)],
    &[
        ("*", Binary::Multiply),
        ("/", Binary::Divide),
        ("%", Binary::Remainder),
    ],
];

type Parsed = Result<Node, Problem>;

/// Compiles `source`, and appends its strings and field names to `literals`.
pub(crate) fn parse(source: &str, revision: Revision, literals: &mut String) -> Parsed {
    let mut tokens = tokens(source, revision)?;
    tokens.reverse();
    let mut parser = Parser {
        tokens,
        literals,
        variables: Vec::new(),
        nesting: 0,
        is_second: revision >= Revision::Second,
        is_third: revision >= Revision::Third,
        is_fourth: revision >= Revision::Fourth,
        is_for_forget: false,
        is_rounded: false,
    };

    let node = parser.rule()?;
    if parser.peek() != &Token::End {
        return Err(parser.unexpected("an operator such as && or ||"));
    }
    Ok(node)
}

struct Parser<'a> {
    /// The remaining tokens in reverse order. [`Token::End`] is never removed.
    tokens: Vec<(usize, Token<'a>)>,
    literals: &'a mut String,
    variables: Vec<&'a str>,
    nesting: usize,
    /// Whether the additions of the second revision are allowed.
    is_second: bool,
    is_third: bool,
    is_fourth: bool,
    is_for_forget: bool,
    /// Whether this is the first argument of `round`, in which a division is exact.
    is_rounded: bool,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> &Token<'a> {
        self.tokens.last().map_or(&Token::End, |(_, token)| token)
    }

    fn offset(&self) -> usize {
        self.tokens.last().map_or(0, |(offset, _)| *offset)
    }

    fn eat(&mut self, symbol: &str) -> bool {
        self.tokens
            .pop_if(|(_, token)| matches!(token, Token::Symbol(found) if *found == symbol))
            .is_some()
    }

    fn expect(&mut self, symbol: &str) -> Result<(), Problem> {
        if !self.eat(symbol) {
            return Err(self.unexpected(&format!("'{symbol}'")));
        }
        Ok(())
    }

    fn name(&mut self, wanted: &str) -> Result<&'a str, Problem> {
        let &Token::Name(name) = self.peek() else {
            return Err(self.unexpected(wanted));
        };
        self.tokens.pop();
        Ok(name)
    }

    fn unexpected(&self, wanted: &str) -> Problem {
        let found = match self.peek() {
            Token::Symbol(text) | Token::Name(text) => format!("'{text}'"),
            Token::Magnitude(_) | Token::Fraction(_) => "a number".to_owned(),
            Token::String(_) => "a string".to_owned(),
            Token::End => "the end of the rule".to_owned(),
        };
        Syntax.at(
            self.offset(),
            format!("expected {wanted}, but found {found}"),
        )
    }

    fn literal(&mut self, text: &str) -> Span {
        self.literals.push_str(text);
        Span::new(self.literals.len() - text.len(), text.len())
    }

    /// Checks the height of a node. The loops that build a tree without recursion must call this.
    fn bounded(&self, node: Node) -> Parsed {
        if node.height() > HEIGHT_MAX {
            return Err(Limit.at(self.offset(), TOO_DEEP));
        }
        Ok(node)
    }

    fn expression(&mut self) -> Parsed {
        if self.nesting == NESTING_MAX {
            return Err(Limit.at(self.offset(), TOO_DEEP));
        }

        self.nesting += 1;
        let mut node = self.chain(Logic::Or)?;
        if self.eat("?") {
            let then = self.chain(Logic::Or)?;
            self.expect(":")?;
            node = Node::Conditional(Box::new([node, then, self.expression()?]));
        }

        self.nesting -= 1;
        self.bounded(node)
    }

    fn chain(&mut self, logic: Logic) -> Parsed {
        let (symbol, operand): (_, fn(&mut Self) -> Parsed) = match logic {
            Logic::Or => ("||", |parser| parser.chain(Logic::And)),
            Logic::And => ("&&", |parser| parser.binary(0)),
        };

        let first = operand(self)?;
        if self.peek() != &Token::Symbol(symbol) {
            return Ok(first);
        }

        let mut operands = vec![first];
        while self.eat(symbol) {
            operands.push(operand(self)?);
        }
        Ok(Node::Chain(logic, operands))
    }

    fn binary(&mut self, level: usize) -> Parsed {
        let Some(operators) = OPERATORS.get(level) else {
            return self.unary();
        };

        let mut node = self.binary(level + 1)?;
        while let Some((_, operator)) = operators.iter().find(|(symbol, _)| self.eat(symbol)) {
            let offset = self.offset();
            let operands = Box::new([node, self.binary(level + 1)?]);

            // `7.0 / 2.0` would be 3, because whole numbers are integers.
            let divides = matches!(operator, Binary::Divide | Binary::Remainder);
            if divides && !self.is_rounded && operands.iter().any(is_fraction) {
                let message = "only integers can be divided: multiply instead, as in x * 0.5";
                return Err(Unsupported.at(offset, message));
            }
            node = self.bounded(Node::Binary(*operator, operands))?;
        }
        Ok(node)
    }

    fn unary(&mut self) -> Parsed {
        let operator = if self.eat("!") {
            Unary::Not
        } else if self.eat("-") {
            Unary::Negate
        } else {
            let node = self.primary()?;
            return self.suffixes(node);
        };

        // Implementations of CEL disagree on `!!1`, because some drop pairs of operators.
        if matches!(self.peek(), Token::Symbol("!" | "-")) {
            let message = "put parentheses between two prefix operators, as in !(!x)";
            return Err(Unsupported.at(self.offset(), message));
        }

        // The sign belongs to the literal, because the lowest integer has no positive counterpart.
        if operator == Unary::Negate
            && let &Token::Magnitude(magnitude) = self.peek()
        {
            let node = self.integer(-i128::from(magnitude))?;
            return self.suffixes(node);
        }

        let operand = self.primary()?;
        let operand = self.suffixes(operand)?;
        Ok(Node::Unary(operator, Box::new(operand)))
    }

    fn integer(&mut self, value: i128) -> Parsed {
        let value = i64::try_from(value).map_err(|_| Limit.at(self.offset(), INTEGER_TOO_LARGE))?;
        self.tokens.pop();
        Ok(Node::Literal(Value::Int(value)))
    }

    fn suffixes(&mut self, mut node: Node) -> Parsed {
        loop {
            if self.eat("[") {
                node = Node::Binary(Binary::Index, Box::new([node, self.expression()?]));
                self.expect("]")?;
            } else if self.eat(".") {
                let offset = self.offset();
                let name = self.name("the name of a field")?;
                node = if self.eat("(") {
                    self.method(node, name, offset)?
                } else {
                    Node::Field(Box::new(node), self.literal(name))
                };
            } else {
                return Ok(node);
            }
            node = self.bounded(node)?;
        }
    }

    fn primary(&mut self) -> Parsed {
        let offset = self.offset();
        let value = match self.peek().clone() {
            Token::Magnitude(magnitude) => return self.integer(magnitude.into()),
            Token::Fraction(text) => {
                self.tokens.pop();
                let span = self.literal(text);
                return Ok(Node::Fraction(number::value_of(text.as_bytes(), span)));
            }
            Token::String(text) => Value::String(self.literal(&text)),
            Token::Symbol("null") => Value::Null,
            Token::Symbol("true") => Value::Bool(true),
            Token::Symbol("false") => Value::Bool(false),
            Token::Symbol(".") => {
                return Err(Unsupported.at(offset, "a name cannot begin with '.'"));
            }
            Token::Symbol(_) | Token::Name(_) | Token::End => return self.compound(),
        };

        self.tokens.pop();
        Ok(Node::Literal(value))
    }

    fn compound(&mut self) -> Parsed {
        let offset = self.offset();
        if self.eat("(") {
            let node = self.expression()?;
            self.expect(")")?;
            Ok(node)
        } else if self.eat("[") {
            self.items("]", None).map(Node::List)
        } else if self.eat("{") {
            self.items("}", Some(":")).map(Node::Map)
        } else {
            let name = self.name("a value")?;
            if self.eat("(") {
                self.function(name, offset)
            } else {
                self.variable(name, offset)
            }
        }
    }

    /// Parses the rest of a list, or of a map if `between` separates its keys from its values.
    fn items(&mut self, closing: &str, between: Option<&str>) -> Result<Vec<Node>, Problem> {
        let mut items = Vec::new();
        while !self.eat(closing) {
            items.push(self.expression()?);
            if let Some(symbol) = between {
                self.expect(symbol)?;
                items.push(self.expression()?);
            }
            if !self.eat(",") {
                self.expect(closing)?;
                break;
            }
        }
        Ok(items)
    }

    fn last_argument(&mut self) -> Parsed {
        let node = self.expression()?;
        self.end_arguments()?;
        Ok(node)
    }

    /// Reads the end of a call. Some functions have more arguments in other dialects of CEL.
    fn end_arguments(&mut self) -> Result<(), Problem> {
        if self.peek() == &Token::Symbol(",") {
            let message = "too many arguments: in rules, this function takes no further one";
            return Err(Unsupported.at(self.offset(), message));
        }
        self.expect(")")
    }
}

fn is_fraction(node: &Node) -> bool {
    matches!(node, Node::Fraction(_))
        || matches!(node, Node::Unary(Unary::Negate, operand) if is_fraction(operand))
}
