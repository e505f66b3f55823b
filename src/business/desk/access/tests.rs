//! Tests records and sessions on a desk's directory, without a ledger.

use std::fs;
use std::time::Duration;

use consortium_crypto::SecretKey;
use serde_json::json;
use tempfile::TempDir;

use super::caller::Identity;
use super::files::{Files, LINK_LIFETIME, Membership};
use super::provider::{Logout, ProviderSession};
use super::sessions::{SESSIONS_MAX, Session, Sessions};
use crate::config::{CONFIG_FILE, Config, STARTER};
use crate::migrate::create_memberships;
use crate::problem::Code;
use crate::store::{Shelf, Store, now_s};

const SETTINGS: &str = "
    provider = { issuer = 'https://id.example', client_id = 'desk' }
    provider_groups = { buyers = ['approvers'], staff = ['readers'] }
    groups = { approvers = { approve = ['*'] }, readers = { read = ['*'] } }";

struct Fixture {
    config: Config,
    files: Files,
    store: Store,
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let files = Files::open(dir.path()).unwrap();
        files.create_pseudonym_key().unwrap();
        files.save_address("http://localhost").unwrap();
        let store = Store::open(&dir.path().join("store"), &SecretKey::from_seed([1; 32]));
        Self {
            config: settings(SETTINGS),
            files,
            store: store.unwrap(),
            dir,
        }
    }

    fn sessions(&self) -> Sessions<'_> {
        Sessions {
            config: &self.config,
            files: &self.files,
            store: &self.store,
        }
    }

    fn identify(&self, name: &str, group: &str) -> Identity {
        let membership = Membership {
            groups: vec![group.into()],
            registration: self.config.registration(),
        };
        self.files
            .identify(subject(name), name, None, &membership)
            .unwrap()
    }

    async fn sign_in(&self, name: &str, session_id: &str) -> Session {
        let identity = self.identify(name, "buyers");
        let at_provider = ProviderSession {
            id: Some(session_id.into()),
            issued_s: 100,
            sign_out_url: None,
        };
        self.sessions()
            .begin(&identity, "", at_provider)
            .await
            .unwrap()
    }

    /// Returns the groups of a session, which are empty if it has ended.
    fn groups(&self, session: &Session) -> String {
        let caller = self.sessions().caller(session).unwrap();
        caller
            .into_iter()
            .flat_map(|caller| caller.groups)
            .collect()
    }
}

fn settings(text: &str) -> Config {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(CONFIG_FILE), text).unwrap();
    Config::read(dir.path()).unwrap()
}

fn subject(name: &str) -> String {
    format!("provider https://id.example {name}")
}

#[test]
fn example_groups_are_never_mapped_to_a_providers_groups() {
    let own = "\n[groups.buyers]\napprove = ['orders']\n";
    let readers = "[groups.readers]\nread = ['*']\n";
    let former = STARTER.replace("[provider_groups]", "");
    let (comments, _) = former.split_once("[groups.").unwrap();
    let cases = [
        (format!("{STARTER}{own}"), ""),
        (format!("{former}{own}"), "buyers"),
        (former.replace("approve = [\"*\"]", ""), "approvers"),
        (format!("{comments}{readers}"), ""),
        (format!("{readers}[groups.clerks]\nwrite = ['*']"), ""),
        (format!("{readers}{own}"), "buyers,readers"),
        (SETTINGS.into(), "buyers,staff"),
    ];
    for (text, expected) in cases {
        let mapped = Vec::from_iter(settings(&text).provider_groups().keys().cloned());
        assert_eq!(mapped.join(","), expected, "{text}");
    }
}

#[tokio::test]
async fn a_session_follows_the_settings_and_the_latest_sign_in() {
    let mut desk = Fixture::new();
    let session = desk.sign_in("buyer", "a").await;

    let changes = [
        ("['approvers']", "['readers']", "readers"),
        ("buyers =", "sellers =", ""),
        ("'desk'", "'registered-again'", ""),
        ("id.example", "other.example", ""),
        ("provider =", "# provider =", ""),
        ("id.example", "id.example/", "approvers"),
    ];
    for (old, new, expected) in changes {
        desk.config = settings(&SETTINGS.replace(old, new));
        assert_eq!(desk.groups(&session), expected, "{new}");
    }

    for (group, expected) in [("staff", "readers"), ("approvers", "")] {
        desk.identify("buyer", group);
        assert_eq!(desk.groups(&session), expected, "{group}");
    }

    let start = desk.files.subject_start("https://id.example/").unwrap();
    assert_eq!(start, subject(""));
}

#[tokio::test]
async fn a_logout_ends_only_the_earlier_sessions_that_it_names() {
    let desk = Fixture::new();
    let cases = [
        (Some("buyer"), None, 100, [true, true, false]),
        (Some("buyer"), Some("a"), 100, [true, false, false]),
        (None, Some("c"), 100, [false, false, true]),
        (Some("buyer"), None, 99, [false, false, false]),
    ];
    for (name, session_id, issued_s, expected) in cases {
        let sessions = [
            desk.sign_in("buyer", "a").await,
            desk.sign_in("buyer", "b").await,
            desk.sign_in("seller", "c").await,
        ];
        let logout = Logout {
            subject: name.map(subject),
            session_id: session_id.map(String::from),
            issued_s,
        };
        desk.sessions().end_for(&logout).await.unwrap();

        let ended = sessions.map(|session| desk.groups(&session).is_empty());
        assert_eq!(ended, expected, "{name:?} {session_id:?} {issued_s}");
    }
}

#[tokio::test]
async fn a_new_session_replaces_an_old_one_at_the_limit() {
    let desk = Fixture::new();
    for _ in 0..=SESSIONS_MAX {
        let session = desk.sign_in("buyer", "a").await;
        assert_eq!(desk.groups(&session), "approvers");
    }

    let listed = desk.sessions().list(&desk.identify("buyer", "buyers"));
    assert_eq!(listed.unwrap().len(), SESSIONS_MAX);
}

#[tokio::test]
async fn a_session_with_copied_groups_continues_but_cannot_end_others() {
    let desk = Fixture::new();
    let Identity { subject, person } = desk.identify("buyer", "buyers");
    fs::remove_dir_all(desk.dir.path().join("memberships")).unwrap();
    Files::open(desk.dir.path()).unwrap();

    let old = Session("old".into());
    let copy = |groups: &[&str]| {
        json!({
            "subject": subject,
            "name": "buyer",
            "person": person,
            "groups": groups,
        })
    };
    let items = [
        (
            Shelf::Session,
            json!({"identity": copy(&["staff"]), "sign_outs": 0}),
        ),
        (Shelf::Activity, json!(now_s())),
        (
            Shelf::Approvals,
            json!({"by": [copy(&["buyers", "staff"])]}),
        ),
    ];
    for (shelf, item) in items {
        desk.store
            .put(shelf, &old.id(), &item, LINK_LIFETIME)
            .await
            .unwrap();
    }
    create_memberships(&desk.config, &desk.files, &desk.store).unwrap();
    assert_eq!(desk.groups(&old), "readers");

    // A later start does not go back to the copies.
    let new = desk.sign_in("buyer", "a").await;
    create_memberships(&desk.config, &desk.files, &desk.store).unwrap();
    assert_eq!(desk.groups(&old), "approvers");

    let refused = desk.sessions().end_other(&old, &new.id()).await;
    assert_eq!(refused.unwrap_err().code, Code::Forbidden);
}

#[test]
fn names_that_look_the_same_are_one_person() {
    let person = super::files::link_subject;
    for name in [
        "ann  miller",
        "\u{feff}Ann Miller",
        "Ann\u{a0}Mil\u{ad}ler\u{200b}",
    ] {
        assert_eq!(person(name), person("Ann Miller"), "{name:?}");
    }
    assert_ne!(person("AnnMiller"), person("Ann Miller"));
}

#[test]
fn a_link_needs_a_name_and_a_short_lifetime() {
    let desk = Fixture::new();
    for (name, days, is_valid) in [("Clerk", 7, true), ("Clerk", 8, false), (" ", 1, false)] {
        let lifetime = Duration::from_secs(days * 86_400);
        let link = desk.files.add_link(name, None, &[], lifetime);
        assert_eq!(link.is_ok(), is_valid, "'{name}' for {days} days");
    }
}

#[test]
fn an_erased_person_loses_their_groups() {
    let desk = Fixture::new();
    let erased = desk.identify("buyer", "buyers");
    let other = desk.identify("seller", "staff");
    fs::remove_file(
        desk.dir
            .path()
            .join(format!("people/{}.json", erased.person)),
    )
    .unwrap();

    desk.files.remove_erased_people().unwrap();
    assert!(desk.files.membership(&erased.subject).unwrap().is_none());
    assert!(desk.files.membership(&other.subject).unwrap().is_some());
}
