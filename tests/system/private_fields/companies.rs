//! Three companies that share invoices, for the tests of the Rust client.

use consortium::client::confidential::Keyring;
use consortium::client::entries::{Entries, Entry, Error, Hidden};
use consortium::client::{Client, Keystore};
use consortium::crypto::SecretKey;
use consortium_testing::LIMIT;
use serde_json::{Value, json};

use crate::forgetting::holding;
use crate::support::{Dev, Place, apis, connect};

const NAMES: [&str; 3] = ["alice", "bob", "carol"];

pub(super) const RULEBOOK: &str = r#"
edition = 2

[spaces.notes]
owner = "alice"
fields.terms = { type = "text", optional = true }

[spaces.invoices]
owner = "alice"
writers = ["alice", "bob", "carol"]

[spaces.invoices.fields]
seller = { type = "member", fixed = true }
buyer = "member"
status = { one_of = ["due", "paid"] }
order = { type = "text", optional = true }
total = { type = "decimal", readers = ["seller", "buyer"] }
terms = { type = "text", optional = true, readers = ["seller", "buyer"] }
contact = { type = "text", optional = true, readers = ["seller", "buyer"], erasable = true }
scan = { type = "document", optional = true, readers = ["seller"] }
margin = { type = "text", optional = true, readers = ["seller", "carol"] }

[spaces.invoices.rules]
"the total never rises" = "old == null || new.total <= old.total"
"only small invoices are paid" = 'new.status != "paid" || new.total < 5000'
"the total is that of the order" = '''
  !has(new.order) || new.total == get("invoices/" + new.order).total
'''
"#;

pub(super) struct Companies {
    pub(super) place: Place,
    _dev: Dev,
}

/// One key's view of the ledger.
pub(super) struct Company {
    pub(super) client: Client,
    pub(super) entries: Entries,
    /// Signs public records and parts as they are given, as a hostile program would.
    pub(super) keyring: Keyring,
}

impl Companies {
    pub(super) fn start() -> Self {
        Self::with_rulebook(RULEBOOK)
    }

    pub(super) fn with_rulebook(text: &str) -> Self {
        let place = Place::new();
        let _dev = Dev::start(&place, &["--names", &NAMES.join(",")]);
        let companies = Self { place, _dev };
        companies.adopt(|_| text.to_owned());
        companies
    }

    /// Puts the rulebook into effect after changing its text.
    pub(super) fn adopt(&self, edit: impl Fn(&str) -> String) {
        self.place.write("rulebook.toml", edit(RULEBOOK));
        for name in NAMES {
            self.run(&format!("rulebook propose rulebook.toml --as {name}"));
        }
    }

    pub(super) fn run(&self, line: &str) -> String {
        let line = format!("{line} --dir ledger");
        self.place.done(&line)
    }

    pub(super) fn identity(&self, name: &str) -> Company {
        self.connect(name, self.place.identity(name))
    }

    /// Connects with the key of a client that `client add` has made.
    pub(super) fn client(&self, name: &str) -> Company {
        let key = Keystore::at(self.place.path("home")).key(name);
        self.connect(name, key.expect("a client's key"))
    }

    /// Returns the number of requests that the members have answered so far.
    pub(super) async fn requests(&self) -> usize {
        let mut count = 0;
        for api in apis(&self.place.urls()) {
            let text = api.metrics(LIMIT).await.expect("metrics");
            for line in text.lines() {
                if line.starts_with("consortium_api_requests_total") {
                    let (_, value) = line.rsplit_once(' ').expect("a value");
                    count += value.parse::<usize>().expect("a number");
                }
            }
        }
        count
    }

    fn connect(&self, name: &str, key: SecretKey) -> Company {
        let client = connect(&self.place.genesis(), apis(&self.place.urls()), key);
        let keystore = Keystore::at(self.place.path(&format!("home-{name}")));
        Company {
            entries: client.entries().with_keystore(keystore.clone()),
            keyring: Keyring::new(&client, Some(keystore)),
            client,
        }
    }

    /// Checks that no file of any member or client contains `secret`.
    pub(super) fn assert_nowhere(&self, secret: &str) {
        let found = holding(&self.place.path(""), secret.as_bytes());
        assert!(found.is_empty(), "{secret} is in {found:?}");
    }
}

impl Company {
    /// Returns the same view, whose writes may follow an erasure.
    pub(super) fn rewriting_erased(&self) -> Self {
        Self {
            client: self.client.clone(),
            entries: self.entries.rewriting_erased(),
            keyring: self.keyring.clone(),
        }
    }

    pub(super) async fn read(&self, key: &str) -> Entry {
        self.entries.read(key).await.expect("an answer")
    }

    pub(super) async fn record(&self, key: &str) -> Value {
        let record = self.read(key).await.json();
        record.expect("JSON").expect("a record")
    }

    pub(super) async fn hidden(&self, key: &str) -> Vec<(String, Hidden)> {
        let fields = self.read(key).await.hidden_fields.into_iter();
        fields.map(|field| (field.name, field.reason)).collect()
    }

    pub(super) async fn breach(&self, key: &str) -> String {
        let breach = self.read(key).await.breach;
        breach.map(|breach| breach.to_string()).unwrap_or_default()
    }
}

/// Returns an invoice from alice to bob that is due, with these further `fields`.
pub(super) fn invoice(fields: Value) -> Value {
    let mut invoice = json!({"seller": "alice", "buyer": "bob", "status": "due"});
    for (name, value) in fields.as_object().expect("an object") {
        invoice[name] = value.clone();
    }
    invoice
}

pub(super) fn total_and_terms(reason: Hidden) -> Vec<(String, Hidden)> {
    vec![("terms".into(), reason), ("total".into(), reason)]
}

/// Checks that `result` is an error whose text has `why`, and none of the marked secrets.
#[track_caller]
pub(super) fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, why: &str) {
    let error = result.expect_err(why);
    let text = format!("{error} {error:?}");
    assert!(text.contains(why) && !text.contains("hush"), "{text}");
}
