//! Saves and reopens the tree beside one that always stays in memory.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard};

use consortium_application::UnstoredPages;

use super::*;
use crate::merkle::saving::References;

/// A store that, like a page file, loses a page when its one handle is dropped.
#[derive(Clone, Debug, Default)]
struct Process(Arc<Mutex<File>>);

#[derive(Debug, Default)]
struct File {
    pages: BTreeMap<PageAddress, Bytes>,
    claimed: BTreeSet<PageAddress>,
    writes: u128,
    reads: usize,
}

#[derive(Debug)]
struct Handle(Process, PageAddress);

impl Process {
    fn file(&self) -> MutexGuard<'_, File> {
        self.0.lock().expect("not poisoned")
    }
}

impl Store for Process {
    fn put(&self, bytes: &[u8]) -> io::Result<Box<dyn Stored>> {
        let mut file = self.file();
        file.writes += 1;
        let address = file.writes.to_le_bytes();
        file.pages.insert(address, Bytes::copy_from_slice(bytes));
        Ok(Box::new(Handle(self.clone(), address)))
    }

    fn claim(&self, address: PageAddress) -> Option<Box<dyn Stored>> {
        let is_first = self.file().claimed.insert(address);
        assert!(is_first, "a page must be claimed only once");
        Some(Box::new(Handle(self.clone(), address)))
    }
}

impl Stored for Handle {
    fn read(&self) -> io::Result<Bytes> {
        let mut file = self.0.file();
        file.reads += 1;
        let page = file.pages.get(&self.1).cloned();
        page.ok_or(io::ErrorKind::NotFound.into())
    }

    fn address(&self) -> Option<PageAddress> {
        Some(self.1)
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.file().pages.remove(&self.1);
    }
}

#[derive(Default)]
pub(super) struct Disk {
    process: Process,
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    used: BTreeSet<PageAddress>,
    saved: Option<Tree>,
}

impl Disk {
    pub(super) fn cache(&self) -> Cache {
        Cache::new(Arc::new(self.process.clone()))
    }

    /// Saves `tree`, and checks that exactly the pages of a reopened copy count as used.
    pub(super) fn save(&mut self, tree: &Tree) {
        let mut pages = tree.unstored(self.saved.as_ref());
        while !pages.is_empty() {
            pages.write(20_000, &self.process).expect("it has room");
        }
        let writes = self.process.file().writes;

        let mut references = References::default();
        let mut put = |key: &[u8], value: Option<&[u8]>| {
            match value {
                Some(value) => self.entries.insert(key.to_vec(), value.to_vec()),
                None => self.entries.remove(key),
            };
        };
        let saved = tree.save(
            self.saved.as_ref(),
            &self.process,
            &mut references,
            &mut put,
        );
        saved.expect("the store has room");
        assert!(
            self.process.file().writes == writes,
            "a write was not paced"
        );
        assert!(references.removed.iter().all(|page| self.used.remove(page)));
        assert!(references.added.iter().all(|page| self.used.insert(*page)));
        self.saved = Some(tree.clone());

        let (copy, process) = self.open();
        copy.claim_all().expect("the outlines are intact");
        assert_eq!((copy.root(), copy.bytes()), (tree.root(), tree.bytes()));
        let claimed = process.file().claimed.clone();
        assert!(claimed == self.used);
    }

    /// Opens the saved tree in a new process, which has only the used pages.
    fn open(&self) -> (Tree, Process) {
        let process = Process::default();
        let mut pages = self.process.file().pages.clone();
        pages.retain(|address, _| self.used.contains(address));
        assert_eq!(pages.len(), self.used.len(), "a used page was freed");
        process.file().pages = pages;
        process.file().writes = self.process.file().writes;

        let store: Arc<dyn Store> = Arc::new(process.clone());
        let mut directory = Directory::default();
        for (key, value) in &self.entries {
            directory.add(&key[1..], value, &store).expect("it decodes");
        }
        (directory.finish().expect("it has nodes"), process)
    }

    pub(super) fn restart(&mut self, subject: &mut Subject) {
        (subject.tree, self.process) = self.open();
        subject.cache = self.cache();
        self.saved = Some(subject.tree.clone());
    }
}

#[test]
fn a_tree_that_restarts_while_it_grows_and_shrinks_equals_one_in_memory() {
    for seed in 0..consortium_testing::tiered(2, 100) {
        println!("seed {seed}");
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut disk = Disk::default();
        let mut subject = Subject::default();
        let mut steady = Subject::default();
        let mut levels = Vec::new();
        for round in 0..48 {
            let from = rng.random_range(0..1500);
            let edits = Vec::from_iter((0..=round * round).map(|step| match round {
                0..24 => set(from + step, [10, 900, 2000, 5000][rng.random_range(0..4)]),
                24..44 => (key(from + step / 4), None),
                _ => (key(step), None),
            }));
            steady.apply_and_compare(edits.clone());
            with_workers(1 + 3 * (seed as usize % 2), || subject.apply(edits));
            assert_eq!(subject.tree.root(), steady.tree.root());

            if rng.random_bool(0.7) {
                disk.save(&subject.tree);
                levels.push(subject.tree.level());
                if rng.random_bool(0.5) {
                    disk.restart(&mut subject);
                }
            }
            if round % 12 == 11 {
                subject.check();
            }
        }

        disk.save(&subject.tree);
        assert!(
            levels.contains(&3) && subject.tree.level() < 2,
            "{levels:?}"
        );
    }
}

fn large_saved_tree() -> Disk {
    let mut subject = Subject::default();
    subject.apply((0..2000).map(|number| set(number, 1500)));
    let mut disk = Disk::default();
    disk.save(&subject.tree);
    disk
}

#[test]
fn reopening_reads_nothing_and_readers_of_one_key_share_its_outline() {
    let disk = large_saved_tree();
    assert!(disk.entries.len() * 100 < disk.used.len());
    let (tree, process) = disk.open();
    let reads = || process.file().reads;
    assert_eq!(tree.pins(), Some(BTreeMap::new()));
    assert_eq!(reads(), 0);

    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert_eq!(tree.get(&key(700)), set(700, 1500).1));
        }
    });
    drop(tree);
    assert_eq!(reads(), 1 + 4);
}

#[test]
fn an_outline_of_another_node_is_rejected() {
    let (tree, process) = large_saved_tree().open();
    let outlines = Vec::from_iter(process.file().claimed.clone());
    let other = process.file().pages[&outlines[1]].clone();
    process.file().pages.insert(outlines[0], other);

    let first = tree.root.below()[0].as_inner().expect("an inner node");
    let error = first.load().expect_err("its digest differs").to_string();
    assert!(error.contains("does not describe"), "{error}");
}

#[test]
fn a_leaf_on_disk_takes_little_memory_even_with_its_share_of_the_inner_nodes() {
    let disk = large_saved_tree();
    let (tree, process) = disk.open();
    let memory = allocation_counter::measure(|| {
        tree.claim_all().expect("the outlines are intact");
        process.file().claimed.clear();
    });
    let bytes = memory.bytes_current / disk.used.len() as i64;
    assert!(bytes <= 160, "{bytes}");
}
