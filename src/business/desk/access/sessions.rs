//! The sessions of people who have signed in, with the limits of OWASP's ASVS level 2.
//!
//! The store has only the digest of a session's secret. The time of its last use is a separate
//! item, so that a request which is still running cannot bring back a session that has ended.

use std::time::Duration;

use consortium_blocks::time;
use consortium_crypto::{Digest, sha256};
use serde::{Deserialize, Serialize};

use super::caller::{Caller, Credential, Identity};
use super::files::Files;
use super::provider::{Logout, ProviderSession};
use crate::api;
use crate::config::Config;
use crate::problem::{Code, Problem};
use crate::store::{Shelf, Store, now_s, random};

/// After this time, the provider is asked again, which may have removed the person from a group.
const LIFETIME: Duration = Duration::from_secs(12 * 3600);
const IDLE_TIME_MAX: Duration = Duration::from_secs(30 * 60);
/// A use is saved only this often, so that reading does not wait for the disk.
const ACTIVITY_STEP_S: u64 = 60;
/// The most sessions of one person. A further one replaces the one that was unused the longest.
pub(super) const SESSIONS_MAX: usize = 10;
/// Only a session this new can end others, so that a stolen cookie cannot lock its owner out.
const RECENT_S: u64 = 5 * 60;
const BROWSER_CHARS_MAX: usize = 200;

/// The secret in a browser's cookie.
#[derive(Clone)]
pub(crate) struct Session(pub(crate) String);

#[derive(Serialize, Deserialize)]
struct Saved {
    identity: Identity,
    sign_outs: u64,
    #[serde(default)]
    begun_s: u64,
    #[serde(default)]
    browser: String,
    /// This is empty after a sign-in with a link.
    #[serde(default)]
    at_provider: ProviderSession,
}

pub(crate) struct Sessions<'a> {
    pub(super) config: &'a Config,
    pub(super) files: &'a Files,
    pub(super) store: &'a Store,
}

impl Session {
    /// Returns the token that shows a request to come from our own page, which alone can read it.
    pub(crate) fn csrf_token(&self) -> String {
        sha256(&[b"csrf\0", self.0.as_bytes()]).to_string()
    }

    pub(crate) fn id(&self) -> Digest {
        sha256(&[b"session\0", self.0.as_bytes()])
    }
}

impl Sessions<'_> {
    pub(crate) async fn begin(
        &self,
        identity: &Identity,
        browser: &str,
        at_provider: ProviderSession,
    ) -> Result<Session, Problem> {
        let saved = Saved {
            identity: identity.clone(),
            sign_outs: self.files.sign_outs(&identity.subject)?,
            begun_s: now_s(),
            browser: browser.chars().take(BROWSER_CHARS_MAX).collect(),
            at_provider,
        };

        let session = Session(hex::encode(random::<32>()));
        let id = session.id();
        self.store
            .put(Shelf::Session, &id, &saved, LIFETIME)
            .await?;
        self.save_use(&id).await?;

        // Counting afterwards also covers the sessions that have begun at the same time.
        let mut others = self.list(identity)?;
        others.retain(|other| other.id != id);
        for surplus in others.iter().skip(SESSIONS_MAX - 1) {
            self.end(&surplus.id).await?;
        }
        Ok(session)
    }

    /// Returns who has signed in, unless the session has ended.
    pub(crate) fn caller(&self, session: &Session) -> Result<Option<Caller>, Problem> {
        let id = session.id();
        let (Some(saved), Some(_)) = (self.saved(&id)?, self.used_s(&id)?) else {
            return Ok(None);
        };

        Ok(self.owner(&saved)?.map(|owner| Caller {
            credential: Credential::Session(session.clone()),
            ..owner
        }))
    }

    /// Postpones the end that a session reaches without use.
    pub(crate) async fn note_use(&self, session: &Session) -> Result<(), Problem> {
        let id = session.id();
        if let Some(used_s) = self.used_s(&id)?
            && now_s() > used_s + ACTIVITY_STEP_S
        {
            self.save_use(&id).await?;
        }
        Ok(())
    }

    /// Returns a person's sessions, beginning with the one that was used last.
    pub(crate) fn list(&self, identity: &Identity) -> Result<Vec<api::Session>, Problem> {
        let mut listed = Vec::new();
        for (id, saved) in self.store.all::<Saved>(Shelf::Session)? {
            if saved.identity.subject == identity.subject
                && let Some(used_s) = self.used_s(&id)?
                && self.owner(&saved)?.is_some()
            {
                listed.push(api::Session {
                    id,
                    browser: saved.browser,
                    used: time::write(used_s * 1_000_000),
                    is_current: false,
                });
            }
        }

        listed.sort_by(|one, other| other.used.cmp(&one.used));
        Ok(listed)
    }

    /// Returns the address at which the browser can end its session at the provider.
    pub(crate) fn sign_out_url(&self, session: &Session) -> Result<Option<String>, Problem> {
        let saved = self.saved(&session.id())?;
        Ok(saved.and_then(|saved| saved.at_provider.sign_out_url))
    }

    pub(crate) async fn end(&self, id: &Digest) -> Result<(), Problem> {
        if self.saved(id)?.is_none() {
            return Ok(());
        }
        self.store.remove(Shelf::Session, id).await
    }

    /// Ends the session `id` if it belongs to the same person as `own`.
    pub(crate) async fn end_other(&self, own: &Session, id: &Digest) -> Result<(), Problem> {
        let own = match (self.saved(&own.id())?, self.saved(id)?) {
            (Some(own), Some(other)) if own.identity.subject == other.identity.subject => own,
            _ => return Err(no_such_session()),
        };
        if now_s() > own.begun_s + RECENT_S {
            let message = "to end another session, first sign out and sign in again";
            return Err(Code::Forbidden.because(message));
        }
        self.end(id).await
    }

    /// Ends the sessions that the provider names. Later ones stay, so a replay does no harm.
    pub(crate) async fn end_for(&self, logout: &Logout) -> Result<(), Problem> {
        for (id, saved) in self.store.all::<Saved>(Shelf::Session)? {
            let is_named = match (&logout.session_id, &saved.at_provider.id) {
                (Some(ended), Some(own)) => ended == own,
                _ => logout.subject.as_ref() == Some(&saved.identity.subject),
            };
            if is_named && saved.at_provider.issued_s <= logout.issued_s {
                self.end(&id).await?;
                tracing::info!(person = saved.identity.person, "signed out by the provider");
            }
        }
        Ok(())
    }

    /// Deletes the sessions of erased people, which have their names and their ID tokens.
    pub(crate) async fn end_those_of_erased(&self) -> Result<(), Problem> {
        for (id, saved) in self.store.all::<Saved>(Shelf::Session)? {
            if self.files.is_erased(&saved.identity)? {
                self.end(&id).await?;
            }
        }
        Ok(())
    }

    fn owner(&self, saved: &Saved) -> Result<Option<Caller>, Problem> {
        Ok(self
            .files
            .person(&saved.identity, saved.sign_outs, self.config)?)
    }

    fn saved(&self, id: &Digest) -> Result<Option<Saved>, Problem> {
        self.store.get(Shelf::Session, id)
    }

    fn used_s(&self, id: &Digest) -> Result<Option<u64>, Problem> {
        self.store.get(Shelf::Activity, id)
    }

    async fn save_use(&self, id: &Digest) -> Result<(), Problem> {
        let now = now_s();
        self.store
            .put(Shelf::Activity, id, &now, IDLE_TIME_MAX)
            .await
    }
}

pub(crate) fn no_such_session() -> Problem {
    Code::NotFound.because("you have no such session")
}
