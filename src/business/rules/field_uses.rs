//! Finds the fields of records that a rule uses, without evaluating it.
//!
//! A rulebook gives the ledger only the rules that need no private field. Approvers with different
//! releases must divide the rules alike, so the results of this module must not change.

use std::collections::BTreeSet;

use crate::reads::Analysis;
use crate::set::RuleSet;
use crate::tree::{Binary, Input, Node, Unary};
use crate::value::Value;

/// A record whose contents a rule uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Record {
    /// `old`.
    Old,
    /// `new`.
    New,
    /// An element of `changes`.
    Changed,
    /// The result of `get` or `after` for a key that begins with these bytes.
    Other(Vec<u8>),
}

/// The records that one rule uses, each with the name of a field that it may use there. Any
/// mention of `old` counts as a use of the empty name.
pub type FieldUses = BTreeSet<(Record, String)>;

impl RuleSet {
    /// Returns the fields that each rule uses, if the rules belong to the space with this prefix.
    pub fn field_uses(&self, space: &[u8]) -> Vec<FieldUses> {
        let mut all = Vec::new();
        for (index, rule) in self.rules().iter().enumerate() {
            let mut search = Search {
                analysis: Analysis {
                    rule: index,
                    literals: &self.literals,
                    space,
                },
                uses: FieldUses::new(),
                whole_records: BTreeSet::new(),
                other_names: BTreeSet::new(),
            };
            search.visit(&rule.root);
            if rule.root.mentions(&[Input::Old]) {
                search.uses.insert((Record::Old, String::new()));
            }
            all.push(search.finish());
        }
        all
    }

    /// Returns whether a rule uses anything besides `key` and `new`.
    pub fn depends_on_context(&self) -> bool {
        self.rules().iter().any(|rule| uses_context(&rule.root))
    }
}

fn uses_context(node: &Node) -> bool {
    let is_context = matches!(node, Node::Input(input) if !matches!(input, Input::Key | Input::New))
        || matches!(
            node,
            Node::Unary(
                Unary::Signed | Unary::Company | Unary::Get | Unary::After | Unary::Written,
                _
            )
        );
    is_context || node.children().iter().any(uses_context)
}

struct Search<'a> {
    analysis: Analysis<'a>,
    uses: FieldUses,
    /// The records that are used as a whole, for example as an element of a list.
    whole_records: BTreeSet<Record>,
    /// The fields that are selected from anything but a record itself, and all string literals.
    other_names: BTreeSet<&'a str>,
}

impl<'a> Search<'a> {
    fn visit(&mut self, node: &'a Node) {
        if let Some((base, name)) = self.selection(node) {
            let records = self.records(base);
            if records.is_empty() {
                self.other_names.insert(name);
                self.visit(base);
                return;
            }

            let uses = records.into_iter().map(|record| (record, name.to_owned()));
            self.uses.extend(uses);
            self.visit_children(base);
            return;
        }

        if let Node::Literal(Value::String(text)) = node {
            self.other_names
                .insert(&self.analysis.literals[text.range()]);
        }
        if matches!(node, Node::Input(Input::Changes)) {
            self.whole_records.insert(Record::Changed);
        }
        self.whole_records.extend(self.records(node));
        self.visit_children(node);
    }

    fn visit_children(&mut self, node: &'a Node) {
        for child in node.children() {
            if node.is_null_test() && !self.records(child).is_empty() {
                self.visit_children(child);
            } else {
                self.visit(child);
            }
        }
    }

    /// Returns the operand and the field of `a.field`, `has(a.field)` and `a["field"]`.
    fn selection(&self, node: &'a Node) -> Option<(&'a Node, &'a str)> {
        let literals = self.analysis.literals;
        if let Node::Field(base, name) | Node::Has(base, name) = node {
            return Some((base, &literals[name.range()]));
        }
        if let Node::Binary(Binary::Index, parts) = node
            && let Node::Literal(Value::String(name)) = &parts[1]
        {
            return Some((&parts[0], &literals[name.range()]));
        }
        None
    }

    /// Returns the records that `node` itself can stand for.
    fn records(&self, node: &Node) -> Vec<Record> {
        if let Node::Unary(Unary::Get | Unary::After, key) = node {
            let mut reads = Vec::new();
            self.analysis.collect_key(key, true, &mut reads);
            let prefixes = reads.into_iter().map(|read| read.prefix);
            return prefixes.map(Record::Other).collect();
        }

        if matches!(node, Node::Input(Input::Old)) {
            vec![Record::Old]
        } else if matches!(node, Node::Input(Input::New)) {
            vec![Record::New]
        } else {
            Vec::new()
        }
    }

    /// A record that is used as a whole can reach any other name in the rule.
    fn finish(mut self) -> FieldUses {
        for record in &self.whole_records {
            for name in &self.other_names {
                self.uses.insert((record.clone(), (*name).to_owned()));
            }
        }
        self.uses
    }
}
