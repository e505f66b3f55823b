//! Says why a confidential space rejects writes, and who must do what about it.

use consortium_business_procedures::survey::{self, Blocked, Lost, Remedy};
use consortium_cli::shell::failure::Failure;
use consortium_cli::shell::output::say;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_committee::MemberId;

use crate::shared::confidential::advice;
use crate::shared::text::joined;

pub(crate) fn problem(blocked: &Blocked) -> String {
    let lost = blocked.lost.iter().map(|lost| &lost.who);
    terminal::line(&format!(
        "the confidential space {} rejects writes, because the key of {} has lost its name. {}",
        advice::word(&blocked.prefix),
        joined(lost, " and of "),
        remedy(blocked)
    ))
}

pub(crate) fn remedy(blocked: &Blocked) -> String {
    let prefix = advice::word(&blocked.prefix);
    let owner = &blocked.owner;

    match (blocked.remedy, &blocked.lost[..]) {
        // The key is left out, because the members could show any key.
        (
            Remedy::Repair,
            [
                Lost {
                    who, new: Some(_), ..
                },
            ],
        ) => format!(
            "Its owner {owner} must get the new key from its holder, outside the ledger, and run \
             `consortium client accept {} KEY`",
            advice::name(who)
        ),
        (Remedy::Repair, _) => format!("Its owner {owner} must run `consortium space repair`"),
        (Remedy::Nothing, _) => format!(
            "It has no reader left. Name a revoked key again and run `consortium client replace`, \
             or give the space up with `consortium space remove {prefix} --vote`, after \
             taking it out of the rulebook if there is one"
        ),
        (Remedy::HandOver { needs_vote }, _) => format!(
            "Its owner {owner} can no longer change the readers, so hand it over with `consortium \
             space change {prefix} --owner READER{}`, or with a new rulebook if the ledger has \
             one. That reader then runs `consortium space repair`",
            if needs_vote { " --vote" } else { "" }
        ),
    }
}

/// Names the spaces that will be blocked when the member `id` and its clients lose their names. If
/// that has already happened, it names all spaces that a former member blocks.
pub(crate) async fn warn_of_departure(targets: &Targets, id: MemberId) {
    let departure = match survey::departure(targets, id).await {
        Ok(departure) => departure,
        Err(error) => {
            let what = Failure::from(error).what;
            say(format!(
                "note: cannot check the confidential spaces: {what}"
            ));
            return;
        }
    };

    let when = if departure.has_left {
        ""
    } else {
        "once this member is gone, "
    };
    for blocked in &departure.blocked {
        say(format!("warning: {when}{}", problem(blocked)));
    }
}
