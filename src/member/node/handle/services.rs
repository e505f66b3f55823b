//! The traits through which a member provides the services that depend on an application's state.
//!
//! A member orders, stores and proves operations without knowing what they mean. Some applications
//! need more: a write that would publish a secret must be refused, a list must be read from the
//! state, and the operator must hear of a decision that waits. A crate that knows the application
//! implements [`Services`], and registers them with `inventory`. They therefore also serve an
//! application that wraps that one.
//!
//! The services are started for every application, and recognise their own from its [`Reader`], so
//! that a wrapper cannot lose a guard by forgetting to forward `Application::offers`.
//!
//! Invariant: a member does not start if its application offers a service that the program lacks.
//! Enforced by `Providers::of`.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use consortium_api::{Holding, OwnerRequest, Problem, RecordsQuery, Refusal};
use consortium_application::{Application, QueryError, Reader, Service, Unprovided, forgettable};
use consortium_blocks::{Genesis, Header};
use consortium_committee::{Height, MemberId};
use consortium_crypto::Digest;
use consortium_datadir::Config;
use consortium_datadir::forgettable::Salted;
use consortium_membership::register::Register;
use serde_json::{Map, Value};

use super::Parts;
pub use super::held_states::State;

/// All that a member asks of the code that knows its application. The methods may read the disk,
/// unless their documentation says otherwise.
pub trait Services: Admission + Queries + ClosedKeys + Duties + Send + Sync {}

/// Returns the error for an operation that must not be ordered.
pub type Guard = Box<dyn Fn(&[u8]) -> Option<Problem> + Send + Sync>;

/// Keeps what could publish a secret out of the blocks. It applies only to the member's own
/// callers, because another member's batch must be judged in the same way by everybody.
pub trait Admission {
    /// Returns the check against the newest state, or `None` if there is nothing to protect. It is
    /// called for every submission, so it should not read the disk.
    fn guard(&self, member: Member<'_>) -> Option<Guard>;

    /// Checks that the member may sign `operation` for a caller that has no key of its own.
    ///
    /// # Errors
    ///
    /// [`Refusal::Invalid`] with the reason, if it must not.
    fn check_signing(&self, member: Member<'_>, operation: &[u8]) -> Result<(), Refusal>;
}

/// Answers the queries of [`Service::Queries`] from certified states.
pub trait Queries {
    /// Returns the page that a route such as `/v1/list` is asked for.
    ///
    /// # Errors
    ///
    /// Fails if the query is invalid, or as [`Member::certified_state`] does.
    fn page(&self, member: Member<'_>, asked: &RecordsQuery) -> Result<Page, Refusal>;

    /// Returns the proof of the first page of an encoded `query` in `state`.
    ///
    /// # Errors
    ///
    /// Fails if the query is invalid, or if this member cannot answer it.
    fn prove(&self, member: Member<'_>, state: &State, query: &[u8]) -> Result<Bytes, Refusal>;
}

/// One page of the answer to a query.
pub struct Page {
    /// The state that was read.
    pub state: State,
    /// The items, and the start of the next page.
    pub items: Map<String, Value>,
    /// The proof of the page under the state's root, if it was requested.
    pub proof: Option<Vec<u8>>,
    /// Whether another page follows. The member then keeps the state for a while.
    pub has_next: bool,
}

/// Serves the keys that have left the state for an archive. Each method returns `None` for any
/// other key.
pub trait ClosedKeys {
    /// Returns the error that tells a caller where `key` is.
    fn problem(&self, member: Member<'_>, key: &[u8]) -> Option<Problem>;

    /// Returns the last value of `key`, which is `None` if the key did not exist.
    fn value(&self, member: Member<'_>, key: &[u8]) -> Option<Result<Option<Vec<u8>>, Refusal>>;

    /// Returns the erasable value of `key` that has the salted digest `digest`.
    fn forgettable(
        &self,
        member: Member<'_>,
        key: &Bytes,
        digest: &Digest,
    ) -> Option<Result<Holding<Salted>, Refusal>>;
}

/// Finds what the application's state expects of the member's operator.
pub trait Duties {
    /// Returns the kinds of warning, under the names that they have in JSON and in the metrics.
    fn kinds(&self) -> &'static [&'static str];

    /// Returns the current warnings, each with its kind. The first sentence says what is wrong, and
    /// the others what to do. A caller that may monitor need not be allowed to read, so a warning
    /// must not quote keys, prefixes or values. This is called for every status request.
    fn warnings(&self, member: Member<'_>) -> Vec<(&'static str, String)>;

    /// Returns up to `limit` changes that wait for some of the owners of what they change.
    fn owner_requests(&self, member: Member<'_>, limit: usize) -> Vec<OwnerRequest>;
}

/// Creates the services of the member that has the directory `dir`.
pub type Start = fn(dir: &Path, config: &Config, genesis: &Genesis) -> Box<dyn Services>;

/// Registers the program's [`Services`], with `inventory::submit!(Registration(start))`.
pub struct Registration(pub Start);

inventory::collect!(Registration);

/// The implementations that the program has for a member's application.
#[derive(Clone, Copy)]
pub(crate) struct Providers {
    pub(crate) start: Option<Start>,
    /// `None` if the application has no forgettable values.
    pub(crate) forgettable: Option<&'static dyn forgettable::Forgettable>,
}

impl Providers {
    /// Fails if `application` offers a service that the program lacks.
    pub(crate) fn of(application: &dyn Application) -> Result<Self, Unprovided> {
        let registered = || inventory::iter::<Registration>().map(|Registration(start)| *start);
        // Erasable values need `Admission` too, or the member would sign them into a block.
        for service in [
            Service::Queries,
            Service::ForgettableValues,
            Service::ConfidentialSpaces,
        ] {
            service.provider(application, registered())?;
        }

        Ok(Self {
            start: registered().next(),
            forgettable: forgettable::of(application)?,
        })
    }
}

/// The running member, as its services see it.
#[derive(Clone, Copy)]
pub struct Member<'a>(&'a Parts);

impl Parts {
    /// Returns the program's services, with their view of this member.
    pub(crate) fn services(&self) -> Option<(&dyn Services, Member<'_>)> {
        Some((self.services.as_deref()?, Member(self)))
    }
}

impl<'a> Member<'a> {
    /// Returns the member's id.
    pub fn id(self) -> MemberId {
        self.0.who.me
    }

    /// Returns the member's directory.
    pub fn dir(self) -> &'a Path {
        &self.0.dir
    }

    /// Returns the contents of the genesis file.
    pub fn genesis(self) -> &'a Genesis {
        &self.0.who.genesis
    }

    /// Returns an instance of the application, whose own state is empty.
    pub fn application(self) -> &'a dyn Application {
        &*self.0.application
    }

    /// Returns the application's state after the last executed block.
    pub fn state(self) -> Arc<dyn Reader> {
        self.0.latest.get()
    }

    /// Returns the header of the newest applied block.
    pub fn tip(self) -> Header {
        self.0.shared_status.tip().header
    }

    /// Returns the membership list, and the height at which it is valid.
    pub fn register(self) -> (Height, Arc<Register>) {
        self.0.shared_status.register()
    }

    /// Returns the certified state at `height`, or the newest one if `height` is `None`.
    ///
    /// # Errors
    ///
    /// - [`Refusal::Pruned`] if that state is no longer held.
    /// - [`Refusal::NotFound`] if no state is certified yet.
    pub fn certified_state(self, height: Option<Height>) -> Result<State, Refusal> {
        let parts = self.0;
        if let Some(state) = height.and_then(|height| parts.held_states.get(height)) {
            return Ok(state);
        }

        let (certified, root) = parts.provable()?;
        let newest = certified.header.height;
        if let Some(height) = height.filter(|height| *height != newest) {
            return Err(Refusal::Pruned {
                what: format!("the state of height {height}"),
                lowest: format!(
                    "the state of height {newest} (query it with at={height} for the earlier \
                     values)"
                ),
            });
        }

        let reader = parts.latest.get().sealed(&root);
        let reader = reader.ok_or(QueryError::Root { root })?;
        Ok(State { certified, reader })
    }

    /// Records a problem that a request has met, or with `None` that the problem is over.
    pub fn set_warning(self, kind: &'static str, warning: Option<String>) {
        self.0.shared_status.findings.set(kind, warning);
    }
}

#[cfg(test)]
mod tests {
    use consortium_application::{
        Block, Change, CheckError, Chunks, Executed, RestoreError, Snapshot, TableEntries,
        VerifyError,
    };

    use super::*;

    /// An application that offers one service, and is never run.
    struct Offering(Service);

    #[rustfmt::skip]
    impl Application for Offering {
        fn offers(&self, service: Service) -> bool { service == self.0 }

        fn check(&self, _: &[u8]) -> Result<(), CheckError> { unreachable!() }
        fn execute(&mut self, _: &Block<'_>) -> Executed { unreachable!() }
        fn height(&self) -> u64 { unreachable!() }
        fn state_digest(&self) -> Digest { unreachable!() }
        fn reader(&self) -> Arc<dyn Reader> { unreachable!() }
        fn verify(&self, _: &Digest, _: &[u8], _: &[u8]) -> Result<Option<Bytes>, VerifyError> {
            unreachable!()
        }
        fn retain(&mut self, _: u64, _: &Digest) -> bool { unreachable!() }
        fn release(&mut self, _: u64) { unreachable!() }
        fn snapshot(&self, _: usize) -> Snapshot { unreachable!() }
        fn restore(&mut self, _: Chunks<'_>) -> Result<(), RestoreError> { unreachable!() }
        fn drain_changes(&mut self) -> Vec<Change> { unreachable!() }
        fn entries(&self) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + Send> { unreachable!() }
        fn load(&mut self, _: TableEntries<'_>, _: u64) -> Result<(), RestoreError> {
            unreachable!()
        }
    }

    #[test]
    fn a_service_that_the_program_lacks_is_refused() {
        assert!(Providers::of(&Offering(Service::PrefixTokens)).is_ok());

        for service in [
            Service::Queries,
            Service::ForgettableValues,
            Service::ConfidentialSpaces,
        ] {
            let error = Providers::of(&Offering(service)).err();
            assert_eq!(error.map(|error| error.service), Some(service));
        }
    }
}
