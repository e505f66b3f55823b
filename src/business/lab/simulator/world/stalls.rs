//! The oracle of progress for the desk, `archive` and `share`.
//!
//! One step blocks the job, gives it work, waits for the warning, and removes the obstacle. Other
//! steps need the event streams and the archive, so these stalls cannot last until an audit, as
//! those of `deliver` and `apply` do.

use std::fs;
use std::time::Duration;

use super::ledger::{START_TIME_MAX, archive};
use super::{Outcome, World};
use crate::Result;
use crate::findings::Symptom;
use crate::machines::Patience;
use crate::machines::source::Source;
use crate::model::Origin;
use crate::plan::{Company, Program};

/// The manual promises a warning after two minutes.
const WARNING_TIME: Duration = Duration::from_secs(150);
/// Polls that run a command are costly. A new process has also reported within this time.
const PAUSE: Duration = Duration::from_secs(3);

impl World {
    pub(super) async fn stall_and_resume(
        &mut self,
        company: Company,
        program: Program,
    ) -> Result<Outcome> {
        if program == Program::Share && self.settings.is_real {
            return self.stall_share(company).await;
        }

        // A warning that has another cause would prove nothing.
        tokio::time::sleep(PAUSE).await;
        if !self.office(company).is_current(program) || self.warns(company, program).await? {
            return Ok(Outcome::Skipped);
        }

        if program == Program::Desk {
            self.stall_desk(company).await?;
        } else {
            self.stall_archive(company).await?;
        }

        // The job must also catch up over a slow link.
        self.ledger.proxy.slow_events(true);
        self.await_warning(company, program, false).await?;
        self.ledger.proxy.slow_events(false);
        Ok(Outcome::Done)
    }

    /// Silences the event streams. The members still respond to reads, so the desk gets no error.
    async fn stall_desk(&mut self, company: Company) -> Result<()> {
        self.ledger.proxy.hold_events(true);
        self.observer.make_block().await?;
        self.await_warning(company, Program::Desk, true).await?;
        self.ledger.proxy.hold_events(false);
        Ok(())
    }

    /// Puts files in place of the directories with the blocks, which leaves the closed books.
    async fn stall_archive(&mut self, company: Company) -> Result<()> {
        let chain = self.ledger.genesis.chain();
        let dirs = ["", ".v2"].map(|suffix| format!("{}/{chain}{suffix}", archive(company)));
        for dir in &dirs {
            fs::create_dir_all(dir)?;
            fs::rename(dir, format!("{dir}-aside"))?;
            fs::write(dir, "")?;
        }
        self.observer.make_block().await?;
        self.await_warning(company, Program::Archive, true).await?;

        self.start(company, Program::Archive).await?;
        self.require_lasting_warning(company, Program::Archive)
            .await?;

        for dir in &dirs {
            fs::remove_file(dir)?;
            fs::rename(format!("{dir}-aside"), dir)?;
        }
        self.start(company, Program::Archive).await?;
        Ok(())
    }

    /// Shares a table for the length of this step, and makes its commits wait for a standby.
    async fn stall_share(&mut self, company: Company) -> Result<Outcome> {
        let source = Source::start()?;
        let log = format!("logs/{company}-share");
        let line = format!("share {} --tables parts", source.url());
        let words = self.ledger.connected(company, &line);

        // An earlier step may have shared another database.
        let first = self.ledger.connected(company, &format!("{line} --again"));
        let mut process = self.ledger.spawn(company, &log, first)?;
        let patience = Patience::new(START_TIME_MAX, PAUSE);
        while !process.stderr().contains(&format!("{company} shares")) {
            if process.exit_code().is_some() || !patience.pause().await {
                return Ok(Outcome::Refused(process.stderr()));
            }
        }

        source.require_standby("missing")?;
        tokio::time::sleep(PAUSE).await;
        source.insert()?;
        self.await_warning(company, Program::Share, true).await?;

        drop(process);
        let process = self.ledger.spawn(company, &log, words)?;
        self.require_lasting_warning(company, Program::Share)
            .await?;

        source.require_standby("")?;
        self.await_warning(company, Program::Share, false).await?;
        drop(process);
        self.ledger
            .run(company, &format!("{line} --end"))
            .await?
            .success()?;
        Ok(Outcome::Done)
    }

    async fn warns(&self, company: Company, program: Program) -> Result<bool> {
        if program != Program::Desk {
            return self.has_warning(company, program).await;
        }

        let health = self.offices[&company].desk().get("/health").await?.body;
        let mut problems = health["problems"].as_array().into_iter().flatten();
        Ok(problems.any(|problem| problem == "lag"))
    }

    /// Waits until there is a warning exactly if the job `is_blocked`.
    async fn await_warning(
        &mut self,
        company: Company,
        program: Program,
        is_blocked: bool,
    ) -> Result<()> {
        let patience = Patience::new(WARNING_TIME, PAUSE);
        while patience.pause().await {
            if self.warns(company, program).await? == is_blocked {
                return Ok(());
            }
        }

        let (symptom, detail) = if is_blocked {
            (Symptom::SilentStall, "it is blocked, but nothing warns")
        } else {
            (Symptom::Stuck, "its warning outlasts the obstacle")
        };
        self.model
            .report(symptom, program.word(), &Origin::default(), detail);
        Ok(())
    }

    async fn require_lasting_warning(&mut self, company: Company, program: Program) -> Result<()> {
        tokio::time::sleep(PAUSE).await;
        if !self.warns(company, program).await? {
            let detail = "it is still blocked, but a restart has ended the warning";
            self.model.report(
                Symptom::SilentStall,
                program.word(),
                &Origin::default(),
                detail,
            );
        }
        Ok(())
    }
}
