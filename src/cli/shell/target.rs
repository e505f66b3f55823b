//! Finds the members that a command contacts, and the genesis file that it verifies against.
//!
//! They come from `--api`, from `--credentials`, from a `dev` ledger's `cluster.json`, or from one
//! member's settings. The requests are sent by a [`Ledger`], whose errors get their advice here.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::path::Path;
use std::time::Duration;

use consortium_admin::{CLUSTER_FILE, Cluster, ClusterMember, LocalAccess};
use consortium_api::{ProblemCode, Standing};
use consortium_blocks::Genesis;
use consortium_crypto::SecretKey;
use consortium_datadir::Config;
use consortium_datadir::member_dir::{has_settings, read_genesis};
use consortium_datadir::shell_quoting::word;
use consortium_engine_client::{Api, AskError};
use consortium_procedures::ledger::{Contacted, Ledger, Notice, Origin, RequestError};

use crate::shell::connections::Connections;
use crate::shell::failure::{ErrorName, Exit, Failure};
use crate::shell::known_views::keystore;
use crate::shell::next_step::{NextStep, next, on_member};
use crate::shell::options::Common;
use crate::shell::output::{say, warn};
use crate::shell::values::seconds;
use crate::shell::{key_access, packaged, terminal};

pub use consortium_procedures::ledger::QUICK;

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

/// The members to contact. It dereferences to the [`Ledger`] that procedures take.
#[derive(Clone, Debug)]
pub struct Targets {
    pub(crate) members: Vec<Target>,
    ledger: Ledger,
}

impl Deref for Targets {
    type Target = Ledger;

    fn deref(&self) -> &Ledger {
        &self.ledger
    }
}

impl Targets {
    fn new(
        mut members: Vec<Target>,
        genesis: Option<Genesis>,
        origin: Origin,
        connections: &Connections<'_>,
    ) -> Result<Self, Failure> {
        // Remove duplicate addresses, so that one member is not counted twice when responses are
        // compared.
        let mut seen = BTreeSet::new();
        members.retain(|member| seen.insert(member.api.base().to_owned()));
        connections.check_count(members.len())?;

        let apis = members.iter().map(|member| member.api.clone()).collect();
        let limit = seconds(connections.common.timeout, "--timeout")?;
        let ledger = Ledger::new(apis, origin, genesis, limit)
            .assuming(connections.common.application)
            .remembering_in(keystore())
            .reporting_to(print_notice);
        Ok(Self { members, ledger })
    }

    /// Returns the members that the global options select.
    pub fn find(common: &Common) -> Result<Self, Failure> {
        Self::find_as(common, None)
    }

    /// Like [`Targets::find`]. If there is a `key`, it authenticates in place of the command's own.
    pub(crate) fn find_as(common: &Common, key: Option<&SecretKey>) -> Result<Self, Failure> {
        let given = packaged::given_genesis(common)?;
        let connections = Connections::of(common)?;

        if common.lists_members() {
            let urls = connections.listed();
            let dir = common.dir.as_deref();
            let locals = dir.map(local_members).unwrap_or_default();
            let local_at = |url: &String| {
                locals
                    .iter()
                    .find(|local| local.url == url.trim_end_matches('/'))
            };
            if connections.may_use_key(&urls)
                && urls.iter().any(|url| local_at(url).is_none())
                && let Some(genesis) = given.clone().or_else(|| local_genesis(dir?))
                && let Some(apis) = key_access::members(common, &genesis, &urls, key)?
            {
                return Self::discovered(apis, genesis, &connections);
            }

            let target = |url: &String| {
                let api = connections.api(url, local_at(url));
                api.map(|api| Target { known: None, api })
            };
            let members = urls.iter().map(target).collect::<Result<_, _>>()?;
            let given = match given {
                None if common.api.is_empty() => dir.and_then(local_genesis),
                given => given,
            };
            let has_tls = urls.iter().any(|url| url.starts_with("https://"));
            let origin = Origin::Listed { has_tls };
            return Self::new(members, given, origin, &connections);
        }

        let folder = common.dir_or_current();
        if let Some(cluster) = Cluster::read(folder)? {
            return Self::of_cluster(&cluster, folder, given, &connections);
        }

        if has_settings(folder) {
            let config = Config::load(folder)?;
            let genesis = consortium_datadir::read_genesis(folder, &config).ok();
            let local = LocalAccess::new(folder, &config.listen_api.to_string());
            let api = connections.api(&local.url, Some(&local))?;
            let members = vec![Target { known: None, api }];
            let origin = Origin::Member { dir: folder.into() };
            return Self::new(members, given.or(genesis), origin, &connections);
        }

        let place = folder.join(CLUSTER_FILE);
        Err(Failure::usage(
            ErrorName::NoLedger,
            format!(
                "no ledger was selected, and {} does not exist",
                place.display()
            ),
            packaged::or_sudo(
                "select a ledger with --api URL or --dir DIR, or start a test ledger with \
                 `consortium dev --dir ledger`",
            ),
        ))
    }

    /// Returns the other members of the `dev` ledger, given one member's directory (`member`).
    pub fn siblings(common: &Common, member: &Path) -> Result<Self, Failure> {
        let folder = member.parent().unwrap_or(Path::new("."));
        let Some(mut cluster) = Cluster::read(folder)? else {
            return Err(Failure::usage(
                ErrorName::NoLedger,
                "the HTTP addresses of the other members are not known",
                "list some running members with --api URL,URL",
            ));
        };

        let given = packaged::given_genesis(common)?;
        cluster
            .members
            .retain(|other| !member.ends_with(&other.dir));
        Self::of_cluster(&cluster, folder, given, &Connections::of(common)?)
    }

    /// Returns the members that admit the command's key, starting from the one at `url`. Returns
    /// `None` if that member does not use the ledger's keys.
    pub fn discover(
        common: &Common,
        genesis: Genesis,
        url: String,
    ) -> Result<Option<Self>, Failure> {
        if !url.starts_with("https://") {
            return Ok(None);
        }
        let Some(apis) = key_access::members(common, &genesis, &[url], None)? else {
            return Ok(None);
        };

        Self::discovered(apis, genesis, &Connections::of(common)?).map(Some)
    }

    fn discovered(
        apis: Vec<Api>,
        genesis: Genesis,
        connections: &Connections<'_>,
    ) -> Result<Self, Failure> {
        let members = apis.into_iter().map(|api| Target { known: None, api });
        Self::new(
            members.collect(),
            Some(genesis),
            Origin::Discovered,
            connections,
        )
    }

    fn of_cluster(
        cluster: &Cluster,
        folder: &Path,
        given: Option<Genesis>,
        connections: &Connections<'_>,
    ) -> Result<Self, Failure> {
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

        let origin = Origin::TestLedger { dir: folder.into() };
        Self::new(members, Some(genesis), origin, connections)
    }

    /// Returns an HTTP client for every member. Observers are included, because they forward
    /// submissions to the members.
    pub fn apis(&self) -> Vec<Api> {
        self.members
            .iter()
            .map(|member| member.api.clone())
            .collect()
    }

    /// Fetches the status of the member `target`. Fails if another ledger or another member has
    /// taken over that member's address.
    pub(crate) async fn standing(
        &self,
        target: &Target,
        limit: Duration,
    ) -> Result<Standing, AskError> {
        let standing = target.api.standing(limit).await?;
        let id = self.ledger.check_ledger(&standing)?.id;

        // The member may have replaced its identity key since `cluster.json` was written.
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

    /// Converts the error of a request that no member could serve into a failure with advice.
    pub(crate) fn request_failed(&self, error: &AskError) -> Failure {
        self.ledger.unserved(error.clone()).into()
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
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::NoGenesis => Self::usage(
                ErrorName::NeedsGenesis,
                "this command verifies what it reads, which requires the genesis file",
                "add --genesis FILE",
            ),
            RequestError::MixedLedgers { .. } => Self::refused(
                ErrorName::OtherLedger,
                error,
                "add --genesis FILE, or list only the members of one ledger",
            ),
            RequestError::Unverified { .. } => Self::violation(
                ErrorName::VerificationFailed,
                error,
                "list more members with --api, and check that --genesis belongs to this ledger",
            ),
            RequestError::Unserved { members, source } => unserved(&members, &source),
            RequestError::Client(error) => error.into(),
        }
    }
}

fn unserved(members: &Contacted, error: &AskError) -> Failure {
    let places = members.addresses.join(", ");
    match error {
        AskError::Problem(problem) if problem.code == ProblemCode::OtherLedger => Failure::refused(
            ErrorName::OtherLedger,
            format!("{places}: {}", terminal::line(&problem.message)),
            "check that --genesis, --api and --dir all refer to the same ledger",
        ),
        AskError::Problem(problem) => Failure::from(problem),
        AskError::Silent => Failure::new(
            Exit::TimedOut,
            ErrorName::TimedOut,
            format!("no response in time from {places}"),
            "check that the members are running and not overloaded, and that no firewall blocks \
             them",
        ),
        AskError::Broken(reason) => Failure::refused(
            ErrorName::Unreachable,
            format!("{places}: {reason}"),
            if_down(&members.origin),
        ),
        AskError::Malformed(reason) => Failure::refused(
            ErrorName::InvalidResponse,
            format!("{places}: invalid response: {}", terminal::line(reason)),
            "check that this is the HTTP address of a member (listen_api), and that it runs a \
             compatible version",
        ),
    }
}

/// Returns the advice for members of which none can be reached.
fn if_down(origin: &Origin) -> NextStep {
    match origin {
        Origin::Listed { has_tls: true } => {
            "check the address, and that the member or its proxy is running".into()
        }
        Origin::Listed { has_tls: false } => {
            "check that the member is running, and that --api matches listen_api in its member.toml"
                .into()
        }
        Origin::Discovered => "check that the members run, and that no firewall blocks them".into(),
        Origin::Member { dir } => next!["start the member with ", on_member("start")].about(dir),
        Origin::TestLedger { dir } => {
            format!("start the ledger with `consortium dev --dir {}`", word(dir)).into()
        }
    }
}

fn print_notice(notice: Notice) {
    match notice {
        Notice::Warning { text } => warn(&text),
        Notice::VoteRefused { dir, refusal } => say(format!("{}: {refusal}", dir.display())),
    }
}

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
pub fn local_genesis(dir: &Path) -> Option<Genesis> {
    consortium_datadir::read_genesis(dir, &Config::load(dir).ok()?).ok()
}
