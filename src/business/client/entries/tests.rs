//! Opens stored values from a made-up archive, and checks what is refused without a request.
//! `tests/system/entries.rs` runs all calls against real ledgers.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use consortium_blocks::proof::Proof;
use consortium_blocks::{GENESIS_VERSION, Genesis, testing};
use consortium_crypto::Digest;
use consortium_records::{Answer, Query, Transaction, digest_in, stand_in};

use super::*;
use crate::{HttpTransport, Options, Page};

const SALT: [u8; 32] = [7; 32];

/// An archive without spaces and entries, which has the forgettable values of a few keys.
struct Fake {
    trust: TrustRoot,
    fetches: AtomicUsize,
}

impl Source for Fake {
    fn trust(&self) -> &TrustRoot {
        &self.trust
    }

    fn page(&self, query: &Query) -> Result<Page, Error> {
        let genesis = self.trust.genesis().expect("a genesis file");
        Ok(Page {
            query: query.clone(),
            answer: Answer::default(),
            height: Height(1),
            time_us: 1,
            sequence: 5,
            proof: Proof::State(testing::state_proof(genesis)),
        })
    }

    fn map_proof(&self, _: &[u8]) -> Result<Option<Proof>, Error> {
        Ok(None)
    }

    fn forgettable(&self, key: &[u8], _: Digest) -> Result<SaltedValue, Error> {
        self.fetches.fetch_add(1, Ordering::Relaxed);
        match key {
            b"kept" => Ok(SaltedValue::Found(SALT, "Ada".into())),
            b"erased" => Ok(SaltedValue::Forgotten),
            b"closed" => Err(Error::NoBook),
            _ => Ok(SaltedValue::Missing),
        }
    }

    fn book(&self, _: &[u8]) -> Result<Option<Arc<dyn Source>>, Error> {
        Ok(None)
    }
}

fn genesis(application: &str, format: u8) -> Genesis {
    let mut genesis = testing::full_genesis();
    genesis.version = format;
    genesis.parameters.application = application.into();
    genesis
}

fn archive(application: &str, format: u8) -> (Entries, Arc<Fake>) {
    let fake = Arc::new(Fake {
        trust: TrustRoot::of(&genesis(application, format)).expect("a valid genesis file"),
        fetches: AtomicUsize::new(0),
    });
    (Entries::of_source(fake.clone()), fake)
}

fn digest() -> Bytes {
    stand_in(b"kept", &SALT, b"Ada")
}

/// Returns bytes with the form of the shortest envelope.
fn envelope() -> Bytes {
    vec![1; 149].into()
}

async fn open(entries: &Entries, key: &'static str, value: &Bytes) -> Content {
    let client = Some(testing::client().public());
    let entry = entries.open(&key.into(), value, client, Height(1)).await;
    entry.expect("no content fails a call").content
}

#[tokio::test]
async fn only_plain_values_are_values() {
    const PRIVATE_KEY: &str = "_private/alice/deals/17";
    let value = |value: Bytes| Content::Value(value);
    let no_reader = || Content::Unreadable(Unreadable::NoReader);
    let unavailable = Content::Unreadable(Unreadable::Unavailable);
    let with_epoch = Bytes::from([&digest()[..], b"@1"].concat());
    let (new, old) = (GENESIS_VERSION, 2);

    for (application, format, key, stored, expected) in [
        ("records", new, "a", "b".into(), value("b".into())),
        ("records", new, "a", envelope(), value(envelope())),
        (
            "records",
            new,
            "a",
            with_epoch.clone(),
            value(with_epoch.clone()),
        ),
        ("records", new, "kept", digest(), value("Ada".into())),
        ("records", new, "erased", digest(), Content::Forgotten),
        ("records", new, "closed", digest(), Content::Closed),
        ("records", new, "lost", digest(), unavailable),
        ("records", new, PRIVATE_KEY, envelope(), no_reader()),
        ("records", new, PRIVATE_KEY, digest(), no_reader()),
        ("records", new, PRIVATE_KEY, with_epoch, no_reader()),
        // These ledgers have no space that would make the value stand for another one.
        ("records", old, "kept", digest(), value(digest())),
        ("records", old, PRIVATE_KEY, "b".into(), value("b".into())),
        ("kv", new, "kept", digest(), value(digest())),
        ("kv", new, PRIVATE_KEY, envelope(), value(envelope())),
        // The ledger may have been upgraded, and the space may have been removed since.
        ("records", old, PRIVATE_KEY, envelope(), no_reader()),
        ("records", old, PRIVATE_KEY, digest(), no_reader()),
    ] {
        let (entries, _) = archive(application, format);
        let content = open(&entries, key, &stored).await;
        assert_eq!(content, expected, "{application} {format} {key} {stored:?}");
    }
}

#[tokio::test]
async fn a_proposal_is_not_opened_without_a_reader_or_with_a_withheld_value() {
    const PRIVATE_KEY: &str = "_private/alice/deals/17";
    let (entries, fake) = archive("records", GENESIS_VERSION);
    let entries = entries.withholding();
    let signer = testing::client().public();
    let empty = Transaction::default;
    let no_reader = || Content::Unreadable(Unreadable::NoReader);

    for (sealed, expected) in [
        (empty().put(PRIVATE_KEY, envelope()), no_reader()),
        (empty().delete(PRIVATE_KEY), no_reader()),
        (empty().put(PRIVATE_KEY, digest()), Content::Withheld),
    ] {
        let opened = entries.open_transaction(&sealed, &signer).await;
        let Err(Error::NoValue { content, .. }) = opened else {
            panic!("{sealed:?} gives {opened:?}");
        };
        assert_eq!(content, expected);
    }

    let public = empty().put("kept", digest());
    let opened = entries.open_transaction(&public, &signer).await;
    assert_eq!(opened.expect("it has nothing to decrypt"), public);
    assert_eq!(fake.fetches.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn ciphertext_without_a_space_is_unreadable_for_a_reader() {
    let (entries, _) = archive("records", GENESIS_VERSION);
    let entries = entries.read_as(testing::client());
    let key = "_private/alice/gone/17";

    let error = crate::confidential::ConfidentialError::NoSpace { key: key.into() };
    let expected = Content::Unreadable(Unreadable::Encrypted(Box::new(error)));
    for stored in [envelope(), digest()] {
        assert_eq!(open(&entries, key, &stored).await, expected);
    }
}

#[tokio::test]
async fn a_withheld_value_is_not_fetched() {
    let (entries, fake) = archive("records", GENESIS_VERSION);
    assert!(digest_in(&digest()).is_some());

    for key in ["kept", "_private/alice/claims/17"] {
        let content = open(&entries.withholding(), key, &digest()).await;
        assert_eq!(content, Content::Withheld);
    }
    assert_eq!(fake.fetches.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn a_key_that_was_never_written_is_absent_in_version_0() {
    let (entries, _) = archive("records", GENESIS_VERSION);
    let entry = entries.read("a").await.expect("an answer");
    assert_eq!((entry.content, entry.version), (Content::Absent, Some(0)));
}

#[tokio::test]
async fn a_listing_of_the_past_is_followed_from_the_beginning() {
    let (entries, _) = archive("records", GENESIS_VERSION);
    for (entries, sequence) in [(entries.clone(), 5), (entries.at(Moment::Height(1)), 0)] {
        let listing = entries.list("").await.expect("an answer");
        assert_eq!(listing.position().sequence(), sequence);
    }
}

#[test]
fn only_an_absent_key_has_no_json() {
    let json = |content| Entry::new("a".into(), content).json::<u32>();
    assert_eq!(json(Content::Value("7".into())).expect("a number"), Some(7));
    assert_eq!(json(Content::Absent).expect("no value"), None);
    assert!(matches!(
        json(Content::Value("x".into())),
        Err(Error::Json { .. })
    ));

    let unreadable = Content::Unreadable(Unreadable::NoReader);
    for content in [
        Content::Forgotten,
        Content::Closed,
        Content::Withheld,
        unreadable,
    ] {
        assert!(matches!(json(content), Err(Error::NoValue { .. })));
    }
}

fn is_unsupported(error: Option<Error>, why: &str) -> bool {
    matches!(error, Some(Error::Unsupported { reason }) if reason.contains(why))
}

#[tokio::test]
async fn calls_that_cannot_work_say_why() {
    let (entries, _) = archive("records", GENESIS_VERSION);
    assert!(is_unsupported(
        entries.write("a", "b").await.err(),
        "only be read"
    ));
    assert!(is_unsupported(entries.follow("", 0).err(), "archive"));

    let (entries, _) = archive("kv", GENESIS_VERSION);
    assert!(is_unsupported(entries.list("").await.err(), "records"));
    assert!(is_unsupported(entries.history("a").await.err(), "records"));

    // Without addresses, the guard could not find a forgettable space.
    let genesis = genesis("records", GENESIS_VERSION);
    let trust = TrustRoot::of(&genesis).expect("a valid genesis file");
    let (transport, secret) = (Arc::new(HttpTransport(Vec::new())), testing::client());
    let client = Client::new(
        transport,
        trust,
        &genesis.parameters,
        secret,
        Options::default(),
    );
    let refused = client.entries().transact(Transaction::default()).await;
    assert!(is_unsupported(refused.err(), "HTTP addresses"));

    let members = Members::new([], Options::default().limit);
    let unchecked = members.entries(&TrustRoot::unchecked(Digest::ZERO, 1));
    assert!(matches!(
        unchecked.read("a").await,
        Err(Error::NeedsGenesis)
    ));
}

#[tokio::test]
async fn every_call_can_run_on_its_own_task() {
    let (entries, _) = archive("records", GENESIS_VERSION);
    let task = tokio::spawn(async move {
        entries.read("a").await?;
        entries.list("a").await?.next().await?;
        entries.history("a").await?.next().await?;
        entries.prove("a").await?;
        entries.follow("a", 0)?.next().await
    });

    let result = task.await.expect("no panic");
    assert!(
        matches!(result, Err(Error::Unsupported { .. })),
        "{result:?}"
    );
}
