//! A ledger whose members run in a test's process.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use consortium_api::Status;
use consortium_application::typed::Interface;
use consortium_blocks::{Founder, Genesis};
use consortium_committee::Height;
use consortium_datadir::config::CONFIG_FILE;
use consortium_datadir::{Config, Timing, init};
use consortium_engine_client::Api;
use futures_util::future::try_join_all;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::client::LIMIT;
use crate::member::{PAUSE, client_of, connect};
use crate::{Client, Error, Member};

/// A member fills a log file before it uses it, so small files make a test start faster.
const LOG_FILE_MIB: u32 = 8;

/// Real members on the loopback address, with their data in a temporary directory. Dropping it
/// stops them and deletes the directory.
///
/// The members are numbered from 0, and their names are `member-0`, `member-1` and so on.
pub struct TestLedger {
    // The members must stop before their directories are deleted.
    running: BTreeMap<usize, Member>,
    root: TempDir,
    count: usize,
    genesis: Genesis,
}

impl TestLedger {
    /// Founds a ledger that runs `application`, and starts its members. Four members tolerate one
    /// fault, and a single one starts fastest.
    ///
    /// # Errors
    ///
    /// Fails if this program has not registered the application, or if a member cannot start.
    pub async fn start(application: &str, members: usize) -> Result<Self, Error> {
        let root = tempfile::tempdir().map_err(Error::founding)?;
        let dirs = (0..members).map(|number| init::member_dir(root.path(), number));

        let founders = dirs
            .clone()
            .enumerate()
            .map(|(number, dir)| create(&dir, number, members));
        let genesis = Member::found(application, founders.collect::<Result<_, _>>()?)?;
        let started = try_join_all(dirs.map(|dir| Member::start(dir, &genesis))).await?;

        Ok(Self {
            running: started.into_iter().enumerate().collect(),
            root,
            count: members,
            genesis,
        })
    }

    /// Returns the genesis file, against which proofs are verified.
    pub fn genesis(&self) -> &Genesis {
        &self.genesis
    }

    /// Returns the directory of the member `number`.
    pub fn dir(&self, number: usize) -> PathBuf {
        init::member_dir(self.root.path(), number)
    }

    /// Returns a client that signs as the member `number`. It uses all members, so it keeps working
    /// if that one stops.
    ///
    /// # Errors
    ///
    /// Fails like [`Member::client`].
    pub async fn client<A: Interface>(&self, number: usize) -> Result<Client<A>, Error> {
        client_of(&self.dir(number), &self.genesis, &self.urls()).await
    }

    /// Stops the member `number`, if it is running.
    ///
    /// # Errors
    ///
    /// Fails like [`Member::stop`].
    pub async fn stop(&mut self, number: usize) -> Result<(), Error> {
        match self.running.remove(&number) {
            Some(member) => member.stop().await,
            None => Ok(()),
        }
    }

    /// Stops the member `number` if it is running, starts it again from its data, and waits until
    /// it serves clients.
    ///
    /// # Errors
    ///
    /// Fails like [`Member::stop`] and [`Member::start`].
    pub async fn restart(&mut self, number: usize) -> Result<(), Error> {
        self.stop(number).await?;
        let member = Member::start(self.dir(number), &self.genesis).await?;
        member.until_serving().await?;
        self.running.insert(number, member);
        Ok(())
    }

    /// Takes a checkpoint, and returns its height.
    ///
    /// # Errors
    ///
    /// Fails like [`Member::checkpoint`], or if no member is running.
    pub async fn checkpoint(&self) -> Result<Height, Error> {
        let Some(member) = self.running.values().next() else {
            return Err(Error::at("take a checkpoint as", &self.dir(0))(
                "it is not running",
            ));
        };
        member.checkpoint().await
    }

    /// Adds a member, which starts from the latest checkpoint, and returns its number.
    ///
    /// # Errors
    ///
    /// Fails like [`Member::join`], for example if too few members are running to invite it.
    pub async fn add_member(&mut self) -> Result<usize, Error> {
        let number = self.count;
        self.count += 1;
        let dir = self.dir(number);
        let newcomer = create(&dir, number, self.count)?;

        for member in self.running.values() {
            member.invite(&newcomer).await?;
        }
        let member = Member::join(dir, &self.genesis, &self.urls()).await?;
        self.running.insert(number, member);
        Ok(number)
    }

    /// Waits until all running members have computed the same results and snapshots so far. A
    /// client does not notice one member that differs, because the others answer it.
    ///
    /// A wrong state shows only once it affects a result or a snapshot, so submit some operations
    /// after you have added or restarted a member, and then call this.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Disagreement`] if two members have different blocks at one height, or if
    /// one has not caught up within 30 seconds.
    pub async fn check_agreement(&self) -> Result<(), Error> {
        let Some(first) = self.running.keys().next() else {
            return Ok(());
        };
        let dir = self.dir(*first);

        let deadline = Instant::now() + LIMIT;
        loop {
            // A member that has only just started may be missing from an earlier connection.
            let ledger = connect(&dir, &self.genesis, &self.urls()).await;
            let ledger = ledger.map_err(Error::at("connect as", &dir))?;
            let ask = async |api: Api, limit| api.status(limit).await;
            let statuses: Vec<Status> = ledger.every(ask).await.into_iter().flatten().collect();

            let is_complete = statuses.len() == self.running.len();
            if is_complete
                && statuses
                    .iter()
                    .all(|status| status.tip.digest == statuses[0].tip.digest)
            {
                return Ok(());
            }
            if has_conflict(&statuses) || Instant::now() >= deadline {
                let members = self
                    .running
                    .keys()
                    .map(|number| describe(*number, &statuses));
                let members = Vec::from_iter(members).join(", ");
                return Err(Error::Disagreement { members });
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the addresses of the running members, for [`Client::connect`].
    pub fn urls(&self) -> Vec<&str> {
        self.running.values().map(Member::url).collect()
    }
}

fn name_of(number: usize) -> String {
    format!("member-{number}")
}

/// Returns whether two members have different blocks at the same height.
fn has_conflict(statuses: &[Status]) -> bool {
    let tips = || statuses.iter().map(|status| &status.tip);
    tips().any(|one| tips().any(|other| one.height == other.height && one.digest != other.digest))
}

fn describe(number: usize, statuses: &[Status]) -> String {
    let name = name_of(number);
    match statuses.iter().find(|status| status.member.name == name) {
        Some(Status { tip, order, .. }) => {
            format!(
                "{name} has block {} ({}, {})",
                tip.height, tip.digest, order.state
            )
        }
        None => format!("{name} does not respond"),
    }
}

/// Creates a member with settings that suit `count` members in one process.
fn create(dir: &Path, number: usize, count: usize) -> Result<Founder, Error> {
    let founder = Member::create(dir, &name_of(number), "")?;

    let mut config = Config::load(dir).map_err(Error::at("configure", dir))?;
    config.timing = Timing::sharing_a_machine(count);
    config.resources.log_file_mib = LOG_FILE_MIB;
    std::fs::write(dir.join(CONFIG_FILE), config.to_toml()).map_err(Error::at("configure", dir))?;
    Ok(founder)
}
