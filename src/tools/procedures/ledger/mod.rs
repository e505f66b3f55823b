//! The connection to a ledger: the members to contact, and the genesis file to verify against.
//!
//! A port may have been reused by a member of another ledger. If a genesis file is available, a
//! request detects this and fails.

mod lookups;
mod progress;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{MemberName, Standing, Submitted, Wait};
use consortium_application::kv;
use consortium_blocks::proof::Proof;
use consortium_blocks::{Genesis, Parameters};
use consortium_crypto::{Digest, SecretKey};
use consortium_engine_client::{
    Api, AskError, Client, ClientError, HttpTransport, Keystore, Members, Options, TrustRoot,
    other_ledger,
};
use consortium_membership::register::Refusal;

pub use self::progress::Progress;

/// The timeout for requests that a member serves from memory.
pub const QUICK: Duration = Duration::from_secs(2);

/// Where the members' addresses come from, which suggests what to do if none of them responds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The user has listed them.
    Listed { has_tls: bool },
    /// One member has named the others.
    Discovered,
    /// The settings of the member in `dir`.
    Member { dir: PathBuf },
    /// The list of the test ledger in `dir`.
    TestLedger { dir: PathBuf },
}

/// The members that a request was sent to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contacted {
    pub addresses: Vec<String>,
    pub origin: Origin,
}

/// The reason why a request to the ledger failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RequestError {
    #[error("the genesis file is needed to verify the responses")]
    NoGenesis,
    #[error("{address} serves a different ledger than the other addresses")]
    MixedLedgers { address: String },
    #[error("verification failed: {reason}")]
    Unverified { reason: String },
    /// No member could serve the request. `source` is the most informative of their errors.
    #[error("{}: {source}", members.addresses.join(", "))]
    Unserved {
        members: Arc<Contacted>,
        source: AskError,
    },
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl RequestError {
    /// Returns whether a read has failed because no quorum has confirmed it.
    pub fn is_not_current(&self) -> bool {
        matches!(self, Self::Unserved { source, .. } if source.is_not_current())
    }
}

/// Something that the user should know about a request that has not failed.
#[derive(Clone, Debug)]
pub enum Notice {
    /// The client warns of an operation that it is about to sign.
    Warning { text: String },
    /// The ledger has refused the vote of the member in `dir`, and the next member is tried.
    VoteRefused { dir: PathBuf, refusal: Refusal },
}

/// Some members of one ledger. Clones share what they have learned about the members.
#[derive(Clone, Debug)]
pub struct Ledger {
    pub genesis: Option<Genesis>,
    /// The timeout of a request, and of a wait for its effect.
    pub limit: Duration,
    apis: Vec<Api>,
    contacted: Arc<Contacted>,
    /// Sends the requests, and remembers which members respond.
    asks: Members,
    /// Stores the verified committees for later runs.
    keystore: Option<Keystore>,
    /// The verified committees, once a request has needed them.
    trust: OnceLock<TrustRoot>,
    notify: fn(Notice),
    /// The name of the application, if there is no genesis file to say it.
    assumed: &'static str,
}

impl Ledger {
    /// Creates a connection to the members at `apis`, which must be distinct. It contacts nobody.
    pub fn new(apis: Vec<Api>, origin: Origin, genesis: Option<Genesis>, limit: Duration) -> Self {
        let addresses = apis.iter().map(|api| api.base().to_owned()).collect();
        Self {
            genesis,
            limit,
            contacted: Arc::new(Contacted { addresses, origin }),
            asks: Members::new(apis.clone(), limit),
            apis,
            keystore: None,
            trust: OnceLock::new(),
            notify: drop,
            assumed: kv::PLUGIN.name,
        }
    }

    /// Resumes from the committees that earlier runs have verified and saved in `keystore`.
    pub fn remembering_in(self, keystore: Option<Keystore>) -> Self {
        Self { keystore, ..self }
    }

    pub fn reporting_to(self, notify: fn(Notice)) -> Self {
        Self { notify, ..self }
    }

    /// Assumes this `application` instead of `kv` if there is no genesis file.
    pub fn assuming(self, application: &'static str) -> Self {
        Self {
            assumed: application,
            ..self
        }
    }

    pub(crate) fn notify(&self, notice: Notice) {
        (self.notify)(notice);
    }

    /// Returns the name of the ledger's application, or the assumed one without a genesis file.
    pub fn application(&self) -> &str {
        let genesis = self.genesis.as_ref();
        genesis.map_or(self.assumed, |genesis| {
            genesis.parameters.application_name()
        })
    }

    /// Returns an HTTP client for every member. Observers are included, because they forward
    /// submissions to the members.
    pub fn apis(&self) -> &[Api] {
        &self.apis
    }

    /// Returns the members, for reads that verify their own responses.
    pub fn asks(&self) -> &Members {
        &self.asks
    }

    pub fn need_genesis(&self) -> Result<&Genesis, RequestError> {
        self.genesis.as_ref().ok_or(RequestError::NoGenesis)
    }

    /// Returns the genesis file with the committees that this run and earlier runs have verified.
    pub fn trust(&self) -> Result<&TrustRoot, RequestError> {
        if let Some(trust) = self.trust.get() {
            return Ok(trust);
        }

        let trust = remembered(self.need_genesis()?, self.keystore.as_ref())?;
        Ok(self.trust.get_or_init(|| trust))
    }

    /// Adds the committee changes since genesis to a proof that is about to be saved.
    pub async fn complete(&self, proof: &mut Proof) -> Result<(), RequestError> {
        if proof.views().len() as u64 == proof.header().view.0 {
            return Ok(());
        }
        let completed = self.asks.complete(proof, self.trust()?).await;
        completed.map_err(|error| self.unserved(error))
    }

    /// Returns the chain id and keys to verify responses against. Without a genesis file,
    /// signatures cannot be verified, so this only checks that the members agree on the chain id.
    pub async fn rules(&self) -> Result<TrustRoot, RequestError> {
        if self.genesis.is_some() {
            return self.trust().cloned();
        }

        let answers = self.every(async |api, _| api.status(QUICK).await).await;
        let mut first = None;
        for (api, answer) in self.apis.iter().zip(&answers) {
            if let Ok(status) = answer
                && *first.get_or_insert(status.member.chain) != status.member.chain
            {
                let address = api.base().to_owned();
                return Err(RequestError::MixedLedgers { address });
            }
        }

        let chain = self.responses(answers)?[0].member.chain;
        Ok(TrustRoot::unchecked(chain, self.apis.len()).with_short_proofs())
    }

    pub async fn chain(&self) -> Result<Digest, RequestError> {
        Ok(*self.rules().await?.chain())
    }

    /// Returns a client that signs with `secret`.
    pub async fn client_of(
        &self,
        secret: SecretKey,
        options: Options,
    ) -> Result<Client, RequestError> {
        let rules = self.rules().await?;
        let parameters = match &self.genesis {
            Some(genesis) => genesis.parameters.clone(),
            None => Parameters::default(),
        };

        let transport = Arc::new(HttpTransport(self.apis.clone()));
        let client = Client::new(transport, rules, &parameters, secret, options);

        let notify = self.notify;
        client.on_warning(move |text| notify(Notice::Warning { text: text.into() }));
        Ok(client)
    }

    /// Like [`Ledger::client_of`], with this connection's timeout and otherwise the defaults.
    pub async fn client(&self, secret: SecretKey) -> Result<Client, RequestError> {
        let options = Options {
            limit: self.limit,
            ..Options::default()
        };
        self.client_of(secret, options).await
    }

    /// Submits an operation, and waits until it is durable. It may still have been rejected.
    pub async fn submit(
        &self,
        secret: SecretKey,
        operation: Bytes,
    ) -> Result<Submitted, RequestError> {
        let client = self.client(secret).await?;
        Ok(client.submit(operation, Wait::Durable).await?)
    }

    /// Returns the member that reports `standing`. Fails if it serves another ledger than that of
    /// the genesis file.
    pub fn check_ledger<'a>(&self, standing: &'a Standing) -> Result<&'a MemberName, AskError> {
        let member = match standing {
            Standing::Serving(status) => &status.member,
            Standing::Starting(starting) => &starting.member,
        };

        let chain = self.genesis.as_ref().map(Genesis::chain);
        if chain.is_some_and(|chain| chain != member.chain) {
            return Err(other_ledger());
        }
        Ok(member)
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

    /// Returns the error for a request that no member could serve.
    pub fn unserved(&self, source: AskError) -> RequestError {
        let members = Arc::clone(&self.contacted);
        RequestError::Unserved { members, source }
    }

    /// Returns the first successful response to the request that `ask` sends. Further members are
    /// tried as soon as a member is slow, fails or rejects the request.
    pub async fn first<T>(
        &self,
        ask: impl AsyncFn(Api, Duration) -> Result<T, AskError>,
    ) -> Result<T, RequestError> {
        let ask = &ask;
        let asked = self
            .asks
            .ask(move |api, limit| self.of_ledger(ask, api, limit));
        asked.await.map_err(|error| self.unserved(error))
    }

    /// Sends the request `ask` to all members in parallel. A member that is much slower than the
    /// first to respond is treated as timed out.
    pub async fn every<T>(
        &self,
        ask: impl AsyncFn(Api, Duration) -> Result<T, AskError>,
    ) -> Vec<Result<T, AskError>> {
        let ask = &ask;
        let asked = self
            .asks
            .ask_all(move |api, limit| self.of_ledger(ask, api, limit));
        asked.await
    }

    /// Returns the successful responses, or fails if there are none. The error is a member's error
    /// response if there is one, and otherwise a connection error.
    pub fn responses<T>(&self, answers: Vec<Result<T, AskError>>) -> Result<Vec<T>, RequestError> {
        if answers.iter().any(Result::is_ok) {
            return Ok(answers.into_iter().flatten().collect());
        }
        let errors = answers.into_iter().filter_map(Result::err);
        Err(self.unserved(AskError::of_all(errors)))
    }
}

/// Returns a root of trust that resumes from the committees in `keystore`. Its proofs are short, so
/// they need [`Ledger::complete`] before they are saved.
pub fn remembered(
    genesis: &Genesis,
    keystore: Option<&Keystore>,
) -> Result<TrustRoot, ClientError> {
    let trust = TrustRoot::of(genesis)?.with_short_proofs();
    Ok(match keystore {
        Some(keystore) => trust.remembered_in(keystore),
        None => trust,
    })
}
