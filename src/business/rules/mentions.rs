//! Finds the signers that a rule names and its uses of `key`, without evaluating it.
//!
//! The ledger accepts a rule with a misspelt signer, or one that tests a name which it cannot see.
//! Correcting such a rule takes a vote, so clients warn before they sign it.

use crate::tree::{Binary, Input, Node, Unary};
use crate::value::Value;

/// Returns whether the expression does more with `key` than pass it to `get` or `after`.
pub(crate) fn uses_key_name(node: &Node) -> bool {
    let is_key = |node: &Node| matches!(node, Node::Input(Input::Key));
    let is_lookup =
        matches!(node, Node::Unary(Unary::Get | Unary::After | Unary::Written, key) if is_key(key));
    is_key(node) || !is_lookup && node.children().iter().any(uses_key_name)
}

/// Returns whether an operand of `/` outside `round` has been read from a value.
pub(crate) fn divides_amount(node: &Node) -> bool {
    let is_division =
        matches!(node, Node::Binary(Binary::Divide, parts) if parts.iter().any(is_amount));
    is_division || node.children().iter().any(divides_amount)
}

fn is_amount(node: &Node) -> bool {
    let is_stored = matches!(
        node,
        Node::Input(Input::Old | Input::New | Input::Changes)
            | Node::Variable(..)
            | Node::Unary(Unary::Get | Unary::After, _)
    );

    // With these functions, the author has asked for an integer.
    let is_whole = matches!(
        node,
        Node::Unary(Unary::Int | Unary::Size, _) | Node::Binary(Binary::Decimal, _)
    );

    is_stored || !is_whole && node.children().iter().any(is_amount)
}

/// Returns the name whose signature `node` tests, in `signed(name)` or in `name in signers`.
fn tested_name(node: &Node) -> Option<&Node> {
    let is_test = matches!(node, Node::Unary(Unary::Signed, _))
        || matches!(node, Node::Binary(Binary::In, parts)
            if matches!(parts[1], Node::Input(Input::Signers)));
    if is_test {
        node.children().first()
    } else {
        None
    }
}

/// Adds the `/desk` of each `signed(company + "/desk")`.
pub(crate) fn collect_suffixes<'a>(node: &Node, literals: &'a str, suffixes: &mut Vec<&'a str>) {
    if let Some(Node::Binary(Binary::Add, parts)) = tested_name(node)
        && let Node::Literal(Value::String(text)) = &parts[1]
    {
        suffixes.push(&literals[text.range()]);
    }
    for child in node.children() {
        collect_suffixes(child, literals, suffixes);
    }
}

/// Adds the names in `signed("a")`, `"a" in signers` and `["a", "b"].all(name, signed(name))`.
/// `loops` has the collections of the enclosing loops, starting with the outermost one.
pub(crate) fn collect_signers<'a>(
    node: &'a Node,
    literals: &'a str,
    loops: &mut Vec<&'a Node>,
    names: &mut Vec<&'a str>,
) {
    if let Some(argument) = tested_name(node) {
        let mut candidates = std::slice::from_ref(argument);
        if let Node::Variable(index, _) = *argument
            && let Some(Node::List(items)) = loops.get(index).copied()
        {
            candidates = items;
        }
        for candidate in candidates {
            if let Node::Literal(Value::String(text)) = candidate {
                names.push(&literals[text.range()]);
            }
        }
    }

    if let Node::Loop(_, parts) = node {
        collect_signers(&parts[0], literals, loops, names);
        loops.push(&parts[0]);
        collect_signers(&parts[1], literals, loops, names);
        loops.pop();
        return;
    }

    for child in node.children() {
        collect_signers(child, literals, loops, names);
    }
}
