//! Finds the keys that the rules may read when a stored record is next changed or erased.
//!
//! Nobody knows that change, so conditions say nothing about which lookups it will reach. The
//! search therefore visits every lookup, and builds its key from the record as it is. Closings
//! depend on the result, so it must not change.

use std::collections::BTreeSet;

use crate::context::Context;
use crate::evaluate::Evaluator;
use crate::rejection::Failure;
use crate::set::RuleSet;
use crate::steps::{LOOKUP, Steps};
use crate::tree::{Node, Unary};
use crate::value::{Scratch, Value};

impl RuleSet {
    /// Returns the keys of all lookups for the record in `context`, whose old and new value should
    /// be the same. If the record `is_final`, only the rules about erasure count. Returns `None` if
    /// the steps or the memory run out, or the context stops the search.
    pub fn needed_keys(
        &self,
        context: &mut dyn Context,
        is_final: bool,
        steps: &mut Steps,
    ) -> Option<BTreeSet<Vec<u8>>> {
        let Scratch(heap) = &mut Scratch::default();
        let mut search = Search {
            evaluator: Evaluator::new(&self.literals, self.revision(), context, steps, heap),
            keys: BTreeSet::new(),
        };

        for rule in self.rules() {
            if !is_final || rule.is_for_forget() {
                search.visit(&rule.root).ok()?;
            }
        }
        Some(search.keys)
    }
}

struct Search<'a> {
    evaluator: Evaluator<'a>,
    keys: BTreeSet<Vec<u8>>,
}

impl<'a> Search<'a> {
    fn visit(&mut self, node: &'a Node) -> Result<(), Failure> {
        self.evaluator.steps.spend(1)?;
        if let Node::Loop(_, parts) = node {
            self.visit(&parts[0])?;
            return self.visit_loop(&parts[0], &parts[1]);
        }

        if let Node::Unary(Unary::Get | Unary::After | Unary::Written, key) = node {
            self.add_key(key)?;
        }
        for child in node.children() {
            self.visit(child)?;
        }
        Ok(())
    }

    fn visit_loop(&mut self, collection: &'a Node, body: &'a Node) -> Result<(), Failure> {
        if !self.has_lookup(body)? {
            return Ok(());
        }

        // A loop over a map visits only its keys.
        let indexes = match self.value_of(collection)? {
            Some(Value::List(items)) => items.range().step_by(1),
            Some(Value::Map(items)) => items.range().step_by(2),
            Some(_) | None => return Ok(()),
        };
        for index in indexes {
            let item = self.evaluator.heap.items[index];
            self.evaluator.heap.variables.push(item);
            self.visit(body)?;
            self.evaluator.heap.variables.pop();
        }
        Ok(())
    }

    fn has_lookup(&mut self, node: &Node) -> Result<bool, Failure> {
        self.evaluator.steps.spend(1)?;
        for child in node.children() {
            if self.has_lookup(child)? {
                return Ok(true);
            }
        }
        Ok(matches!(
            node,
            Node::Unary(Unary::Get | Unary::After | Unary::Written, _)
        ))
    }

    fn add_key(&mut self, key: &'a Node) -> Result<(), Failure> {
        if let Node::Conditional(parts) = key {
            self.add_key(&parts[1])?;
            return self.add_key(&parts[2]);
        }

        if let Some(Value::String(text)) = self.value_of(key)? {
            self.evaluator.steps.spend_bytes(text.len())?;
            if self.keys.insert(self.evaluator.heap.bytes(text).to_vec()) {
                self.evaluator.steps.spend(LOOKUP + text.len() as u64 / 8)?;
            }
        }
        Ok(())
    }

    /// Returns `None` if the expression has no value, for example because a field is absent.
    fn value_of(&mut self, node: &'a Node) -> Result<Option<Value>, Failure> {
        let pending = self.evaluator.heap.pending.len();
        match self.evaluator.evaluate(node) {
            Ok(value) => Ok(Some(value)),
            Err(failure) if failure.is_fatal() => Err(failure),
            Err(_) => {
                self.evaluator.heap.pending.truncate(pending);
                Ok(None)
            }
        }
    }
}
