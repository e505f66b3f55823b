//! A member's client, and a space of each kind that it owns.

use consortium_api::Wait;
use consortium_client::confidential::{Keyring, Names};
use consortium_client::entries::Entries;
use consortium_client::{Client, Keystore};
use consortium_datadir::keys;
use consortium_records::{Mode, NewSpace, Operation, Rules, Who};

use super::TestLedger;
use crate::ledger::Clients;

pub(crate) const PLAIN: &str = "plain/";
pub(crate) const FORGETTABLE: &str = "people/";
const CONFIDENTIAL: &str = "_private/member-0/deals/";
const BOTH: &str = "_private/member-0/claims/";

/// The prefixes of the spaces. The last one also hides its names.
pub(crate) const SPACES: [&str; 4] = [PLAIN, FORGETTABLE, CONFIDENTIAL, BOTH];

pub(crate) async fn client_of(members: &TestLedger, number: usize) -> Client {
    let secret = keys::identity(&members.dir(number)).unwrap();
    members.connect().records_client(secret).await.unwrap()
}

/// Submits `operation` as the member `number`, and asserts that it succeeds.
pub(crate) async fn execute(members: &TestLedger, number: usize, operation: Operation) {
    let secret = keys::identity(&members.dir(number)).unwrap();
    let ledger = members.connect();
    let submitted = ledger.records_submit(secret, operation.to_bytes().unwrap().into());
    let result = submitted.await.unwrap().result.unwrap();
    assert_eq!(result.code, 0, "{operation:?}: {result:?}");
}

/// The client of the first member, with its own keystore.
pub(crate) struct Owner {
    pub(crate) client: Client,
    pub(crate) keystore: Keystore,
    pub(crate) entries: Entries,
}

impl Owner {
    /// Creates all [`SPACES`], whose entries change as `mode` allows.
    pub(crate) async fn with_spaces(members: &TestLedger, mode: Mode) -> Self {
        let client = client_of(members, 0).await;
        let keystore = Keystore::at(members.path("home"));
        let keyring = Keyring::new(&client, Some(keystore.clone()));

        let owner = Who::Member("member-0".into());
        for (prefix, is_forgettable, names) in [
            (PLAIN, false, None),
            (FORGETTABLE, true, None),
            (CONFIDENTIAL, false, Some(Names::Visible)),
            (BOTH, true, Some(Names::Hidden)),
        ] {
            let rules = Rules {
                writers: [owner.clone()].into(),
                mode,
                is_forgettable,
                ..Rules::default()
            };

            let submitted = if let Some(names) = names {
                let space = NewSpace::new(prefix, rules);
                keyring.create_space(space, &[], names).await.unwrap()
            } else {
                let create = Operation::CreateSpace(prefix.into(), rules).to_bytes();
                let submitted = client.submit(create.unwrap().into(), Wait::Durable);
                submitted.await.unwrap()
            };
            assert_eq!(submitted.result.unwrap().code, 0, "{prefix}");
        }

        client.expire_spaces();
        Self {
            entries: client.entries().with_keystore(keystore.clone()),
            client,
            keystore,
        }
    }
}
