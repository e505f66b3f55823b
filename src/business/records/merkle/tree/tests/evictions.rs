//! Evicts and saves pages on other threads while the tree changes and earlier versions are read.

use std::sync::Mutex;
use std::sync::mpsc::{SyncSender, sync_channel};

use consortium_application::UnstoredPages;

use super::*;

const CACHE_BYTES: usize = 64 << 10;

type Job = Box<dyn FnOnce() + Send>;

/// A store that passes its evictions to a queue, or runs them itself once the queue is closed.
#[derive(Debug)]
struct Offloading {
    pages: Counted,
    jobs: Mutex<Option<SyncSender<Job>>>,
}

impl Offloading {
    fn new(jobs: SyncSender<Job>) -> Arc<Self> {
        let (pages, jobs) = (Counted::default(), Mutex::new(Some(jobs)));
        Arc::new(Self { pages, jobs })
    }
}

impl Store for Offloading {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        self.pages.put(bytes)
    }

    fn cache_bytes(&self) -> Option<usize> {
        Some(CACHE_BYTES)
    }

    fn offload(&self, job: Job) {
        match &*self.jobs.lock().expect("not poisoned") {
            Some(jobs) => jobs.send(job).expect("the queue is open"),
            None => job(),
        }
    }
}

fn subject_with(store: &Arc<Offloading>) -> Subject {
    Subject {
        cache: Cache::new(store.clone()),
        ..Subject::default()
    }
}

#[test]
fn the_editor_writes_nothing_itself_and_a_failed_eviction_is_repeated_later() {
    let (sender, jobs) = sync_channel(10_000);
    let store = Offloading::new(sender);
    let mut subject = subject_with(&store);
    subject.apply((0..1000).map(|number| set(number, 500)));
    assert_eq!(store.pages.writes.load(Ordering::Relaxed), 0);
    let held_bytes = subject.cache.held_bytes();
    store.pages.is_full.store(true, Ordering::Relaxed);
    jobs.try_iter().for_each(|job| job());
    assert_eq!(subject.cache.held_bytes(), held_bytes);

    store.pages.is_full.store(false, Ordering::Relaxed);
    subject.apply((1000..1100).map(|number| set(number, 500)));
    jobs.try_iter().for_each(|job| job());
    let held_bytes = subject.cache.held_bytes();
    assert!((CACHE_BYTES / 2..=CACHE_BYTES).contains(&held_bytes));
    subject.check();
    subject.tree = Tree::default();
    assert_eq!(subject.cache.held_bytes(), 0);
    assert_eq!(store.pages.bytes.load(Ordering::Relaxed), 0);
}

#[test]
fn unstored_pages_are_written_in_portions_and_only_once() {
    let (store, mut subject) = (Counted::default(), Subject::default());
    // This tree is too low for an outline, whose size is only estimated.
    subject.apply((0..100).map(|number| set(number, 500)));
    let mut pages = subject.tree.unstored(None);
    let total = pages.bytes();
    store.is_full.store(true, Ordering::Relaxed);
    let error = pages.write(1, &store).expect_err("the store is full");
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    store.is_full.store(false, Ordering::Relaxed);
    while !pages.is_empty() {
        let before = pages.bytes();
        pages.write(10_000, &store).expect("the store has room");
        assert!((1..=10_000).contains(&(before - pages.bytes())));
    }
    assert_eq!(store.bytes.load(Ordering::Relaxed), total);
    assert!(total as u64 > subject.tree.bytes());
    assert!(subject.tree.unstored(None).is_empty());
}

#[test]
fn earlier_versions_keep_their_rows_while_other_threads_evict_save_and_drop() {
    for seed in 0..consortium_testing::tiered(2, 200) {
        let ((job_sender, jobs), (version_sender, versions)) = (sync_channel(2), sync_channel(3));
        let store = Offloading::new(job_sender);
        let evictor = std::thread::spawn(|| jobs.into_iter().for_each(|job: Job| job()));
        let reader_store = Arc::clone(&store);
        let reader = std::thread::spawn(move || {
            let mut kept: Vec<(Tree, BTreeMap<Bytes, Bytes>)> = Vec::new();
            for (count, version) in versions.into_iter().enumerate() {
                kept.push(version);
                let (tree, entries) = kept.swap_remove(count % kept.len());
                let mut pages = tree.unstored(None);
                pages.write(20_000, &*reader_store).expect("it has room");
                assert!(tree.entries().eq(entries.clone()), "seed {seed}");
                kept.extend((kept.len() < 4).then_some((tree, entries)));
            }
        });
        let (mut rng, mut subject) = (ChaCha8Rng::seed_from_u64(seed), subject_with(&store));
        for round in 0..60 {
            let edits = Vec::from_iter((0..50).map(|_| {
                let body = vec![round; [20, 500, 900, 5000][rng.random_range(0..4)]];
                let body = rng.random_bool(0.7).then(|| body.into());
                (key(rng.random_range(0..600)), body)
            }));
            for (key, _) in &edits {
                let body = subject.tree.find(key).load(&mut subject.cache);
                assert_eq!(body.as_ref(), subject.tables.get(key), "seed {seed}");
            }
            subject.apply_and_compare(edits);
            let version = (subject.tree.clone(), subject.tables.clone());
            version_sender.send(version).expect("the reader runs");
        }
        drop(version_sender);
        store.jobs.lock().expect("not poisoned").take();
        reader.join().expect("every version is intact");
        evictor.join().expect("every eviction has run");
        subject.tree = Tree::default();
        assert_eq!(subject.cache.held_bytes(), 0, "seed {seed}");
        assert_eq!(store.pages.bytes.load(Ordering::Relaxed), 0, "seed {seed}");
    }
}
