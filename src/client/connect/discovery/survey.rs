//! Finds the newest committee and its API addresses, starting from the addresses already known.
//!
//! A removed member can prove a view in which it still had a seat. A survey therefore succeeds only
//! when f + 1 members of the newest proved view have freshly signed that they know no newer one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consortium_api::statements::{ApiAddress, Unverified, host_of};
use consortium_blocks::ViewChain;
use consortium_crypto::{Digest, PublicKey};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, timeout_at};

use super::Discovery;
use super::session::{REQUEST_LIMIT, Session};
use crate::connect::views::approach;
use crate::error::malformed;
use crate::verify::known_views::Goal;
use crate::{AskError, HttpTransport, TrustRoot, lock};

/// How long a new client that has enough confirmations still waits for its listed addresses. A
/// removed member could otherwise hide the newer views just by responding first.
const LISTED_GRACE: Duration = Duration::from_secs(1);

/// How many of the members a survey waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// Enough to confirm the view, and for a moment also the listed ones.
    Enough,
    All,
}

/// A client's knowledge of the members. Only members of the newest committee have entries.
#[derive(Debug)]
pub(super) struct Known {
    pub(super) views: ViewChain,
    addresses: BTreeMap<PublicKey, ApiAddress>,
    pub(super) sessions: BTreeMap<PublicKey, Arc<Session>>,
}

impl Known {
    pub(super) fn is_seated(&self, identity: &PublicKey) -> bool {
        self.views
            .newest()
            .members
            .iter()
            .any(|(member, _)| member == identity)
    }

    pub(super) fn url(&self, identity: &PublicKey) -> Option<&String> {
        self.addresses.get(identity)?.url.as_ref()
    }

    /// Returns the members that accept keys, with their URLs, in the order of their seats.
    pub(super) fn reachable(&self) -> impl Iterator<Item = (PublicKey, &String)> {
        let members = self.views.newest().members.iter();
        members.filter_map(|(identity, _)| Some((*identity, self.url(identity)?)))
    }

    fn learn_views(&mut self, views: ViewChain) {
        if views.newest().view.id() > self.views.newest().view.id() {
            let seated: BTreeSet<_> = views
                .newest()
                .members
                .iter()
                .map(|(identity, _)| *identity)
                .collect();
            self.addresses
                .retain(|identity, _| seated.contains(identity));
            self.sessions
                .retain(|identity, _| seated.contains(identity));
            self.views = views;
        }
    }

    pub(super) fn learn_address(&mut self, text: &str) -> Result<(), AskError> {
        let invalid = |error| malformed(format!("an address {error}"));
        let new = Unverified::<ApiAddress>::parse(text, self.views.chain()).map_err(invalid)?;

        let old = self.addresses.get(&new.issuer);
        let is_newer = old.is_none_or(|old| old.serial < new.claims.serial);
        let url = new.claims.url.as_ref();
        if self.is_seated(&new.issuer) && is_newer && url.is_none_or(|url| host_of(url).is_some()) {
            new.verify().map_err(invalid)?;
            self.addresses.insert(new.issuer, new.claims);
        }
        Ok(())
    }

    /// Keeps `session` if it is with a member of the committee, and returns whether it is.
    pub(super) fn learn_session(&mut self, session: &Arc<Session>) -> bool {
        let identity = session.identity;
        if !self.is_seated(&identity) {
            return false;
        }

        let serial = self
            .addresses
            .get(&identity)
            .map_or(0, |address| address.serial);
        let url = Some(session.greeting.url.clone());
        self.addresses
            .insert(identity, ApiAddress::new(url, serial));
        self.sessions.insert(identity, Arc::clone(session));
        true
    }
}

fn verified(trust: &TrustRoot) -> ViewChain {
    trust.proved().expect("a discovery has a genesis file")
}

/// The result of one survey.
#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The session that each URL opened.
    pub(super) greeted: BTreeMap<String, Arc<Session>>,
    pub(super) errors: BTreeMap<String, AskError>,
    /// Whether any server has accepted the client's key.
    pub(super) is_admitted: bool,
    /// The number of members that confirm the newest view, and the number that must.
    pub(super) confirmed: usize,
    pub(super) needed: usize,
}

impl Survey {
    fn has_heard(&self, url: &str) -> bool {
        self.greeted.contains_key(url) || self.errors.contains_key(url)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_admitted && self.confirmed >= self.needed
    }
}

/// The members of one ledger, as one key reaches them.
#[derive(Debug)]
pub(super) struct Surveyor {
    pub(super) options: Discovery,
    trust: TrustRoot,
    pub(super) chain: Digest,
    pub(super) listed: Vec<String>,
    pub(super) known: Mutex<Known>,
}

impl Surveyor {
    pub(super) fn new(options: Discovery, trust: TrustRoot, listed: Vec<String>) -> Self {
        let views = verified(&trust);
        Self {
            options,
            trust,
            chain: *views.chain(),
            listed,
            known: Mutex::new(Known {
                views,
                addresses: BTreeMap::new(),
                sessions: BTreeMap::new(),
            }),
        }
    }

    pub(super) async fn open(&self, url: &str) -> Result<Arc<Session>, AskError> {
        let Discovery { key, roots, .. } = &self.options;
        Session::open(url, &self.chain, key, roots.as_ref())
            .await
            .map(Arc::new)
    }

    /// Visits the listed addresses and those that it learns, at most until `deadline`.
    #[crate::compiled_once]
    pub(super) async fn survey(&self, extent: Extent, deadline: Instant) -> Survey {
        let mut survey = Survey::default();
        let mut visited = BTreeSet::new();
        let mut visits = FuturesUnordered::new();
        let is_fixed = self.options.is_only_listed;
        let mut tries = BTreeMap::<PublicKey, u8>::new();
        let mut urls = self.listed.clone();
        let mut grace: Option<Instant> = None;

        loop {
            if !is_fixed {
                for (identity, url) in lock(&self.known).reachable() {
                    // A member may have moved once, but it must not lead us from address to
                    // address.
                    let count = tries.entry(identity).or_default();
                    if *count < 2 && !visited.contains(url) {
                        *count += 1;
                        urls.push(url.clone());
                    }
                }
            }
            let new = urls.drain(..).filter(|url| visited.insert(url.clone()));
            visits.extend(new.map(|url| self.visit(url)));

            let until = grace.unwrap_or(deadline).min(deadline);
            let Ok(Some((url, session, learned))) = timeout_at(until, visits.next()).await else {
                visited.retain(|url| !survey.has_heard(url));
                survey
                    .errors
                    .extend(visited.into_iter().map(|url| (url, AskError::Silent)));
                return survey;
            };

            survey.is_admitted |= learned.is_ok();
            survey
                .greeted
                .extend(session.map(|session| (url.clone(), session)));
            survey
                .errors
                .extend(learned.err().map(|error| (url, error)));
            self.count(&mut survey);

            if survey.is_complete() && !is_fixed && extent == Extent::Enough {
                if self.listed.iter().all(|url| survey.has_heard(url)) {
                    return survey;
                }
                grace.get_or_insert(Instant::now() + LISTED_GRACE);
            } else {
                grace = None;
            }
        }
    }

    fn count(&self, survey: &mut Survey) {
        let known = lock(&self.known);
        let view = &known.views.newest().view;

        // A member counts only if it has sent its addresses, or a faulty one could choose them all.
        let served = survey
            .greeted
            .iter()
            .filter(|(url, _)| !survey.errors.contains_key(*url));
        let current = served
            .map(|(_, session)| session)
            .filter(|session| session.greeting.view <= view.id());
        let seated = current
            .map(|session| session.identity)
            .filter(|identity| known.is_seated(identity));

        survey.confirmed = seated.collect::<BTreeSet<_>>().len();
        survey.needed = if self.options.is_only_listed {
            1
        } else {
            view.sizes().f + 1
        };
    }

    async fn visit(&self, url: String) -> (String, Option<Arc<Session>>, Result<(), AskError>) {
        match self.open(&url).await {
            Ok(session) => {
                let learned = self.learn_from(&session).await;
                (url, Some(session), learned)
            }
            Err(error) => (url, None, Err(error)),
        }
    }

    async fn learn_from(&self, session: &Arc<Session>) -> Result<(), AskError> {
        if session.greeting.view > lock(&self.known).views.newest().view.id() {
            let member = HttpTransport(vec![session.api.clone()]);
            let walked = approach(&self.trust, &member, 0, Goal::NEWEST).await;
            lock(&self.known).learn_views(verified(&self.trust));
            walked?;
        }

        let directory = session.api.access(REQUEST_LIMIT).await?;
        let mut known = lock(&self.known);
        if !self.options.is_only_listed {
            let mut seen = BTreeSet::new();
            for member in &directory.members {
                if let Some(text) = &member.statement
                    && known.is_seated(&member.identity)
                    && seen.insert(member.identity)
                {
                    known.learn_address(text)?;
                }
            }
        }

        known.learn_session(session);
        Ok(())
    }
}
