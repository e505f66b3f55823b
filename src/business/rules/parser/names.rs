//! Resolves the variables, functions and methods that each revision has.

use super::{Parsed, Parser};
use crate::lexer::Token;
use crate::pattern::Pattern;
use crate::source::Problem;
use crate::source::SourceErrorKind::{Syntax, UnknownName, Unsupported};
use crate::time::{Timestamp, read_duration};
use crate::tree::{Binary, Input, Macro, Node, Unary};
use crate::value::Value;
use crate::zone::Zone;

/// The words that CEL does not allow as the name of a variable.
const RESERVED: [&str; 17] = [
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// The methods of the second revision that have no arguments.
const PLAIN_METHODS: [(&str, Unary); 7] = [
    ("sum", Unary::Sum),
    ("distinct", Unary::Distinct),
    ("getFullYear", Unary::Year),
    ("getMonth", Unary::Month),
    ("getDate", Unary::Date),
    ("getDayOfWeek", Unary::Weekday),
    ("getHours", Unary::Hours),
];

const WHOLE_RULE: &str = "onForget(...) must be the whole rule";

impl Parser<'_> {
    /// Parses a whole rule, which is either about writes or about erasure.
    pub(super) fn rule(&mut self) -> Parsed {
        if !self.is_second || self.peek() != &Token::Name("onForget") {
            return self.expression();
        }

        self.tokens.pop();
        self.expect("(")?;
        self.is_for_forget = true;
        let condition = self.last_argument()?;

        if self.peek() != &Token::End {
            return Err(Syntax.at(self.offset(), WHOLE_RULE));
        }
        Ok(Node::Unary(Unary::OnForget, Box::new(condition)))
    }

    pub(super) fn variable(&self, name: &str, offset: usize) -> Parsed {
        if let Some(index) = self
            .variables
            .iter()
            .rposition(|variable| *variable == name)
        {
            return Ok(Node::Variable(index, name.into()));
        }

        let mut known = Vec::from(Input::ALL);
        known.retain(|input| match input {
            Input::Key | Input::Now | Input::Height => true,
            Input::Old | Input::New => !self.is_for_forget,
            Input::Signers => self.is_second,
            Input::Changes => self.is_second && !self.is_for_forget,
            Input::Written => self.is_for_forget,
        });
        if let Some(input) = known.iter().find(|input| input.name() == name) {
            return Ok(Node::Input(*input));
        }

        let known = Vec::from_iter(known.into_iter().map(Input::name)).join(", ");
        let advice = format!("use one of {known}, or put quotes around a string");
        Err(UnknownName.at(offset, format!("unknown name '{name}': {advice}")))
    }

    pub(super) fn function(&mut self, name: &str, offset: usize) -> Parsed {
        let function = match name {
            "size" => Unary::Size,
            "int" => Unary::Int,
            "string" => Unary::String,
            "dyn" => Unary::Dyn,
            "signed" => Unary::Signed,
            "get" => Unary::Get,
            "after" if self.is_for_forget => {
                return Err(UnknownName.at(offset, "an erasure changes no key: use get"));
            }
            "after" => Unary::After,
            "decimal" => {
                let text = self.expression()?;
                self.expect(",")?;
                return self.second_argument(Binary::Decimal, text);
            }
            "has" => {
                let Node::Field(map, field) = self.last_argument()? else {
                    return Err(Syntax.at(offset, "has() takes a field, as in has(new.status)"));
                };
                return Ok(Node::Has(map, field));
            }
            "timestamp" if self.is_second => return self.time(Unary::Timestamp),
            "duration" if self.is_second => return self.time(Unary::Duration),
            "onForget" if self.is_second => return Err(Syntax.at(offset, WHOLE_RULE)),
            "written" if self.is_third => Unary::Written,
            "company" if self.is_fourth => Unary::Company,
            "round" if self.is_third => return self.round(),
            "date" if self.is_third => return self.date(),
            "addDays" if self.is_third => {
                let date = self.expression()?;
                self.expect(",")?;
                return self.second_argument(Binary::AddDays, date);
            }
            _ => {
                let known = if self.is_fourth {
                    "use addDays, after, company, date, decimal, duration, get, has, int, round, \
                     signed, size, string, timestamp or written"
                } else if self.is_third {
                    "use addDays, after, date, decimal, duration, get, has, int, round, signed, \
                     size, string, timestamp or written"
                } else if self.is_second {
                    "use after, decimal, duration, get, has, int, signed, size, string or timestamp"
                } else {
                    "use after, decimal, get, has, int, signed, size or string"
                };
                return Err(UnknownName.at(offset, format!("unknown function '{name}': {known}")));
            }
        };
        Ok(Node::Unary(function, Box::new(self.last_argument()?)))
    }

    pub(super) fn method(&mut self, target: Node, name: &str, offset: usize) -> Parsed {
        match name {
            "startsWith" => self.second_argument(Binary::StartsWith, target),
            "endsWith" => self.second_argument(Binary::EndsWith, target),
            "contains" => self.second_argument(Binary::Contains, target),
            "size" => {
                self.expect(")")?;
                Ok(Node::Unary(Unary::Size, Box::new(target)))
            }
            "all" => self.each(Macro::All, target),
            "exists" => self.each(Macro::Exists, target),
            _ if !self.is_second => {
                let known = "use all, contains, endsWith, exists, size or startsWith";
                Err(UnknownName.at(offset, format!("unknown method '{name}': {known}")))
            }
            "exists_one" => self.each(Macro::ExistsOne, target),
            "filter" => self.each(Macro::Filter, target),
            "map" => self.each(Macro::Map, target),
            "split" => self.second_argument(Binary::Split, target),
            "matches" => self.matches(target),
            "substring" => {
                let mut operands = vec![target, self.expression()?];
                if self.eat(",") {
                    operands.push(self.expression()?);
                }
                self.end_arguments()?;
                Ok(Node::Substring(operands))
            }
            _ => match PLAIN_METHODS.iter().find(|(known, _)| *known == name) {
                Some((_, method)) if self.eat(")") => Ok(Node::Unary(*method, Box::new(target))),
                Some(_) => Err(Unsupported.at(offset, format!("{name}() takes no argument here"))),
                None => {
                    let known = "the reference lists the methods";
                    Err(UnknownName.at(offset, format!("unknown method '{name}': {known}")))
                }
            },
        }
    }

    fn second_argument(&mut self, function: Binary, first: Node) -> Parsed {
        let operands = Box::new([first, self.last_argument()?]);
        Ok(Node::Binary(function, operands))
    }

    /// Parses the argument of `timestamp` or `duration`, and checks it if it is a literal.
    fn time(&mut self, function: Unary) -> Parsed {
        let offset = self.offset();
        let argument = self.last_argument()?;

        if let Node::Literal(Value::String(text)) = argument {
            let text = self.literals[text.range()].as_bytes();
            if function == Unary::Timestamp && Timestamp::read(text).is_none() {
                let message = "write a time such as \"2027-01-31\" or \"2027-01-31T12:00:00Z\"";
                return Err(Unsupported.at(offset, message));
            }
            if function == Unary::Duration && read_duration(text).is_none() {
                let message = "write a duration of at most 292 years, such as \"30d\" or \"1h30m\"";
                return Err(Unsupported.at(offset, message));
            }
        }

        Ok(Node::Unary(function, Box::new(argument)))
    }

    fn round(&mut self) -> Parsed {
        let offset = self.offset();
        let was_rounded = std::mem::replace(&mut self.is_rounded, true);
        let number = self.expression()?;
        self.is_rounded = was_rounded;

        let [dividend, divisor] = if let Node::Binary(Binary::Divide, operands) = number {
            *operands
        } else {
            [number, Node::Literal(Value::Int(1))]
        };

        // Any other division would drop its remainder before the result is rounded.
        if dividend.divides() || divisor.divides() {
            let message = "in round(), divide once and last, as in round(a * b / 100, 2)";
            return Err(Unsupported.at(offset, message));
        }

        self.expect(",")?;
        let places = self.last_argument()?;
        Ok(Node::Round(Box::new([dividend, divisor, places])))
    }

    fn date(&mut self) -> Parsed {
        let time = self.expression()?;
        self.expect(",")?;

        let offset = self.offset();
        let zone = self.last_argument()?;
        let is_zone = matches!(zone, Node::Literal(Value::String(text))
            if Zone::read(self.literals[text.range()].as_bytes()).is_some());
        if !is_zone {
            let message = "write a time zone such as \"UTC0\" or \"GMT0BST,M3.5.0/1,M10.5.0\"";
            return Err(Unsupported.at(offset, message));
        }
        Ok(Node::Binary(Binary::Date, Box::new([time, zone])))
    }

    fn matches(&mut self, text: Node) -> Parsed {
        let offset = self.offset();
        let Node::Literal(Value::String(pattern)) = self.last_argument()? else {
            return Err(Unsupported.at(offset, "the pattern of matches() must be a literal string"));
        };

        let invalid = |why| Unsupported.at(offset, format!("the pattern is invalid: {why}"));
        Pattern::compile(&self.literals[pattern.range()]).map_err(invalid)?;
        Ok(Node::Matches(Box::new(text), pattern))
    }

    fn each(&mut self, kind: Macro, mut collection: Node) -> Parsed {
        self.declare_variable()?;
        // In `map`, a known name before a comma is a condition. Anywhere else it cannot compile.
        if let [.., (_, Token::Symbol(",")), (offset, Token::Name(name))] = self.tokens[..]
            && (kind != Macro::Map || self.variable(name, offset).is_err())
        {
            let message = "a macro takes only one variable: for a map, write all(k, m[k] > 0)";
            return Err(Unsupported.at(offset, message));
        }

        let mut body = self.expression()?;
        // `map(x, condition, result)` filters the collection first.
        if kind == Macro::Map && self.eat(",") {
            collection = Node::Loop(Macro::Filter, Box::new([collection, body]));
            body = self.expression()?;
        }

        self.end_arguments()?;
        self.variables.pop();
        Ok(Node::Loop(kind, Box::new([collection, body])))
    }

    fn declare_variable(&mut self) -> Result<(), Problem> {
        let offset = self.offset();
        let name = self.name("a name for each element, as in all(line, line.cents > 0)")?;
        // CEL implementations keep their own variables under names that begin with two underscores.
        if RESERVED.contains(&name) || name.starts_with("__") {
            return Err(Syntax.at(offset, format!("'{name}' is reserved: choose another name")));
        }

        self.variables.push(name);
        self.expect(",")
    }
}
