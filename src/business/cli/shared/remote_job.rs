//! Sends a job's reports over HTTP, if the job has no access to its member's directory.
//!
//! Each listed member is asked whether the job's key is one of its own, and each is served
//! separately. A member that lies or hangs therefore cannot keep the reports from the right one.
//!
//! If discovery finds other members, all of them are asked again. An entry of the old list may have
//! passed to a newcomer while its own member was down, and would never pass back.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use consortium_api::{SignedJobReport, Signers};
use consortium_cli::shared::job::{Job, REPORT_EVERY};
use consortium_cli::shell::output::say;
use consortium_cli::shell::target::QUICK;
use consortium_cli::shell::terminal;
use consortium_client::{Api, AskError, Members};
use consortium_crypto::{Digest, SecretKey};
use futures_util::future::join_all;
use tokio::time::sleep;

/// How long to wait before asking a member again that does not know the key as its own.
const ASK_EVERY: Duration = Duration::from_secs(60);
/// The time after which the operator is told that no report has arrived.
const WARN_AFTER: Duration = Duration::from_secs(15);
const UNCLAIMED: &str = "no member in --api has confirmed that --key is one of its named clients";

type Claims = Rc<[(Api, Cell<bool>)]>;

fn no_claims(apis: &[Api]) -> Claims {
    let unclaimed = |api: &Api| (api.clone(), Cell::new(false));
    apis.iter().map(unclaimed).collect()
}

pub(crate) struct Remote {
    members: Members,
    /// The members that are being asked, each with whether it has claimed the key.
    claims: RefCell<Claims>,
    chain: Digest,
    secret: SecretKey,
    /// Why the last report has not arrived.
    failure: RefCell<Option<String>>,
}

impl Remote {
    pub(crate) fn new(apis: Vec<Api>, chain: Digest, secret: SecretKey) -> Self {
        Self {
            claims: RefCell::new(no_claims(&apis)),
            members: Members::new(apis, QUICK),
            chain,
            secret,
            failure: RefCell::new(Some(UNCLAIMED.into())),
        }
    }

    pub(crate) async fn keep_reporting(&self, job: &Job) -> ! {
        let warning = async {
            sleep(WARN_AFTER).await;
            while self.failure.borrow().is_none() {
                sleep(WARN_AFTER).await;
            }
            self.warn();
        };

        let reports = async {
            loop {
                self.report_until_the_members_change(job).await;
            }
        };

        tokio::join!(reports, warning).0
    }

    async fn report_until_the_members_change(&self, job: &Job) {
        let apis = self.members.current_apis();
        let claims = no_claims(&apis);
        self.claims.replace(Rc::clone(&claims));
        self.failure.replace(Some(UNCLAIMED.into()));

        let reports = claims.iter().map(async |(api, is_ours)| {
            loop {
                let is_foreign = self.send(job, api, is_ours).await.is_ok() && !is_ours.get();
                sleep(if is_foreign { ASK_EVERY } else { REPORT_EVERY }).await;
            }
        });

        let change = async {
            sleep(REPORT_EVERY).await;
            while Arc::ptr_eq(&apis, &self.members.current_apis()) {
                sleep(REPORT_EVERY).await;
            }
        };

        tokio::select! {
            _ = join_all(reports), if !claims.is_empty() => {}
            () = change => {}
        }
    }

    /// Sends the last report of a job that has ended.
    pub(crate) async fn report_end(&self, job: &Job) {
        let claims = Rc::clone(&self.claims.borrow());
        let members = claims.iter();
        join_all(members.map(|(api, is_ours)| self.send(job, api, is_ours))).await;
        self.warn();
    }

    fn warn(&self) {
        if let Some(why) = self.failure.borrow().as_deref().map(terminal::line) {
            say(format!(
                "note: cannot report the state of this process to its member: {why}"
            ));
        }
    }

    async fn send(&self, job: &Job, api: &Api, is_ours: &Cell<bool>) -> Result<(), AskError> {
        if !is_ours.get() {
            let (status, named) = tokio::try_join!(api.status(QUICK), last_known_signers(api))?;
            let signer = named
                .signers
                .iter()
                .find(|signer| signer.key == self.secret.public());
            if signer.is_none_or(|signer| signer.member != status.member.name) {
                return Ok(());
            }
            is_ours.set(true);
            self.failure.take();
        }

        if let Some(report) = job.established_report() {
            let signed = SignedJobReport::new(&report, &self.chain, &self.secret);
            let sent = api.report_job(&signed, QUICK).await;
            self.failure
                .replace(sent.err().map(|error| error.to_string()));
        }
        Ok(())
    }
}

/// Returns the names that the member knows. A job must be able to report while there is no quorum.
async fn last_known_signers(api: &Api) -> Result<Signers, AskError> {
    match api.signers(QUICK).await {
        Err(error) if error.is_not_current() => Ok(api.last_known_signers(QUICK).await?.stale),
        current => current,
    }
}
