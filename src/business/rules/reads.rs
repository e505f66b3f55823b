//! Finds the keys that a rule can read, without evaluating it.
//!
//! Whoever can write those keys can change what the rule concludes, so the tools warn if they are
//! not protected. The answer may include keys that the rule never reads, but it never omits one.

use crate::tree::{Binary, Input, Node, Unary};
use crate::value::Value;

/// Keys that a call of `get`, `after` or `written` can read.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Read {
    /// The position of the rule in its set, counted from 0.
    pub rule: usize,
    /// All the keys begin with these bytes. If it is empty, the rule can read any key.
    pub prefix: Vec<u8>,
    /// Whether the prefix is the whole key.
    pub is_exact: bool,
    /// Whether the rule does more with the value than compare it with `null`.
    pub uses_contents: bool,
}

/// Analyses one rule of the space with the prefix `space`.
pub(crate) struct Analysis<'a> {
    pub(crate) rule: usize,
    pub(crate) literals: &'a str,
    pub(crate) space: &'a [u8],
}

impl Analysis<'_> {
    /// Adds the reads in `node`. `uses_contents` says how the parent of `node` uses its value.
    pub(crate) fn collect(&self, node: &Node, uses_contents: bool, reads: &mut Vec<Read>) {
        if let Node::Unary(Unary::Get | Unary::After, key) = node {
            self.collect_key(key, uses_contents, reads);
        }
        if let Node::Unary(Unary::Written, key) = node {
            self.collect_key(key, false, reads);
        }
        for child in node.children() {
            self.collect(child, !node.is_null_test(), reads);
        }
    }

    pub(crate) fn collect_key(&self, key: &Node, uses_contents: bool, reads: &mut Vec<Read>) {
        if let Node::Conditional(parts) = key {
            self.collect_key(&parts[1], uses_contents, reads);
            self.collect_key(&parts[2], uses_contents, reads);
            return;
        }

        let mut prefix = Vec::new();
        let is_exact = self.append_known(key, &mut prefix);
        reads.push(Read {
            rule: self.rule,
            prefix,
            is_exact,
            uses_contents,
        });
    }

    /// Appends the bytes with which the string `node` must begin. Returns whether they are all.
    fn append_known(&self, node: &Node, prefix: &mut Vec<u8>) -> bool {
        if let Node::Literal(Value::String(text)) = node {
            prefix.extend_from_slice(self.literals[text.range()].as_bytes());
            return true;
        }
        if let Node::Binary(Binary::Add, parts) = node {
            return parts.iter().all(|part| self.append_known(part, prefix));
        }
        if let Node::Input(Input::Key) = node {
            prefix.extend_from_slice(self.space);
        }
        false
    }
}
