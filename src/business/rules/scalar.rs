//! Evaluates an expression to a value that a record can store, for the fields that writers compute.

use crate::context::Context;
use crate::evaluate::Evaluator;
use crate::rejection::{Failure, Reason};
use crate::set::RuleSet;
use crate::steps::Steps;
use crate::value::{Scratch, Value};

/// A JSON value that is neither a list nor an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scalar {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number, as JSON spells it.
    Number(String),
    /// A string.
    Text(String),
}

/// Returns the value of the first expression of `set`, which need not be a truth value.
///
/// # Errors
///
/// Returns the [`Reason`] for which it has no value, or none that a field can hold.
pub fn evaluate_first(
    set: &RuleSet,
    context: &mut dyn Context,
    steps: &mut Steps,
) -> Result<Scalar, Reason> {
    let Scratch(heap) = &mut Scratch::default();
    let mut evaluator = Evaluator::new(&set.literals, set.revision(), context, steps, heap);
    let value = evaluator.evaluate(&set.rules()[0].root);
    let value = value.map_err(|failure| evaluator.explain(failure))?;

    let heap = &*evaluator.heap;
    match value {
        Value::Null => Ok(Scalar::Null),
        Value::Bool(value) => Ok(Scalar::Bool(value)),
        Value::Int(number) => Ok(Scalar::Number(number.to_string())),
        // A literal such as `.5` is the only number that is not JSON.
        Value::Number(number) if heap.str(number).starts_with('.') => {
            Ok(Scalar::Number(format!("0{}", heap.str(number))))
        }
        Value::Number(number) => Ok(Scalar::Number(heap.str(number).to_owned())),
        Value::String(text) => Ok(Scalar::Text(heap.str(text).to_owned())),
        Value::Timestamp(_)
        | Value::Duration(_)
        | Value::Hidden
        | Value::List(_)
        | Value::Map(_) => Err(Failure::unfit(&"storing a field", value).explain(heap)),
    }
}
