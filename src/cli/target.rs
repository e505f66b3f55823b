//! Finds the members that a command contacts, and the genesis file that it verifies against.
//!
//! They come from `--api`, from `--credentials`, from a `dev` ledger's `cluster.json`, or from one
//! member's settings. A port may since have been reused by a member of another ledger. If a genesis
//! file is available, the command detects this and reports an error.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use consortium_admin::{CLUSTER_FILE, Cluster, ClusterMember, LocalAccess};
use consortium_datadir::Config;
use consortium_datadir::member_dir::{has_settings, read_genesis};
use consortium_datadir::shell_quoting::word;

use super::args::Common;
use super::connections::Connections;
use super::failure::{Exit, Failure};
use super::next_step::{NextStep, next, on_member};
use super::terminal;
use crate::api::{MemberName, Standing};
use crate::application::records;
use crate::blocks::proof::Proof;
use crate::blocks::{Genesis, Parameters};
use crate::client::{
    Api, AskError, Client, Doors, Keystore, Members, OTHER_LEDGER_CODE, Options, Rules,
    other_ledger,
};
use crate::crypto::SecretKey;

/// One member to contact.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// The member's entry in `cluster.json`, if the member was found in that file.
    pub(crate) known: Option<ClusterMember>,
    pub(crate) api: Api,
}

impl Target {
    /// Returns the member's directory, if it is known to be on this machine.
    pub(crate) fn dir<'a>(&'a self, common: &'a Common) -> Option<&'a Path> {
        match &self.known {
            Some(known) => Some(&known.dir),
            None if common.lists_members() => None,
            None => common.dir.as_deref(),
        }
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
    /// The verified committees, once a command has needed them.
    trust: OnceLock<Rules>,
    /// The advice to print if none of the members can be reached.
    if_down: NextStep,
}

impl Targets {
    fn new(
        mut members: Vec<Target>,
        genesis: Option<Genesis>,
        limit: Duration,
        if_down: NextStep,
        connections: &Connections<'_>,
    ) -> Result<Self, Failure> {
        // Remove duplicate addresses, so that one member is not counted twice when responses are
        // compared.
        let mut seen = BTreeSet::new();
        members.retain(|member| seen.insert(member.api.base().to_owned()));
        connections.check_count(members.len())?;

        let apis = members.iter().map(|member| member.api.clone());
        Ok(Self {
            asks: Members::new(apis, limit),
            members,
            genesis,
            limit,
            trust: OnceLock::new(),
            if_down,
        })
    }

    /// Returns the members that the global options select.
    pub(crate) fn find(common: &Common) -> Result<Self, Failure> {
        let limit = seconds(common.timeout, "--timeout")?;
        let given = super::packaged::given_genesis(common)?;
        let connections = Connections::of(common)?;

        if common.lists_members() {
            let urls = connections.listed();
            let dir = common.dir.as_deref();
            let locals = dir.map(local_members).unwrap_or_default();
            let is_local = |url: &String| {
                locals
                    .iter()
                    .any(|local| local.url == url.trim_end_matches('/'))
            };
            if connections.may_use_key(&urls)
                && !urls.iter().all(is_local)
                && let Some(genesis) = given.clone().or_else(|| local_genesis(dir?))
                && let Some(apis) = super::key_access::members(common, &genesis, &urls)?
            {
                let members = apis
                    .into_iter()
                    .map(|api| Target { known: None, api })
                    .collect();
                let if_down = "check that the members run, and that no firewall blocks them".into();
                return Self::new(members, Some(genesis), limit, if_down, &connections);
            }

            let target = |url: &String| {
                let local = locals
                    .iter()
                    .find(|local| local.url == url.trim_end_matches('/'));
                let api = connections.api(url, local);
                api.map(|api| Target { known: None, api })
            };
            let members = urls.iter().map(target).collect::<Result<_, _>>()?;
            let given = match given {
                None if common.api.is_empty() => dir.and_then(local_genesis),
                given => given,
            };
            let if_down = if urls.iter().any(|url| url.starts_with("https://")) {
                "check the address, and that the member or its proxy is running"
            } else {
                "check that the member is running, and that --api matches listen_api in its \
                 member.toml"
            };
            return Self::new(members, given, limit, if_down.into(), &connections);
        }

        let folder = common.dir.as_deref().unwrap_or(Path::new("."));
        if let Some(cluster) = Cluster::read(folder)? {
            return Self::of_cluster(&cluster, folder, given, common, &connections);
        }

        if has_settings(folder) {
            let config = Config::load(folder)?;
            let genesis = consortium_datadir::read_genesis(folder, &config).ok();
            let local = LocalAccess::new(folder, &config.listen_api.to_string());
            let api = connections.api(&local.url, Some(&local))?;
            let members = vec![Target { known: None, api }];
            let if_down = next!["start the member with ", on_member("start")].about(folder);
            return Self::new(members, given.or(genesis), limit, if_down, &connections);
        }

        let place = folder.join(CLUSTER_FILE);
        Err(Failure::usage(
            format!(
                "no ledger was selected, and {} does not exist",
                place.display()
            ),
            super::packaged::or_sudo(
                "select a ledger with --api URL or --dir DIR, or start a test ledger with \
                 `consortium dev --dir ledger`",
            ),
        ))
    }

    /// Returns the other members of the `dev` ledger, given one member's directory (`member`).
    pub(crate) fn siblings(common: &Common, member: &Path) -> Result<Self, Failure> {
        let folder = member.parent().unwrap_or(Path::new("."));
        let Some(mut cluster) = Cluster::read(folder)? else {
            return Err(Failure::usage(
                "the HTTP addresses of the other members are not known",
                "list some running members with --api URL,URL",
            ));
        };

        let given = super::packaged::given_genesis(common)?;
        cluster
            .members
            .retain(|other| !member.ends_with(&other.dir));
        Self::of_cluster(&cluster, folder, given, common, &Connections::of(common)?)
    }

    fn of_cluster(
        cluster: &Cluster,
        folder: &Path,
        given: Option<Genesis>,
        common: &Common,
        connections: &Connections<'_>,
    ) -> Result<Self, Failure> {
        let limit = seconds(common.timeout, "--timeout")?;
        let members = cluster.all().map(|member| {
            let local = LocalAccess::new(&member.dir, &member.api);
            let known = Some(member.clone());
            let api = connections.api(&local.url, Some(&local));
            api.map(|api| Target { known, api })
        });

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
        Self::new(members, Some(genesis), limit, if_down.into(), connections)
    }

    /// Returns the name of the ledger's application. Without a genesis file it assumes `records`,
    /// which also understands the operations of `kv`.
    pub(crate) fn application(&self) -> &str {
        let genesis = self.genesis.as_ref();
        genesis.map_or(records::PLUGIN.name, |genesis| {
            genesis.parameters.application_name()
        })
    }

    /// Returns an HTTP client for every member. Observers are included, because they forward
    /// submissions to the members.
    pub(crate) fn apis(&self) -> Vec<Api> {
        self.members
            .iter()
            .map(|member| member.api.clone())
            .collect()
    }

    /// Returns the genesis file and the committees that this run and earlier runs have verified, or
    /// a usage error if there is no genesis file.
    pub(crate) fn trust(&self) -> Result<&Rules, Failure> {
        if let Some(trust) = self.trust.get() {
            return Ok(trust);
        }

        let trust = remembered(self.need_genesis()?)?;
        Ok(self.trust.get_or_init(|| trust))
    }

    /// Adds the committee changes since genesis to a proof that is about to be saved.
    pub(crate) async fn complete(&self, proof: &mut Proof) -> Result<(), Failure> {
        if proof.views().len() as u64 == proof.header().view.0 {
            return Ok(());
        }
        let completed = self.asks.complete(proof, self.trust()?).await;
        completed.map_err(|error| self.request_failed(&error))
    }

    /// Returns the chain id and keys to verify responses against. Without a genesis file,
    /// signatures cannot be verified, so this only checks that the members agree on the chain id.
    pub(crate) async fn rules(&self) -> Result<Rules, Failure> {
        if self.genesis.is_some() {
            return self.trust().cloned();
        }

        let answers = self.every(async |api, _| api.status(QUICK).await).await;
        let mut chain = None;
        let mut errors = Vec::new();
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
                (Err(error), _) => errors.push(error),
            }
        }

        match chain {
            Some(chain) => Ok(Rules::unchecked(chain, self.members.len()).with_short_proofs()),
            None => Err(self.request_failed(&AskError::of_all(errors))),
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

        let transport = Arc::new(Doors(self.apis()));
        let client = Client::new(transport, rules, &parameters, secret, options);
        client.on_warning(super::output::warn);
        Ok(client)
    }

    /// Fetches the status of the member `target`. Fails if another ledger or another member has
    /// taken over that member's address.
    pub(crate) async fn standing(
        &self,
        target: &Target,
        limit: Duration,
    ) -> Result<Standing, AskError> {
        let standing = target.api.standing(limit).await?;
        self.check_ledger(&standing)?;

        // The member may have replaced its identity key since `cluster.json` was written.
        let id = name_of(&standing).id;
        let is_other = |known: &ClusterMember| {
            known.id != id && consortium_datadir::keys::member(&known.dir).ok() != Some(id)
        };
        if target.known.as_ref().is_some_and(is_other) {
            Err(AskError::Broken(
                "a different member is running at this address than the one that was expected"
                    .into(),
            ))
        } else {
            Ok(standing)
        }
    }

    /// Fails if the member status `standing` names a different ledger than the genesis file does.
    fn check_ledger(&self, standing: &Standing) -> Result<(), AskError> {
        let chain = self.genesis.as_ref().map(Genesis::chain);
        if chain.is_some_and(|chain| chain != name_of(standing).chain) {
            return Err(other_ledger());
        }
        Ok(())
    }

    /// Sends the request `ask`, and in parallel checks that the member serves the expected ledger.
    async fn of_ledger<T>(
        &self,
        ask: impl AsyncFn(Api, Duration) -> Result<T, AskError>,
        api: Api,
        limit: Duration,
    ) -> Result<T, AskError> {
        if self.genesis.is_none() {
            return ask(api, limit).await;
        }

        let standing = api.standing(limit.min(QUICK));
        let (answer, standing) = tokio::join!(ask(api.clone(), limit), standing);
        // If the status request failed, the main request most likely failed too and has the more
        // relevant error.
        if let Ok(standing) = standing {
            self.check_ledger(&standing)?;
        }
        answer
    }

    /// Converts the error of a request that no member could serve into a failure with advice.
    pub(crate) fn request_failed(&self, error: &AskError) -> Failure {
        let places: Vec<&str> = self
            .members
            .iter()
            .map(|member| member.api.base())
            .collect();
        let places = places.join(", ");
        match error {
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
        Failure {
            exit: Exit::Refused,
            ..self.request_failed(&AskError::of_all(errors.cloned()))
        }
    }

    /// Returns the first successful response to the request that `ask` sends. Further members are
    /// tried as soon as a member is slow, fails or rejects the request.
    pub(crate) async fn first<T>(
        &self,
        ask: impl AsyncFn(Api, Duration) -> Result<T, AskError>,
    ) -> Result<T, Failure> {
        let ask = &ask;
        let asked = self
            .asks
            .ask(move |api, limit| self.of_ledger(ask, api, limit));
        let asked = asked.await;
        asked.map_err(|error| self.request_failed(&error))
    }

    /// Sends the request `ask` to all members in parallel. A member that is much slower than the
    /// first to respond is treated as timed out.
    pub(crate) async fn every<T>(
        &self,
        ask: impl AsyncFn(Api, Duration) -> Result<T, AskError>,
    ) -> Vec<Result<T, AskError>> {
        let ask = &ask;
        let asked = self
            .asks
            .ask_all(move |api, limit| self.of_ledger(ask, api, limit));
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
    pub(crate) fn responses<T>(
        &self,
        answers: Vec<Result<T, AskError>>,
    ) -> Result<Vec<T>, Failure> {
        if answers.iter().any(Result::is_ok) {
            return Ok(answers.into_iter().flatten().collect());
        }
        let errors = answers.into_iter().filter_map(Result::err);
        Err(self.request_failed(&AskError::of_all(errors)))
    }
}

/// Returns a root of trust that resumes from the committees that earlier runs have verified. Its
/// proofs are short, so they need [`Targets::complete`] before they are saved.
pub(super) fn remembered(genesis: &Genesis) -> Result<Rules, Failure> {
    let trust = Rules::of(genesis)?.with_short_proofs();
    Ok(match super::packaged::keystore() {
        Ok(keystore) if !is_foreign_to_root(&keystore) => trust.remembered_in(&keystore),
        Ok(_) | Err(_) => trust,
    })
}

/// Returns whether root would use another user's `keystore`, as after `sudo -E`. A read must then
/// neither trust the files there, nor leave files that their user cannot replace.
fn is_foreign_to_root(keystore: &Keystore) -> bool {
    let mut folders = keystore.folder().ancestors();
    let nearest = folders.find_map(|folder| folder.metadata().ok());
    rustix::process::geteuid().is_root() && nearest.is_some_and(|metadata| metadata.uid() != 0)
}

/// Returns the median of values that members reported, which a lying minority cannot shift. Of two
/// middle values it returns the higher.
pub(crate) fn median<T: Ord>(reported: impl Iterator<Item = T>) -> Option<T> {
    let mut values: Vec<T> = reported.collect();
    values.sort_unstable();
    let middle = values.len() / 2;
    values.into_iter().nth(middle)
}

/// The timeout for requests that a member serves from memory.
pub(crate) const QUICK: Duration = Duration::from_secs(2);

/// Returns the members in the directory `dir`, which is a member's or a `dev` ledger's. A command
/// that is given addresses also works with any other directory, so errors are ignored.
fn local_members(dir: &Path) -> Vec<LocalAccess> {
    if let Ok(Some(cluster)) = Cluster::read(dir) {
        let members = cluster.all();
        return members
            .map(|member| LocalAccess::new(&member.dir, &member.api))
            .collect();
    }

    match Config::load(dir) {
        Ok(config) if has_settings(dir) => {
            vec![LocalAccess::new(dir, &config.listen_api.to_string())]
        }
        _ => Vec::new(),
    }
}

/// Returns the genesis file in the directory `dir`, which is a member's or a `dev` ledger's.
pub(super) fn local_genesis(dir: &Path) -> Option<Genesis> {
    consortium_datadir::read_genesis(dir, &Config::load(dir).ok()?).ok()
}

fn name_of(standing: &Standing) -> &MemberName {
    match standing {
        Standing::Serving(status) => &status.member,
        Standing::Starting(starting) => &starting.member,
    }
}

/// Validates the number of seconds that was given to the command-line option named `flag`.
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
