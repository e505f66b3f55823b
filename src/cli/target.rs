//! Finds the members that a command contacts, and the genesis file that it verifies against.
//!
//! They come from `--api`, from a `dev` ledger's `cluster.json`, or from one member's settings. A
//! port may since have been reused by a member of another ledger. If a genesis file is available,
//! the command detects this and reports an error.

use std::cell::OnceCell;
use std::collections::BTreeSet;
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

/// The file in which `dev` lists its members for the other commands.
pub(crate) const CLUSTER_FILE: &str = "cluster.json";

/// The contents of `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cluster {
    /// The path of the genesis file.
    pub(crate) genesis: PathBuf,
    /// The voting members.
    pub(crate) members: Vec<ClusterMember>,
    #[serde(default)]
    pub(crate) observers: Vec<ClusterMember>,
}

/// One member in `cluster.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClusterMember {
    pub(crate) id: MemberId,
    pub(crate) name: String,
    pub(crate) dir: PathBuf,
    /// Its process id when the file was last written.
    pub(crate) pid: Option<u32>,
    pub(crate) p2p: String,
    pub(crate) api: String,
    pub(crate) metrics: String,
}

impl Cluster {
    /// Reads the file in `folder`, or returns `None` if there is none.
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

    /// Returns the members, followed by the observers.
    pub(crate) fn all(&self) -> impl Iterator<Item = &ClusterMember> {
        self.members.iter().chain(&self.observers)
    }

    pub(crate) fn all_mut(&mut self) -> impl Iterator<Item = &mut ClusterMember> {
        self.members.iter_mut().chain(&mut self.observers)
    }

    /// Replaces the file in `folder` atomically.
    pub(crate) fn write(&self, folder: &Path) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(self);
        let text = text.expect("the list of members should serialize to JSON") + "\n";
        let path = folder.join(CLUSTER_FILE);
        // The process id keeps concurrent writers from sharing a temporary file.
        let draft = folder.join(format!("{CLUSTER_FILE}.{}", std::process::id()));
        let written = fs::write(&draft, text).and_then(|()| fs::rename(&draft, &path));
        written.map_err(|error| Failure::file(&path, &error))
    }

    /// Applies `change` to the process id of the member in `dir`, if the file in `folder` lists it.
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

/// One member to contact.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// Its entry in `cluster.json`, if it came from there.
    pub(crate) known: Option<ClusterMember>,
    pub(crate) api: Api,
}

impl Target {
    /// Returns the member's directory, if it is known to be on this machine.
    pub(crate) fn dir<'a>(&'a self, common: &'a Common) -> Option<&'a Path> {
        let given = common.dir.as_deref().filter(|_| common.api.is_empty());
        self.known
            .as_ref()
            .map(|known| known.dir.as_path())
            .or(given)
    }
}

/// The members to contact.
#[derive(Clone, Debug)]
pub(crate) struct Targets {
    pub(crate) members: Vec<Target>,
    pub(crate) genesis: Option<Genesis>,
    /// The value of `--timeout`.
    pub(crate) limit: Duration,
    /// Sends the requests, and remembers which members respond.
    asks: Members,
    /// The advice to print if none of the members can be reached.
    if_down: NextStep,
}

impl Targets {
    fn new(
        mut members: Vec<Target>,
        genesis: Option<Genesis>,
        limit: Duration,
        if_down: NextStep,
    ) -> Self {
        // Remove duplicate addresses, so that one member is not counted twice when responses are
        // compared.
        let mut seen = BTreeSet::new();
        members.retain(|member| seen.insert(member.api.base().to_owned()));
        let doors = members.iter().map(|member| member.api.clone());
        Self {
            asks: Members::new(doors, limit),
            members,
            genesis,
            limit,
            if_down,
        }
    }

    /// Returns the members that the global options select.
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

    /// Returns the other members of the `dev` ledger that contains the directory `member`.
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
            // The path in `cluster.json` is stale if the directory was moved.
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

    /// Returns the name of the ledger's application. Without a genesis file it assumes `records`,
    /// which also understands the operations of `kv`.
    pub(crate) fn application(&self) -> &str {
        let genesis = self.genesis.as_ref();
        genesis.map_or(records::PLUGIN.name, |genesis| {
            &genesis.parameters.application
        })
    }

    /// Returns an HTTP client for every member. Observers are included, because they forward
    /// submissions to the members.
    pub(crate) fn doors(&self) -> Vec<Api> {
        self.members.iter().map(|m| m.api.clone()).collect()
    }

    /// Returns the chain id and keys to verify responses against. Without a genesis file,
    /// signatures cannot be verified, so this only checks that the members agree on the chain id.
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

    /// Returns a client that signs with `secret`.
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

    /// Fetches the status of `target`. Fails if another ledger or another member has taken over its
    /// address.
    pub(crate) async fn standing(
        &self,
        target: &Target,
        limit: Duration,
    ) -> Result<Standing, AskError> {
        let standing = target.api.standing(limit).await?;
        self.recognise(&standing)?;
        let known = target.known.as_ref().map(|member| member.id);
        if known.is_some_and(|known| known != name_of(&standing).id) {
            Err(AskError::Broken(
                "a different member is running at this address than the one that was expected"
                    .into(),
            ))
        } else {
            Ok(standing)
        }
    }

    /// Fails if the member status `standing` names a different ledger than the genesis file does.
    fn recognise(&self, standing: &Standing) -> Result<(), AskError> {
        let chain = self.genesis.as_ref().map(Genesis::chain);
        if chain.is_some_and(|chain| chain != name_of(standing).chain) {
            Err(other_ledger())
        } else {
            Ok(())
        }
    }

    /// Runs `ask`, and in parallel checks that the member serves the expected ledger.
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
        // If the status request failed, `ask` most likely failed too and has the more relevant
        // error.
        if let Ok(standing) = standing {
            self.recognise(&standing)?;
        }
        answer
    }

    /// Converts the error of a request that no member could serve into a failure with advice.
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

    /// Returns the failure for a command that lists every member, if none of them responded.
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

    /// Returns the first successful response to `ask`. Further members are tried as soon as one is
    /// slow, fails or rejects the request.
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

    /// Sends `ask` to all members in parallel. A member that is much slower than the first to
    /// respond is treated as timed out.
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

    /// Returns the genesis file, or a usage error if there is none.
    pub(crate) fn need_genesis(&self) -> Result<&Genesis, Failure> {
        let what = "this command verifies what it reads, which requires the genesis file";
        let genesis = self.genesis.as_ref();
        genesis.ok_or_else(|| Failure::usage(what, "add --genesis FILE"))
    }

    /// Returns the members as a `client::Members`, for reads that verify their own responses.
    pub(crate) fn asks(&self) -> &Members {
        &self.asks
    }

    /// Returns the successful responses, or fails if there are none. The failure reports a member's
    /// error response if there is one, and otherwise a connection error.
    pub(crate) fn heard<T>(&self, answers: Vec<Result<T, AskError>>) -> Result<Vec<T>, Failure> {
        let (mut heard, mut why) = (Vec::new(), AskError::Silent);
        for answer in answers {
            match answer {
                Ok(answer) => heard.push(answer),
                Err(error) if !matches!(why, AskError::Problem(_)) => why = error,
                Err(_) => {}
            }
        }
        if heard.is_empty() {
            Err(self.in_vain(&why))
        } else {
            Ok(heard)
        }
    }

    /// Returns the newest of `answers` that can be trusted. A few members that falsely claim to be
    /// ahead cannot decide the result. See [`Members::newest`].
    pub(crate) fn newest<T, K: Ord>(&self, answers: Vec<T>, of: impl Fn(&T) -> K) -> Option<T> {
        self.asks.newest(answers, of)
    }
}

/// The timeout for requests that a member serves from memory.
pub(crate) const QUICK: Duration = Duration::from_secs(2);

/// Creates HTTP clients for addresses. The TLS root certificates are loaded once, and only if
/// needed.
struct Addresses<'a> {
    /// The value of `--ca`.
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
        let url = if url.contains("://") {
            url.to_owned()
        } else {
            format!("http://{url}")
        };
        let api = if url.starts_with("https://") {
            Api::trusting(&url, self.roots()?)
        } else {
            Api::new(&url)
        };
        let next = "use an address such as http://127.0.0.1:7200 or https://ledger.example/path";
        let api = api.map_err(|error| {
            // `Malformed` normally describes a response, but here only the address is wrong.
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

fn name_of(standing: &Standing) -> &MemberName {
    match standing {
        Standing::Serving(status) => &status.member,
        Standing::Starting(starting) => &starting.member,
    }
}

/// Reads a text file, accepting a byte order mark, UTF-16 and any line endings.
pub(crate) fn read_text(path: &Path) -> Result<String, Failure> {
    let text = fs::read(path).and_then(|bytes| Ok(saved_text(&bytes)?));
    text.map_err(|error| Failure::file(path, &error))
}

/// Reads and validates a genesis file.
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

/// Validates the number of seconds that was given to `flag`.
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
