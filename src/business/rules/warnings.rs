//! The sentences with which tools warn about rules that compile, but probably do not do what their
//! author thinks. They are advice, and never part of a result.

use crate::reads::Read;
use crate::set::Rule;

/// How a space protects the keys that a rule reads.
#[derive(Clone, Copy, Debug)]
pub struct Protection {
    /// Whether everybody may write to the space.
    pub is_open: bool,
    /// Whether the space is confidential or forgettable.
    pub hides_values: bool,
}

/// The rest of a sentence about a rule or a formula for which [`Rule::divides_amount`] holds.
pub const DROPS_REMAINDER: &str = "divides with / alone, which drops the remainder even for \
    13.00 / 2. Write round(a / b, 2) for a quotient with two decimal places, or int(a) / int(b) \
    if the remainder is to be dropped";

/// Returns the warning for a rule that would silently drop the cents of an amount such as `13.00`.
pub fn division(rule: &Rule) -> String {
    format!("rule \"{}\" {DROPS_REMAINDER}", rule.message())
}

/// Returns the warning for a rule that reads the values of its space, although they are hidden.
pub fn hidden_contents(rule: &Rule) -> String {
    format!(
        "rule \"{}\" uses the contents of old or new, which members cannot read in a confidential \
         or forgettable space. It can only compare them with null",
        rule.message()
    )
}

/// Returns the warning for a rule that examines or builds a key whose name is hidden.
pub fn hidden_name(rule: &Rule) -> String {
    format!(
        "rule \"{}\" depends on the name of a key in a space that hides names, where rules see \
         only a hash of it. Use a space with visible names, or one space for each kind of key",
        rule.message()
    )
}

/// Returns the warning about a `read` of `rule`, if it needs one. `prefix` is the read's prefix in
/// printable form, and `space` describes the space that contains all its keys, if there is one.
pub fn read(rule: &Rule, read: &Read, prefix: &str, space: Option<Protection>) -> Option<String> {
    let keys = if read.is_exact {
        format!("the key {prefix}")
    } else {
        format!("keys that begin with {prefix}")
    };

    let danger = "Anyone who writes there can change what the rule concludes";
    let why = match space {
        None if read.prefix.is_empty() => format!(
            "any key, including those that anyone can write. {danger}, so begin the key with the \
             prefix of a space, as in get(\"orders/\" + new.order)"
        ),
        None => {
            format!("{keys}, which no single space protects. {danger}, so create a space first")
        }
        Some(space) if space.is_open => {
            format!("{keys}, which everybody may write. {danger}, so limit that space's writers")
        }
        Some(space) if space.hides_values && read.uses_contents => {
            format!("{keys}, whose values members cannot read. It can only compare them with null")
        }
        Some(_) => return None,
    };

    Some(format!("rule \"{}\" reads {why}", rule.message()))
}
