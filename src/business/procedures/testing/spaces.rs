//! Samples of confidential spaces, and a company with a client that reads and owns real ones.

use bytes::Bytes;
use consortium_api::{SignerEntry, Signers};
use consortium_client::confidential::{Keyring, Names};
use consortium_committee::Height;
use consortium_crypto::{PublicKey, SecretKey};
use consortium_datadir::keys;
use consortium_membership::register::{Act, NameRequest};
use consortium_records::{NewSpace, Rules, Who};

use super::{APPLICATION, HEIGHT, TestLedger, key};
use crate::clients::Member;
use crate::home::{self, Home};
use crate::ledger::Ledger;
use crate::repair::judge;
use crate::rulebook::{self, Approval, Depth, Outcome, Plan, Records};
use crate::survey::{Owned, Reader};

/// Names, each with the number of its [`key`].
pub(crate) type Named<'a> = &'a [(&'a str, u8)];

pub(crate) fn who(name: &str) -> Who {
    name.parse().expect("a name")
}

pub(crate) fn names(named: Named<'_>) -> Signers {
    let entry = |(name, number): &(&str, u8)| {
        let mut parts = name.split('/').map(str::to_owned);
        SignerEntry {
            name: (*name).to_owned(),
            member: parts.next().expect("a member"),
            client: parts.next(),
            key: key(*number).public(),
            since: Height(0),
            partner: None,
            newcomer: false,
        }
    };
    Signers {
        height: HEIGHT,
        signers: named.iter().map(entry).collect(),
    }
}

/// Returns the space `OWNER/`, to which only its owner writes.
pub(crate) fn owned(owner: &str, readers: Named<'_>) -> Owned {
    let reader = |(name, number): &(&str, u8)| {
        let reader = Reader {
            who: who(name),
            first_epoch: 1,
        };
        (key(*number).public(), reader)
    };
    Owned {
        owner: who(owner),
        prefix: format!("{owner}/").into(),
        id: [0; 32],
        revision: 0,
        writers: [who(owner)].into(),
        readers: readers.iter().map(reader).collect(),
    }
}

/// The only member of a ledger, with its keystore.
pub(crate) struct Company {
    pub(crate) members: TestLedger,
    pub(crate) ledger: Ledger,
    pub(crate) home: Home,
    pub(crate) identity: SecretKey,
    name: String,
}

impl Company {
    pub(crate) async fn start() -> Self {
        Self::of(TestLedger::start(APPLICATION, 1).await).await
    }

    pub(crate) async fn of(members: TestLedger) -> Self {
        let ledger = members.connect();
        let identity = keys::identity(&members.dir(0)).unwrap();
        Self {
            name: Member::of(&ledger, &identity).await.unwrap().name,
            home: Home::at(&members.path("home")),
            members,
            ledger,
            identity,
        }
    }

    pub(crate) async fn member(&self) -> Member {
        Member::of(&self.ledger, &self.identity).await.unwrap()
    }

    pub(crate) fn client(&self, name: &str) -> Who {
        Who::Client(self.name.clone(), name.into())
    }

    pub(crate) async fn keyring(&self, secret: &SecretKey) -> Keyring {
        home::keyring(&self.home, &self.ledger, secret)
            .await
            .unwrap()
    }

    /// Gives `name` to `secret`, in place of any earlier key, and announces its reading key.
    pub(crate) async fn name(&self, name: &str, secret: &SecretKey) {
        let member = self.member().await;
        let chain = self.ledger.chain().await.unwrap();
        if member.key_of(name).is_some() {
            let revoke = Act::StrikeClient(name.into());
            member.submit(&self.ledger, &revoke, name).await.unwrap();
        }

        let add = Act::ListClient(
            name.into(),
            NameRequest::make(&chain, &self.name, name, secret),
        );
        member.submit(&self.ledger, &add, name).await.unwrap();
        self.keyring(secret).await.announce().await.unwrap();
    }

    /// Adopts a rulebook that declares the spaces as they are.
    pub(crate) async fn adopt_export(&self) {
        let records = Records::open(&self.ledger).await.unwrap();
        let text = rulebook::export(&records, &[]).await.unwrap().text;
        let plan = Plan::of_text(&records, &text, None, Depth::Quick);
        let plan = plan.await.unwrap();
        assert!(!plan.changes_spaces(), "{:?}", plan.sections);

        let approval = Approval::new(&records, &self.home, self.identity.clone(), &plan, None);
        let outcome = crate::run(approval.unwrap(), &mut drop::<!>).await;
        assert_eq!(outcome.unwrap(), Outcome::InEffect { number: 1 });
    }

    /// Creates a space with one value, whose key is the prefix and `1`, and returns the prefix.
    pub(crate) async fn space(
        &self,
        name: &str,
        owner: &SecretKey,
        readers: &[PublicKey],
    ) -> Bytes {
        let prefix = Bytes::from(format!("_private/{}/{name}/", self.name));
        let rules = Rules {
            writers: [Who::Member(self.name.clone())].into(),
            ..Rules::default()
        };
        let readers = Vec::from_iter(readers.iter().copied().map(Who::Key));

        let keyring = self.keyring(owner).await;
        let space = NewSpace::new(prefix.clone(), rules);
        let created = keyring.create_space(space, &readers, Names::Visible).await;
        judge(&keyring, &created.unwrap()).await.unwrap();
        write(&keyring, &prefix).await;
        prefix
    }
}

async fn write(keyring: &Keyring, prefix: &[u8]) {
    let written = keyring.put(&[prefix, b"1"].concat(), b"secret").await;
    judge(keyring, &written.unwrap()).await.unwrap();
}

/// Asserts that `keyring` can read the value in a space of [`Company::space`], and write it again.
pub(crate) async fn assert_works(keyring: &Keyring, prefix: &[u8]) {
    let version = keyring
        .get(&[prefix, b"1"].concat())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(version.value.as_deref(), Some(&b"secret"[..]));
    write(keyring, prefix).await;
}
