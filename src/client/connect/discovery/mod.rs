//! Connects to a ledger with nothing but a key, the genesis file and one address.
//!
//! `session` authenticates one server, `survey` finds the current members, and `slots` follows
//! later changes. The protocol is described in `docs/reference/key-access.md`.

mod session;
mod slots;
mod survey;

use std::sync::Arc;
use std::time::Duration;

use consortium_api::statements::{Greeting, KeyToken, Statement};
use consortium_api::{Problem, ProblemCode};
use consortium_blocks::Genesis;
use consortium_crypto::{PublicKey, SecretKey};
use tokio::time::{Instant, sleep};

use self::session::{REQUEST_LIMIT, Session};
pub(crate) use self::slots::{Slot, successors};
use self::survey::{Extent, Survey, Surveyor};
use super::http::parse_address;
use crate::connect::{DEFAULT_LIMIT, denial};
use crate::error::{timed_out, unproved};
use crate::{Api, AskError, ClientError, Roots, TrustRoot, lock};

/// How long to repeat a survey. Members that have just started need a moment to find each other.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long to repeat it with a rejected key, which may have been invited or named a moment ago.
const PATIENCE_IF_DENIED: Duration = Duration::from_secs(1);
/// Keeps a timeout such as `Duration::MAX` from overflowing the clock.
const LIMIT_MAX: Duration = Duration::from_secs(86_400);
const PAUSE: Duration = Duration::from_millis(250);

/// Finds the members of a ledger, and authenticates to them with a key that the ledger knows.
///
/// The members must have `api_ledger_keys = true`, and the key needs scopes from
/// `consortium client add --reads`. [`Client::connect`](crate::Client::connect) is a shortcut for
/// the usual case.
///
/// ```no_run
/// # use consortium_engine_client::{Discovery, Keystore, Members, blocks::Genesis};
/// # async fn example(genesis: Genesis) -> Result<(), consortium_engine_client::ClientError> {
/// let key = Keystore::from_environment()?.key("billing")?;
/// let apis = Discovery::new(&genesis, key).connect(&["https://alice.example:7200"]).await?;
/// let members = Members::new(apis, std::time::Duration::from_secs(30));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Discovery {
    genesis: Arc<Genesis>,
    key: SecretKey,
    roots: Option<Roots>,
    trust: Option<TrustRoot>,
    is_only_listed: bool,
    limit: Duration,
}

impl Discovery {
    /// Prepares to connect to the ledger of `genesis` with `key`.
    pub fn new(genesis: &Genesis, key: SecretKey) -> Self {
        Self {
            genesis: Arc::new(genesis.clone()),
            key,
            roots: None,
            trust: None,
            is_only_listed: false,
            limit: DEFAULT_LIMIT,
        }
    }

    /// Uses `roots` instead of the system's for members with `api_proxy_certificate = "ca"`.
    #[must_use]
    pub fn with_roots(mut self, roots: Roots) -> Self {
        self.roots = Some(roots);
        self
    }

    /// Starts from the committees that `trust` has verified, and adds later ones to it. It is
    /// ignored unless it has the same genesis file.
    #[must_use]
    pub fn with_trust(mut self, trust: TrustRoot) -> Self {
        self.trust = (trust.genesis() == Some(&self.genesis)).then_some(trust);
        self
    }

    /// Sets the timeout of [`Discovery::connect`]. The default is 30 seconds.
    #[must_use]
    pub fn with_limit(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Uses only the members at the listed addresses, for example behind a firewall. The client
    /// then relies on them to tell it if they have been removed.
    #[must_use]
    pub fn only_listed(mut self) -> Self {
        self.is_only_listed = true;
        self
    }

    /// Returns a client for each member of the committee that accepts keys. One of `urls` must
    /// respond. The clients renew their tokens, and follow new certificates, addresses and members.
    ///
    /// Pass the whole list to an [`HttpTransport`](crate::HttpTransport) or to
    /// [`Members`](crate::Members), which then also use more or fewer members when the ledger grows
    /// or shrinks.
    ///
    /// # Errors
    ///
    /// Fails if no address responds, if the key is rejected (see
    /// [`ClientError::is_access_denied`]), or if fewer than f + 1 members confirm the committee.
    pub async fn connect(&self, urls: &[impl AsRef<str>]) -> Result<Vec<Api>, ClientError> {
        let (surveyor, survey) = self.survey(urls).await?;
        let listed = surveyor
            .listed
            .iter()
            .filter_map(|url| survey.greeted.get(url));
        let first = listed.map(|session| session.identity).collect();
        Ok(slots::apis(surveyor, first))
    }

    /// Returns the identity of the server at `url`, after it has accepted the key. The caller must
    /// check whose identity that is.
    pub async fn probe(&self, url: &str) -> Result<PublicKey, AskError> {
        let chain = self.genesis.chain();
        let session = Session::open(url, &chain, &self.key, self.roots.as_ref()).await?;
        session.api.access(REQUEST_LIMIT).await?;
        Ok(session.identity)
    }

    /// Returns a token that the member at `url` accepts for `seconds`, and that member's greeting.
    pub async fn token(&self, url: &str, seconds: u64) -> Result<(String, Greeting), ClientError> {
        let (surveyor, survey) = self.survey(&[url]).await?;
        let session = survey.greeted.get(&surveyor.listed[0]);
        let session = session.filter(|session| lock(&surveyor.known).is_seated(&session.identity));
        let session = session.ok_or_else(|| unproved("the server is not on the committee"))?;

        let expiry = session.greeting.iat.saturating_add(seconds);
        let token = KeyToken::new(session.identity, expiry);
        Ok((
            token.sign(&self.key, &surveyor.chain),
            session.greeting.clone(),
        ))
    }

    async fn survey(&self, urls: &[impl AsRef<str>]) -> Result<(Surveyor, Survey), ClientError> {
        let listed = urls.iter().map(|url| checked(url.as_ref()));
        let trust = match &self.trust {
            Some(trust) => trust.clone(),
            None => TrustRoot::of(&self.genesis)?,
        };
        let surveyor = Surveyor::new(self.clone(), trust, listed.collect::<Result<_, _>>()?);

        let start = Instant::now();
        let deadline = start + self.limit.min(LIMIT_MAX);
        loop {
            let survey = surveyor.survey(Extent::Enough, deadline).await;
            if survey.is_complete() {
                return Ok((surveyor, survey));
            }
            if Instant::now() >= deadline && !lacks_keys(&survey) {
                return Err(timed_out(self.limit, "too few members responded"));
            }

            let may_pass = survey.is_admitted || survey.errors.values().any(is_temporary);
            let patience = if may_pass {
                PATIENCE
            } else if survey.greeted.is_empty() {
                Duration::ZERO
            } else {
                PATIENCE_IF_DENIED
            };
            if start.elapsed() + PAUSE >= patience.min(self.limit / 2) {
                return Err(failure(&survey));
            }

            sleep(PAUSE).await;
        }
    }
}

fn checked(url: &str) -> Result<String, ClientError> {
    let reason = match parse_address(url) {
        Ok((parsed, base)) if parsed.scheme() == "https" => return Ok(base),
        Ok(_) => "access with a key needs an https:// address".into(),
        Err(reason) => reason,
    };

    let place = consortium_util::without_secrets(url);
    Err(ClientError::Malformed { place, reason })
}

fn is_temporary(error: &AskError) -> bool {
    matches!(error, AskError::Problem(problem) if problem.passes())
}

/// Returns whether no server has greeted, and at least one has said that it does not accept keys.
fn lacks_keys(survey: &Survey) -> bool {
    let declines = |error: &AskError| {
        error.is_access_denied()
            || matches!(error, AskError::Problem(problem) if problem.status == 404)
    };
    survey.greeted.is_empty() && survey.errors.values().any(declines)
}

/// Explains why `survey` is not complete.
fn failure(survey: &Survey) -> ClientError {
    let causes = survey.errors.iter().map(|(url, error)| {
        let cause = denial::cause(error);
        // A denial already names its member.
        if error.is_access_denied() {
            cause
        } else {
            format!("{url}: {cause}")
        }
    });
    let mut causes = Vec::from_iter(causes);

    let is_down = |error: &AskError| matches!(error, AskError::Broken(_) | AskError::Silent);
    let is_decisive = |(url, error): &(&String, &AskError)| {
        !is_down(error)
            && (survey.greeted.contains_key(*url)
                || (is_temporary(error) && !lacks_keys(survey))
                || error.has_code(ProblemCode::OtherLedger))
    };

    let problem = if survey.is_admitted {
        let Survey {
            confirmed, needed, ..
        } = survey;
        let count =
            format!("{needed} of the members must confirm the committee, but {confirmed} did");
        causes.insert(0, count);
        let help = "check that the other members run with api_ledger_keys = true, and that this \
                    machine can reach them. To rely on the listed members alone, add \
                    --no-discovery";
        Problem::new(503, ProblemCode::Unconfirmed, causes.join("; "), help)
    } else if let Some((_, error)) = survey.errors.iter().find(is_decisive) {
        return error.clone().into_client_error(Duration::ZERO);
    } else if survey
        .errors
        .values()
        .any(|error| error.has_code(ProblemCode::FalseGreeting))
    {
        return unproved(causes.join("; "));
    } else if survey.errors.values().all(is_down) {
        let reason = causes.join("; ");
        return ClientError::Unreachable { reason };
    } else {
        let message = format!(
            "no address accepts the ledger's keys ({})",
            causes.join("; ")
        );
        let help = "ask the member's operator to set api_ledger_keys = true, or for a token";
        Problem::new(404, ProblemCode::KeysDisabled, message, help)
    };

    ClientError::Refused { problem }
}
