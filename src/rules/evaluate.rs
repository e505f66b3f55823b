//! Evaluates compiled expressions for one write.
//!
//! Operands are evaluated from left to right, and each node costs one step. As in CEL, `&&`, `||`,
//! `all` and `exists` ignore an error if another operand decides the result. They never ignore an
//! exhausted budget.

use crate::context::{Context, Stopped, Stored};
use crate::rejection::{Failure, Origin};
use crate::steps::{LOOKUP, MAP_ENTRY, Steps};
use crate::tree::{Input, Logic, Node, Unary};
use crate::value::{Heap, Span, Value};
use crate::{functions, json};

/// The length of the longest key that the ledger can store.
const KEY_BYTES_MAX: usize = 1024;

pub(crate) type Evaluated = Result<Value, Failure>;

pub(crate) struct Evaluator<'a> {
    context: &'a mut dyn Context,
    steps: &'a mut Steps,
    pub(crate) heap: &'a mut Heap,
    /// The inputs that have been read. Each is read at most once for all the rules.
    inputs: [Option<Evaluated>; 5],
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(
        literals: &str,
        context: &'a mut dyn Context,
        steps: &'a mut Steps,
        heap: &'a mut Heap,
    ) -> Self {
        heap.reset(literals);
        steps.allow_write(match context.old_value() {
            Stored::Plain(old) => old.len(),
            Stored::Absent | Stored::Hidden => 0,
        });
        Self {
            context,
            steps,
            heap,
            inputs: [None; 5],
        }
    }

    pub(crate) fn condition(
        &mut self,
        node: &Node,
        operation: &'static &'static str,
    ) -> Result<bool, Failure> {
        let value = self.evaluate(node)?;
        let Value::Bool(holds) = value else {
            return Err(Failure::unfit(operation, value));
        };
        Ok(holds)
    }

    pub(crate) fn evaluate(&mut self, node: &Node) -> Evaluated {
        self.steps.spend(1)?;
        match node {
            Node::Literal(value) => Ok(*value),
            Node::Input(input) => self.input(*input),
            Node::Variable(index) => Ok(self.heap.variables[*index]),
            Node::List(items) => self.list(items),
            Node::Map(items) => self.map(items),
            Node::Field(map, name) => self
                .field(map, *name)?
                .ok_or(Failure::NoField(Value::String(*name))),
            Node::Has(map, name) => Ok(Value::Bool(self.field(map, *name)?.is_some())),
            Node::Unary(function, operand) => {
                let operand = self.evaluate(operand)?;
                self.unary(*function, operand)
            }
            Node::Binary(function, operands) => {
                let (a, b) = (self.evaluate(&operands[0])?, self.evaluate(&operands[1])?);
                functions::binary(*function, a, b, self.heap, self.steps)
            }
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
            Node::Loop(logic, parts) => self.quantify(*logic, &parts[0], &parts[1]),
            Node::Conditional(parts) => {
                let holds = self.condition(&parts[0], &"'?'")?;
                self.evaluate(&parts[if holds { 1 } else { 2 }])
            }
        }
    }

    pub(crate) fn input(&mut self, input: Input) -> Evaluated {
        if let Some(known) = self.inputs[input as usize] {
            return known;
        }
        let (context, heap, steps) = (&*self.context, &mut *self.heap, &mut *self.steps);
        let read = match input {
            Input::Now => Ok(Value::Int(context.now())),
            Input::Height => Ok(Value::Int(context.height())),
            Input::Old => read(context.old_value(), Origin::Old, heap, steps),
            Input::New => read(context.new_value(), Origin::New, heap, steps),
            Input::Key if str::from_utf8(context.key()).is_err() => Err(Failure::KeyNotText),
            Input::Key => heap.add_text(context.key(), steps).map(Value::String),
        };
        *self.inputs[input as usize].insert(read)
    }

    fn field(&mut self, map: &Node, name: Span) -> Result<Option<Value>, Failure> {
        let value = self.evaluate(map)?;
        let Value::Map(map) = value else {
            return Err(Failure::unfit(&"selecting a field", value));
        };
        self.heap.look_up(map, Value::String(name), self.steps)
    }

    fn list(&mut self, items: &[Node]) -> Evaluated {
        let first = self.heap.pending.len();
        for item in items {
            let item = self.evaluate(item)?;
            self.heap.pending.push(item);
        }
        self.heap.finish_items(first).map(Value::List)
    }

    fn map(&mut self, items: &[Node]) -> Evaluated {
        let first = self.heap.pending.len();
        for [key, value] in items.as_chunks().0 {
            let entry = [self.evaluate(key)?.as_key()?, self.evaluate(value)?];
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
            (Unary::Get | Unary::After, Value::String(key)) => {
                self.steps.spend(LOOKUP)?;
                let key = self.heap.bytes(key);
                let stored = if key.is_empty() || key.len() > KEY_BYTES_MAX {
                    Ok(Stored::Absent)
                } else if function == Unary::Get {
                    self.context.get(key)
                } else {
                    self.context.after(key)
                };
                let stored = stored.map_err(|Stopped| Failure::Stopped)?;
                read(stored, Origin::OtherKey, self.heap, self.steps)
            }
            _ => functions::unary(function, operand, self.heap, self.steps),
        }
    }

    fn quantify(&mut self, logic: Logic, collection: &Node, condition: &Node) -> Evaluated {
        let name = if logic == Logic::And {
            &"all()"
        } else {
            &"exists()"
        };
        let collection = self.evaluate(collection)?;
        let (Value::List(items) | Value::Map(items)) = collection else {
            return Err(Failure::unfit(name, collection));
        };
        // A loop over a map visits only its keys.
        let stride = 1 + usize::from(matches!(collection, Value::Map(_)));
        self.combine(logic, items.range().step_by(stride), |this, index| {
            this.heap.variables.push(this.heap.items[index]);
            let holds = this.condition(condition, name);
            this.heap.variables.pop();
            holds
        })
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
                    first_failure.get_or_insert(failure);
                }
            }
        }
        first_failure.map_or(Ok(Value::Bool(!decisive)), Err)
    }
}

fn read(stored: Stored<'_>, origin: Origin, heap: &mut Heap, steps: &mut Steps) -> Evaluated {
    match stored {
        Stored::Absent => Ok(Value::Null),
        Stored::Hidden => Ok(Value::Hidden),
        Stored::Plain(bytes) => json::read(bytes, origin, heap, steps),
    }
}
