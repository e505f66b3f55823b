//! A member that runs inside the user's program.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::slice;
use std::time::Duration;

use consortium_admin::LocalAccess;
use consortium_application::typed::Interface;
use consortium_application::{Registry, RegistryError};
use consortium_blocks::{Clients, Founder, Genesis, Parameters};
use consortium_committee::Height;
use consortium_datadir::{Config, keys, member_dir};
use consortium_engine_client::{Api, Discovery, Keystore};
use consortium_membership::register::Operation;
use consortium_node::{Node, Options};
use consortium_procedures::join::{self, Join, Newcomer};
use consortium_procedures::ledger::{Ledger, Origin};
use consortium_procedures::{founders, votes};
use consortium_util::fs::replace_file;
use tokio::time::{Instant, sleep};

use crate::client::{LIMIT, find_members};
use crate::error::Source;
use crate::supervisor::Supervisor;
use crate::{Client, Error};

/// The port for clients is this much above the one for members, as in the defaults 7200 and 7100.
const API_PORT_OFFSET: u16 = 100;
/// The pause between two attempts while the other members are not ready.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

const REGISTER_ADVICE: &str = "Register your type with `consortium::register!`. If it is in a \
    library that this program does not otherwise use, also add `use LIBRARY as _;`";

/// A member of a ledger, which runs on its own threads until it is stopped or dropped.
///
/// Its directory holds its keys, its settings in `member.toml`, and its data.
pub struct Member {
    dir: PathBuf,
    genesis: Genesis,
    url: String,
    supervisor: Supervisor,
}

impl Member {
    /// Creates the keys and settings of a member in `dir`, and returns its public description for
    /// [`Member::found`] or [`Member::invite`].
    ///
    /// The other members reach it at `address`, such as `alice.example:7100`, and clients at the
    /// port that is 100 higher. If `address` is empty, it uses free ports on the loopback address.
    /// Both ports use TLS, and accept only keys that the ledger knows.
    ///
    /// # Errors
    ///
    /// Fails if `dir` already has keys, or if the address is invalid.
    pub fn create(dir: impl AsRef<Path>, name: &str, address: &str) -> Result<Founder, Error> {
        let dir = dir.as_ref();
        let port = address
            .rsplit_once(':')
            .and_then(|(_, port)| port.parse::<u16>().ok());
        let api_port = port.and_then(|port| port.checked_add(API_PORT_OFFSET));
        founders::generate(dir, name, address, api_port, &mut drop)
            .map_err(Error::at("create", dir))
    }

    /// Returns the genesis file of a new ledger that runs `application`. Call it once, and give the
    /// result to all members and clients. Only members and the clients that they name may submit.
    ///
    /// # Errors
    ///
    /// Fails if this program has not registered the application, or if two founders have the same
    /// name or address.
    pub fn found(application: &str, founders: Vec<Founder>) -> Result<Genesis, Error> {
        let plugin = Registry::standard().and_then(|registry| registry.get(application));
        let plugin = match plugin {
            Err(error @ RegistryError::Unknown { .. }) => {
                return Err(Error::founding(format!("{error}. {REGISTER_ADVICE}")));
            }
            plugin => plugin.map_err(Error::founding)?,
        };

        let mut parameters = Parameters {
            application: application.into(),
            clients: Clients::members(),
            ..Parameters::of_new_ledgers()
        };
        parameters.set_application_revision((plugin.make)().revision());
        founders::new_genesis(founders, application, parameters).map_err(Error::founding)
    }

    /// Starts the member in `dir`, which is a founder or has joined before. It returns once the
    /// member has recovered its state, and does not wait for a quorum of the others.
    ///
    /// # Errors
    ///
    /// Fails if the directory belongs to another ledger, is damaged or is in use, or if a port is
    /// taken.
    pub async fn start(dir: impl AsRef<Path>, genesis: &Genesis) -> Result<Self, Error> {
        let dir = dir.as_ref();
        Self::launch(dir, genesis)
            .await
            .map_err(Error::at("start", dir))
    }

    /// Makes the invited member in `dir` join the ledger at `urls`, and starts it. It downloads and
    /// verifies the latest checkpoint, if there is one, and then executes the later blocks.
    ///
    /// It returns once the member has a seat, or 30 seconds after the download. In the latter case,
    /// the member keeps catching up. If the call is interrupted, repeat it.
    ///
    /// # Errors
    ///
    /// Fails if the member has not been invited, and otherwise like [`Member::start`].
    pub async fn join(
        dir: impl AsRef<Path>,
        genesis: &Genesis,
        urls: &[impl AsRef<str>],
    ) -> Result<Self, Error> {
        let dir = dir.as_ref();
        let joining = async {
            install_genesis(dir, genesis)?;
            let ledger = connect(dir, genesis, urls).await?;
            let options = join::Options {
                name: member_dir::member_name(dir)?,
                ..join::Options::default()
            };

            // The first run asks to be admitted, and the second waits for the seat.
            let request = Join::new(&ledger, dir, options.clone()).await?;
            consortium_procedures::run(request, &mut drop).await?;
            Node::prefer_checkpoint(&Options::load(dir)?)?;
            let member = Self::launch(dir, genesis).await?;

            let seat = Join::new(&ledger, dir, options).await?;
            consortium_procedures::run(seat, &mut drop).await?;
            Ok::<_, Source>(member)
        };
        Box::pin(joining).await.map_err(Error::at("add", dir))
    }

    async fn launch(dir: &Path, genesis: &Genesis) -> Result<Self, Source> {
        install_genesis(dir, genesis)?;
        let mut address = Config::load(dir)?.listen_api;
        if address.ip().is_unspecified() {
            address.set_ip(Ipv4Addr::LOCALHOST.into());
        }

        let supervisor = Supervisor::start(dir.into()).await?;
        Ok(Self {
            dir: dir.into(),
            genesis: genesis.clone(),
            url: LocalAccess::new(dir, &address.to_string()).url,
            supervisor,
        })
    }

    /// Waits until the member serves clients, which it does only once it has caught up.
    pub(crate) async fn until_serving(&self) -> Result<(), Error> {
        let key = keys::identity(&self.dir).map_err(Error::at("sign as", &self.dir))?;
        let discovery = Discovery::new(&self.genesis, key);
        let probed = retry(|| discovery.probe(&self.url)).await;
        probed.map(drop).map_err(Error::at("reach", &self.dir))
    }

    /// Returns the address at which clients on this machine reach the member.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns a client that signs as this member, and that also uses the other members.
    ///
    /// # Errors
    ///
    /// Fails if the ledger runs another application, or if too few members respond in 30 seconds.
    pub async fn client<A: Interface>(&self) -> Result<Client<A>, Error> {
        client_of(&self.dir, &self.genesis, &[&self.url]).await
    }

    /// Votes to admit `newcomer`, who can [join](Member::join) once n − f of the n members have
    /// voted.
    ///
    /// # Errors
    ///
    /// Fails if the name is taken, or if the ledger does not order the vote.
    pub async fn invite(&self, newcomer: &Founder) -> Result<(), Error> {
        let newcomer = Newcomer {
            key: newcomer.identity,
            name: Some(newcomer.name.clone()),
            address: Some(newcomer.address.clone()),
            replaces: None,
        };
        let voting = async {
            let ledger = connect(&self.dir, &self.genesis, &[&self.url]).await?;
            let list = ledger.membership(false).await?;
            join::invite(&ledger, &list, slice::from_ref(&self.dir), &newcomer).await?;
            Ok::<_, Source>(())
        };
        Box::pin(voting)
            .await
            .map_err(Error::at("vote as", &self.dir))
    }

    /// Requests a checkpoint now, and returns its height once it is certified. Members also take
    /// checkpoints periodically.
    ///
    /// # Errors
    ///
    /// Fails if it is not certified within 30 seconds. The request then remains valid.
    pub async fn checkpoint(&self) -> Result<Height, Error> {
        let requesting = async {
            let ledger = connect(&self.dir, &self.genesis, &[&self.url]).await?;
            take_checkpoint(&ledger, &self.dir).await
        };
        let failed = Error::at("take a checkpoint as", &self.dir);
        Box::pin(requesting).await.map_err(failed)
    }

    /// Waits until the member stops by itself, because it has failed or has left the ledger.
    ///
    /// # Errors
    ///
    /// Returns the failure, for example that the member's results differ from those of a quorum.
    pub async fn wait(&self) -> Result<(), Error> {
        self.supervisor
            .ended()
            .await
            .map_err(Error::at("run", &self.dir))
    }

    /// Stops the member. Dropping it does the same, but blocks the thread.
    ///
    /// # Errors
    ///
    /// Fails if the member had already stopped because of a failure.
    pub async fn stop(self) -> Result<(), Error> {
        self.supervisor.request_stop();
        self.wait().await
    }
}

/// Saves `genesis` in `dir`, and fails if that already belongs to another ledger.
fn install_genesis(dir: &Path, genesis: &Genesis) -> Result<(), Source> {
    member_dir::check_dir(dir)?;
    let path = member_dir::genesis_file(dir)?;
    if !path.exists() {
        replace_file(&path, genesis.to_json().as_bytes())?;
    }
    Ok(member_dir::check_ledger(dir, &genesis.chain())?)
}

/// Returns a client that signs as the member in `dir`.
pub(crate) async fn client_of<A: Interface>(
    dir: &Path,
    genesis: &Genesis,
    urls: &[impl AsRef<str>],
) -> Result<Client<A>, Error> {
    let key = keys::identity(dir).map_err(Error::at("sign as", dir))?;
    let ledger = connect(dir, genesis, urls).await;
    let ledger = ledger.map_err(Error::at("connect as", dir))?;

    let client = Client::new(ledger.apis().to_vec(), genesis, key)?;
    Ok(client.with_keystore(Keystore::at(dir.join("client"))))
}

/// Finds the members with the key of the member in `dir`. It retries, because the members may still
/// be starting, or may only just have invited that key.
pub(crate) async fn connect(
    dir: &Path,
    genesis: &Genesis,
    urls: &[impl AsRef<str>],
) -> Result<Ledger, Source> {
    let key = keys::identity(dir)?;
    let apis = retry(|| find_members(urls, genesis, &key)).await?;
    Ok(Ledger::new(
        apis,
        Origin::Discovered,
        Some(genesis.clone()),
        LIMIT,
    ))
}

/// Repeats `attempt` until it succeeds or [`LIMIT`] has passed.
async fn retry<T, E, F>(attempt: impl Fn() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let deadline = Instant::now() + LIMIT;
    loop {
        let result = attempt().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        sleep(PAUSE).await;
    }
}

/// Requests a snapshot as the member in `dir`, and waits until a member reports it as certified.
async fn take_checkpoint(ledger: &Ledger, dir: &Path) -> Result<Height, Source> {
    let request = async || votes::submit(ledger, &[dir.into()], &Operation::Snapshot).await;
    let height = request().await?.height;

    let deadline = Instant::now() + LIMIT;
    while Instant::now() < deadline {
        let list = async |api: Api, limit| api.checkpoints(limit).await;
        let lists = ledger.responses(ledger.every(list).await)?;
        let mut entries = lists.iter().flat_map(|list| &list.checkpoints);
        if let Some(entry) = entries.find(|entry| entry.certified && entry.height >= height) {
            return Ok(entry.height);
        }

        // Snapshots must be some blocks apart, and an idle ledger creates none by itself.
        if lists.iter().all(|list| list.next.asked) {
            request().await?;
        }
        sleep(PAUSE).await;
    }
    Err(format!("the snapshot that was requested in block {height} is not certified yet").into())
}
