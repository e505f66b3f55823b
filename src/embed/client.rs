//! A client that submits an application's own types instead of bytes.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Submitted, Wait};
use consortium_application::typed::{self, Interface};
use consortium_blocks::proof::Proof;
use consortium_blocks::{Genesis, OUTCOME_BYTES_MAX, Outcome};
use consortium_crypto::SecretKey;
use consortium_engine_client::{self as engine, Api, ClientError, Discovery, HttpTransport};
use consortium_engine_client::{Keystore, Members, Options, TrustRoot};
use futures_util::future::BoxFuture;

use crate::{Error, Follower};

/// How long to wait for the members.
pub(crate) const LIMIT: Duration = Duration::from_secs(30);

/// The number of requests in flight. Further submissions wait and then share a signature, so a few
/// requests are enough to keep the members busy.
const REQUESTS_MAX: usize = 8;

/// The application's reply to an operation, or its reason for rejecting it.
pub(crate) type Verdict<A> = Result<<A as Interface>::Reply, <A as Interface>::Error>;

/// A client of the application `A`, which is a state machine or a handler with queries.
///
/// It returns a result only once a quorum has stored and certified it, and it verifies that against
/// the genesis file, so it trusts no single member.
///
/// Clones are cheap. Concurrent submissions share requests and signatures, and execute in any
/// order.
pub struct Client<A> {
    engine: engine::Client,
    ledger: Arc<Ledger>,
    keystore: Option<Arc<Keystore>>,
    application: PhantomData<fn() -> A>,
}

struct Ledger {
    members: Members,
    trust: TrustRoot,
    /// Signs each operation alone, because a proof shows all operations that share a signature.
    ungrouped: engine::Client,
}

impl<A> Clone for Client<A> {
    fn clone(&self) -> Self {
        Self {
            engine: self.engine.clone(),
            ledger: Arc::clone(&self.ledger),
            keystore: self.keystore.clone(),
            application: PhantomData,
        }
    }
}

impl<A: Interface> Client<A> {
    /// Connects to the ledger of `genesis`, and signs with `key`.
    ///
    /// With `https` addresses, the client authenticates with `key`, and finds the other members and
    /// later ones by itself. With `http` addresses, as on a ledger from the command `dev`, it uses
    /// only the listed members.
    ///
    /// # Errors
    ///
    /// Fails if the ledger runs another application, or if too few members accept the key.
    pub async fn connect(
        urls: &[impl AsRef<str>],
        genesis: &Genesis,
        key: SecretKey,
    ) -> Result<Self, Error> {
        let apis = find_members(urls, genesis, &key).await?;
        Self::new(apis, genesis, key)
    }

    /// Like [`Client::connect`], for members that need other credentials, such as tokens.
    ///
    /// # Errors
    ///
    /// Fails if the ledger runs another application.
    ///
    /// # Panics
    ///
    /// Panics outside a Tokio runtime, because it spawns a background task.
    pub fn new(members: Vec<Api>, genesis: &Genesis, key: SecretKey) -> Result<Self, Error> {
        check_application::<A>(genesis)?;

        let trust = TrustRoot::of(genesis)?;
        let transport = Arc::new(HttpTransport(members.clone()));
        let engine_with = |options| {
            let options = Options {
                groups_under_way_max: REQUESTS_MAX,
                limit: LIMIT,
                ..options
            };
            let parameters = &genesis.parameters;
            engine::Client::new(
                transport.clone(),
                trust.clone(),
                parameters,
                key.clone(),
                options,
            )
        };

        let ledger = Ledger {
            members: Members::new(members, LIMIT),
            trust: trust.clone(),
            ungrouped: engine_with(Options::default()),
        };
        Ok(Self {
            engine: engine_with(Options::grouping()),
            ledger: Arc::new(ledger),
            keystore: None,
            application: PhantomData,
        })
    }

    /// Saves the operations that have an id in `keystore`, instead of in `$CONSORTIUM_HOME`.
    #[must_use]
    pub fn with_keystore(self, keystore: Keystore) -> Self {
        let keystore = Some(Arc::new(keystore));
        Self { keystore, ..self }
    }

    /// Submits `operation` when the returned value is awaited.
    ///
    /// The outer result says whether the ledger has worked. The inner one is the application's
    /// reply or its error.
    pub fn submit(&self, operation: &A::Operation) -> Submission<A> {
        Submission {
            client: self.clone(),
            operation: typed::encode_operation(operation),
            id: None,
        }
    }

    /// Returns the certified answer to `query`, which reflects every operation that has returned
    /// before this call. The members order a query like an operation, so it costs as much.
    ///
    /// # Errors
    ///
    /// Fails if the members give no verified answer. A query is always safe to repeat.
    pub async fn query(&self, query: &A::Query) -> Result<A::Answer, Error> {
        let query = typed::encode_query(query)?;
        let submitted = self.engine.submit(query.into(), Wait::Durable).await?;
        let outcome = self.outcome_of(&submitted).await?;

        match serde_json::from_slice(&outcome.bytes) {
            Ok(answer) if outcome.code == 0 => Ok(answer),
            Ok(_) | Err(_) => Err(Error::of_outcome(&outcome)),
        }
    }

    /// Follows the operations of all clients with their results, from the position `from`. Pass 0
    /// to start at the beginning, or a saved [`Follower::position`] to resume.
    pub fn follow(&self, from: u64) -> Follower<A> {
        let tail = self.ledger.members.events(from);
        Follower::new(tail.verified(&self.ledger.trust))
    }

    /// Returns the whole outcome of a durable transaction.
    async fn outcome_of(&self, submitted: &Submitted) -> Result<Outcome, Error> {
        // Members answer a repeated transaction with only the start of a long result.
        if let Some(outcome) = submitted.result.as_ref().and_then(decode)
            && outcome.bytes.len() != OUTCOME_BYTES_MAX
        {
            return Ok(outcome);
        }

        let (outcome, _) = self.prove(submitted).await?;
        Ok(outcome)
    }

    async fn prove(&self, submitted: &Submitted) -> Result<(Outcome, Proof), Error> {
        let genesis = self.ledger.trust.genesis();
        let proof = Box::pin(self.engine.prove(submitted, genesis, LIMIT)).await?;
        let Proof::Transaction(transaction) = &proof else {
            let reason = "the proof is not about a transaction".into();
            return Err(ClientError::Unproved { reason }.into());
        };
        Ok((transaction.outcome.clone(), proof))
    }
}

/// An operation that is sent when it is awaited. See [`Client::submit`].
#[must_use = "nothing is submitted until this is awaited"]
pub struct Submission<A> {
    client: Client<A>,
    operation: serde_json::Result<Vec<u8>>,
    id: Option<String>,
}

impl<A: Interface> Submission<A> {
    /// Makes the operation safe to retry. Submitting it again with the same `id` executes nothing
    /// and returns the first result, even from another process.
    ///
    /// The signed operation is first saved in a file, so this is slower.
    pub fn with_id(self, id: impl Into<String>) -> Self {
        let id = Some(id.into());
        Self { id, ..self }
    }

    /// Submits the operation, and also returns a proof of its result, which anybody can verify
    /// offline against the genesis file. The operation gets a signature of its own, so that the
    /// proof shows no other.
    ///
    /// # Errors
    ///
    /// Fails if the members give no verified result or proof. The operation may have executed.
    pub async fn proved(mut self) -> Result<(Verdict<A>, Proof), Error> {
        self.client.engine = self.client.ledger.ungrouped.clone();
        let (client, submitted) = self.send().await?;
        let (outcome, proof) = client.prove(&submitted).await?;
        Ok((verdict::<A>(&outcome)?, proof))
    }

    async fn send(self) -> Result<(Client<A>, Submitted), Error> {
        let client = self.client;
        let operation = Bytes::from(self.operation?);
        let Some(id) = self.id else {
            let submitted = client.engine.submit(operation, Wait::Durable).await?;
            return Ok((client, submitted));
        };

        let keystore = match &client.keystore {
            Some(keystore) => Arc::clone(keystore),
            None => Arc::new(Keystore::from_environment()?),
        };
        let named = client
            .engine
            .submit_named(&keystore, &id, operation, Wait::Durable);
        let submitted = Box::pin(named).await?;
        Ok((client, submitted))
    }
}

impl<A: Interface> IntoFuture for Submission<A> {
    type Output = Result<Verdict<A>, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (client, submitted) = self.send().await?;
            let outcome = client.outcome_of(&submitted).await?;
            verdict::<A>(&outcome)
        })
    }
}

/// Fails if the ledger of `genesis` is known to run another application than `A`.
pub(crate) fn check_application<A: Interface>(genesis: &Genesis) -> Result<(), Error> {
    let found = genesis.parameters.application_name();
    if let Some(expected) = A::APPLICATION
        && expected != found
    {
        let found = found.to_owned();
        return Err(Error::OtherApplication { expected, found });
    }
    Ok(())
}

pub(crate) fn verdict<A: Interface>(outcome: &Outcome) -> Result<Verdict<A>, Error> {
    A::decode(outcome).ok_or_else(|| Error::of_outcome(outcome))
}

/// Converts a result from its form in a member's response.
pub(crate) fn decode(result: &consortium_api::Outcome) -> Option<Outcome> {
    Some(Outcome {
        code: result.code,
        bytes: result.encoding.read(&result.value)?.into(),
    })
}

/// Returns the members as [`Client::connect`] describes.
pub(crate) async fn find_members(
    urls: &[impl AsRef<str>],
    genesis: &Genesis,
    key: &SecretKey,
) -> Result<Vec<Api>, ClientError> {
    let is_plain = !urls.is_empty() && urls.iter().all(|url| url.as_ref().starts_with("http://"));
    if is_plain {
        return urls.iter().map(|url| Api::new(url.as_ref())).collect();
    }
    Discovery::new(genesis, key.clone()).connect(urls).await
}
