//! Founds and restores the ledger, runs its four members, and runs commands for the companies.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use consortium_admin::{LedgerOptions, ports};
use consortium_client::blocks::{Clients, GENESIS_VERSION, Genesis};
use consortium_client::crypto::SecretKey;
use consortium_client::entries::Entries;
use consortium_client::{Api, Client, HttpTransport, Keystore, Members, Options, TrustRoot};
use consortium_datadir::{Config, init, keys};

use crate::Result;
use crate::machines::Patience;
use crate::machines::process::{Launcher, Output, PRODUCT, Process};
use crate::machines::proxy::Proxy;
use crate::plan::{Company, Step};

/// The name of the key with which each company's programs sign and read.
pub(super) const APP: &str = "app";
/// The name of the keystore and of the key with which the simulator itself makes blocks.
pub(super) const OBSERVER: &str = "observer";
pub(super) const REQUEST_TIME_MAX: Duration = Duration::from_secs(30);
pub(super) const START_TIME_MAX: Duration = Duration::from_secs(120);
pub(super) const POLL_PAUSE: Duration = Duration::from_millis(50);
/// The directory in which a keystore records the rulebooks that its company has approved.
const APPROVALS: &str = "approved-rulebooks";
/// Operators often run these commands with only their own member, which takes fewer requests.
const ADMINISTRATIVE_COMMANDS: [&str; 4] =
    ["rulebook", "client add", "client readers", "client accept"];

pub(super) struct Ledger {
    pub(super) launcher: Launcher,
    pub(super) proxy: Proxy,
    /// The members' addresses at the proxy.
    pub(super) urls: Vec<String>,
    pub(super) genesis: Genesis,
    /// The peer address and the HTTP address of each member.
    addresses: Vec<(SocketAddr, SocketAddr)>,
    /// Whether administrative commands contact all members too.
    always_asks_all: bool,
    /// The number of restores.
    generation: usize,
    members: BTreeMap<Company, Process>,
}

impl Ledger {
    pub(super) async fn found(is_real: bool, seed: u64, format: u8) -> Result<Self> {
        let local = |port: u16| SocketAddr::from(([127, 0, 0, 1], port));
        let addresses = if is_real {
            ports::free_pairs(Company::ALL.len(), &BTreeSet::new())?
        } else {
            (0..4)
                .map(|number| (local(7100 + number), local(7200 + number)))
                .collect()
        };

        let mut options = LedgerOptions::new(4, &Config::default().tables);
        options.founding.names = Company::ALL.iter().map(Company::to_string).collect();
        options.founding.version = format;
        // As after `init --client`, the ledger admits named clients and one further key.
        let observer = Keystore::at(OBSERVER).key(OBSERVER)?.public();
        options.parameters.clients = Clients::Listed(vec![Clients::MEMBERS, observer]);
        options.parameters.application = "records".into();
        options.config.resources.log_file_mib = 8;
        options.config.resources.verify_threads = 1;
        let cluster = init::Cluster {
            name: options.name,
            addresses: addresses.clone(),
            observers: Vec::new(),
            parameters: options.parameters,
            config: options.config,
        };
        for dir in ["ledger-0", "logs", "commands"] {
            fs::create_dir(dir)?;
        }
        let genesis = init::found(Path::new("ledger-0"), &cluster, &options.founding)?;

        let proxy = Proxy::default();
        let mut urls = Vec::new();
        for (_, api) in &addresses {
            urls.push(proxy.listen(*api).await?);
        }

        let launcher = Launcher::new(is_real);
        let mut ledger = Self {
            launcher,
            proxy,
            urls,
            genesis,
            addresses,
            always_asks_all: is_real || seed % 8 == 7,
            generation: 0,
            members: BTreeMap::new(),
        };
        ledger.start_members(Company::ALL).await?;
        Ok(ledger)
    }

    pub(super) fn member_dir(&self, company: Company) -> String {
        format!("ledger-{}/{company}", self.generation)
    }

    pub(super) fn genesis_file(&self) -> String {
        format!("{}/genesis.json", self.member_dir(Company::Alice))
    }

    pub(super) fn identity(&self, company: Company) -> Result<SecretKey> {
        Ok(keys::identity(Path::new(&self.member_dir(company)))?)
    }

    /// Starts or restarts these members, and waits until all four are ready.
    pub(super) async fn start_members(&mut self, companies: &[Company]) -> Result<()> {
        for &company in companies {
            self.launch_member(company)?;
        }
        self.until_ready().await
    }

    /// Starts or restarts a member, without waiting for it.
    pub(super) fn launch_member(&mut self, company: Company) -> Result<()> {
        self.kill_member(company);
        fs::create_dir_all(archive(company))?;

        let line = format!("{PRODUCT} start --dir {}", self.member_dir(company));
        let log = format!("logs/{company}-member");
        let member = self.launcher.spawn(&log, words(&line), Vec::new())?;
        self.members.insert(company, member);
        Ok(())
    }

    pub(super) fn kill_member(&mut self, company: Company) {
        self.members.remove(&company);
    }

    pub(super) async fn until_ready(&self) -> Result<()> {
        let patience = Patience::new(START_TIME_MAX, POLL_PAUSE);
        for (api, member) in self.apis()?.iter().zip(self.members.values()) {
            while !api
                .health(REQUEST_TIME_MAX)
                .await
                .is_ok_and(|health| health.ready)
            {
                if !patience.pause().await {
                    return Err(format!("a member does not get ready: {}", member.stderr()).into());
                }
            }
        }
        Ok(())
    }

    /// Returns whether every member executes the newest format.
    pub(super) async fn is_upgraded(&self) -> Result<bool> {
        for api in self.apis()? {
            if api.upgrade(REQUEST_TIME_MAX).await?.rules.format() < GENESIS_VERSION {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns connections that bypass the proxy, for the simulator's own reads.
    pub(super) fn apis(&self) -> Result<Vec<Api>> {
        self.addresses
            .iter()
            .map(|(_, api)| Ok(Api::new(&format!("http://{api}"))?))
            .collect()
    }

    pub(super) fn members(&self) -> Result<Members> {
        Ok(Members::new(self.apis()?, REQUEST_TIME_MAX))
    }

    /// Returns a new client that signs with the key called `name` in `keystore`.
    pub(super) fn client(&self, keystore: Keystore, name: &str) -> Result<Entries> {
        let client = self.signer(keystore.key(name)?)?;
        Ok(client.entries().with_keystore(keystore))
    }

    pub(super) fn signer(&self, key: SecretKey) -> Result<Client> {
        let apis = self
            .urls
            .iter()
            .map(|url| Api::new(url))
            .collect::<Result<_, _>>()?;
        Ok(Client::new(
            Arc::new(HttpTransport(apis)),
            TrustRoot::of(&self.genesis)?,
            &self.genesis.parameters,
            key,
            Options::default(),
        ))
    }

    /// Starts the product on the company's machine, with no options but `arguments`.
    pub(super) fn spawn(
        &self,
        company: Company,
        label: &str,
        arguments: Vec<String>,
    ) -> Result<Process> {
        let line = [vec![PRODUCT.into()], arguments].concat();
        self.launcher
            .spawn(label, line, vec![("CONSORTIUM_HOME".into(), home(company))])
    }

    /// Adds the options with which a company reaches the members, and its own member's files.
    pub(super) fn connected(&self, company: Company, line: &str) -> Vec<String> {
        let dir = self.member_dir(company);
        let is_administrative = ADMINISTRATIVE_COMMANDS
            .iter()
            .any(|command| line.starts_with(command));
        let urls = if is_administrative && !self.always_asks_all {
            self.urls[company as usize].clone()
        } else {
            self.urls.join(",")
        };
        words(&format!(
            "--api {urls} --genesis {dir}/genesis.json --dir {dir} {line}"
        ))
    }

    pub(super) async fn run_words(
        &self,
        company: Company,
        arguments: Vec<String>,
    ) -> Result<Output> {
        let arguments = [words("-o json --progress none"), arguments].concat();
        self.spawn(company, &format!("commands/{company}"), arguments)?
            .finish()
            .await
    }

    /// Runs a command that does not use the proxy.
    pub(super) async fn run_locally(&self, company: Company, line: &str) -> Result<Output> {
        self.run_words(company, words(line)).await
    }

    pub(super) async fn run(&self, company: Company, line: &str) -> Result<Output> {
        self.run_words(company, self.connected(company, line)).await
    }

    /// Runs a command with the company's identity key.
    pub(super) async fn run_as(&self, company: Company, line: &str) -> Result<Output> {
        self.run(company, &format!("{line} --as {company}")).await
    }

    /// Exports the records under `prefix` as CSV, with the company's identity key.
    pub(super) async fn export(&self, company: Company, prefix: &str) -> Result<Output> {
        let line = format!("list {prefix} -o csv --fields --as {company}");
        let label = format!("commands/{company}");
        let process = self.spawn(company, &label, self.connected(company, &line))?;
        process.finish().await
    }

    /// Runs a procedure under the fault of `step`, and runs it again if it was killed.
    pub(super) async fn run_procedure(
        &self,
        step: &Step,
        company: Company,
        line: &str,
    ) -> Result<Output> {
        let attempt = self.run(company, line);
        match self
            .proxy
            .disturb(step.arguments.fault, step.arguments.count, attempt)
            .await
        {
            Some(output) => output,
            None => self.run(company, line).await,
        }
    }

    /// Loses all members, and founds a successor as `docs/operate/recover.md` describes.
    pub(super) async fn restore(&mut self, keeper: Company) -> Result<()> {
        let source = archive(keeper);
        let line = format!("archive {source} --dir {}", self.member_dir(keeper));
        self.run_locally(keeper, &line).await?.success()?;
        self.members.clear();

        let old_genesis = self.genesis_file();
        let old_dirs = Vec::from_iter(Company::ALL.iter().map(|company| self.member_dir(*company)));
        self.generation += 1;

        let mut restore = format!("restore --archive {source} --genesis {old_genesis} --founder");
        for (index, &company) in Company::ALL.iter().enumerate() {
            let dir = self.member_dir(company);
            fs::create_dir_all(&dir)?;
            for file in ["identity.key", "member.toml"] {
                fs::copy(
                    format!("{}/{file}", old_dirs[index]),
                    format!("{dir}/{file}"),
                )?;
            }

            let (address, _) = self.addresses[index];
            let line = format!("key generate --dir {dir} --name {company} --address {address}");
            let founder = self.run_locally(company, &line).await?.success()?;
            fs::write(format!("{dir}.json"), founder.stdout)?;
            restore += &format!(" {dir}.json");
        }

        let genesis = self.genesis_file();
        self.run_locally(keeper, &format!("{restore} --out {genesis}"))
            .await?
            .success()?;
        self.genesis = Genesis::from_json(&fs::read_to_string(&genesis)?)?;

        for &company in Company::ALL {
            let line = format!(
                "member join --genesis {genesis} --dir {}",
                self.member_dir(company)
            );
            self.run_locally(company, &line).await?.success()?;
        }
        self.start_members(Company::ALL).await?;
        for &company in Company::ALL {
            // The archive is complete, so a missing rulebook is one that was never adopted.
            let mut restored = self.run(company, "client restore").await?;
            if restored.code != 0 && restored.stderr.contains(APPROVALS) {
                fs::remove_dir_all(format!("{}/{APPROVALS}", home(company)))?;
                restored = self.run(company, "client restore").await?;
            }
            restored.success()?;

            // A new member directory learns from its job where the closed books are.
            let own = archive(company);
            if Path::new(&own).join("books").exists() {
                let line = format!("archive {own} --dir {}", self.member_dir(company));
                self.run_locally(company, &line).await?;
            }
        }
        Ok(())
    }
}

pub(super) fn home(company: Company) -> String {
    format!("{company}/keys")
}

pub(super) fn archive(company: Company) -> String {
    format!("{company}/archive")
}

pub(super) fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}
