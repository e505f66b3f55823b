//! `rulebook plan`, and finding the proposal that an argument names.

use std::path::Path;

use consortium_business_procedures::rulebook::{Depth, Error, Plan, Proposed, Records};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, short};
use consortium_records::OpenRulebook;
use consortium_rulebook::unpinned;

use crate::commands::rulebook::check;
use crate::shared::explain::{Explain, Explained};
use crate::shared::rulebook::{plan_json, plan_text};
use crate::shared::text::joined;

/// A shorter start of an id could be matched by another proposal that was made for the purpose.
const ID_DIGITS_MIN: usize = 12;

/// What an argument `FILE|ID` names.
pub(super) enum Named {
    /// A file, with its text.
    File(String),
    /// The start of a proposal's id.
    Id(String),
}

impl Named {
    pub(super) fn of(argument: &Path) -> Result<Self, Failure> {
        match argument.to_str().filter(|text| is_id(text)) {
            Some(id) if !argument.exists() => Ok(Self::Id(id.to_ascii_lowercase())),
            Some(_) | None => Ok(Self::File(check::read(argument)?.0)),
        }
    }

    pub(super) fn matches(&self, open: &OpenRulebook) -> bool {
        match self {
            Self::File(text) => unpinned(&open.proposal.text) == unpinned(text),
            Self::Id(start) => open.id.to_string().starts_with(start),
        }
    }

    /// Returns the open proposal with this id or this text, if there is one.
    pub(super) async fn find(&self, records: &Records<'_>) -> Result<Option<Proposed>, Failure> {
        let mut found = records.proposals().await.explained()?;
        found.retain(|proposed| self.matches(&proposed.open));
        if found.iter().any(|proposed| !proposed.is_outdated) {
            found.retain(|proposed| !proposed.is_outdated);
        }
        // Companies that propose one text at the same time leave copies that nobody approves.
        if found.iter().any(|proposed| !proposed.approved.is_empty()) {
            found.retain(|proposed| !proposed.approved.is_empty());
        }
        if found.len() <= 1 {
            return Ok(found.pop());
        }

        let each =
            |proposed: &Proposed| format!("{} of {}", proposed.open.id, proposed.open.proposer);
        let all = joined(found.iter().map(each), ", ");
        let what = format!("several proposed rulebooks match: {all}");
        Err(Failure::usage(
            ErrorName::Ambiguous,
            what,
            "give the whole id of one of them",
        ))
    }

    pub(super) async fn proposal(&self, records: &Records<'_>) -> Result<Proposed, Failure> {
        self.find(records).await?.ok_or_else(|| self.not_found())
    }

    pub(super) fn not_found(&self) -> Failure {
        let what = match self {
            Self::File(_) => "no proposed rulebook has exactly the text of this file".to_owned(),
            Self::Id(start) => format!("no proposed rulebook has the id {start}"),
        };
        let next = next![
            "it may have taken effect, expired or been replaced. List the versions and the \
             proposed rulebooks with ",
            on_ledger("rulebook show")
        ];
        Failure::refused(ErrorName::NoProposal, what, next)
    }
}

pub(super) fn is_id(text: &str) -> bool {
    text.len() >= ID_DIGITS_MIN && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

pub(super) async fn run(
    common: &Common,
    records: &Records<'_>,
    which: &Path,
) -> Result<(), Failure> {
    // `propose` refuses a file that has problems, whereas an open proposal can still be approved.
    let mut checked = Ok(());
    let plan = match Named::of(which)? {
        Named::File(text) => {
            let plan = Plan::of_text(records, &text, None, Depth::All)
                .await
                .explained()?;
            let report = plan.check();
            check::warn(which, &report);
            checked = check::refuse_problems(which, &report);
            plan
        }
        id @ Named::Id(_) => of_proposal(records, &id.proposal(records).await?, Depth::All).await?,
    };
    Output::new(common).document(&plan_json(&plan), |_| plan_text(&plan))?;

    match plan.obstacle() {
        Some(reason) => Err(Error::Impossible {
            reason: reason.to_owned(),
        }
        .explain()),
        None => checked,
    }
}

/// Plans a proposal, and prints what `check` finds in its text.
pub(super) async fn of_proposal(
    records: &Records<'_>,
    proposed: &Proposed,
    depth: Depth,
) -> Result<Plan, Failure> {
    let plan = Plan::of_proposal(records, proposed, depth)
        .await
        .explained()?;
    let name = format!("proposed rulebook {}", short(proposed.open.id));
    check::warn(Path::new(&name), &plan.check());
    Ok(plan)
}
