//! Finds the keys that the rules may read when a stored record is next changed or erased, and the
//! signers for which they may ask.
//!
//! Nobody knows that change, so conditions say nothing about which calls it will reach. The search
//! therefore visits every call, and builds its argument from the record as it is. Closings depend
//! on the result, so it must not change.

use std::collections::BTreeSet;

use crate::context::Context;
use crate::evaluate::Evaluator;
use crate::rejection::Failure;
use crate::set::{Rule, RuleSet};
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
        let rules = self.rules().iter();
        let rules = rules.filter(|rule| !is_final || rule.is_for_forget());
        let lookups = [Unary::Get, Unary::After, Unary::Written];
        self.arguments_of(&lookups, rules, context, steps)
    }

    /// Like [`RuleSet::needed_keys`], for the names that the rules about writes pass to `signed`.
    pub fn needed_signers(
        &self,
        context: &mut dyn Context,
        steps: &mut Steps,
    ) -> Option<BTreeSet<Vec<u8>>> {
        let rules = self.rules().iter().filter(|rule| !rule.is_for_forget());
        self.arguments_of(&[Unary::Signed], rules, context, steps)
    }

    fn arguments_of<'r>(
        &'r self,
        functions: &[Unary],
        rules: impl Iterator<Item = &'r Rule>,
        context: &mut dyn Context,
        steps: &mut Steps,
    ) -> Option<BTreeSet<Vec<u8>>> {
        let Scratch(heap) = &mut Scratch::default();
        let mut search = Search {
            evaluator: Evaluator::new(&self.literals, self.revision(), context, steps, heap),
            functions,
            arguments: BTreeSet::new(),
        };

        for rule in rules {
            search.visit(&rule.root).ok()?;
        }
        Some(search.arguments)
    }
}

/// Collects the texts that are passed to some functions.
struct Search<'a> {
    evaluator: Evaluator<'a>,
    functions: &'a [Unary],
    arguments: BTreeSet<Vec<u8>>,
}

impl<'a> Search<'a> {
    fn visit(&mut self, node: &'a Node) -> Result<(), Failure> {
        self.evaluator.steps.spend(1)?;
        if let Node::Loop(_, parts) = node {
            self.visit(&parts[0])?;
            return self.visit_loop(&parts[0], &parts[1]);
        }

        if let Node::Unary(function, argument) = node
            && self.functions.contains(function)
        {
            self.add(argument)?;
        }
        for child in node.children() {
            self.visit(child)?;
        }
        Ok(())
    }

    fn visit_loop(&mut self, collection: &'a Node, body: &'a Node) -> Result<(), Failure> {
        if !self.has_call(body)? {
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

    fn has_call(&mut self, node: &Node) -> Result<bool, Failure> {
        self.evaluator.steps.spend(1)?;
        for child in node.children() {
            if self.has_call(child)? {
                return Ok(true);
            }
        }
        Ok(matches!(node, Node::Unary(function, _) if self.functions.contains(function)))
    }

    fn add(&mut self, argument: &'a Node) -> Result<(), Failure> {
        if let Node::Conditional(parts) = argument {
            self.add(&parts[1])?;
            return self.add(&parts[2]);
        }

        if let Some(Value::String(text)) = self.value_of(argument)? {
            self.evaluator.steps.spend_bytes(text.len())?;
            if self
                .arguments
                .insert(self.evaluator.heap.bytes(text).to_vec())
            {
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
