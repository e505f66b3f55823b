//! Says which version of the rulebook governed a write, for `rulebook prove` and `verify`.

use consortium_blocks::time;
use consortium_business_procedures::rulebook::Governing;
use consortium_cli::shell::terminal;
use serde_json::{Value, json};

use crate::shared::text::joined;

pub(crate) fn governing_json(governing: &Governing) -> Value {
    let rulebook = governing.rulebook.as_ref().map(|adopted| {
        json!({
            "version": adopted.number,
            "time": time::write(adopted.time_us),
            "approved_by": adopted.parties.approved,
            "text": adopted.text,
        })
    });
    json!({
        "key": terminal::bytes(&governing.key),
        "version": governing.version.number,
        "rulebook": rulebook,
        "space": governing.space,
        "rules_as_declared": governing.are_rules_declared,
        "unchecked_fields": governing.has_unchecked_fields || governing.has_private_rules,
        "unchecked_private_rules": governing.has_private_rules,
    })
}

pub(crate) fn governing_text(governing: &Governing) -> String {
    let key = terminal::bytes(&governing.key);
    let write = format!("Version {} of {key} was written", governing.version.number);
    let Some(adopted) = &governing.rulebook else {
        return format!("{write} before the ledger had a rulebook.");
    };

    let rules = match &governing.space {
        Some(space) if governing.are_rules_declared && governing.has_private_rules => format!(
            "It met those rules for {space} that the ledger enforces. The types of private fields \
             and the rules that mention them were not checked by the ledger. The space's writers \
             and mode at that time are not proved."
        ),
        Some(space) if governing.are_rules_declared => {
            let unproved = if governing.has_unchecked_fields {
                "Its fields were not checked, because the members cannot read them. The space's"
            } else {
                "The space's"
            };
            format!(
                "It met the rules that this rulebook declares for {space}. {unproved} writers and \
                 mode at that time are not proved."
            )
        }
        Some(space) => format!(
            "However, this does not show that it met the rules that the rulebook declares for \
             {space}, because the space had other rules then, or has been removed since."
        ),
        None => "However, this program finds no space for the key in that rulebook.".to_owned(),
    };
    terminal::line(&format!(
        "{write} under version {} of the rulebook, which {} approved and which took effect at {}. \
         {rules}",
        adopted.number,
        joined(&adopted.parties.approved, ", "),
        time::write(adopted.time_us)
    ))
}
