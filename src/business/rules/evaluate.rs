//! Evaluates compiled expressions for one write.
//!
//! Operands are evaluated from left to right, and each node costs one step. As in CEL, `&&`, `||`,
//! `all` and `exists` ignore an error if another operand decides the result. They never ignore an
//! exhausted budget.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::context::{Context, Stopped, Stored};
use crate::operands::Operands;
use crate::pattern::Pattern;
use crate::rejection::{Failure, Reason};
use crate::revision::Revision;
use crate::steps::{CONVERSION, LOOKUP, MAP_ENTRY, REPEATED_LOOKUP, Steps};
use crate::time::Timestamp;
use crate::tree::{Binary, Input, Logic, Macro, Node, Unary};
use crate::value::{Heap, Span, Value};
use crate::{extensions, functions, inputs};

/// The length of the longest key that the ledger can store.
const KEY_BYTES_MAX: usize = 1024;
/// The memory that a remembered value of `get` or `after` counts for, in addition to its key.
const LOOKUP_BYTES: usize = 128;

pub(crate) type Evaluated = Result<Value, Failure>;

pub(crate) struct Evaluator<'a> {
    pub(crate) context: &'a mut dyn Context,
    pub(crate) steps: &'a mut Steps,
    pub(crate) heap: &'a mut Heap,
    /// The inputs that have been read. Each is read at most once for all the rules.
    inputs: [Option<Evaluated>; Input::ALL.len()],
    /// In the second revision, the keys that `get` and that `after` have read.
    looked_up: [BTreeMap<Vec<u8>, Evaluated>; 2],
    /// The patterns that have been compiled, by their position among the literals.
    patterns: BTreeMap<(usize, usize), Pattern>,
    blamed: Operands<'a>,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(
        literals: &str,
        revision: Revision,
        context: &'a mut dyn Context,
        steps: &'a mut Steps,
        heap: &'a mut Heap,
    ) -> Self {
        heap.reset(literals, revision);
        match revision {
            Revision::First => steps.allow_write(context.old_value().bytes()),
            Revision::Second | Revision::Third | Revision::Fourth => {
                steps.allow_second_write(context.old_value().bytes())
            }
        }

        Self {
            context,
            steps,
            heap,
            inputs: [None; Input::ALL.len()],
            looked_up: Default::default(),
            patterns: BTreeMap::new(),
            blamed: Operands::Unknown,
        }
    }

    /// Describes the failure that the last evaluation has returned.
    pub(crate) fn explain(&self, failure: Failure) -> Reason {
        self.blamed.explain(failure, self.heap)
    }

    /// Returns the failure of `operation` on `value`, which is the value of `node`.
    fn unfit(&mut self, operation: &'static &'static str, node: &'a Node, value: Value) -> Failure {
        self.blamed = Operands::One(node);
        Failure::unfit(operation, value)
    }

    pub(crate) fn condition(
        &mut self,
        node: &'a Node,
        operation: &'static &'static str,
    ) -> Result<bool, Failure> {
        let value = self.evaluate(node)?;
        let Value::Bool(holds) = value else {
            return Err(self.unfit(operation, node, value));
        };
        Ok(holds)
    }

    fn text(&mut self, node: &'a Node, operation: &'static &'static str) -> Result<Span, Failure> {
        let value = self.evaluate(node)?;
        let Value::String(text) = value else {
            return Err(self.unfit(operation, node, value));
        };
        Ok(text)
    }

    pub(crate) fn evaluate(&mut self, node: &'a Node) -> Evaluated {
        self.steps.spend(1)?;
        match node {
            Node::Literal(value) | Node::Fraction(value) => Ok(*value),
            Node::Input(input) => self.input(*input),
            Node::Variable(index, _) => Ok(self.heap.variables[*index]),
            Node::List(items) => self.list(items),
            Node::Map(items) => self.map(items),
            Node::Field(map, name) => self
                .field(map, *name)?
                .ok_or(Failure::NoField(Value::String(*name))),
            Node::Has(map, name) => Ok(Value::Bool(self.field(map, *name)?.is_some())),
            Node::Matches(text, pattern) => self.matches(text, *pattern),
            Node::Substring(operands) => self.substring(operands),
            Node::Round(operands) => {
                let dividend = self.evaluate(&operands[0])?;
                let divisor = self.evaluate(&operands[1])?;
                let places = self.evaluate(&operands[2])?;
                extensions::round([dividend, divisor, places], self.heap, self.steps)
                    .inspect_err(|_| self.blamed = Operands::Unknown)
            }
            Node::Unary(function, operand) => {
                let value = self.evaluate(operand)?;
                self.unary(*function, value)
                    .inspect_err(|_| self.blamed = Operands::One(operand))
            }
            Node::Binary(function, operands) => self.binary(*function, operands),
            Node::Chain(logic, operands) => {
                let name = if *logic == Logic::And {
                    &"'&&'"
                } else {
                    &"'||'"
                };
                self.combine(*logic, operands.iter(), |this, node| {
                    this.condition(node, name)
                })
            }
            Node::Loop(kind, parts) => self.each(*kind, &parts[0], &parts[1]),
            Node::Conditional(parts) => {
                let holds = self.condition(&parts[0], &"'?'")?;
                self.evaluate(&parts[if holds { 1 } else { 2 }])
            }
        }
    }

    pub(crate) fn input(&mut self, input: Input) -> Evaluated {
        *self.inputs[input as usize]
            .get_or_insert_with(|| inputs::read(input, self.context, self.heap, self.steps))
    }

    fn field(&mut self, node: &'a Node, name: Span) -> Result<Option<Value>, Failure> {
        let value = self.evaluate(node)?;
        let Value::Map(map) = value else {
            return Err(self.unfit(&"selecting a field", node, value));
        };
        self.heap.look_up(map, Value::String(name), self.steps)
    }

    fn list(&mut self, items: &'a [Node]) -> Evaluated {
        let first = self.heap.pending.len();
        for item in items {
            let item = self.evaluate(item)?;
            self.heap.pending.push(item);
        }

        self.heap.finish_items(first).map(Value::List)
    }

    fn map(&mut self, items: &'a [Node]) -> Evaluated {
        let first = self.heap.pending.len();
        for [key, value] in items.as_chunks().0 {
            let name = self.evaluate(key)?.as_key();
            let name = name.inspect_err(|_| self.blamed = Operands::One(key))?;
            let entry = [name, self.evaluate(value)?];
            self.steps.spend(MAP_ENTRY)?;
            self.steps.spend_bytes(entry[0].string_bytes())?;
            self.heap.pending.extend(entry);
        }

        self.heap.finish_map(first)?.ok_or(Failure::RepeatedKey)
    }

    fn unary(&mut self, function: Unary, operand: Value) -> Evaluated {
        match (function, operand) {
            (Unary::Signed, Value::String(name)) => {
                self.steps.spend_bytes(name.len())?;
                Ok(Value::Bool(self.context.signed(self.heap.str(name))))
            }
            (Unary::Company, Value::String(name)) => {
                self.steps.spend(REPEATED_LOOKUP)?;
                self.steps.spend_bytes(name.len())?;
                Ok(Value::Bool(self.context.is_company(self.heap.str(name))))
            }
            (Unary::Get | Unary::After, Value::String(key)) => self.look_up(function, key),
            (Unary::Written, Value::String(key)) => self.written(key),
            _ => functions::unary(function, operand, self.heap, self.steps),
        }
    }

    fn binary(&mut self, function: Binary, operands: &'a [Node; 2]) -> Evaluated {
        let a = self.evaluate(&operands[0])?;
        let b = self.evaluate(&operands[1])?;

        functions::binary(function, a, b, self.heap, self.steps).inspect_err(|_| {
            self.blamed = match (function, a, b) {
                (Binary::In, _, Value::Map(_)) => Operands::One(&operands[0]),
                (Binary::Index, Value::Map(_), _) => Operands::One(&operands[1]),
                _ => Operands::Two(operands, [a, b]),
            };
        })
    }

    /// Evaluates `get` or `after`. In the second revision, a check reads each key only once.
    fn look_up(&mut self, function: Unary, key: Span) -> Evaluated {
        let is_valid = (1..=KEY_BYTES_MAX).contains(&key.len());
        let is_remembered = is_valid && self.heap.revision >= Revision::Second;
        let known = &mut self.looked_up[usize::from(function == Unary::After)];
        if is_remembered {
            self.steps.spend(REPEATED_LOOKUP)?;
            self.steps.spend_bytes(key.len())?;
            if let Some(value) = known.get(self.heap.bytes(key)) {
                return *value;
            }
        }

        self.steps.spend(LOOKUP)?;
        let stored = if !is_valid {
            Ok(Stored::Absent)
        } else if function == Unary::Get {
            self.context.get(self.heap.bytes(key))
        } else {
            self.context.after(self.heap.bytes(key))
        };
        let stored = stored.map_err(|Stopped| Failure::Stopped)?;
        let value = inputs::other(stored, self.heap, self.steps);

        if is_remembered {
            self.heap.add_cached(LOOKUP_BYTES + key.len())?;
            known.insert(self.heap.bytes(key).to_vec(), value);
        }
        value
    }

    fn written(&mut self, key: Span) -> Evaluated {
        self.steps.spend(LOOKUP)?;
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Ok(Value::Null);
        }

        match self.context.written(self.heap.bytes(key)) {
            Ok(Some(seconds)) => Timestamp::at(seconds).map(Value::Timestamp),
            Ok(None) => Ok(Value::Null),
            Err(Stopped) => Err(Failure::Stopped),
        }
    }

    /// A pattern is compiled for each check, because its program can be far larger than the memory
    /// for which a stored rule is charged.
    fn matches(&mut self, text: &'a Node, source: Span) -> Evaluated {
        let text = self.text(text, &"matches()")?;
        let pattern = match self.patterns.entry((source.range().start, source.len())) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let pattern = Pattern::compile(self.heap.str(source));
                let pattern = pattern.expect("the parser must have compiled the pattern");
                self.steps.spend(pattern.cost(source.len()))?;
                self.heap.add_cached(pattern.memory_bytes())?;
                place.insert(pattern)
            }
        };

        self.steps.spend(CONVERSION)?;
        self.steps.spend_bytes(text.len())?;
        let is_found = pattern.is_in(self.heap.str(text), self.steps);
        is_found.map(Value::Bool)
    }

    fn substring(&mut self, operands: &'a [Node]) -> Evaluated {
        let text = self.text(&operands[0], &"substring()")?;
        let mut index = |node: &'a Node| {
            let value = self.evaluate(node)?;
            let Value::Int(index) = value else {
                return Err(self.unfit(&"substring()", node, value));
            };
            Ok(index)
        };

        let start = index(&operands[1])?;
        let end = operands.get(2).map(index).transpose()?;
        extensions::substring(text, start, end, self.heap, self.steps)
    }

    fn each(&mut self, kind: Macro, collection: &'a Node, body: &'a Node) -> Evaluated {
        let name = match kind {
            Macro::All => &"all()",
            Macro::Exists => &"exists()",
            Macro::ExistsOne => &"exists_one()",
            Macro::Filter => &"filter()",
            Macro::Map => &"map()",
        };

        let value = self.evaluate(collection)?;
        let (Value::List(items) | Value::Map(items)) = value else {
            return Err(self.unfit(name, collection, value));
        };

        // A loop over a map visits only its keys.
        let stride = 1 + usize::from(matches!(value, Value::Map(_)));
        let indexes = items.range().step_by(stride);
        let test = |this: &mut Self, index| this.with(index, |this| this.condition(body, name));
        match kind {
            Macro::All => self.combine(Logic::And, indexes, test),
            Macro::Exists => self.combine(Logic::Or, indexes, test),
            Macro::ExistsOne => {
                let mut count = 0_usize;
                for index in indexes {
                    count += usize::from(test(self, index)?);
                }
                Ok(Value::Bool(count == 1))
            }
            Macro::Filter | Macro::Map => {
                let first = self.heap.pending.len();
                for index in indexes {
                    if kind == Macro::Map {
                        let item = self.with(index, |this| this.evaluate(body))?;
                        self.heap.pending.push(item);
                    } else if test(self, index)? {
                        self.heap.pending.push(self.heap.items[index]);
                    }
                    self.heap.check_room(0, self.heap.pending.len())?;
                }
                self.heap.finish_items(first).map(Value::List)
            }
        }
    }

    /// Runs `body` with the item at `index` as the innermost variable.
    fn with<T>(&mut self, index: usize, body: impl FnOnce(&mut Self) -> T) -> T {
        self.heap.variables.push(self.heap.items[index]);
        let result = body(self);
        self.heap.variables.pop();
        result
    }

    /// Combines conditions until one decides the result. If none does, the first error counts.
    fn combine<T>(
        &mut self,
        logic: Logic,
        operands: impl Iterator<Item = T>,
        test: impl Fn(&mut Self, T) -> Result<bool, Failure>,
    ) -> Evaluated {
        let decisive = logic == Logic::Or;
        let pending = self.heap.pending.len();
        let mut first_failure = None;

        for operand in operands {
            match test(self, operand) {
                Ok(holds) if holds == decisive => return Ok(Value::Bool(decisive)),
                Ok(_) => {}
                Err(failure) if failure.is_fatal() => return Err(failure),
                Err(failure) => {
                    // The error may have interrupted a list or map that was being built.
                    self.heap.pending.truncate(pending);
                    first_failure.get_or_insert((failure, self.blamed));
                }
            }
        }

        if let Some((failure, blamed)) = first_failure {
            self.blamed = blamed;
            return Err(failure);
        }
        Ok(Value::Bool(!decisive))
    }
}
