//! Executes a plan against four companies, and asks the oracles after every step.
//!
//! The same code drives simulated processes and real ones. Only the real ones can use PostgreSQL,
//! Python and JavaScript, and only the simulated ones can let months pass.

mod agreements;
mod audit;
mod bills;
mod breaches;
mod cells;
mod closing;
mod copies;
mod desk;
mod disclosure;
mod figures;
mod hidden_fields;
mod invoices;
mod ledger;
mod library;
mod life;
mod limits;
mod observer;
mod outages;
mod owners;
mod partners;
mod programs;
mod quotes;
mod requests;
mod safeguards;
mod stalls;
mod sums;
mod tasks;
mod tickets;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use consortium_client::Neighbours;
use consortium_client::api::ProblemCode;
use consortium_client::blocks::{Feature, GENESIS_VERSION};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use self::agreements::Proposal;
use self::ledger::{APP, Ledger};
use self::observer::Observer;
use self::programs::Office;
use self::requests::Request;
use crate::findings::{Finding, Symptom};
use crate::machines::process::Output;
use crate::model::{Model, Rulebook};
use crate::plan::{Company, Flag, Kind, Plan, Step, Via};
use crate::{Result, exceptions};

/// The errors after which `docs/use/clients.md` tells a writer to check the history.
const UNCERTAIN_CODES: [ProblemCode; 2] = [ProblemCode::IdInUse, ProblemCode::Expired];

/// How a plan is executed and judged.
#[derive(Clone, Default, clap::Args, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// Use real processes in real time, with PostgreSQL, Python and JavaScript.
    #[arg(long = "real")]
    pub(crate) is_real: bool,
    /// Treat the exception NAME as a failure.
    #[arg(long, value_name = "NAME", value_parser = exceptions::names())]
    pub(crate) without: Option<String>,
    /// Print each step with its outcome.
    #[arg(long = "verbose")]
    pub(crate) is_verbose: bool,
    /// Use the Python client in this directory, such as that of the previous release.
    #[arg(long, value_name = "DIR", requires = "is_real")]
    #[arg(value_parser = |path: &str| std::fs::canonicalize(path))]
    pub(crate) python_client: Option<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Done,
    Refused(String),
    /// The program was killed, or has said that it does not know.
    Uncertain(String),
    /// The step's object does not exist.
    Skipped,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The outcome of each step, up to the failure.
    pub(crate) outcomes: Vec<Outcome>,
    /// The first finding that no exception allows.
    pub(crate) failure: Option<Finding>,
    /// The exceptions that apply to a finding.
    pub(crate) exceptions: BTreeSet<String>,
    /// The digest of all network traffic, if it was simulated.
    pub(crate) traffic: Option<String>,
}

struct World {
    settings: Settings,
    model: Model,
    // The programs stop before the members do.
    offices: BTreeMap<Company, Office>,
    observer: Observer,
    ledger: Ledger,
    requests: Vec<Request>,
    /// How many of them are not repeated, because the previous format may have forgotten their ids.
    forgotten_requests: usize,
    proposals: Vec<Proposal>,
    /// The number of ids that writes have used.
    ids: usize,
    /// The id of the last ballot, while it is open.
    ballot: Option<String>,
    /// When a rulebook has last replaced another.
    revised_at: Option<Instant>,
    /// When a company has last accepted a new key.
    key_accepted_at: Option<Instant>,
    /// Proofs may show other records only on a ledger that has had pages from before format 7.
    neighbours: Neighbours,
    /// Whether every rulebook has told the members how to protect its records.
    has_protections: bool,
}

/// Executes `plan` in the working directory, which must be empty.
pub(crate) fn execute(plan: &Plan, settings: &Settings) -> Report {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let mut report = Report::default();
        let result = runtime
            .expect("a runtime starts")
            .block_on(live(plan, settings, &mut report));
        if let Err(error) = result {
            report.failure = Some(Finding::new(Symptom::Broken, error));
        }
        report
    };
    if settings.is_real {
        return run();
    }

    consortium_kernel::simulate(plan.seed, || {
        let report = run();
        Report {
            traffic: Some(consortium_kernel::traffic_digest()),
            ..report
        }
    })
}

async fn live(plan: &Plan, settings: &Settings, report: &mut Report) -> Result<()> {
    let mut world = World::found(plan, settings).await?;
    for step in &plan.steps {
        report.outcomes.push(Outcome::Skipped);
        let index = report.outcomes.len() - 1;
        report.outcomes[index] = world.take(step).await?;
        if !world.judge(report) {
            return Ok(());
        }
    }

    world.end_faults().await?;
    world.audit().await?;
    if world.judge(report) {
        world.check_that_work_goes_on().await?;
        world.search_files().await?;
        world.judge(report);
    }
    Ok(())
}

impl World {
    async fn found(plan: &Plan, settings: &Settings) -> Result<Self> {
        let will_upgrade = plan.steps.iter().any(|step| step.kind == Kind::Upgrade);
        let format = GENESIS_VERSION - u8::from(will_upgrade);
        let ledger = Ledger::found(settings.is_real, plan.seed, format).await?;
        let mut offices = BTreeMap::new();
        for &company in Company::ALL {
            ledger
                .run_as(company, &format!("client add {APP}"))
                .await?
                .success()?;
            ledger
                .run_as(company, &format!("client readers --add {APP}"))
                .await?
                .success()?;
            offices.insert(company, Office::new().await?);
        }

        let mut world = Self {
            settings: settings.clone(),
            model: Model::default(),
            offices,
            observer: Observer::new(&ledger)?,
            ledger,
            requests: Vec::new(),
            forgotten_requests: 0,
            proposals: Vec::new(),
            ids: 0,
            ballot: None,
            revised_at: None,
            key_accepted_at: None,
            has_protections: format >= Feature::ProtectedRecords.first_format(),
            neighbours: if format < Feature::RowDigests.first_format() {
                Neighbours::Accepted
            } else {
                Neighbours::Refused
            },
        };

        let rulebook = Rulebook::first(&plan.given);
        let mut step = Step::new(Company::Alice, Kind::Revise);
        step.arguments.flags.insert(Flag::Everybody);
        let outcome = world.propose_rulebook(&step, rulebook.clone()).await?;
        if world.model.rulebook != rulebook {
            return Err(format!("the first rulebook is not in effect: {outcome:?}").into());
        }
        Ok(world)
    }

    fn office(&mut self, company: Company) -> &mut Office {
        self.offices
            .get_mut(&company)
            .expect("every company has an office")
    }

    async fn take(&mut self, step: &Step) -> Result<Outcome> {
        if self.settings.is_verbose {
            eprintln!("{step}");
        }

        let outcome = match step.kind {
            Kind::Put if step.has(Flag::Together) => self.put_together(step).await?,
            Kind::Put | Kind::Set | Kind::Delete | Kind::Attach | Kind::Forget => {
                self.write(step).await?
            }
            Kind::Read => self.read(step).await?,
            Kind::WriteBack => self.write_back(step).await?,
            Kind::Repeat => self.repeat(step).await?,
            Kind::Burst => self.burst(step).await?,
            Kind::Propose | Kind::Draft => self.propose(step).await?,
            Kind::ApproveDraft | Kind::Accept | Kind::Reject | Kind::Withdraw => {
                self.answer(step).await?
            }
            Kind::Close | Kind::CancelClosing => self.close(step).await?,
            Kind::Revise => self.revise(step).await?,
            Kind::ApproveRulebook => self.approve_rulebook(step).await?,
            Kind::RejectRulebook => self.reject_rulebook(step).await?,
            Kind::RemoveData => self.remove_data(step).await?,
            Kind::RejectBallot => self.reject_ballot(step).await?,
            Kind::ReplaceKey | Kind::ReplaceIdentity => self.replace_key(step).await?,
            Kind::AcceptKeys => self.accept_keys(&step.companies()).await?,
            Kind::Restore => self.restore(step.company).await?,
            Kind::Wait => self.wait(step).await?,
            Kind::Start => self.start(step.company, step.program()).await?,
            Kind::Stop => self.office(step.company).stop(step.program()),
            Kind::BackUp => self.back_up(step.company, step.program())?,
            Kind::RollBack => self.roll_back(step.company, step.program()).await?,
            Kind::Stall => self.stall(step).await?,
            Kind::Audit => self.audit().await?,
            Kind::Bill if step.arguments.via == Some(Via::Desk) => self.bill_at_desks(step).await?,
            Kind::Bill => self.bill(step).await?,
            Kind::PayBill => self.pay_bill(step).await?,
            Kind::ProposeBill => self.propose_bill(step).await?,
            Kind::AcceptBill => self.accept_bill(step).await?,
            Kind::Fee | Kind::DeleteFee => self.change_fee(step).await?,
            Kind::CloseBill => self.close_bill(step).await?,
            Kind::HideBill => self.hide_bill(step).await?,
            Kind::ReopenBill => self.reopen_bill(step.company).await?,
            Kind::SetBudget => self.set_budget(step).await?,
            Kind::MistypeNumber => self.mistype_number(step).await?,
            Kind::DiscloseBill => self.disclose_bill(step.company).await?,
            Kind::ImportQuote => self.import_quote(step).await?,
            Kind::LowerQuote | Kind::ForgetQuote => self.change_quote(step).await?,
            Kind::Invoice
            | Kind::Breach
            | Kind::EditInvoice
            | Kind::ForgetInvoice
            | Kind::Remind
            | Kind::CorrectInvoice => self.change_invoices(step).await?,
            Kind::AdmitPartner => self.admit_partner(step).await?,
            Kind::Receipt
            | Kind::SponsorPartner
            | Kind::SuspendPartner
            | Kind::ReplacePartnerKey => self.deal_with_partner(step).await?,
            Kind::Upgrade => self.upgrade(step).await?,
            // Before format 7, the members allow both of these.
            Kind::ChangeSpace | Kind::ProposeFieldless if !self.ledger.is_upgraded().await? => {
                Outcome::Skipped
            }
            Kind::ChangeSpace => self.change_space(step).await?,
            Kind::EraseDocument | Kind::DropParts | Kind::Visit | Kind::DeleteSite => {
                self.attack_record(step).await?
            }
            Kind::PutOutside => self.put_outside(step).await?,
            Kind::ProposeFirstEdition | Kind::ProposeFieldless => {
                self.propose_unsafe_rulebook(step).await?
            }
        };

        if self.settings.is_verbose {
            eprintln!("    {outcome:?}");
        }
        let is_refused = matches!(outcome, Outcome::Refused(_));
        if (step.has(Flag::MustSucceed) && outcome != Outcome::Done)
            || (step.has(Flag::MustFail) && !is_refused)
        {
            let detail = format!("`{step}` gives {outcome:?}");
            self.model
                .findings
                .push(Finding::new(Symptom::Unexpected, detail));
        }
        Ok(outcome)
    }

    /// Moves the model's findings into `report`, and returns whether the plan can continue.
    fn judge(&mut self, report: &mut Report) -> bool {
        for finding in self.model.findings.drain(..) {
            let exception = exceptions::allowing(&finding);
            report.exceptions.extend(exception.map(str::to_owned));
            let Some(name) =
                exception.filter(|name| Some(*name) != self.settings.without.as_deref())
            else {
                report.failure = Some(finding);
                return false;
            };

            if self.settings.is_verbose {
                eprintln!("    allowed by {name}: {}", finding.detail);
            }
        }
        true
    }
}

impl From<&Output> for Outcome {
    fn from(output: &Output) -> Self {
        const TIMED_OUT: u8 = 3;
        match output.code {
            0 => Self::Done,
            TIMED_OUT => Self::Uncertain(output.error()),
            _ if UNCERTAIN_CODES
                .iter()
                .any(|code| output.has_error(&code.to_string())) =>
            {
                Self::Uncertain(output.error())
            }
            _ => Self::Refused(output.error()),
        }
    }
}
