//! Names the operands at which a rule of the second revision has failed.
//!
//! A rejection is visible to writers who may not read the values. It therefore gives an operand's
//! type and its path in the rule, such as `new.cents`, but neither its content nor any string of
//! the rule. These texts become part of certified results, so they must not change.

use crate::rejection::{Failure, Reason};
use crate::revision::Revision;
use crate::tree::{Binary, Macro, Node, Unary};
use crate::value::{Heap, Value};

/// The most bytes of a path that a reason quotes. Paths are ASCII.
const PATH_BYTES_MAX: usize = 64;

/// The operands of the operator or function that has failed last.
#[derive(Clone, Copy, Default)]
pub(crate) enum Operands<'a> {
    #[default]
    Unknown,
    One(&'a Node),
    Two(&'a [Node; 2], [Value; 2]),
}

impl Operands<'_> {
    pub(crate) fn explain(self, failure: Failure, heap: &Heap) -> Reason {
        if heap.revision == Revision::First {
            return failure.explain(heap);
        }

        let typed = |node, value: Value| match short_path(node, heap) {
            Some(path) => format!("{} ({path})", value.type_name()),
            None => value.type_name().to_owned(),
        };
        let description = match (failure, self) {
            (Failure::WrongType(operation, value), Self::One(node)) => {
                format!("{operation} cannot be applied to {}", typed(node, value))
            }
            (Failure::WrongType(operation, _), Self::Two(nodes, [a, b])) => {
                let a = typed(&nodes[0], a);
                let b = typed(&nodes[1], b);
                format!("{operation} cannot be applied to {a} and {b}")
            }
            (Failure::Invalid(kind), Self::One(node)) => match short_path(node, heap) {
                Some(path) => format!("{path} is not a valid {kind}"),
                None => return failure.explain(heap),
            },
            (Failure::BadNumber, Self::One(node) | Self::Two([node, _], _)) => {
                match short_path(node, heap) {
                    Some(path) => format!("{path} cannot be converted to an integer exactly"),
                    None => return failure.explain(heap),
                }
            }
            _ => return failure.explain(heap),
        };
        Reason::WrongValue { description }
    }
}

fn short_path(node: &Node, heap: &Heap) -> Option<String> {
    let mut path = path(node, heap)?;
    if path.len() > PATH_BYTES_MAX {
        path.replace_range(..path.len() - PATH_BYTES_MAX, "...");
    }
    Some(path)
}

/// Returns where the value of `node` comes from, unless the rule has computed it.
fn path(node: &Node, heap: &Heap) -> Option<String> {
    Some(match node {
        Node::Input(input) => input.name().to_owned(),
        Node::Variable(_, name) => name.to_string(),
        Node::Field(map, name) => format!("{}.{}", path(map, heap)?, heap.str(*name)),
        Node::Binary(Binary::Index, parts) => format!("{}[...]", path(&parts[0], heap)?),
        Node::Unary(Unary::Get, _) => "get(...)".to_owned(),
        Node::Unary(Unary::After, _) => "after(...)".to_owned(),
        Node::Unary(Unary::OnForget, inner) => path(inner, heap)?,
        // A list that `map` has built is wrong because of one of its elements.
        Node::Loop(Macro::Map, parts) => path(&parts[1], heap)?,
        Node::Literal(_)
        | Node::Fraction(_)
        | Node::List(_)
        | Node::Map(_)
        | Node::Has(..)
        | Node::Matches(..)
        | Node::Substring(_)
        | Node::Round(_)
        | Node::Unary(..)
        | Node::Binary(..)
        | Node::Chain(..)
        | Node::Loop(..)
        | Node::Conditional(_) => return None,
    })
}
