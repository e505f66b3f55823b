//! The decisions that need the company's identity key. A desk does not have that key, so it shows
//! an administrator the command for each.

use std::collections::BTreeSet;

use consortium_blocks::time;
use consortium_business_procedures::RequestError;
use consortium_business_procedures::closing::is_voted;
use consortium_business_procedures::pending::{self, Matter, Pending};
use consortium_committee::MemberId;

use crate::access::caller::Caller;
use crate::agreements::closings;
use crate::api::{Task, TaskKind};
use crate::desk::Desk;
use crate::problem::Problem;
use crate::spaces::{ActiveRulebook, text_of};

/// The command that explains any of these decisions in full.
const OVERVIEW: &str = "consortium member pending";

impl Desk {
    /// Returns the tasks, and adds the sources that cannot be read to `problems`.
    pub(crate) async fn tasks(
        &self,
        caller: &Caller,
        rulebook: &ActiveRulebook,
        problems: &mut BTreeSet<String>,
    ) -> Result<Vec<Task>, Problem> {
        let pending = Box::pin(self.pending()).await.map_err(Problem::of_read)?;

        problems.extend(pending.failures.iter().map(|(_, error)| error.to_string()));
        let matters = pending.items.into_iter().map(|item| item.matter);
        let matters = matters.filter(|matter| !closings::is_listed(matter, caller, rulebook));
        Ok(matters.filter_map(task).collect())
    }

    async fn pending(&self) -> Result<Pending, RequestError> {
        let names = self
            .ledger
            .signers_named(std::slice::from_ref(&self.company));
        let identity = names.await?.key_of(&self.company);
        let own = identity.iter().map(MemberId::of).collect();
        pending::collect(&self.ledger, &own).await
    }
}

fn task(matter: Matter) -> Option<Task> {
    let until = |time_us| format!("Open until {}", time::write(time_us));
    let mut details = Vec::new();

    let (kind, title, command) = match matter {
        Matter::Ballot(ballot) => {
            details.extend(ballot.proposer.map(|by| format!("Proposed by {}", by.name)));
            let command = format!("consortium ballot approve {}", ballot.id);
            (
                TaskKind::Ballot,
                format!("Ballot: {}", ballot.description),
                command,
            )
        }
        Matter::Upgrade { to, .. } => {
            let options = format!("--format {} --revision {}", to.format(), to.revision());
            let command = format!("consortium upgrade consent {options}");
            (
                TaskKind::Upgrade,
                format!("Upgrade the ledger to {to}"),
                command,
            )
        }
        Matter::Rulebook { proposed, .. } => {
            details.push(format!("Proposed by {}", proposed.open.proposer));
            details.push(until(proposed.open.deadline_us));
            let command = format!("consortium rulebook approve {}", proposed.open.id);
            (TaskKind::Rulebook, "Approve a new rulebook".into(), command)
        }
        Matter::UngrantedReaders { prefix, .. } => {
            let title = format!("Give the new readers access to {}", text_of(&prefix));
            (TaskKind::Rulebook, title, OVERVIEW.into())
        }
        Matter::ClosingRequest(request) => {
            details.push(until(request.expires_us));
            let title = format!("Consent to closing {}", text_of(&request.prefix));
            (TaskKind::Closing, title, closing_command(&request.prefix))
        }
        Matter::Closing(closing) if is_voted(&closing.closed_by) => {
            let title = format!("Confirm the closing of {}", text_of(&closing.prefix));
            (TaskKind::Closing, title, closing_command(&closing.prefix))
        }
        Matter::Companions(closing) => {
            let prefix = text_of(&closing.prefix);
            let title = format!("Archive the documents and private fields of {prefix}");
            (TaskKind::Closing, title, closing_command(&closing.prefix))
        }
        // After the consent, the member's own job copies and confirms the records.
        Matter::Closing(_) | Matter::Agreement { .. } => return None,
        Matter::OwnerRequest { prefix, asked_by } => {
            details.push(format!("Asked by {}", asked_by.join(", ")));
            let title = format!("Change the jointly owned space {}", text_of(&prefix));
            (TaskKind::Space, title, OVERVIEW.into())
        }
        Matter::BlockedSpace(_) => {
            let title = "Repair a confidential space that nobody can write to".into();
            (TaskKind::Space, title, OVERVIEW.into())
        }
    };
    Some(Task {
        kind,
        title,
        details,
        command,
    })
}

/// A partner chooses the prefix, and an administrator pastes the command into a shell.
fn closing_command(prefix: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/_.-".contains(byte);
    if prefix.iter().all(is_plain) && !prefix.starts_with(b"-") {
        return format!("consortium space close {}", text_of(prefix));
    }
    OVERVIEW.into()
}
