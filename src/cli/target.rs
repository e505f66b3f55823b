//! Which members a verb talks to, and what their answers are checked against.
//!
//! Source: `docs/reference/command-line.md`. In: `--api`, `--ca`, `--dir`, `--genesis`, or
//! `cluster.json` here. Out: addresses, rules, a client.
//! Holds: with a genesis document at hand no answer of another ledger is taken.
//! Elsewhere: what is asked (the file of each verb).

use std::cell::OnceCell;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::args::Common;
use super::documents::{self, Document};
use super::failure::{Exit, Failure};
use super::next_step::{NextStep, next, on_member};
use super::terminal;
use crate::api::{MemberName, Standing};
use crate::application::records;
use crate::blocks::{Genesis, Parameters, saved_text};
use crate::client::{
    Api, AskError, Client, ClientError, Doors, Members, OTHER_LEDGER_CODE, Options, Roots, Rules,
    other_ledger,
};
use crate::committee::MemberId;
use crate::crypto::SecretKey;
use crate::node::shell_quoting::word;

/// The file that `dev` writes and other verbs look for.
pub(crate) const CLUSTER_FILE: &str = "cluster.json";

/// `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cluster {
    /// The genesis document.
    pub(crate) genesis: PathBuf,
    /// Members with a seat.
    pub(crate) members: Vec<ClusterMember>,
    /// Members without one.
    #[serde(default)]
    pub(crate) observers: Vec<ClusterMember>,
}

/// One member of a `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterMember {
    pub(crate) id: MemberId,
    pub(crate) name: String,
    pub(crate) dir: PathBuf,
    /// Its process when the file was written.
    pub(crate) pid: Option<u32>,
    pub(crate) p2p: String,
    pub(crate) api: String,
    pub(crate) metrics: String,
}

impl Cluster {
    /// Reads the file in `folder`; nothing where there is none.
    pub(crate) fn read(folder: &Path) -> Result<Option<Self>, Failure> {
        let path = folder.join(CLUSTER_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let text = read_text(&path)?;
        let read = serde_json::from_str(&text).map_err(|error| {
            let next = format!(
                "delete the file, then start the ledger again with `consortium dev --dir {}`",
                word(folder)
            );
            Failure::refused(format!("{}: {error}", path.display()), next)
        });
        read.map(Some)
    }

    /// Everybody, those with a seat first.
    pub(crate) fn all(&self) -> impl Iterator<Item = &ClusterMember> {
        self.members.iter().chain(&self.observers)
    }

    /// As [`Cluster::all`].
    pub(crate) fn all_mut(&mut self) -> impl Iterator<Item = &mut ClusterMember> {
        self.members.iter_mut().chain(&mut self.observers)
    }

    /// Writes the file in `folder`, whole or not at all.
    pub(crate) fn write(&self, folder: &Path) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(self);
        let text = text.expect("addresses and names have a JSON form") + "\n";
        let path = folder.join(CLUSTER_FILE);
        // Two processes that write at once do not meet in one draft.
        let draft = folder.join(format!("{CLUSTER_FILE}.{}", std::process::id()));
        let written = fs::write(&draft, text).and_then(|()| fs::rename(&draft, &path));
        written.map_err(|error| Failure::file(&path, &error))
    }

    /// Changes the process of the member in `dir` in the file in `folder`, where it stands there.
    pub(crate) fn note_pid(
        folder: &Path,
        dir: &Path,
        change: impl Fn(Option<u32>) -> Option<u32>,
    ) -> Result<(), Failure> {
        let Some(mut cluster) = Self::read(folder)? else {
            return Ok(());
        };
        let Some(member) = cluster.all_mut().find(|member| member.dir == dir) else {
            return Ok(());
        };
        let pid = change(member.pid);
        if std::mem::replace(&mut member.pid, pid) == pid {
            return Ok(());
        }
        cluster.write(folder)
    }
}

/// One member to ask.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// What is known of it before it answers.
    pub(crate) known: Option<ClusterMember>,
    /// Its door.
    pub(crate) api: Api,
}

impl Target {
    /// Its folder, where that is on this machine: of `dev`, or what `--dir` names.
    pub(crate) fn dir<'a>(&'a self, common: &'a Common) -> Option<&'a Path> {
        let given = common.dir.as_deref().filter(|_| common.api.is_empty());
        self.known
            .as_ref()
            .map(|known| known.dir.as_path())
            .or(given)
    }
}

/// The members to ask.
#[derive(Clone, Debug)]
pub(crate) struct Targets {
    pub(crate) members: Vec<Target>,
    pub(crate) genesis: Option<Genesis>,
    /// Until an answer is given up.
    pub(crate) limit: Duration,
    /// Asks them, and learns who answers.
    asks: Members,
    /// The advice for when none of them can be reached.
    if_down: NextStep,
}

impl Targets {
    fn new(
        members: Vec<Target>,
        genesis: Option<Genesis>,
        limit: Duration,
        if_down: NextStep,
    ) -> Self {
        let doors = members.iter().map(|member| member.api.clone());
        Self {
            asks: Members::new(doors, limit),
            members,
            genesis,
            limit,
            if_down,
        }
    }

    /// What the flags name.
    pub(crate) fn find(common: &Common) -> Result<Self, Failure> {
        let limit = seconds(common.timeout, "--timeout")?;
        let given = common.genesis.as_deref().map(read_genesis).transpose()?;
        let doors = Addresses::of(common);
        if !common.api.is_empty() {
            let members = common.api.iter().map(|url| doors.target(url, None));
            let members = members.collect::<Result<_, _>>()?;
            let if_down = if common.api.iter().any(|url| url.starts_with("https://")) {
                "check the address, and that the proxy there forwards to a running member"
            } else {
                "check that the member is running, and that --api matches listen_api in its \
                 member.toml"
            };
            return Ok(Self::new(members, given, limit, if_down.into()));
        }
        let folder = common.dir.as_deref().unwrap_or(Path::new("."));
        if let Some(cluster) = Cluster::read(folder)? {
            return Self::of_cluster(&cluster, folder, given, common);
        }
        if let Some((url, genesis)) = super::node_access::door_of(folder)? {
            let members = vec![doors.target(&url, None)?];
            let if_down = next!["start the member with ", on_member("start")].about(folder);
            return Ok(Self::new(members, given.or(genesis), limit, if_down));
        }
        let place = folder.join(CLUSTER_FILE);
        Err(Failure::usage(
            format!(
                "no ledger was selected, and {} does not exist",
                place.display()
            ),
            "select a ledger with --api URL or --dir DIR, or start a test ledger with `consortium \
             dev --dir ledger`",
        ))
    }

    /// The other members of a `dev` folder, for the one in `member`, which does not run.
    pub(crate) fn beside(common: &Common, member: &Path) -> Result<Self, Failure> {
        let folder = member.parent().unwrap_or(Path::new("."));
        let Some(mut cluster) = Cluster::read(folder)? else {
            return Err(Failure::usage(
                "the HTTP addresses of the other members are not known",
                "list some running members with --api URL,URL",
            ));
        };
        let given = common.genesis.as_deref().map(read_genesis).transpose()?;
        cluster
            .members
            .retain(|other| !member.ends_with(&other.dir));
        Self::of_cluster(&cluster, folder, given, common)
    }

    fn of_cluster(
        cluster: &Cluster,
        folder: &Path,
        given: Option<Genesis>,
        common: &Common,
    ) -> Result<Self, Failure> {
        let limit = seconds(common.timeout, "--timeout")?;
        let doors = Addresses::of(common);
        let members = cluster
            .all()
            .map(|member| doors.target(&member.api, Some(member.clone())));
        let genesis = match given {
            Some(genesis) => genesis,
            // A folder that was moved as a whole still holds its own document.
            None if cluster.genesis.exists() => read_genesis(&cluster.genesis)?,
            None => read_genesis(&folder.join("genesis.json"))?,
        };
        let members = members.collect::<Result<_, _>>()?;
        let if_down = format!(
            "start the ledger with `consortium dev --dir {}`",
            word(folder)
        );
        Ok(Self::new(members, Some(genesis), limit, if_down.into()))
    }

    /// The name of the ledger's application; without a genesis document `records`, which reads the
    /// operations of `kv` too.
    pub(crate) fn application(&self) -> &str {
        let genesis = self.genesis.as_ref();
        genesis.map_or(records::PLUGIN.name, |genesis| {
            &genesis.parameters.application
        })
    }

    /// The doors of those that may order; observers pass submissions on, and are asked as well.
    pub(crate) fn doors(&self) -> Vec<Api> {
        self.members.iter().map(|m| m.api.clone()).collect()
    }

    /// What answers are checked against.
    pub(crate) async fn rules(&self) -> Result<Rules, Failure> {
        if let Some(genesis) = &self.genesis {
            return Ok(Rules::of(genesis)?);
        }
        let answers = self.every(async |api, _| api.status(QUICK).await).await;
        let mut chain = None;
        let mut heard = AskError::Silent;
        for (member, asked) in self.members.iter().zip(answers) {
            match (asked, chain) {
                (Ok(status), None) => chain = Some(status.member.chain),
                (Ok(status), Some(chain)) if status.member.chain != chain => {
                    let place = member.api.base();
                    return Err(Failure::refused(
                        format!("{place} serves a different ledger than the other addresses"),
                        "add --genesis FILE, or list only the members of one ledger",
                    ));
                }
                (Ok(_), Some(_)) => {}
                (Err(error), _) => heard = error,
            }
        }
        match chain {
            Some(chain) => Ok(Rules::unchecked(chain, self.members.len())),
            None => Err(self.in_vain(&heard)),
        }
    }

    /// A client that signs with `secret`.
    pub(crate) async fn client_of(
        &self,
        secret: SecretKey,
        options: Options,
    ) -> Result<Client, Failure> {
        let rules = self.rules().await?;
        let parameters = match &self.genesis {
            Some(genesis) => genesis.parameters.clone(),
            None => Parameters::default(),
        };
        let doors = Arc::new(Doors(self.doors()));
        Ok(Client::new(doors, rules, &parameters, secret, options))
    }

    /// What `target` says of itself, asked now. Who serves another ledger, or is not who is known
    /// at that address, did not answer: its port went to another program.
    pub(crate) async fn standing(
        &self,
        target: &Target,
        limit: Duration,
    ) -> Result<Standing, AskError> {
        let standing = target.api.standing(limit).await?;
        self.recognise(&standing)?;
        let known = target.known.as_ref().map(|member| member.id);
        match known.is_some_and(|known| known != name_of(&standing).id) {
            true => Err(AskError::Broken(
                "a different member is running at this address".into(),
            )),
            false => Ok(standing),
        }
    }

    /// Errors: who says this serves another ledger than the genesis document founds.
    fn recognise(&self, standing: &Standing) -> Result<(), AskError> {
        let chain = self.genesis.as_ref().map(Genesis::chain);
        match chain.is_some_and(|chain| chain != name_of(standing).chain) {
            true => Err(other_ledger()),
            false => Ok(()),
        }
    }

    /// What `ask` gives, unless the member serves another ledger than the genesis document founds.
    async fn of_ledger<T>(
        &self,
        ask: impl AsyncFn(Api, Duration) -> Result<T, AskError>,
        (api, limit): (Api, Duration),
    ) -> Result<T, AskError> {
        if self.genesis.is_none() {
            return ask(api, limit).await;
        }
        let standing = api.standing(limit.min(QUICK));
        let (answer, standing) = tokio::join!(ask(api.clone(), limit), standing);
        // Who does not say which ledger it serves has no better answer to anything else.
        if let Ok(standing) = standing {
            self.recognise(&standing)?;
        }
        answer
    }

    /// Why nobody answered.
    pub(crate) fn in_vain(&self, heard: &AskError) -> Failure {
        let places: Vec<&str> = self.members.iter().map(|it| it.api.base()).collect();
        let places = places.join(", ");
        match heard {
            AskError::Problem(problem) if problem.code == OTHER_LEDGER_CODE => Failure::refused(
                format!("{places}: {}", terminal::line(&problem.message)),
                "check that --genesis, --api and --dir all refer to the same ledger",
            ),
            AskError::Problem(problem) => Failure::from(problem),
            AskError::Silent => Failure::new(
                Exit::TimedOut,
                format!("no response in time from {places}"),
                "check that the members are running and not overloaded, and that no firewall \
                 blocks them",
            ),
            AskError::Broken(reason) => {
                Failure::refused(format!("{places}: {reason}"), self.if_down.clone())
            }
            AskError::Malformed(reason) => Failure::refused(
                format!("{places}: invalid response: {}", terminal::line(reason)),
                "check that this is the HTTP address of a member (listen_api), and that it runs a \
                 compatible version",
            ),
        }
    }

    /// Returns the failure of a command that lists every member, if all of them failed with `errors`.
    pub(crate) fn all_unreachable<'a>(
        &self,
        errors: impl Iterator<Item = &'a AskError>,
    ) -> Failure {
        // An error response says more about the cause than a failed connection does.
        let cause = errors.min_by_key(|error| !matches!(error, AskError::Problem(_)));
        Failure {
            exit: Exit::Refused,
            ..self.in_vain(cause.unwrap_or(&AskError::Silent))
        }
    }

    /// The first answer to `ask`: one member is asked, and others as soon as it is silent for a
    /// moment, fails, or says no.
    pub(crate) async fn first<T>(
        &self,
        ask: impl AsyncFn(Api, Duration) -> Result<T, AskError>,
    ) -> Result<T, Failure> {
        let ask = &ask;
        let asked = self
            .asks
            .ask(move |api, limit| self.of_ledger(ask, (api, limit)));
        let asked = asked.await;
        asked.map_err(|heard| self.in_vain(&heard))
    }

    /// What each member answers, side by side; who is silent well after the first is passed over.
    pub(crate) async fn every<T>(
        &self,
        ask: impl AsyncFn(Api, Duration) -> Result<T, AskError>,
    ) -> Vec<Result<T, AskError>> {
        let ask = &ask;
        let asked = self
            .asks
            .ask_all(move |api, limit| self.of_ledger(ask, (api, limit)));
        asked.await
    }

    /// The genesis document, which a certified read needs.
    pub(crate) fn need_genesis(&self) -> Result<&Genesis, Failure> {
        let what = "this command verifies what it reads, which requires the genesis file";
        let genesis = self.genesis.as_ref();
        genesis.ok_or_else(|| Failure::usage(what, "add --genesis FILE"))
    }

    /// Asks the members for what proves itself.
    pub(crate) fn asks(&self) -> &Members {
        &self.asks
    }

    /// What those said that answered.
    ///
    /// Errors: nobody did; what one says no to counts for more than that another is not reached.
    pub(crate) fn heard<T>(&self, answers: Vec<Result<T, AskError>>) -> Result<Vec<T>, Failure> {
        let (mut heard, mut why) = (Vec::new(), AskError::Silent);
        for answer in answers {
            match answer {
                Ok(answer) => heard.push(answer),
                Err(error) if !matches!(why, AskError::Problem(_)) => why = error,
                Err(_) => {}
            }
        }
        match heard.is_empty() {
            true => Err(self.in_vain(&why)),
            false => Ok(heard),
        }
    }

    /// See [`Members::newest`].
    pub(crate) fn newest<T, K: Ord>(&self, answers: Vec<T>, of: impl Fn(&T) -> K) -> Option<T> {
        self.asks.newest(answers, of)
    }
}

/// For questions that a member answers from memory.
pub(crate) const QUICK: Duration = Duration::from_secs(2);

/// Makes doors of addresses; what vouches for those of `https` is read once, if there is one.
struct Addresses<'a> {
    /// `--ca`.
    file: Option<&'a Path>,
    roots: OnceCell<Roots>,
}

impl<'a> Addresses<'a> {
    fn of(common: &'a Common) -> Self {
        Self {
            file: common.ca.as_deref(),
            roots: OnceCell::new(),
        }
    }

    fn target(&self, url: &str, known: Option<ClusterMember>) -> Result<Target, Failure> {
        let url = match url.contains("://") {
            true => url.to_owned(),
            false => format!("http://{url}"),
        };
        let api = match url.starts_with("https://") {
            true => Api::trusting(&url, self.roots()?),
            false => Api::new(&url),
        };
        let next = "use an address such as http://127.0.0.1:7200 or https://ledger.example/path";
        let api = api.map_err(|error| {
            // Nobody gave an answer yet: what is wrong is the address alone.
            let what = if let ClientError::Malformed { place, reason } = &error {
                format!("{place}: {reason}")
            } else {
                error.to_string()
            };
            Failure::usage(what, next)
        })?;
        Ok(Target { known, api })
    }

    fn roots(&self) -> Result<&Roots, Failure> {
        if let Some(roots) = self.roots.get() {
            return Ok(roots);
        }
        let mut roots = Roots::system();
        if let Some(file) = self.file {
            let next = "give --ca a PEM file, which starts with -----BEGIN CERTIFICATE-----";
            let read = roots.and_file(file);
            roots = read.map_err(|error| Failure::usage(error, next))?;
        }
        Ok(self.roots.get_or_init(|| roots))
    }
}

/// Who says where it stands.
fn name_of(standing: &Standing) -> &MemberName {
    match standing {
        Standing::Serving(status) => &status.member,
        Standing::Starting(starting) => &starting.member,
    }
}

/// The text of a file, however it was saved.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    let text = fs::read(path).and_then(|bytes| Ok(saved_text(&bytes)?));
    text.map_err(|error| Failure::file(path, &error))
}

/// Reads and checks a genesis document.
pub(crate) fn read_genesis(path: &Path) -> Result<Genesis, Failure> {
    let text = read_text(path)?;
    Genesis::from_json(&text).map_err(|error| {
        let what = documents::explain(Document::Genesis, &text, error);
        let what = format!("{}: {what}", path.display());
        Failure::refused(
            what,
            "get the ledger's genesis.json from a member that you trust",
        )
    })
}

/// A time that a person gave.
pub(crate) fn seconds(value: f64, flag: &str) -> Result<Duration, Failure> {
    let bad = || {
        Failure::usage(
            format!("{flag} {value} is out of range"),
            "give a positive number of seconds",
        )
    };
    if value <= 0.0 || value > 1e9 {
        return Err(bad());
    }
    Duration::try_from_secs_f64(value).map_err(|_| bad())
}
