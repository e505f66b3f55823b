//! `dev --example`, which sets up the example's companies and runs a desk for each.
//!
//! The setup runs the commands that the companies would type, as child processes. Each company has
//! a directory `desks/COMPANY` with its desk and, in `home`, its desk's key.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use clap::Args;
use consortium_cli::commands::dev::{self, Invitation};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{say, table};
use consortium_cli::shell::target::Targets;
use consortium_client::Keystore;
use consortium_datadir::config::VARIABLE_PREFIX;
use consortium_desk::Server;
use consortium_desk::example::{self, COMPANIES};
use futures_util::future::{select_all, try_join_all};
use tokio::process::Command;

use crate::shared::desk::bind;

const DESKS: &str = "desks";
const KEY: &str = "desk";
/// These files in [`DESKS`] say that a stage has been finished.
const SET_UP: &str = "is-set-up";
const FILLED: &str = "is-filled";
const NEXT: &str = "start the example again in a new directory";

#[derive(Debug, Args)]
pub(crate) struct ExampleOption {
    /// Start the example's six companies with their rulebook, some data and a desk each.
    #[arg(long, conflicts_with_all = ["no_start", "members", "names", "format", "application"])]
    example: bool,
}

impl dev::Example for ExampleOption {
    fn names(&self) -> Option<Vec<String>> {
        let names = COMPANIES.map(|(company, _)| company.to_owned());
        self.example.then(|| names.to_vec())
    }

    async fn run(
        &self,
        common: &Common,
        dir: &Path,
        keep_running: impl AsyncFnOnce(Option<Invitation>),
    ) -> Result<(), Failure> {
        if !self.example {
            keep_running(None).await;
            return Ok(());
        }

        let example = Box::pin(Example::start(common, dir)).await?;
        let work = async {
            let links = example.fill().await?;
            let hint = "open north's link first, because a delivery waits in its inbox";
            keep_running(Some(Invitation { links, hint })).await;
            Ok(())
        };
        tokio::select! {
            outcome = Box::pin(work) => outcome,
            never = example.serve() => match never {},
        }
    }
}

/// The desks of the example's companies.
struct Example {
    dir: PathBuf,
    servers: Vec<Server>,
}

impl Example {
    /// Sets the ledger in `dir` up, unless that has been done, and binds the desks.
    async fn start(common: &Common, dir: &Path) -> Result<Self, Failure> {
        let mut example = Self {
            dir: dir.to_owned(),
            servers: Vec::new(),
        };
        if !example.path(SET_UP).exists() {
            say("naming each company's desk, and approving the example's rulebook");
            example.set_up().await?;
            example.write(SET_UP, "")?;
        }

        let dir = Some(example.dir.clone());
        let targets = Targets::find(&Common {
            dir,
            ..common.clone()
        })?;
        let desks = COMPANIES.map(async |(company, _)| {
            let dir = example.path(company);
            let keystore = Keystore::at(dir.join("home"));
            let key = keystore.key(KEY)?;
            example::configure(&dir).map_err(|error| Failure::file(&dir, &error))?;
            bind(&dir, &targets, key, keystore).await
        });
        example.servers = try_join_all(desks).await?;
        Ok(example)
    }

    async fn serve(&self) -> ! {
        let running = self.servers.iter().map(|server| Box::pin(server.run()));
        select_all(running).await.0
    }

    /// Writes the sample data unless it exists, and returns a table of new sign-in links. The desks
    /// must be served meanwhile.
    async fn fill(&self) -> Result<String, Failure> {
        if !self.path(FILLED).exists() {
            say("writing some orders, packs and deliveries");
            let filled = example::fill(&self.servers).await;
            filled.map_err(|message| Failure::refused(ErrorName::ExampleFailed, message, NEXT))?;
            self.write(FILLED, "")?;
        }

        let mut rows = Vec::new();
        for (server, (company, person)) in self.servers.iter().zip(COMPANIES) {
            let link = example::link(server, person);
            let link = link.map_err(|error| Failure::file(&self.path(company), &error))?;
            rows.push(vec![company.to_owned(), person.to_owned(), link]);
        }
        Ok(table(
            &["company", "person", "link, which works once"],
            &rows,
        ))
    }

    async fn set_up(&self) -> Result<(), Failure> {
        // The rulebook lists desks as readers, so they need their names first.
        try_join_all(
            COMPANIES.map(async |(company, _)| self.command(company, &["desk", "setup"]).await),
        )
        .await?;

        self.write("rulebook.toml", &example::rulebook())?;
        let rulebook = format!("{DESKS}/rulebook.toml");
        let [(first, _), others @ ..] = COMPANIES;
        self.command(first, &["rulebook", "propose", &rulebook])
            .await?;
        for (company, _) in others {
            self.command(company, &["rulebook", "approve", &rulebook])
                .await?;
        }
        Ok(())
    }

    /// Runs a command with the identity key of `company`.
    async fn command(&self, company: &str, arguments: &[&str]) -> Result<(), Failure> {
        let failed = |error| Failure::file(&self.dir, &error);
        let mut command = Command::new(std::env::current_exe().map_err(failed)?);

        // The variables of this command would be options of the others.
        let is_ours = |name: &OsStr| {
            name.as_encoded_bytes()
                .starts_with(VARIABLE_PREFIX.as_bytes())
        };
        for (name, _) in std::env::vars_os() {
            if is_ours(&name) && name != "CONSORTIUM_KEY_COMMAND" {
                command.env_remove(name);
            }
        }

        command
            .args(arguments)
            .args(["--as", company, "--dir", "."])
            .env("CONSORTIUM_HOME", format!("{DESKS}/{company}/home"))
            .current_dir(&self.dir)
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = command.output().await.map_err(failed)?;
        if output.status.success() {
            return Ok(());
        }

        let errors = String::from_utf8_lossy(&output.stderr);
        let words = arguments.join(" ");
        let what = format!(
            "`consortium {words} --as {company}` has failed: {}",
            errors.trim()
        );
        Err(Failure::refused(ErrorName::ExampleFailed, what, NEXT))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(DESKS).join(name)
    }

    fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.path(name);
        let written =
            fs::create_dir_all(self.dir.join(DESKS)).and_then(|()| fs::write(&path, text));
        written.map_err(|error| Failure::file(&path, &error))
    }
}
