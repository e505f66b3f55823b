//! Offers, tries and performs the rulebook's actions.
//!
//! An action becomes an ordinary change, which is then written or proposed like any other. `facts`
//! decides whether it is open on one record, and `scan` finds all open ones in the desk's copy.
//! `premises` keeps a task from being done twice.
//!
//! Invariants:
//! - The change depends only on the request and the rulebook, so that a repetition signs the same
//!   terms. Enforced by `prepare`, which reads no record.
//! - Only a caller who sees all that decides whether an action is open learns whether it is.
//!   Enforced by `see_action`.

pub(crate) mod facts;
pub(crate) mod open;
pub(crate) mod premises;
pub(crate) mod scan;

use std::collections::BTreeSet;
use std::sync::Arc;

use consortium_blocks::time;
use consortium_crypto::{Digest, sha256};
use consortium_records::Who;
use consortium_rulebook::{Action, Availability, Deadline, Space};
use consortium_sheets::Json;
use serde::Deserialize;
use serde_json::value::RawValue;

use self::premises::Premises;
use crate::access::caller::Caller;
use crate::access::rights::{Denial, Right};
use crate::api::{self, ActionRequest, AgreementState, Change, OpenAction, Performed};
use crate::desk::Desk;
use crate::mirror::row::Row;
use crate::problem::{Code, Problem};
use crate::spaces::{ActiveRulebook, whole_key};
use crate::writes::journal::{Ticket, outcome_unknown};
use crate::writes::rejection::changed_meanwhile;

/// A request for the action `name` of a space.
pub(crate) struct Call {
    pub(crate) space: String,
    pub(crate) name: String,
    pub(crate) request: ActionRequest,
}

struct Prepared<'b> {
    space: &'b Space,
    action: &'b Action,
    changes: [Change; 1],
}

/// The result as the journal has it.
#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum Outcome {
    Proposed(api::Decided),
    Written(api::Written),
}

impl From<Outcome> for Performed {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Proposed(decided) => Self {
                state: decided.state,
                keys: decided.keys,
                height: None,
                id: Some(decided.id),
                approvals_missing: Some(decided.approvals_missing),
            },
            Outcome::Written(written) => Self {
                state: AgreementState::Executed,
                keys: written.keys,
                height: written.height,
                id: None,
                approvals_missing: None,
            },
        }
    }
}

impl Caller {
    /// Fails unless the caller may read all on which the state of `action` depends.
    pub(crate) fn see_action(
        &self,
        action: &Action,
        rulebook: &ActiveRulebook,
    ) -> Result<(), Denial> {
        for (space, fields) in &action.inputs {
            let view = self.view(Right::Read, rulebook, space)?;
            fields
                .iter()
                .try_for_each(|name| view.require_visible(name))?;
        }
        Ok(())
    }

    /// Returns the right that the caller lacks in order to perform `action`.
    pub(crate) fn obstacle_to(&self, action: &Action, rulebook: &ActiveRulebook) -> Option<String> {
        let view = match self.view(Right::Write, rulebook, &action.target) {
            Ok(view) => view,
            Err(denial) => return Some(denial.of_write()),
        };

        let sets = constants(action);
        let mut needed = view.space().fields.iter().filter(|field| {
            sets.get(&field.name).is_some()
                || !field.is_optional && action.asks.contains(&field.name)
        });
        needed.find_map(|field| Some(view.require_visible(&field.name).err()?.of_write()))
    }
}

impl Desk {
    /// Returns the actions that are open on the current `row`.
    pub(crate) async fn open_actions(
        &self,
        caller: &Caller,
        row: &Row,
        space: &Space,
        rulebook: &ActiveRulebook,
    ) -> Result<Vec<OpenAction>, Problem> {
        if self.mirror.is_frozen(&row.key) {
            return Ok(Vec::new());
        }

        let mut open = Vec::new();
        for action in &space.actions {
            if caller.see_action(action, rulebook).is_ok()
                && let Availability::Open(deadline) =
                    self.availability(action, row, rulebook).await?
            {
                open.push(OpenAction {
                    name: action.name.clone(),
                    due: deadline.as_ref().map(show_deadline),
                    due_date: deadline.and_then(|deadline| deadline.date),
                    obstacle: caller.obstacle_to(action, rulebook),
                });
            }
        }
        Ok(open)
    }

    pub(crate) async fn try_action(
        &self,
        caller: &Caller,
        call: &Call,
        rulebook: &Arc<ActiveRulebook>,
    ) -> Result<api::Trial, Problem> {
        let prepared = prepare(call, caller, rulebook)?;

        let key = whole_key(prepared.space, &call.request.key);
        let entry = self.read_current(&key).await?;
        if call.request.version.is_some() && call.request.version != entry.version {
            return Err(rulebook.locate(changed_meanwhile(), &key));
        }

        // A new record has no version that would stop a second agreement for the same task. This
        // comes first, because the agreement could execute between the two checks.
        if prepared.action.reference.is_some() {
            self.require_unproposed(caller, prepared.action, &key, rulebook)
                .await?;
        }

        let row = Row::of(entry, prepared.space);
        if row.is_in_breach() {
            let message = if row.is_unchecked {
                "a private rule of this record cannot be checked, and its page says why"
            } else {
                "this record breaks a private rule, so correct it first"
            };
            return Err(rulebook.locate(Code::Rule.because(message), &key));
        }
        if self.availability(prepared.action, &row, rulebook).await? == Availability::Unavailable {
            let message = format!(
                "'{}' is not open to {} on this record",
                call.name, self.company
            );
            return Err(rulebook.locate(Code::Changed.because(message), &key));
        }
        Box::pin(self.try_changes(caller, &prepared.changes, rulebook)).await
    }

    /// Fails if `action` is a task that one of our drafts or agreements would perform.
    async fn require_unproposed(
        &self,
        caller: &Caller,
        action: &Action,
        key: &[u8],
        rulebook: &Arc<ActiveRulebook>,
    ) -> Result<(), Problem> {
        if !action.is_task {
            return Ok(());
        }

        let listing = Box::pin(self.list_agreements(caller, rulebook)).await?;
        if listing.proposals.contains_key(&task_id(action, key)) {
            let message = "this task already has a draft or an agreement that waits for a \
                           signature, so approve or withdraw that in the inbox";
            return Err(rulebook.locate(Code::Changed.because(message), key));
        }
        Ok(())
    }

    /// Writes the action's change, or proposes it if it needs a partner or a second person.
    pub(crate) async fn perform(
        &self,
        caller: &Caller,
        ticket: Ticket,
        call: &Call,
    ) -> Result<Outcome, Problem> {
        // The actions on one record take turns, so that a task gets only one draft here, and a
        // repetition cannot choose another way than its first attempt.
        let record = format!("action\0{}\0{}", call.space, call.request.key);
        let _turn = self.lock(sha256(&[record.as_bytes()])).await;
        if let Some(outcome) = self.saved_outcome(ticket).await? {
            return Ok(outcome);
        }

        // The ledger does not enforce an action, so it would not refuse one that has been replaced.
        let rulebook = self.current_rulebook().await?;
        let Prepared {
            space,
            action,
            changes,
        } = match prepare(call, caller, &rulebook) {
            Ok(prepared) => prepared,
            Err(problem) => return self.refuse(ticket, problem).await,
        };

        // The draft of an interrupted attempt already has its parties and its premises.
        let mut parties = BTreeSet::new();
        let mut premises = Premises::default();
        if self.draft(&ticket.draft_id())?.is_none() {
            let key = whole_key(space, &call.request.key);
            let trial = async {
                let version = call.request.version;
                premises = self.premises(action, &key, version, &rulebook).await?;
                self.try_action(caller, call, &rulebook).await
            };
            let tried = Box::pin(trial).await;
            let problem = match tried.map_or_else(Some, |trial| trial.problem) {
                Some(problem) if problem.code.is_inconclusive() => return Err(problem),
                problem => problem,
            };

            // This follows the trial, so that it finds every attempt whose effect the trial saw.
            let mut signed = Vec::new();
            if problem.is_some() || !premises.is_empty() {
                let found = self.signed_conditions(ticket.ledger_id).await?;
                signed = found.unwrap_or_default();
            }
            if !signed.is_empty() {
                premises.repeat(&signed);
            }

            match problem {
                Some(problem) if lacks_only_signatures(&problem) => {
                    // A second proposal to change the record could only fail after the first.
                    if action.reference.is_none()
                        && let Err(twice) = self
                            .require_unproposed(caller, action, &key, &rulebook)
                            .await
                        && !self.is_signed(ticket.ledger_id).await?
                    {
                        return Err(twice);
                    }
                    let names = problem.place.partners.iter();
                    parties.extend(names.flat_map(|name| name.parse::<Who>()));
                }
                Some(problem) if signed.is_empty() => {
                    return Err(self.unless_attempted(ticket.ledger_id, problem).await);
                }
                // An earlier attempt may itself have caused the problem, and the ledger has its
                // result.
                Some(_) | None => {
                    return match Box::pin(self.write(caller, ticket, &changes, premises)).await {
                        // Another desk may have proposed the same request.
                        Err(conflict) if conflict.code == Code::KeyReused && problem.is_some() => {
                            Err(outcome_unknown())
                        }
                        written => written.map(Outcome::Written),
                    };
                }
            }
        }

        // All members can read a title, so the action's label could give away a private value.
        let proposal = api::Proposal {
            changes: changes.into(),
            parties,
            title: None,
            lifetime_s: None,
        };
        Box::pin(self.propose(caller, ticket, proposal, premises))
            .await
            .map(Outcome::Proposed)
    }
}

fn lacks_only_signatures(problem: &Problem) -> bool {
    problem.code == Code::NeedsApproval || !problem.place.partners.is_empty()
}

fn prepare<'b>(
    call: &Call,
    caller: &Caller,
    rulebook: &'b ActiveRulebook,
) -> Result<Prepared<'b>, Problem> {
    let Call { name, request, .. } = call;
    let space = caller.view(Right::Read, rulebook, &call.space)?.space();
    let Some(action) = space.actions.iter().find(|action| action.name == *name) else {
        return Err(Code::NotFound.because(format!("'{}' has no action '{name}'", space.name)));
    };
    caller.see_action(action, rulebook)?;
    let target = caller.view(Right::Write, rulebook, &action.target)?.space();

    let given = request.fields.as_deref().map_or("{}", RawValue::get);
    let Some(Json::Object(mut fields)) = Json::parse(given.as_bytes()) else {
        return Err(Code::Invalid.because("fields must be an object that names each of them once"));
    };
    let sets = constants(action);
    let is_creation = action.reference.is_some();
    for (given, _) in &fields {
        let is_allowed = target.field(given).is_some_and(|field| {
            let is_filled = field.is_computed() || is_creation && field.derivation.is_some();
            action.asks.contains(&field.name) || is_filled && sets.get(given).is_none()
        });
        if !is_allowed {
            let problem = Code::Invalid.because(format!("'{name}' does not ask for '{given}'"));
            return Err(problem.at_field(Some(given.to_string())));
        }
    }
    fields.extend_from_slice(sets.fields());

    let (verb, key, version) = match (&action.reference, request.version) {
        (Some(reference), _) => {
            fields.push((
                reference.as_str().into(),
                Json::String(request.key.as_str().into()),
            ));
            (api::Action::Put, None, 0)
        }
        (None, Some(version)) => (api::Action::Set, Some(request.key.clone()), version),
        (None, None) => {
            return Err(Code::Invalid.because(format!("'{name}' needs the record's version")));
        }
    };

    let fields = RawValue::from_string(Json::Object(fields).to_string());
    let change = Change {
        action: verb,
        space: target.name.clone(),
        key,
        keys: None,
        version: Some(version),
        fields: Some(fields.map_err(Problem::internal)?),
        text: None,
        expected: None,
        erasures: if is_creation { None } else { request.erasures },
    };
    Ok(Prepared {
        space,
        action,
        changes: [change],
    })
}

pub(crate) fn task_id(action: &Action, key: &[u8]) -> Digest {
    sha256(&[b"task\0", action.name.as_bytes(), b"\0", key])
}

/// Returns the values that `action` always writes.
pub(crate) fn constants(action: &Action) -> Json {
    Json::parse(action.sets.as_bytes()).unwrap_or_default()
}

pub(crate) fn show_deadline(deadline: &Deadline) -> String {
    time::write(deadline.time_s.unsigned_abs() * 1_000_000)
}
