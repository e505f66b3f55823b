//! Creates the directory of a test ledger, and maintains the list of its members in `cluster.json`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use consortium_blocks::{Genesis, Parameters};
use consortium_committee::MemberId;
use consortium_datadir::init::{self, Founding, GENESIS_FILE};
use consortium_datadir::member_dir::{self, DirError, read_text};
use consortium_datadir::{Config, Timing};
use consortium_util::fs::{FileMode, write_then_rename};
use serde::{Deserialize, Serialize};

use crate::{AdminError, FileError, ports};

/// The default number of members.
pub const MEMBERS_DEFAULT: u16 = 4;

/// The settings of a new test ledger.
#[derive(Clone, Debug)]
pub struct LedgerOptions {
    pub name: String,
    pub members: u16,
    pub observers: u16,
    pub parameters: Parameters,
    pub founding: Founding,
    /// The settings on which each member's settings are based.
    pub config: Config,
}

impl LedgerOptions {
    /// Returns the settings that the `dev` command uses. Its members sign JSON operations on behalf
    /// of clients, so that users can submit with `curl`. `tables` names the storage engine.
    pub fn new(members: u16, tables: &str) -> Self {
        Self {
            name: "dev".into(),
            members,
            observers: 0,
            parameters: Parameters::of_new_ledgers(),
            founding: Founding::default(),
            config: Config {
                tables: tables.into(),
                signs_operations: true,
                timing: Timing::sharing_a_machine(members.into()),
                ..Config::default()
            },
        }
    }

    /// Creates the genesis file in `dir`, and a directory with keys and settings for each member.
    pub fn create(&self, dir: &Path) -> Result<Genesis, AdminError> {
        let count = usize::from(self.members + self.observers);
        let mut addresses = ports::free_pairs(count, &ports::of_siblings(dir))?;

        let cluster = init::Cluster {
            name: self.name.clone(),
            observers: addresses.split_off(self.members.into()),
            addresses,
            parameters: self.parameters.clone(),
            config: self.config.clone(),
        };
        Ok(init::found(dir, &cluster, &self.founding).map_err(DirError::Node)?)
    }
}

/// The file in which `dev` lists its members for the other commands.
pub const CLUSTER_FILE: &str = "cluster.json";

/// The contents of `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The path of the genesis file.
    pub genesis: PathBuf,
    /// The voting members.
    pub members: Vec<ClusterMember>,
    #[serde(default)]
    pub observers: Vec<ClusterMember>,
}

/// One member in `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMember {
    pub id: MemberId,
    pub name: String,
    pub dir: PathBuf,
    /// Its process id when the file was last written.
    pub pid: Option<u32>,
    pub p2p: String,
    pub api: String,
    pub metrics: String,
}

impl Cluster {
    /// Reads the file in `folder`, or returns `None` if there is none.
    pub fn read(folder: &Path) -> Result<Option<Self>, AdminError> {
        let path = folder.join(CLUSTER_FILE);
        if !path.exists() {
            return Ok(None);
        }

        serde_json::from_str(&read_text(&path)?)
            .map(Some)
            .map_err(|source| AdminError::ClusterFile {
                dir: folder.into(),
                source,
            })
    }

    /// Returns the existing ledger in `dir`, or `None` if `dir` is missing or empty.
    pub(crate) fn find(dir: &Path) -> Result<Option<Self>, AdminError> {
        if let Some(cluster) = Self::read(dir)? {
            // If the directory is a copy, its `cluster.json` still lists the original members'
            // directories. We must not start those members.
            let dir = dir.canonicalize().map_err(FileError::at(dir))?;
            let is_here =
                |member: &ClusterMember| member.dir.parent() == Some(&dir) && member.dir.is_dir();
            if cluster.all().all(is_here) {
                return Ok(Some(cluster));
            }
        }

        if dir.join(GENESIS_FILE).exists() {
            return Self::scan(dir).map(Some);
        }

        match fs::read_dir(dir).map(|mut entries| entries.next()) {
            Ok(None) => Ok(None),
            Ok(Some(_)) => Err(AdminError::NotEmpty { dir: dir.into() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(FileError::at(dir)(error).into()),
        }
    }

    /// Creates a ledger in `dir` and returns its members.
    pub fn create(dir: &Path, options: &LedgerOptions) -> Result<Self, AdminError> {
        fs::create_dir_all(dir).map_err(FileError::at(dir))?;
        options.create(dir)?;
        Self::scan(dir)
    }

    /// Builds the list of members by reading each member's directory in `dir`.
    fn scan(dir: &Path) -> Result<Self, AdminError> {
        let dir = dir.canonicalize().map_err(FileError::at(dir))?;
        let genesis = dir.join(GENESIS_FILE);
        let members = member_dir::founder_dirs(&dir, &member_dir::read_genesis(&genesis)?);
        let observers = (0..).map(|number| init::observer_dir(&dir, number));
        let observers = observers.take_while(|dir| dir.is_dir());

        let describe = |dir: PathBuf| {
            member_dir::identify(&dir).map(|info| ClusterMember {
                id: info.member,
                name: info.name,
                dir,
                pid: None,
                p2p: info.p2p,
                metrics: format!("{}/metrics", info.api),
                api: info.api,
            })
        };

        Ok(Self {
            members: members
                .into_iter()
                .map(describe)
                .collect::<Result<_, _>>()?,
            observers: observers.map(describe).collect::<Result<_, _>>()?,
            genesis,
        })
    }

    /// Returns the members, followed by the observers.
    pub fn all(&self) -> impl Iterator<Item = &ClusterMember> {
        self.members.iter().chain(&self.observers)
    }

    pub(crate) fn all_mut(&mut self) -> impl Iterator<Item = &mut ClusterMember> {
        self.members.iter_mut().chain(&mut self.observers)
    }

    /// Replaces the file in `folder` atomically.
    pub(crate) fn write(&self, folder: &Path) -> Result<(), AdminError> {
        let text = serde_json::to_string_pretty(self);
        let text = text.expect("the list of members should serialize to JSON") + "\n";

        let path = folder.join(CLUSTER_FILE);
        // The process id keeps concurrent writers from sharing a temporary file.
        let draft = folder.join(format!("{CLUSTER_FILE}.{}", std::process::id()));
        let written = write_then_rename(&draft, &path, text.as_bytes(), FileMode::Inherit);
        Ok(written.map_err(FileError::at(&path))?)
    }

    /// Applies `change` to the process id of the member in `dir`, if the file in `folder` lists it.
    pub fn update_pid(
        folder: &Path,
        dir: &Path,
        change: impl Fn(Option<u32>) -> Option<u32>,
    ) -> Result<(), AdminError> {
        // Members that start together would otherwise overwrite each other's change. The ids are
        // only informative, so a directory that cannot be locked is not an error.
        let _lock = std::fs::File::open(folder).and_then(|dir| dir.lock().map(|()| dir));

        let Some(mut cluster) = Self::read(folder)? else {
            return Ok(());
        };
        let Some(member) = cluster.all_mut().find(|member| member.dir == dir) else {
            return Ok(());
        };

        let pid = change(member.pid);
        if pid == member.pid {
            return Ok(());
        }

        member.pid = pid;
        cluster.write(folder)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_a_ledger_has_members_of_its_own() {
        let folder = tempfile::tempdir().expect("a folder");
        let [first, copy] = ["first", "copy"].map(|name| folder.path().join(name));
        let made = Cluster::create(&first, &LedgerOptions::new(1, "redb"));
        let made = made.expect("a ledger is made");
        made.write(&first).expect("written");
        let copied = std::process::Command::new("cp")
            .arg("-a")
            .args([&first, &copy])
            .status();
        assert!(copied.expect("cp runs").success());
        let known = |dir: &Path| Cluster::find(dir).expect("readable").expect("a ledger");
        assert_eq!(known(&first), made);
        let place = copy.canonicalize().expect("it is there");
        assert_eq!(known(&copy).members[0].dir, place.join("member-0"));
    }
}
