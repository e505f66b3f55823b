//! Finds out whether the client's key was revoked, so that a rejection can be explained.

use consortium_api::Ballots;

use crate::{Api, Client};

impl Client {
    /// Returns whether most of the members that respond report that this client's key has lost its
    /// name. There is no proof of that, so use it only for advice.
    pub async fn seems_revoked(&self) -> bool {
        let Ok(members) = self.members() else {
            return false;
        };

        let logs = members.ask_most(|api, limit| async move { api.ballots(true, limit).await });
        let logs: Vec<Ballots> = logs.await.into_iter().flatten().collect();

        let key = self.public();
        if 2 * logs.iter().filter(|log| log.shows_revoked(&key)).count() <= logs.len() {
            return false;
        }

        // A new identity key is a client while it takes over, and then loses only that name.
        let ask =
            |api: Api, limit| async move { api.signers_named(&[key.to_string()], limit).await };
        let lists = Vec::from_iter(members.ask_most(ask).await.into_iter().flatten());
        let naming = lists.iter().filter(|list| list.entry_of(&key).is_some());
        2 * naming.count() <= lists.len()
    }
}
