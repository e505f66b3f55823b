//! Finds the stored values about which a rule tells a writer more than its verdict.
//!
//! A rejection quotes the index of a failed lookup, so `{}[get("a").salary]` prints that salary. A
//! rule such as `get(new.key).salary > new.guess` quotes nothing, but lets the writer examine any
//! key of the ledger. A member asks for both kinds before it serves a caller that may read only
//! some keys. Like `reads`, the analysis may report too much, but never too little.

use std::collections::BTreeSet;

use crate::reads::Analysis;
use crate::tree::{Binary, Input, Node, Unary};

/// The stored values that the rules of a space can reveal to a writer.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Revealed {
    /// Whether they can quote the old values of the keys that are written in the space.
    pub has_old_value: bool,
    /// The prefixes of the other keys. An empty prefix stands for all keys.
    pub prefixes: BTreeSet<Vec<u8>>,
}

impl Revealed {
    /// Adds what the rule with the expression `root` reveals.
    pub(crate) fn add(&mut self, analysis: &Analysis<'_>, root: &Node) {
        self.add_quoted(analysis, root, false, &mut Vec::new());

        let mut reads = Vec::new();
        analysis.collect(root, true, &mut reads);
        if reads
            .iter()
            .any(|read| read.uses_contents && read.prefix.is_empty())
        {
            self.prefixes.insert(Vec::new());
        }
    }

    /// `is_quoted` says whether `node` contributes to an index, and `variables` records the same
    /// for the variables of the enclosing loops.
    fn add_quoted(
        &mut self,
        analysis: &Analysis<'_>,
        node: &Node,
        is_quoted: bool,
        variables: &mut Vec<bool>,
    ) {
        match (node, is_quoted) {
            (Node::Binary(Binary::Index, parts), _) => {
                self.add_quoted(analysis, &parts[0], is_quoted, variables);
                return self.add_quoted(analysis, &parts[1], true, variables);
            }
            (Node::Loop(_, parts), _) => {
                variables.push(is_quoted);
                self.add_quoted(analysis, &parts[1], is_quoted, variables);
                let is_quoted = variables.pop() == Some(true);
                return self.add_quoted(analysis, &parts[0], is_quoted, variables);
            }
            (Node::Variable(index, _), true) => variables[*index] = true,
            (Node::Input(Input::Old | Input::Changes), true) => self.has_old_value = true,
            (Node::Unary(Unary::Get | Unary::After, key), true) => {
                let mut reads = Vec::new();
                analysis.collect_key(key, true, &mut reads);
                self.prefixes
                    .extend(reads.into_iter().map(|read| read.prefix));
            }
            _ => {}
        }

        for child in node.children() {
            self.add_quoted(analysis, child, is_quoted, variables);
        }
    }
}
