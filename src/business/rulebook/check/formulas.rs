//! Refuses a formula that drops a remainder, and warns of computed fields whose readers or decimal
//! places are probably not what is intended, or that make an optional field required.

use consortium_rules::warnings::DROPS_REMAINDER;

use super::tokens::{is_number, is_word, tokens};
use super::{Finding, Report};
use crate::derive::Formula;
use crate::derive::privacy::names_in;
use crate::field::{Derivation, Field};
use crate::kind::Form;
use crate::rulebook::Rulebook;
use crate::space::Space;

/// The most decimal places of a field that does not limit them.
const PLACES_UNLIMITED: usize = 38;

pub(super) fn check(rulebook: &Rulebook, space: &Space, report: &mut Report) {
    for formula in &space.formulas {
        let field = space.field(&formula.field);
        let field = field.expect("a formula must have a field");
        if let Some(value) = &formula.value
            && value.compiled.rules()[0].divides_amount()
        {
            let problem = format!("the formula of {} {DROPS_REMAINDER}", field.name);
            let problem = Finding::new(space, space.line, &problem);
            report.problems.push(problem);
            continue;
        }

        let warnings = [
            other_readers(rulebook, field, formula),
            missing_round(rulebook, field, formula),
            untested_optional(rulebook, space, field),
        ];
        for warning in warnings.iter().flatten() {
            report
                .warnings
                .push(Finding::new(space, space.line, warning));
        }
    }
}

fn other_readers(rulebook: &Rulebook, field: &Field, formula: &Formula) -> Option<String> {
    let name = &field.name;
    if field.states_readers {
        let input = formula.discloses.as_ref()?;
        return Some(format!(
            "{name} is computed from {input}, but has further readers"
        ));
    }

    // Another record calls its readers by its own fields, so only their number can be compared.
    let wider = formula.inputs.iter().find(|input| {
        let declared = rulebook.space(&input.space).field(&input.name);
        declared.is_some_and(|declared| declared.readers.len() > field.readers.len())
    })?;
    Some(format!(
        "only {} can read {name}, although its input {} has more readers. If that is intended, \
         state the readers of {name}",
        field.readers.join(" and "),
        wider.name
    ))
}

fn missing_round(rulebook: &Rulebook, field: &Field, formula: &Formula) -> Option<String> {
    let Some(Derivation::Computed(source)) = &field.derivation else {
        return None;
    };
    let allowed = places_of(field)?;

    let mut inputs = Vec::new();
    for input in &formula.inputs {
        let Some(declared) = rulebook.space(&input.space).field(&input.name) else {
            continue;
        };
        inputs.push(declared);
        inputs.extend(declared.columns());
    }

    if places_of_result(source, &inputs)?.min(PLACES_UNLIMITED) <= allowed {
        return None;
    }
    Some(format!(
        "the formula of {} can give more than {allowed} decimal places, and such a record would be \
         refused. Use round(..., {allowed})",
        field.name
    ))
}

fn untested_optional(rulebook: &Rulebook, space: &Space, field: &Field) -> Option<String> {
    const OPERATORS: [&str; 9] = ["+", "-", "*", "/", "%", "<", "<=", ">", ">="];

    let Some(Derivation::Computed(source)) = &field.derivation else {
        return None;
    };
    let uses = names_in(rulebook.spaces()).optional_uses(source, space);

    let is_tested = |path: &str| {
        let mut own = uses.iter().filter(|each| each.path == path);
        own.any(|each| each.test.is_some() || each.is_beside(&["==", "!="]))
    };
    let mut operands = uses.iter().filter(|each| each.is_beside(&OPERATORS));
    let path = operands.find(|each| !is_tested(each.path))?.path;
    Some(format!(
        "the formula of {} would refuse a record without the optional field {path}. Write \
         ({path} == null ? 0 : {path}), or make the field required",
        field.name
    ))
}

fn places_of(field: &Field) -> Option<usize> {
    let form = Form::of(&field.kind);
    if let Form::Decimal(places) = form {
        return Some(places.map_or(PLACES_UNLIMITED, usize::from));
    }
    form.is_number().then_some(0)
}

/// The decimal places of a sum of products, as far as it has been read.
#[derive(Default)]
struct Sum {
    earlier_terms: usize,
    last_term: usize,
}

impl Sum {
    fn places(&self) -> usize {
        self.earlier_terms.max(self.last_term)
    }
}

/// Estimates the decimal places of a formula. A product has those of all its factors together.
fn places_of_result(source: &str, inputs: &[&Field]) -> Option<usize> {
    let mut sum = Sum::default();
    let mut enclosing = Vec::new();
    let mut previous = "";
    for range in tokens(source)? {
        let token = &source[range];
        match token {
            "*" | "." => {}
            // What came before was a condition.
            "?" => sum = Sum::default(),
            "(" => enclosing.push((previous, std::mem::take(&mut sum))),
            ")" => {
                let (function, outer) = enclosing.pop()?;
                let inner = std::mem::replace(&mut sum, outer);
                sum.last_term += match function {
                    "round" => usize::from(previous.parse::<u8>().ok()?),
                    "int" | "size" | "decimal" | "filter" => 0,
                    _ => inner.places(),
                };
            }
            _ if is_number(token) => {
                let (whole, fraction) = token.split_once('.').unwrap_or((token, ""));
                sum.last_term += fraction.trim_end_matches('0').len();
                if fraction.is_empty() {
                    // An amount times 100 is a whole number of cents.
                    let zeros = whole.len() - whole.trim_end_matches('0').len();
                    sum.last_term = sum.last_term.saturating_sub(zeros);
                }
            }
            _ if token.starts_with(is_word) => {
                let input = inputs.iter().copied().find(|input| input.name == token);
                sum.last_term += input.and_then(places_of).unwrap_or(0);
            }
            _ => {
                sum.earlier_terms = sum.places();
                sum.last_term = 0;
            }
        }
        previous = token;
    }
    Some(sum.places())
}
