//! The [`Transport`] trait through which a client reaches the members, and its HTTP implementation.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consortium_api::{Answers, Records, Status, Transaction, Value, Views, Wait};
use consortium_committee::{MemberId, ViewId};
use consortium_crypto::PublicKey;
use consortium_membership::Liveness;

use super::discovery;
use crate::{Api, AskError};

/// The timeout of requests that a member answers from memory.
const STATUS_LIMIT: Duration = Duration::from_secs(2);
/// The timeout of a request for one page of views, which the member reads from disk.
const VIEWS_LIMIT: Duration = Duration::from_secs(10);

/// The future of one member's response.
pub type Asked<'a, T> = Pin<Box<dyn Future<Output = Result<T, AskError>> + Send + 'a>>;

/// The way in which a [`Client`](crate::Client) reaches the members, which are numbered from 0.
///
/// [`HttpTransport`] implements it over HTTP. A custom transport needs only the required methods to
/// submit transactions. The provided methods report that the feature is unsupported.
pub trait Transport: Send + Sync + 'static {
    /// Returns the number of members that can be reached.
    fn members_count(&self) -> usize;

    /// Sends the signed transactions in `group` to one member. The member responds when the
    /// transactions have reached the stage given by `wait`, or when `limit` has passed.
    fn submit(
        &self,
        member: usize,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Asked<'_, Answers>;

    /// Looks up a transaction by its client and sequence, with its offline proof.
    ///
    /// If a transport does not implement this method, the client accepts a result without a proof
    /// only when f + 1 members report it.
    fn transaction(
        &self,
        _member: usize,
        _name: (PublicKey, u64),
        _limit: Duration,
    ) -> Asked<'_, Transaction> {
        unsupported("looking up transactions")
    }

    /// Reads `key` from one member, with a proof if `is_certified` is set.
    ///
    /// The default implementation returns an error. Override it to support
    /// [`Client::get`](crate::Client::get).
    fn value<'a>(
        &'a self,
        _member: usize,
        _key: &'a [u8],
        _is_certified: bool,
        _limit: Duration,
    ) -> Asked<'a, Value> {
        unsupported("reading values")
    }

    /// Sends a query of the `records` application, given as the path of a `GET` request.
    ///
    /// The default implementation returns an error. Override it to support the queries of
    /// `consortium-client`. Without it, that client cannot confirm an absence, so a dishonest
    /// member can call a closed key absent.
    fn records<'a>(
        &'a self,
        _member: usize,
        _path: &'a str,
        _limit: Duration,
    ) -> Asked<'a, Records> {
        unsupported("queries of records")
    }

    /// Returns a transport to the same members that asks them to leave the view chain out of their
    /// proofs. The client then gets the committee changes from [`Transport::views`], and only once.
    ///
    /// The default returns `None`, so that every proof carries all committee changes.
    fn with_short_proofs(&self) -> Option<Arc<dyn Transport>> {
        None
    }

    /// Returns the HTTP API through which the client reads the newest state of one member, so that
    /// it gets the member's attestation that the state is current.
    ///
    /// The default returns `None`. Such reads then fail with
    /// [`ClientError::NotCurrent`](crate::ClientError::NotCurrent).
    fn attesting_api(&self, _member: usize) -> Option<&Api> {
        None
    }

    /// Returns the members' HTTP APIs. The client needs them to read and write erasable
    /// (forgettable) values, so an empty list disables that feature.
    fn doors(&self) -> &[Api] {
        &[]
    }

    /// Returns the members that one member's failure detector considers suspect, dead or departed.
    /// The default returns none.
    fn suspects(&self, _member: usize) -> Asked<'_, Vec<MemberId>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Returns the transport to use for later operations, if the members have changed. The number
    /// of members of one transport must stay the same. The default returns `None`.
    fn successor(&self) -> Option<Arc<dyn Transport>> {
        None
    }

    /// Returns the status of one member, which includes its height.
    fn status(&self, member: usize) -> Asked<'_, Status>;

    /// Returns one page of the history of committees, starting at the view (epoch) `from`.
    fn views(&self, member: usize, from: ViewId) -> Asked<'_, Views>;
}

fn unsupported<'a, T: Send + 'a>(feature: &str) -> Asked<'a, T> {
    let reason = format!("this transport does not support {feature}");
    Box::pin(std::future::ready(Err(AskError::Malformed(reason))))
}

/// The HTTP [`Transport`], which is a list of the members' APIs.
#[derive(Clone, Debug)]
pub struct HttpTransport(pub Vec<Api>);

impl Transport for HttpTransport {
    fn members_count(&self) -> usize {
        self.0.len()
    }

    fn with_short_proofs(&self) -> Option<Arc<dyn Transport>> {
        let apis = self.0.iter().map(Api::with_short_proofs);
        Some(Arc::new(Self(apis.collect())))
    }

    fn attesting_api(&self, member: usize) -> Option<&Api> {
        self.0.get(member)
    }

    fn doors(&self) -> &[Api] {
        &self.0
    }

    fn successor(&self) -> Option<Arc<dyn Transport>> {
        Some(Arc::new(Self(discovery::successors(&self.0)?)))
    }

    fn submit(
        &self,
        member: usize,
        group: Bytes,
        wait: Wait,
        limit: Duration,
    ) -> Asked<'_, Answers> {
        Box::pin(self.0[member].submit(group, wait, limit))
    }

    fn transaction(
        &self,
        member: usize,
        name: (PublicKey, u64),
        limit: Duration,
    ) -> Asked<'_, Transaction> {
        let api = &self.0[member];
        let (client, sequence) = name;
        Box::pin(async move { api.transaction((&client, sequence), true, limit).await })
    }

    fn value<'a>(
        &'a self,
        member: usize,
        key: &'a [u8],
        is_certified: bool,
        limit: Duration,
    ) -> Asked<'a, Value> {
        Box::pin(self.0[member].value(key, is_certified, limit))
    }

    fn records<'a>(&'a self, member: usize, path: &'a str, limit: Duration) -> Asked<'a, Records> {
        Box::pin(self.0[member].get_proved(path, true, limit))
    }

    fn suspects(&self, member: usize) -> Asked<'_, Vec<MemberId>> {
        Box::pin(async move {
            let gone = [Liveness::Suspect, Liveness::Dead, Liveness::Left].map(Liveness::name);
            let overlay = self.0[member].overlay(STATUS_LIMIT).await?;
            let members = overlay
                .members
                .iter()
                .filter(|member| gone.contains(&&*member.state));
            Ok(members.map(|member| member.id).collect())
        })
    }

    fn status(&self, member: usize) -> Asked<'_, Status> {
        Box::pin(self.0[member].status(STATUS_LIMIT))
    }

    fn views(&self, member: usize, from: ViewId) -> Asked<'_, Views> {
        Box::pin(self.0[member].views(from, VIEWS_LIMIT))
    }
}
