//! The sessions of people who have signed in, with the limits of OWASP's ASVS level 2.
//!
//! The store has only the digest of a session's secret. The time of its last use is a separate
//! item, so that a request which is still running cannot bring back a session that has ended.

use std::time::Duration;

use consortium_crypto::{Digest, sha256};
use serde::{Deserialize, Serialize};

use super::caller::Identity;
use super::files::Files;
use crate::problem::Problem;
use crate::store::{Shelf, Store, now_s, random};

/// After this time, the provider is asked again, which may have removed the person from a group.
const LIFETIME: Duration = Duration::from_secs(12 * 3600);
const IDLE_TIME_MAX: Duration = Duration::from_secs(30 * 60);
/// A use is saved only this often, so that reading does not wait for the disk.
const ACTIVITY_STEP_S: u64 = 60;

/// The secret in a browser's cookie.
#[derive(Clone)]
pub(crate) struct Session(pub(crate) String);

#[derive(Serialize, Deserialize)]
struct Saved {
    identity: Identity,
    sign_outs: u64,
}

impl Session {
    pub(crate) async fn begin(
        store: &Store,
        files: &Files,
        identity: &Identity,
    ) -> Result<Self, Problem> {
        let saved = Saved {
            sign_outs: files
                .sign_outs(&identity.subject)
                .map_err(Problem::internal)?,
            identity: identity.clone(),
        };

        let session = Self(hex::encode(random::<32>()));
        let id = session.id();
        store.put(Shelf::Session, &id, &saved, LIFETIME).await?;
        session.note_use(store).await?;
        Ok(session)
    }

    /// Returns who has signed in, unless the session has ended. A request that the page repeats by
    /// itself does not count as activity.
    pub(crate) async fn identity(
        &self,
        store: &Store,
        files: &Files,
        is_activity: bool,
    ) -> Result<Option<Identity>, Problem> {
        let Some(used_s) = store.get::<u64>(Shelf::Activity, &self.id())? else {
            return Ok(None);
        };

        let Some(saved) = store.get::<Saved>(Shelf::Session, &self.id())? else {
            return Ok(None);
        };
        // This comes first, because an erased person who returns is signed out before their file
        // is written.
        if files
            .is_erased(&saved.identity)
            .map_err(Problem::internal)?
        {
            return Ok(None);
        }
        let sign_outs = files.sign_outs(&saved.identity.subject);
        if sign_outs.map_err(Problem::internal)? != saved.sign_outs {
            return Ok(None);
        }

        if is_activity && now_s() > used_s + ACTIVITY_STEP_S {
            self.note_use(store).await?;
        }
        Ok(Some(saved.identity))
    }

    pub(crate) async fn end(&self, store: &Store) -> Result<(), Problem> {
        if store.get::<Saved>(Shelf::Session, &self.id())?.is_none() {
            return Ok(());
        }
        store.remove(Shelf::Session, &self.id()).await
    }

    /// Returns the token that shows a request to come from our own page, which alone can read it.
    pub(crate) fn csrf_token(&self) -> String {
        sha256(&[b"csrf\0", self.0.as_bytes()]).to_string()
    }

    async fn note_use(&self, store: &Store) -> Result<(), Problem> {
        let id = self.id();
        let now = now_s();
        store.put(Shelf::Activity, &id, &now, IDLE_TIME_MAX).await
    }

    fn id(&self) -> Digest {
        sha256(&[b"session\0", self.0.as_bytes()])
    }
}
