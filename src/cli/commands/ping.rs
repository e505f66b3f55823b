//! The `ping` command, which tells an operator which partner cannot be reached, where, and why.
//!
//! It takes the same steps as a real connection: the name lookup, TCP, and a handshake with the
//! member's identity key. The partners come from the member's files, so the test of their
//! peer-to-peer ports works even if the member is down or cannot get past its startup. Only the
//! running member knows the addresses of their APIs.

use std::io;
use std::path::Path;
use std::time::Duration;

use consortium_api::statements::Directory;
use consortium_committee::MemberId;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::contacts::Contacts;
use consortium_datadir::member_dir::{self, MemberInfo};
use consortium_engine_client::{AskError, Discovery};
use consortium_net::Refusal;
use futures_util::future::select_ok;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};

use crate::shell::connections::Connections;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, or_dash, table};
use crate::shell::signing;
use crate::shell::target::Targets;
use crate::shell::values::seconds;

/// The time for each step of a connection. It allows TCP to send its first packet three times.
const STEP_LIMIT: Duration = Duration::from_secs(5);
/// How long to repeat the test, because members that have just started need time to meet.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(500);
/// Keeps the test of a large ledger well below the usual limit of 1,024 open files.
const PARTNERS_AT_ONCE: usize = 64;

/// The result for one port of one partner.
#[derive(Serialize)]
struct Port {
    member: String,
    port: &'static str,
    address: Option<String>,
    /// It is `None` if the port could not be tested.
    reachable: Option<bool>,
    result: String,
}

/// The output of `ping`.
#[derive(Serialize)]
struct Report {
    ports: Vec<Port>,
}

pub(crate) async fn run(common: &Common) -> Result<(), Failure> {
    let dir = common.need_dir("'ping' needs a member's directory", "add --dir MEMBER_DIR")?;
    let limit = seconds(common.timeout, "--timeout")?;
    member_dir::check_dir(dir)?;

    let member = member_dir::identify(dir)?;
    let secret = signing::identity(dir)?;
    let mut discovery = Discovery::new(&member.genesis, secret.clone());
    if common.ca.is_some() {
        discovery = discovery.with_roots(Connections::of(common)?.roots()?.clone());
    }
    let prober = Prober {
        member,
        secret,
        discovery,
    };

    let start = Instant::now();
    loop {
        // A member creates its certificate and its token when it first starts, so read them again.
        let directory = directory(common).await;
        let report = prober.all(dir, directory.as_ref().ok()).await;

        let is_complete =
            directory.is_ok() && report.ports.iter().all(|port| port.reachable == Some(true));
        let patience = if directory.is_ok() {
            PATIENCE.min(limit)
        } else {
            limit
        };
        if is_complete || start.elapsed() >= patience {
            Output::new(common).document(&report, Report::table)?;
            return report.verdict().and(directory.map(drop));
        }

        sleep(PAUSE).await;
    }
}

async fn directory(common: &Common) -> Result<Directory, Failure> {
    let targets = Targets::find(common)?;
    let directory = targets.first(async |api, limit| api.access(limit).await);
    Ok(directory.await?)
}

/// Connects as one member.
struct Prober {
    member: MemberInfo,
    secret: SecretKey,
    discovery: Discovery,
}

impl Prober {
    async fn all(&self, dir: &Path, directory: Option<&Directory>) -> Report {
        let mut partners = Contacts::last_known(dir, &self.member.genesis);
        partners.retain(|partner| {
            partner.identity != self.secret.public() && !partner.address.is_empty()
        });
        partners.sort_by(|a, b| a.name.cmp(&b.name));

        let tests = stream::iter(partners).map(async |partner| {
            let name = &partner.name;
            let key = partner.identity;
            let overrides = &self.member.config.neighbours;
            let address = overrides.address_of(&MemberId::of(&key), name, &partner.address);
            let (p2p, api) =
                tokio::join!(self.p2p(address, key), self.api_port(name, key, directory));
            [Port::tested(name, "p2p", address, p2p), api]
        });

        let ports = tests.buffered(PARTNERS_AT_ONCE).flat_map(stream::iter);
        Report {
            ports: ports.collect().await,
        }
    }

    async fn p2p(&self, address: &str, key: PublicKey) -> Result<(), String> {
        let socket = connect(address).await?;
        let probe = consortium_net::probe(socket, &self.secret, self.member.chain, key);
        let result = timeout(STEP_LIMIT, probe)
            .await
            .unwrap_or(Err(Refusal::Timeout));
        result.map_err(|refusal| explain(refusal).into())
    }

    async fn api_port(&self, name: &str, key: PublicKey, directory: Option<&Directory>) -> Port {
        let mut listed = directory
            .into_iter()
            .flat_map(|directory| &directory.members);
        if let Some(url) = listed
            .find(|member| member.identity == key)
            .and_then(|member| member.url.as_ref())
        {
            return Port::tested(name, "api", &host_and_port(url), self.api(url, key).await);
        }

        let why = match directory {
            Some(_) => "it has not connected yet, or has not set api_ledger_keys",
            None => "our own member is not ready",
        };
        Port {
            member: name.into(),
            port: "api",
            address: None,
            reachable: None,
            result: format!("address unknown: {why}"),
        }
    }

    async fn api(&self, url: &str, key: PublicKey) -> Result<(), String> {
        // The request may go through a proxy, so a direct connection only helps to explain it.
        match self.discovery.probe(url).await {
            Ok(identity) if identity == key => Ok(()),
            Ok(_) => Err(explain(Refusal::StrangerKey).into()),
            Err(error @ (AskError::Broken(_) | AskError::Silent)) => {
                connect(&host_and_port(url)).await?;
                Err(format!("the port is open, but the request failed: {error}"))
            }
            Err(error) => Err(error.to_string()),
        }
    }
}

fn host_and_port(url: &str) -> String {
    let authority = url.split('/').nth(2).unwrap_or(url);
    if authority.ends_with(']') || !authority.contains(':') {
        format!("{authority}:443")
    } else {
        authority.into()
    }
}

/// Opens a TCP connection to any of the host's addresses, or says which step failed.
async fn connect(address: &str) -> Result<TcpStream, String> {
    let found = timeout(STEP_LIMIT, lookup_host(address)).await;
    let found = found.map_err(|_| "the name does not resolve: no name server responds")?;
    let attempts = found
        .into_iter()
        .flatten()
        .map(|resolved| Box::pin(TcpStream::connect(resolved)));
    let attempts: Vec<_> = attempts.collect();
    if attempts.is_empty() {
        return Err("the name does not resolve: check its spelling and its DNS record".into());
    }

    match timeout(STEP_LIMIT, select_ok(attempts)).await {
        Ok(Ok((socket, _))) => Ok(socket),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            Err("refused: the member does not listen there, or a firewall rejects us".into())
        }
        Ok(Err(error)) => Err(format!("cannot connect: {error}")),
        Err(_) => Err("no response: a firewall drops the connection, or the machine is off".into()),
    }
}

fn explain(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::StrangerKey => "wrong member: the address leads to another identity key",
        Refusal::WrongChain => {
            "wrong ledger: it has another genesis file, or this is an HTTPS port"
        }
        Refusal::Denied => "our key is rejected: we are not on its list of members",
        Refusal::Malformed => "wrong protocol: another service responds, or a proxy intercepts TLS",
        Refusal::Timeout => "no handshake: the port is open, but the member is stalled or starting",
        Refusal::HungUp | Refusal::Crowded | Refusal::Unreachable | Refusal::Twin => {
            "closed during the handshake: check any proxy or port forwarding"
        }
    }
}

impl Port {
    fn tested(member: &str, port: &'static str, address: &str, result: Result<(), String>) -> Self {
        Self {
            member: member.into(),
            port,
            address: Some(address.into()),
            reachable: Some(result.is_ok()),
            result: result.err().unwrap_or_else(|| "ok".into()),
        }
    }
}

impl Report {
    fn table(&self) -> String {
        let rows = self.ports.iter().map(|port| {
            let address = or_dash(port.address.as_ref());
            vec![
                port.member.clone(),
                port.port.into(),
                address,
                port.result.clone(),
            ]
        });

        table(
            &["member", "port", "address", "result"],
            &Vec::from_iter(rows),
        )
    }

    fn verdict(&self) -> Result<(), Failure> {
        let failed = self
            .ports
            .iter()
            .filter(|port| port.reachable == Some(false));
        match failed.count() {
            0 => Ok(()),
            count => Err(Failure::refused(
                ErrorName::Unreachable,
                format!("this machine cannot reach {count} of the partners' ports"),
                "check your outgoing firewall, and send each failed line to that member's operator",
            )),
        }
    }
}
