//! Forgettable values beside a real application: what is taken, erased, sought and archived.

use std::collections::BTreeSet;
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consortium_application::forgettable;
use consortium_application::{Application, Block, QueryError, Reader, Signer, Signers, kv};
use consortium_blocks::LedgerRules;
use consortium_crypto::{Digest, PublicKey};
use consortium_datadir::forgettable::files::{ERASED_AT_ONCE, Files, Name, Place};
use consortium_datadir::forgettable::uploads::UploadFiles;
use consortium_datadir::forgettable::{Journal, Salted};
use consortium_node::forgettable::{Found, Holdings, ReleaseScan, Uploader, Watch};
use consortium_records::closed::Source;
use consortium_records::{Keep, Operation, Records, Rules, Who, stand_in, with_size_class};

/// An application with the forgettable space `p/` and the plain one `q/`, and its holdings.
struct Member {
    folder: tempfile::TempDir,
    application: Records,
    state: Arc<Mutex<Arc<dyn Reader>>>,
    holdings: Arc<Holdings>,
    watch: Watch,
    format: u8,
}

impl Member {
    fn new(versions: u32) -> Self {
        let (folder, application) = (tempfile::tempdir().expect("a folder"), Records::new());
        let state = Arc::new(Mutex::new(application.reader()));
        let seen = Arc::clone(&state);
        let newest = move || Arc::clone(&seen.lock().expect("a state"));
        let files = Files(folder.path().join("forgettable"));
        let wanted = forgettable::of(&application).expect("it is registered");
        let holdings = Holdings::new(wanted.expect("it is offered"), files, Box::new(newest));
        let holdings = Arc::new(holdings.with_journal(Journal::of(folder.path())));
        let mut member = Self {
            watch: Watch::new(Arc::clone(&holdings)),
            folder,
            application,
            state,
            holdings,
            format: 2,
        };
        member.space("p/", versions, true);
        member.space("q/", versions, false);
        member
    }

    fn space(&mut self, prefix: &'static str, versions: u32, is_forgettable: bool) {
        let rules = Rules {
            writers: [Who::Everybody].into(),
            keep: Keep {
                versions,
                seconds: 0,
            },
            is_forgettable,
            ..Rules::default()
        };
        let operation = Operation::CreateSpace(prefix.into(), rules);
        self.execute(&operation.to_bytes().expect("short"));
    }

    /// Closes `prefix`, and confirms the closing as the only member.
    fn close(&mut self, prefix: &'static str) {
        self.format = 4;
        let prefix = Bytes::from(prefix);
        let close = Operation::Close(prefix.clone());
        self.execute(&close.to_bytes().expect("short"));
        let source = Source::of(&*self.application.reader()).expect("records");
        let content = source.closing_of(&prefix).and_then(|it| it.content);
        let confirm = Operation::ConfirmClosing {
            prefix,
            content: content.expect("it is sealed"),
            location: Some("here".into()),
        };
        self.execute(&confirm.to_bytes().expect("short"));
    }

    fn execute(&mut self, operation: &[u8]) {
        let (height, member) = (self.application.height() + 1, Arc::<str>::from("alice"));
        let block = Block {
            height,
            timestamp_us: height,
            operations: &[operation],
            sealed: true,
        };
        let (members, key) = (BTreeSet::from([member.clone()]), PublicKey(Digest([1; 32])));
        let each = vec![Signer::Member { key, member }];
        let signers = Signers::new(each, members.into()).under(LedgerRules::new(self.format, 0));
        let executed = self.application.execute_signed(&block, &signers);
        assert!(executed.results.iter().all(|result| result.code == 0));
        self.application.release(height);
        *self.state.lock().expect("a state") = self.application.reader();
        self.watch.changed(&self.application.drain_changes());
    }

    fn put(&mut self, salted: &Salted) {
        self.execute(&put_of(salted));
    }

    /// Puts the stand-in with the size class for `value_bytes`.
    fn put_sized(&mut self, salted: &Salted, value_bytes: usize) {
        self.format = 4;
        self.execute(&with_size_class(&put_of(salted), value_bytes).expect("a class"));
    }

    fn put_and_take(&mut self, salted: &Salted) {
        self.put(salted);
        assert_eq!(self.take(salted), Found::Held(()));
    }

    fn forget(&mut self, key: &'static str) {
        self.execute(&Operation::Forget(key.into()).to_bytes().expect("short"));
    }

    fn take(&self, salted: &Salted) -> Found<()> {
        self.holdings.take(salted).expect("a disk")
    }

    fn read(&self, salted: &Salted) -> Found<Salted> {
        let found = self.holdings.read(&salted.key, &salted.digest());
        found.expect("a disk")
    }

    /// Settles what was touched; gives the numbers of versions that lack their bytes.
    fn settle(&self) -> Vec<u64> {
        let keys = self.holdings.take_changed_keys().into_iter();
        let lacking = keys.flat_map(|key| self.holdings.settle_changes(&key).expect("a disk"));
        lacking.map(|(number, _)| number).collect()
    }

    fn files(&self) -> Files {
        Files(self.folder.path().join("forgettable"))
    }

    fn names(&self, key: &str) -> BTreeSet<Name> {
        let names = self.files().names(&Place::of(key.as_bytes()));
        names.expect("a disk").into_iter().collect()
    }
}

fn put_of(salted: &Salted) -> Vec<u8> {
    let (key, value) = (
        &salted.key,
        &stand_in(&salted.key, &salted.salt, &salted.value),
    );
    kv::Operation::Put { key, value }.to_bytes().expect("short")
}

fn salted(key: impl Into<Bytes>, number: u8) -> Salted {
    Salted {
        key: key.into(),
        salt: [number; 32],
        value: format!("value {number}").into(),
    }
}

#[test]
fn the_values_of_dropped_keys_are_deleted_without_counting_as_erased() {
    let mut member = Member::new(0);
    for key in ["p/a/1", "p/a/2", "p/b/1", "p/open"] {
        member.put_and_take(&salted(key, 1));
    }
    member.forget("p/a/2");
    member.settle();
    assert!(ReleaseScan::start(&member.holdings).is_none());
    member.close("p/a/");
    member.settle();
    assert_eq!(member.names("p/a/2"), [Name::Floor(2)].into());
    assert_eq!(member.files().places().count(), 3, "p/a/1 has no directory");

    // The member misses this drop, as if it had restored a snapshot.
    member.close("p/b/");
    member.holdings.take_changed_keys();
    let mut scan = ReleaseScan::start(&member.holdings).expect("values are released");
    while scan.advance(&member.holdings).expect("a disk") {}
    assert_eq!(member.files().places().count(), 2);
    let open = salted("p/open", 1);
    assert_eq!(member.read(&open), Found::Held(open));

    // A floor makes the archives erase their copies of the value.
    member.forget("p/a/1");
    member.settle();
    assert_eq!(member.names("p/a/1"), [Name::Floor(u64::MAX)].into());
}

#[test]
fn only_the_bytes_of_a_stand_in_of_a_forgettable_space_are_taken() {
    let (mut member, value) = (Member::new(0), salted("p/a", 1));
    assert_eq!(member.take(&value), Found::Absent);
    for elsewhere in [salted("q/a", 1), salted("r", 1)] {
        member.put(&elsewhere);
        assert_eq!(member.take(&elsewhere), Found::Absent);
    }
    member.put(&value);
    assert_eq!(member.take(&salted("p/a", 2)), Found::Absent);
    assert!(!member.files().0.exists(), "nothing was written");
    assert_eq!(member.read(&value), Found::Lacking);
    assert_eq!(member.settle(), [1]);
    assert_eq!(member.take(&value), Found::Held(()));
    assert_eq!(member.read(&value), Found::Held(value));
}

#[test]
fn what_is_forgotten_is_overwritten_and_never_taken_again() {
    let (mut member, values) = (Member::new(0), [1, 2].map(|it| salted("p/a", it)));
    values.iter().for_each(|value| member.put_and_take(value));
    let name = Name::Value(1, values[0].digest());
    let link = member.folder.path().join("link");
    fs::hard_link(member.files().path(&Place::of(b"p/a"), name), &link).expect("linked");
    let delete = kv::Operation::Delete { key: b"p/a" };
    member.execute(&delete.to_bytes().expect("short"));
    assert_eq!((member.settle(), member.names("p/a").len()), (vec![], 2));
    member.forget("p/a");
    assert_eq!(member.read(&values[1]), Found::Forgotten, "before erasing");
    assert!(member.settle().is_empty());
    assert_eq!(member.take(&values[0]), Found::Forgotten);
    assert_eq!(member.names("p/a"), [Name::Floor(4)].into());
    let zeros = vec![0; values[0].to_bytes().len()];
    assert_eq!(fs::read(link).expect("the same blocks"), zeros);
    member.put_and_take(&salted("p/a", 3));
}

#[test]
fn a_stand_in_that_is_put_again_brings_nothing_back_that_was_forgotten() {
    for versions in [0, 1] {
        let (mut member, value) = (Member::new(versions), salted("p/a", 1));
        member.put_and_take(&value);
        member.forget("p/a");
        member.put(&value);
        // With one version the forgotten one is gone, and the stand-in is as good as new.
        let (lacking, found) = match versions {
            0 => (vec![], Found::Forgotten),
            _ => (vec![2], Found::Lacking),
        };
        assert_eq!((member.settle(), member.read(&value)), (lacking, found));
        assert_eq!(member.names("p/a"), [Name::Floor(2)].into());
    }
}

#[test]
fn what_history_drops_is_erased_unless_a_later_version_has_the_same_stand_in() {
    let (mut member, [one, two]) = (Member::new(2), [1, 2].map(|it| salted("p/a", it)));
    member.put_and_take(&two);
    member.put_and_take(&one);
    member.put(&one);
    member.put(&salted("p/a", 4));
    assert_eq!(member.settle(), [4]);
    let kept = [Name::Value(3, one.digest()), Name::Floor(3)];
    assert_eq!(member.names("p/a"), kept.into());
    assert_eq!(member.read(&two), Found::Absent);
    assert_eq!(member.read(&one), Found::Held(one));
}

#[test]
fn a_state_that_fell_back_erases_nothing_that_it_will_reach_again() {
    let mut member = Member::new(0);
    member.put_and_take(&salted("p/a", 1));
    let earlier = member.application.reader();
    member.put_and_take(&salted("p/a", 2));
    *member.state.lock().expect("a state") = earlier;
    assert_eq!((member.settle(), member.names("p/a").len()), (vec![], 2));
}

#[test]
fn a_damaged_value_is_not_served_and_is_sought_again() {
    let (mut member, value) = (Member::new(0), salted("p/a", 1));
    member.put_and_take(&value);
    assert!(member.settle().is_empty());
    let name = Name::Value(1, value.digest());
    let path = member.files().path(&Place::of(b"p/a"), name);
    fs::write(path, salted("p/a", 2).to_bytes()).expect("written");
    assert_eq!(member.read(&value), Found::Lacking);
    assert_eq!(member.settle(), [1]);
}

#[test]
fn a_look_at_all_keys_and_at_long_histories_misses_nothing() {
    let mut member = Member::new(0);
    member.space("a/", 0, true);
    member.space("z/", 0, true);
    let keys = (0..70).map(|number| format!("p/{number:02}"));
    let keys: Vec<String> = keys.chain(["z/".into()]).collect();
    for key in keys.iter().map(String::as_str).chain(["q/a", "y"]) {
        member.put(&salted(key.to_owned(), 0));
    }
    (1..140).for_each(|number| member.put(&salted("z/", number)));
    for number in 0..140 {
        assert_eq!(member.read(&salted("z/", number)), Found::Lacking);
    }
    let (state, mut seen) = (member.holdings.state(), Vec::<Bytes>::new());
    let wanted = forgettable::of(&member.application).expect("it is registered");
    let prefixes = wanted.expect("it is offered").prefixes(&*state);
    loop {
        let from = seen.last().map(|last| [last, &[0][..]].concat());
        match prefixes.keys(&*state, &from.unwrap_or_default()) {
            page if page.is_empty() => break,
            page => seen.extend(page),
        }
    }
    assert_eq!(seen, keys);
}

/// A state that counts the bytes that are read from it.
struct Metered(Arc<dyn Reader>, AtomicUsize);

impl Reader for Metered {
    fn height(&self) -> u64 {
        self.0.height()
    }

    fn query(&self, request: &[u8]) -> Result<Vec<u8>, QueryError> {
        let rows = self.0.query(request)?;
        self.1.fetch_add(rows.len(), Ordering::Relaxed);
        Ok(rows)
    }

    fn prove(&self, key: &[u8], root: &Digest) -> Result<Vec<u8>, QueryError> {
        self.0.prove(key, root)
    }
}

#[test]
fn erasing_reads_no_history_and_settling_reads_each_version_once() {
    const VERSION_BYTES_MAX: usize = 200;
    let mut member = Member::new(0);
    member.put_and_take(&salted("p/a", 0));
    (1..100).for_each(|number| member.put(&salted("p/a", number)));
    member.forget("p/a");
    (99..200).for_each(|number| member.put(&salted("p/a", number)));
    let state = Arc::new(Metered(member.application.reader(), AtomicUsize::new(0)));
    *member.state.lock().expect("a state") = state.clone();

    member.holdings.erase_forgotten(b"p/a").expect("a disk");
    assert_eq!(member.names("p/a"), [Name::Floor(101)].into());
    assert!(state.1.swap(0, Ordering::Relaxed) < 3 * VERSION_BYTES_MAX);

    // Version 101 repeats a forgotten stand-in, so its bytes are not fetched.
    assert_eq!(member.settle(), Vec::from_iter((102..=201).rev()));
    assert!(state.1.load(Ordering::Relaxed) < 204 * VERSION_BYTES_MAX);
}

#[test]
fn a_write_to_a_long_history_reads_only_its_own_version_until_the_key_is_forgotten() {
    let mut member = Member::new(0);
    member.put_and_take(&salted("p/a", 0));
    (1..100).for_each(|number| member.put(&salted("p/a", number)));
    assert_eq!(member.settle().len(), 99);
    member.put(&salted("p/a", 100));
    let state = Arc::new(Metered(member.application.reader(), AtomicUsize::new(0)));
    *member.state.lock().expect("a state") = state.clone();
    assert_eq!(member.settle(), [101]);
    assert!(state.1.load(Ordering::Relaxed) < 600);

    member.forget("p/a");
    member.holdings.erase_forgotten(b"p/a").expect("a disk");
    assert_eq!(member.names("p/a"), [Name::Floor(102)].into());
}

#[test]
fn a_value_is_stored_only_for_a_version_whose_size_class_admits_it() {
    let of_size = |key, bytes| Salted {
        value: vec![7; bytes].into(),
        ..salted(key, 1)
    };
    let (mut member, fitting) = (Member::new(2), of_size("p/a", 4096));
    member.put_sized(&fitting, 4096);
    assert_eq!(member.take(&fitting), Found::Held(()));
    let long = of_size("p/b", 4097);
    member.put_sized(&long, 4096);
    assert_eq!(member.take(&long), Found::TooLong);
    member.put_sized(&long, 4097);

    // A later version with a smaller class neither hides the value nor inherits it.
    member.put_sized(&long, 1);
    assert_eq!(member.take(&long), Found::Held(()));
    assert!(member.settle().is_empty());
    assert_eq!(member.read(&long), Found::Held(long.clone()));
    member.put_sized(&long, 1);
    member.settle();
    assert_eq!(member.names("p/b"), [Name::Floor(3)].into());
    assert_eq!(member.take(&long), Found::TooLong);
}

#[test]
fn the_journal_has_the_changed_keys() {
    let mut member = Member::new(0);
    let journal = Journal::of(member.folder.path());
    assert_eq!(journal.count(), None);
    member.put_and_take(&salted("p/a", 1));
    member.put_and_take(&salted("p/b", 1));
    member.forget("p/a");
    member.settle();
    let [a, b] = [b"p/a", b"p/b"].map(|key| Place::of(key));
    assert_eq!(journal.count(), Some(3));
    assert_eq!(journal.between(1, 3), Some([a, b].into()));
    assert_eq!(journal.between(2, 3), Some([a].into()));
    assert_eq!(journal.between(4, 3), None);
}

#[test]
fn a_key_with_many_values_is_erased_in_turns() {
    let mut member = Member::new(0);
    for number in 0..=ERASED_AT_ONCE {
        member.put_and_take(&Salted {
            value: number.to_string().into(),
            ..salted("p/a", 0)
        });
    }
    member.forget("p/a");
    member.settle();
    assert_eq!(member.names("p/a").len(), 2, "the floor and one value");
    member.settle();
    let floor = Name::Floor(ERASED_AT_ONCE as u64 + 2);
    assert_eq!(member.names("p/a"), [floor].into());
}

#[test]
fn an_upload_is_readable_only_after_its_transaction() {
    let mut member = Member::new(0);
    let [value, plain] = ["p/a", "q/a"].map(|key| salted(key, 1));
    let read = |holdings: &Holdings| {
        let found = holdings.read_any(&value.key, &value.digest());
        found.expect("a disk")
    };
    let uploads = UploadFiles::of(member.folder.path());
    let waiting = || uploads.numbers().expect("a disk").len();

    let both = [value.clone(), plain];
    let uploader = Uploader::Caller("alice".into());
    let stored = member.holdings.upload(&uploader, None, &both);
    let expected = vec![Found::Held(()), Found::Absent];
    assert_eq!(stored.expect("a disk"), Some(expected));
    assert_eq!((read(&member.holdings), waiting()), (Found::Absent, 1));

    // The member restarts before the transaction executes.
    let state = Arc::clone(&member.state);
    let newest = move || Arc::clone(&state.lock().expect("a state"));
    let wanted = forgettable::of(&member.application).expect("it is registered");
    let wanted = wanted.expect("it is offered");
    let restarted = Holdings::new(wanted, member.files(), Box::new(newest));
    restarted.load_uploads().expect("a disk");
    while restarted.settle_next_upload().expect("a disk") {}
    assert_eq!((read(&restarted), waiting()), (Found::Absent, 1));

    member.put(&value);
    assert_eq!(read(&restarted), Found::Held(value.clone()));
    assert_eq!(waiting(), 0);

    member.forget("p/a");
    let stored = restarted.upload(&uploader, None, &both[..1]);
    assert_eq!(stored.expect("a disk"), Some(vec![Found::Forgotten]));
    assert_eq!(waiting(), 0);
}
