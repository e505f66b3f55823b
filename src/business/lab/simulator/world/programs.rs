//! Starts, kills, rolls back and stalls the programs that each company runs beside its member.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use consortium_client::entries::Entries;

use super::copies::Difference;
use super::desk::{Desk, desk_dir};
use super::ledger::{APP, POLL_PAUSE, START_TIME_MAX, archive, words};
use super::library::{Application, FollowerDisk, Saved};
use super::requests::Reading;
use super::{Outcome, World};
use crate::Result;
use crate::findings::Fact;
use crate::machines::database::Database;
use crate::machines::process::Process;
use crate::machines::webhook::Webhook;
use crate::machines::{Patience, files};
use crate::markers::Marker;
use crate::model::invoices::INVOICES;
use crate::plan::{Company, Program, Step};

/// How long a program is down while its files are put back.
const REPAIR_TIME: Duration = Duration::from_secs(1);
/// Within this time, a job has saved its work so far.
const ROUND_TIME: Duration = Duration::from_secs(3);

/// One company's programs, and what its people remember.
pub(super) struct Office {
    running: BTreeMap<Program, Running>,
    /// The programs that have run at some time.
    pub(super) installed: BTreeSet<Program>,
    /// The programs that were started before the company's key was replaced.
    pub(super) outdated: BTreeSet<Program>,
    pub(super) follower_disk: FollowerDisk,
    follower_backup: Saved,
    /// The prefixes that the rulebook had when the follower was started.
    pub(super) followed: Vec<String>,
    pub(super) webhook: Webhook,
    pub(super) database: Option<Database>,
    /// Whether `apply` has to load its tables again at its next start.
    needs_reload: bool,
    /// The differences of copies that have been reported, so that no audit waits for them again.
    pub(super) reported: BTreeSet<(Program, Difference)>,
    pub(super) readings: BTreeMap<String, Reading>,
    /// All values that the company has been able to read.
    pub(super) seen: BTreeSet<Marker>,
    /// The new keys that the company has still to accept, by their names.
    pub(super) unaccepted: BTreeMap<String, String>,
}

enum Running {
    Library(Application),
    Desk(Desk),
    Job(Process),
}

impl Office {
    pub(super) async fn new() -> Result<Self> {
        Ok(Self {
            running: BTreeMap::new(),
            installed: BTreeSet::new(),
            outdated: BTreeSet::new(),
            follower_disk: FollowerDisk::default(),
            follower_backup: Saved::default(),
            followed: Vec::new(),
            webhook: Webhook::start().await?,
            database: None,
            needs_reload: false,
            reported: BTreeSet::new(),
            readings: BTreeMap::new(),
            seen: BTreeSet::new(),
            unaccepted: BTreeMap::new(),
        })
    }

    /// Returns whether `program` is running with the company's present key.
    pub(super) fn is_current(&mut self, program: Program) -> bool {
        let is_running = match self.running.get_mut(&program) {
            Some(Running::Desk(Desk { process, .. }) | Running::Job(process)) => {
                process.exit_code().is_none()
            }
            Some(Running::Library(_)) => true,
            None => false,
        };
        is_running && !self.outdated.contains(&program)
    }

    pub(super) fn stop(&mut self, program: Program) -> Outcome {
        match self.running.remove(&program) {
            Some(_) => Outcome::Done,
            None => Outcome::Skipped,
        }
    }

    /// Stops all programs, and drops the positions that mean nothing on a successor.
    pub(super) fn prepare_for_restore(&mut self) {
        self.running.clear();
        self.follower_disk = FollowerDisk::default();
        self.follower_backup = Saved::default();
        self.needs_reload = self.database.is_some();

        // A new delivery begins by telling its receiver to read all keys again.
        self.webhook.inbox().markers.extend(&self.seen);
    }

    pub(super) fn application(&self) -> &Application {
        let Some(Running::Library(application)) = self.running.get(&Program::Application) else {
            panic!("the application has been started");
        };
        application
    }

    pub(super) fn entries(&self) -> Entries {
        self.application().entries.clone()
    }

    pub(super) fn desk(&self) -> &Desk {
        let Some(Running::Desk(desk)) = self.running.get(&Program::Desk) else {
            panic!("the desk has been started");
        };
        desk
    }

    pub(super) fn database(&self) -> &Database {
        self.database.as_ref().expect("`apply` has been started")
    }
}

impl World {
    pub(super) async fn start(&mut self, company: Company, program: Program) -> Result<Outcome> {
        self.office(company).stop(program);

        let log = format!("logs/{company}-{program}");
        let running = match program {
            Program::Member => {
                self.ledger.start_members(&[company]).await?;
                return Ok(Outcome::Done);
            }
            Program::Application => Running::Library(Application::start(&self.ledger, company)?),
            Program::Follower => Running::Library(self.start_follower(company)?),
            Program::Desk => Running::Desk(Desk::start(&self.ledger, company).await?),
            Program::Delivery => {
                fs::write("hook.secret", format!("whsec_{}", STANDARD.encode([7; 32])))?;
                let url = &self.offices[&company].webhook.url;
                let line = format!("deliver hook --to {url} --secret-file hook.secret --key {APP}");
                Running::Job(self.ledger.spawn(
                    company,
                    &log,
                    self.ledger.connected(company, &line),
                )?)
            }
            Program::Archive => {
                let line = format!(
                    "archive {} --follow --dir {}",
                    archive(company),
                    self.ledger.member_dir(company)
                );
                Running::Job(self.ledger.spawn(company, &log, words(&line))?)
            }
            Program::Apply if self.settings.is_real => {
                Running::Job(self.start_apply(company, &log).await?)
            }
            Program::Apply | Program::Share => return Ok(Outcome::Skipped),
        };

        let office = self.office(company);
        office.running.insert(program, running);
        office.installed.insert(program);
        office.outdated.remove(&program);
        tokio::time::sleep(POLL_PAUSE).await;
        Ok(Outcome::Done)
    }

    fn start_follower(&mut self, company: Company) -> Result<Application> {
        let follower = Application::start(&self.ledger, company)?;
        let mut prefixes = Vec::from_iter(self.model.rulebook.prefixes().into_values());
        if self.model.rulebook.has_invoices {
            prefixes.push(INVOICES.into());
        }

        let office = self.office(company);
        for prefix in &prefixes {
            follower.follow(prefix.clone(), office.follower_disk.clone());
        }
        office.followed = prefixes;
        Ok(follower)
    }

    async fn start_apply(&mut self, company: Company, log: &str) -> Result<Process> {
        let office = self.office(company);
        match &mut office.database {
            Some(database) => database.resume().await?,
            None => office.database = Some(Database::start().await?),
        }
        let again = if std::mem::take(&mut office.needs_reload) {
            "--again"
        } else {
            ""
        };

        let database = self.offices[&company].database();
        let line = format!(
            "apply {} --outbox --forgettable --key {APP} {again}",
            database.url()
        );
        let mut process = self
            .ledger
            .spawn(company, log, self.ledger.connected(company, &line))?;

        let is_ready = "select from ledger.spaces, (select count(*) from ledger.outbox) requests";
        let patience = Patience::new(START_TIME_MAX, POLL_PAUSE);
        while database.client.execute(is_ready, &[]).await.unwrap_or(0) == 0 {
            if process.exit_code().is_some() || !patience.pause().await {
                return Err(format!("`apply` does not start: {}", process.stderr()).into());
            }
        }
        Ok(process)
    }

    /// Returns the directory of a job that has one, and the directory of its backup.
    fn job_dirs(&self, company: Company, program: Program) -> (String, String) {
        let member = self.ledger.member_dir(company);
        let dir = if program == Program::Archive {
            archive(company)
        } else {
            format!("{member}/deliveries")
        };
        (dir, format!("{member}-{program}.backup"))
    }

    pub(super) fn back_up(&mut self, company: Company, program: Program) -> Result<Outcome> {
        let (dir, backup) = self.job_dirs(company, program);
        let office = self.office(company);
        match program {
            _ if !office.installed.contains(&program) => return Ok(Outcome::Skipped),
            Program::Archive | Program::Delivery => files::mirror(&dir, &backup)?,
            Program::Follower => office.follower_backup = office.follower_disk.saved().clone(),
            // The files that belong in a desk's backup never change here.
            Program::Desk => {}
            Program::Member | Program::Application | Program::Apply | Program::Share => {
                return Ok(Outcome::Skipped);
            }
        }
        Ok(Outcome::Done)
    }

    pub(super) async fn roll_back(
        &mut self,
        company: Company,
        program: Program,
    ) -> Result<Outcome> {
        // Steps take almost no time, so the files would otherwise still equal their backup.
        if matches!(program, Program::Archive | Program::Delivery) {
            tokio::time::sleep(ROUND_TIME).await;
        }

        let (dir, backup) = self.job_dirs(company, program);
        let office = self.office(company);
        match program {
            _ if !office.installed.contains(&program) => return Ok(Outcome::Skipped),
            Program::Member | Program::Application | Program::Apply | Program::Share => {
                return Ok(Outcome::Skipped);
            }
            Program::Archive | Program::Delivery if !Path::new(&backup).exists() => {
                return Ok(Outcome::Skipped);
            }
            // An archive's storage is on another machine, so its job keeps running.
            Program::Archive => {
                files::mirror(&backup, &dir)?;
                self.model.note(Fact::ArchiveRolledBack);
                return Ok(Outcome::Done);
            }
            Program::Delivery => {
                office.stop(program);
                files::mirror(&backup, &dir)?;
            }
            Program::Follower => {
                office.follower_disk = FollowerDisk::with(office.follower_backup.clone())
            }
            Program::Desk => {
                office.stop(program);
                fs::remove_file(format!("{}/state.redb", desk_dir(company)))?;
                self.model.note(Fact::DeskLost);
            }
        }

        tokio::time::sleep(REPAIR_TIME).await;
        self.start(company, program).await
    }

    pub(super) async fn stall(&mut self, step: &Step) -> Result<Outcome> {
        let office = self.office(step.company);
        match (step.program(), &mut office.database) {
            (program @ (Program::Desk | Program::Archive | Program::Share), _) => {
                return self.stall_and_resume(step.company, program).await;
            }
            (Program::Delivery, _) => office.webhook.inbox().is_down = true,
            (Program::Apply, Some(database)) => {
                database
                    .stall(step.arguments.count.unwrap_or(0).into())
                    .await?
            }
            _ => return Ok(Outcome::Skipped),
        }
        Ok(Outcome::Done)
    }
}
