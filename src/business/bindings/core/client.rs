//! A client's settings, and the connection that it makes from them at its first call.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_client::blocks::Genesis;
use consortium_client::crypto::{Digest, SecretKey};
use consortium_client::entries::Entries;
use consortium_client::unstable::lock;
use consortium_client::{
    Api, AskError, Bytes, Credentials, CredentialsFile, Discovery, HttpTransport, Keystore,
    Members, Options, Roots, TrustRoot, other_ledger,
};
use consortium_engine_client::unstable::random_bytes;
use tokio::sync::OnceCell;

use crate::arguments::{Argument, Arguments};
use crate::error::Error;
use crate::process::PerProcess;
use crate::value::Value;

/// The number of warnings that wait for the program. Further ones are dropped.
const WARNINGS_MAX: usize = 64;

/// The object behind the handle of a client.
pub(crate) struct Client {
    members: Vec<Member>,
    ledger: Ledger,
    key: Option<SecretKey>,
    home: Option<String>,
    access: Option<KeyAccess>,
    options: Options,
    warnings: Arc<Mutex<Vec<String>>>,
    connection: PerProcess<OnceCell<Arc<Connection>>>,
}

/// A member's address, and what to present there.
#[derive(Clone)]
struct Member {
    url: String,
    credentials: Credentials,
}

/// How the program identifies its ledger.
enum Ledger {
    Genesis(Box<Genesis>),
    Chain(Digest),
}

/// Which members a client uses if it authenticates with its key.
#[derive(Clone, Copy, PartialEq)]
enum KeyAccess {
    Discover,
    Listed,
}

/// The Rust client of one process. All calls share it, so that their writes form batches.
pub(crate) struct Connection {
    pub(crate) genesis: Genesis,
    pub(crate) client: consortium_client::Client,
    pub(crate) members: Members,
    pub(crate) entries: Entries,
    /// The program's key. Without one, `client` has a random key that must not sign.
    pub(crate) key: Option<SecretKey>,
    pub(crate) home: Option<String>,
}

impl Arguments {
    /// Fails if an argument is left, and otherwise connects. Nothing is sent before that check.
    pub(crate) async fn connect(self, client: &Client) -> Result<Arc<Connection>, Error> {
        self.finish()?;
        client.connection().await
    }
}

impl Client {
    /// Reads the arguments of `open`, and the files that they name.
    pub(crate) fn parse(given: &mut Arguments) -> Result<Self, Error> {
        let mut options = Options::default();
        if given.or_default("grouping")? {
            options = Options::grouping();
        }
        if let Some(timeout_ms) = given.optional::<u32>("timeout_ms")? {
            options.limit = Duration::from_millis(timeout_ms.into());
        }

        let client = Self {
            members: members(given)?,
            ledger: Ledger::parse(given)?,
            key: given.optional("seed")?,
            home: given.optional("home")?,
            access: given.optional("access")?,
            options,
            warnings: Arc::default(),
            connection: PerProcess::new(),
        };

        let has_genesis = matches!(client.ledger, Ledger::Genesis(_));
        if client.access.is_some() && !(has_genesis && client.key.is_some()) {
            return Err(Error::invalid(
                "access with a key needs that key and the genesis file",
            ));
        }
        Ok(client)
    }

    /// Returns the connection. If it cannot be made, the next call tries again.
    pub(crate) async fn connection(&self) -> Result<Arc<Connection>, Error> {
        let cell = self.connection.get_or_insert_with(OnceCell::new);
        let connection = cell.get_or_try_init(|| Box::pin(self.connect())).await?;
        Ok(Arc::clone(connection))
    }

    /// Releases the connection. Calls that are under way keep it until they end.
    pub(crate) fn close(&self) {
        self.connection.clear();
    }

    pub(crate) fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut lock(&self.warnings))
    }

    async fn connect(&self) -> Result<Arc<Connection>, Error> {
        let limit = self.options.limit;
        let apis = self.members.iter().map(Member::api);
        let mut apis = apis.collect::<Result<Vec<_>, _>>()?;
        let genesis = match &self.ledger {
            Ledger::Genesis(genesis) => Genesis::clone(genesis),
            Ledger::Chain(chain) => {
                fetch_genesis(&Members::new(apis.clone(), limit), chain).await?
            }
        };
        let trust = TrustRoot::of(&genesis)?;

        let key = match &self.key {
            Some(key) => key.clone(),
            None => SecretKey::from_seed(random_bytes::<32>()?),
        };
        if let Some(access) = self.access {
            let discovery = Discovery::new(&genesis, key.clone()).with_limit(limit);
            let mut discovery = discovery.with_trust(trust.clone());
            if access == KeyAccess::Listed {
                discovery = discovery.only_listed();
            }
            let urls = Vec::from_iter(self.members.iter().map(|member| member.url.clone()));
            apis = discovery.connect(&urls).await?;
        }

        let client = consortium_client::Client::new(
            Arc::new(HttpTransport(apis)),
            trust.clone(),
            &genesis.parameters,
            key,
            self.options.clone(),
        );
        let warnings = Arc::clone(&self.warnings);
        client.on_warning(move |warning| {
            let mut waiting = lock(&warnings);
            if waiting.len() < WARNINGS_MAX {
                waiting.push(warning.to_owned());
            }
        });

        let members = client.members()?;
        let entries = match (&self.key, &self.home) {
            (None, _) => members.entries(&trust),
            (Some(_), None) => client.entries(),
            (Some(_), Some(home)) => client.entries().with_keystore(Keystore::at(home)),
        };
        Ok(Arc::new(Connection {
            genesis,
            client,
            members,
            entries,
            key: self.key.clone(),
            home: self.home.clone(),
        }))
    }
}

/// Returns the genesis file whose digest is `chain`, from the first member that has it.
async fn fetch_genesis(members: &Members, chain: &Digest) -> Result<Genesis, AskError> {
    let fetch = |api: Api, limit| async move {
        let genesis: Genesis = api.get("/v1/genesis", limit).await?;
        if genesis.check().is_err() || genesis.chain() != *chain {
            return Err(other_ledger());
        }
        Ok(genesis)
    };
    members.ask(fetch).await
}

/// Returns the listed members with their credentials, or else all that have credentials.
fn members(given: &mut Arguments) -> Result<Vec<Member>, Error> {
    let mut known: Vec<Member> = given.or_default("credentials")?;
    if let Some(path) = given.optional::<String>("credentials_file")? {
        let file = CredentialsFile::read(path)?;
        known.extend(file.urls().into_iter().map(|url| Member {
            credentials: file.get(&url).cloned().unwrap_or_default(),
            url,
        }));
    }

    let mut members = known.clone();
    if let Some(urls) = given.optional::<Vec<String>>("members")? {
        let listed = urls.into_iter().map(|url| Member::among(&known, url));
        members = listed.collect::<Result<_, _>>()?;
    }
    if members.is_empty() {
        return Err(Error::invalid(
            "give the address or the credentials of at least one member",
        ));
    }

    let defaults: Credentials = given.or_default("default_credentials")?;
    for member in &mut members {
        member.credentials = member.credentials.clone().or(&defaults);
    }

    // A member that is listed twice would count twice towards f + 1 answers.
    let mut bases = Vec::new();
    for member in &members {
        let base = member.api()?.base().to_owned();
        if bases.contains(&base) {
            return Err(Error::invalid(format!("{base} is listed twice")));
        }
        bases.push(base);
    }
    Ok(members)
}

impl Member {
    /// Returns the member at `url`, with the credentials that `known` has for that address.
    fn among(known: &[Self], url: String) -> Result<Self, Error> {
        let credentials = Credentials::default();
        let mut member = Self { url, credentials };
        let api = member.api()?;
        for other in known {
            if other.api()?.base() == api.base() {
                member.credentials = other.credentials.clone();
                break;
            }
        }
        Ok(member)
    }

    fn api(&self) -> Result<Api, Error> {
        Api::with_credentials(&self.url, &self.credentials).map_err(Error::invalid)
    }
}

impl Argument for Member {
    fn from_value(value: Value) -> Result<Self, Error> {
        Arguments::parse(value, |given| {
            let url = given.required("url")?;
            let mut credentials = shareable_credentials(given)?;

            let mut text = |name| given.optional::<String>(name);
            match (text("token")?, text("token_file")?) {
                (Some(token), None) => credentials = credentials.with_token(&token)?,
                (None, Some(path)) => credentials = credentials.with_token_file(path)?,
                (None, None) => {}
                (Some(_), Some(_)) => return Err(Error::invalid("give only one token")),
            }
            if let Some(path) = text("ca")? {
                credentials = credentials.with_roots(Roots::from_file(path)?);
            }
            match (text("certificate")?, text("key")?) {
                (Some(certificate), Some(key)) => {
                    credentials = credentials.with_client_certificate(certificate, key)?;
                }
                (None, None) => {}
                (Some(_), None) | (None, Some(_)) => {
                    return Err(Error::invalid("give certificate and key together"));
                }
            }
            Ok(Self { url, credentials })
        })
    }
}

impl Argument for Credentials {
    fn from_value(value: Value) -> Result<Self, Error> {
        Arguments::parse(value, shareable_credentials)
    }
}

/// Reads the credentials that may also be given for all members at once, which a token may not.
fn shareable_credentials(given: &mut Arguments) -> Result<Credentials, Error> {
    let mut credentials = Credentials::default();
    for Header { name, value } in given.or_default::<Vec<Header>>("headers")? {
        credentials = credentials.with_header(&name, &value)?;
    }

    let mut pem = |name| given.optional::<Bytes>(name);
    if let Some(content) = pem("ca_pem")? {
        credentials = credentials.with_roots(Roots::from_pem(&content)?);
    }
    match (pem("certificate_pem")?, pem("key_pem")?) {
        (Some(certificate), Some(key)) => {
            Ok(credentials.with_client_certificate_pem(&certificate, &key)?)
        }
        (None, None) => Ok(credentials),
        (Some(_), None) | (None, Some(_)) => {
            Err(Error::invalid("give certificate and key together"))
        }
    }
}

struct Header {
    name: String,
    value: String,
}

impl Argument for Header {
    fn from_value(value: Value) -> Result<Self, Error> {
        Arguments::parse(value, |given| {
            Ok(Self {
                name: given.required("name")?,
                value: given.required("value")?,
            })
        })
    }
}

impl Argument for KeyAccess {
    fn from_value(value: Value) -> Result<Self, Error> {
        match String::from_value(value)?.as_str() {
            "discover" => Ok(Self::Discover),
            "listed" => Ok(Self::Listed),
            _ => Err(Error::invalid("expected discover or listed")),
        }
    }
}

impl Ledger {
    fn parse(given: &mut Arguments) -> Result<Self, Error> {
        let chain: Option<Digest> = given.optional("chain")?;
        let Some(text) = given.optional::<String>("genesis")? else {
            let missing = || Error::invalid("give the genesis file or the chain id");
            return chain.map(Self::Chain).ok_or_else(missing);
        };

        let genesis = Genesis::from_json(&text).map_err(Error::invalid)?;
        if chain.is_some_and(|chain| chain != genesis.chain()) {
            return Err(Error::invalid("the genesis file has another chain id"));
        }
        Ok(Self::Genesis(Box::new(genesis)))
    }
}
