//! Tests of the layout of books, with packs of a few pages.

use std::sync::atomic::AtomicUsize;

use consortium_datadir::forgettable::files::{Place, Salted};

use super::*;

const CONTENT: Digest = Digest([7; 32]);

/// Returns the lowest key, the level and the bytes of `count` leaves and their parents.
fn pages(count: usize) -> Vec<(Bytes, u8, Bytes)> {
    let of_key = |number: usize| {
        let levels = (0..=u8::from(number.is_multiple_of(4))).rev();
        let low = Bytes::from(format!("e{number:05}"));
        levels.map(move |level| (low.clone(), level, format!("{number:060}/{level}").into()))
    };
    (0..count).flat_map(of_key).collect()
}

fn start<'a>(books: &'a Books, pages: &[(Bytes, u8, Bytes)]) -> BookWriter<'a> {
    let mut writer = books.write(&CONTENT);
    for (low, level, page) in pages {
        writer.add(low.clone(), *level, page).expect("written");
    }
    writer
}

/// Returns books whose operations of the kind `act` are counted, and another handle to the store.
fn counting(act: &'static str) -> (Books, Objects, Arc<AtomicUsize>) {
    let (mut stores, count) = (Objects::in_memory(2), Arc::new(AtomicUsize::new(0)));
    let (mut objects, counter) = (stores.remove(0), Arc::clone(&count));
    objects.tell_before(move |it, _| {
        counter.fetch_add(usize::from(it == act), Ordering::Relaxed);
    });
    (Books::new(objects), stores.remove(0), count)
}

#[test]
fn each_page_is_found_with_one_object_for_each_depth() {
    // A pack takes four pages, and an index takes six packs.
    for (count, objects) in [(0, 1), (1, 1), (3, 1), (4, 2), (19, 2), (20, 3), (500, 4)] {
        let ((books, _, reads), pages) = (counting("read"), pages(count));
        start(&books, &pages).finish().expect("written");
        for (low, level, page) in &pages {
            books.cache().clear();
            reads.store(0, Ordering::Relaxed);
            assert_eq!(books.page(&CONTENT, low, *level).expect("a page"), page);
            assert_eq!(reads.load(Ordering::Relaxed), objects, "{count} leaves");
        }
        for low in ["a", "e00001", "z"] {
            let error = books.page(&CONTENT, &low.into(), 1).expect_err(low);
            assert!(
                error.to_string().ends_with("it lacks a page of the book"),
                "{error}"
            );
        }
    }
}

#[test]
fn an_interrupted_copy_is_absent_and_its_packs_are_not_written_again() {
    let ((books, store, creations), pages) = (counting("create"), pages(100));
    drop(start(&books, &pages[..90]));
    assert!(creations.load(Ordering::Relaxed) > 20);
    let (low, level, _) = &pages[0];
    assert!(matches!(
        books.page(&CONTENT, low, *level),
        Err(BookError::Absent)
    ));
    start(&books, &pages).finish().expect("written");
    let stored = store.list("books").expect("listed");
    assert_eq!(creations.load(Ordering::Relaxed), stored.len());
}

#[test]
fn a_damaged_object_is_named_and_the_next_copy_replaces_it() {
    let ((books, store, _), pages) = (counting("read"), pages(30));
    let first_error = || {
        books.cache().clear();
        let mut all = pages.iter();
        all.find_map(|(low, level, _)| books.page(&CONTENT, low, *level).err())
    };
    start(&books, &pages).finish().expect("written");
    for object in store.list("books").expect("listed") {
        let bytes = store.get(&object.name, PACK_BYTES_MAX).expect("read");
        store
            .replace(&object.name, bytes.slice(..bytes.len() - 1))
            .expect("replaced");
        let error = first_error().expect("an error").to_string();
        assert_eq!(error, format!("{}: it is damaged", object.name));
        start(&books, &pages).finish().expect("written");
        assert!(first_error().is_none());
    }
}

fn salted(key: &'static str, value: &'static str) -> Salted {
    Salted {
        key: key.into(),
        salt: [1; 32],
        value: value.into(),
    }
}

fn key(key: &str) -> Keys {
    Keys::Some([Place::of(key.as_bytes())].into())
}

fn lineage(chain: u8, predecessor: Option<u8>) -> Lineage {
    Lineage {
        chain: Digest([chain; 32]),
        predecessor: predecessor.map(|chain| Digest([chain; 32])),
    }
}

#[test]
fn erasing_removes_all_values_of_a_key_and_no_others() {
    let (books, store, _) = counting("read");
    let unclaimed = books.folder(&CONTENT, b"p/", lineage(1, None)).unwrap();
    books.erase(&unclaimed, &key("p/a"), true).unwrap();
    assert_eq!(store.list("books").unwrap(), [], "it has no such book");

    let folder = books.claim_folder(&CONTENT, b"p/", lineage(1, None));
    let folder = &folder.unwrap();
    let all = [salted("p/a", "1"), salted("p/a", "2"), salted("p/b", "3")];
    let held = || {
        let value = |it: &Salted| books.value(folder, &it.key, &it.digest()).unwrap();
        all.each_ref().map(|it| value(it).is_some())
    };
    let is_erased = |key| books.is_erased(folder, key).unwrap();
    for salted in &all {
        books.put_value(folder, salted).unwrap();
    }
    assert_eq!(books.erase(folder, &key("p/a"), false).unwrap(), 2);
    assert_eq!(held(), [false, false, true]);
    assert_eq!([is_erased(b"p/a"), is_erased(b"p/b")], [true, false]);

    // A copy that was running meanwhile can store the value again.
    books.put_value(folder, &all[0]).unwrap();
    assert_eq!(books.erase(folder, &key("p/a"), true).unwrap(), 1);
    assert_eq!(held(), [false, false, true]);
    books.erase(folder, &Keys::All, false).unwrap();
    assert_eq!(held(), [false; 3]);
    assert!(is_erased(b"p/b"));
}

#[test]
fn a_vote_erases_only_the_closed_keys_from_among_the_blocks() {
    let (books, store, _) = counting("read");
    let chain = &Digest::ZERO;
    let all = [salted("p/a", "1"), salted("q/a", "2")];
    for it in &all {
        let name = format!(
            "{chain}/forgettable/{}/1.{}",
            Place::of(&it.key),
            it.digest()
        );
        store.create(&name, it.to_bytes()).unwrap();
    }

    let is_closed = |key: &[u8]| key.starts_with(b"p/");
    books.erase_all_among_blocks(chain, is_closed).unwrap();
    let held = |it: &Salted| books.value_among_blocks(chain, &it.key, &it.digest());
    assert_eq!(held(&all[0]).unwrap(), None);
    assert_eq!(held(&all[1]).unwrap().as_ref(), Some(&all[1]));
}

#[test]
fn a_successor_changes_nothing_of_another_chain_and_respects_its_predecessor() {
    let (books, _, _) = counting("read");
    let lineages = [lineage(1, None), lineage(2, Some(1)), lineage(3, Some(1))];
    let claim = |lineage| books.claim_folder(&CONTENT, b"p/", lineage).unwrap();
    let [real, rehearsal, successor] = &lineages.map(claim);
    let all = [salted("p/a", "1"), salted("p/b", "2"), salted("p/c", "3")];
    let readable = |folder| {
        let value = |it: &Salted| books.readable_value(folder, &it.key, &it.digest());
        all.each_ref().map(|it| value(it).unwrap().is_some())
    };
    for salted in &all {
        books.put_value(real, salted).unwrap();
        books.put_value(rehearsal, salted).unwrap();
    }
    assert_eq!(books.claim(rehearsal, "bob").unwrap(), "bob");
    assert_eq!(books.claim(real, "alice").unwrap(), "alice");

    books.erase(rehearsal, &key("p/a"), true).unwrap();
    books.erase(real, &key("p/b"), true).unwrap();
    assert_eq!(readable(real), [true, false, true]);
    assert_eq!(readable(rehearsal), [false, false, true]);
    assert_eq!(readable(successor), [true, false, true]);

    // Each chain can find out that the other still has a value.
    let chains = BTreeSet::from(lineages.map(|lineage| lineage.chain));
    let other = |folder, name| books.other_copy(folder, &key(name), &chains).unwrap();
    let values = |folder: &Folder| Some(format!("{}/forgettable", folder.path));
    assert_eq!(other(rehearsal, "p/a"), values(real));
    assert_eq!(other(real, "p/b"), values(rehearsal));
    books.erase(rehearsal, &key("p/a"), false).unwrap();
    assert_eq!(other(real, "p/b"), None);

    books.erase(rehearsal, &Keys::All, true).unwrap();
    books.discard(rehearsal).unwrap();
    assert_eq!(readable(real), [true, false, true]);
}

#[test]
fn a_book_without_a_claim_is_a_successors_only_if_no_other_chain_uses_it() {
    // The chains that have an anchor, and whether chain 1 and its successor 2 get the first folder.
    for (anchored, want) in [
        (&[][..], [true, false]),
        (&[1], [true, false]),
        (&[1, 2], [true, false]),
        (&[2], [true, true]),
        (&[2, 3], [true, false]),
    ] {
        let (books, store, _) = counting("read");
        start(&books, &pages(1)).finish().unwrap();
        for chain in anchored {
            let name = Books::anchor_name(&Digest([*chain; 32]), b"p/");
            store.create(&name, "anchor".into()).unwrap();
        }

        let is_first = |lineage| books.folder(&CONTENT, b"p/", lineage).unwrap().is_first();
        let found = [lineage(1, None), lineage(2, Some(1))].map(is_first);
        assert_eq!(found, want, "{anchored:?}");
    }

    // A rehearsal that comes first keeps its folder, and the real ledger gets another.
    let (books, _, _) = counting("read");
    let claim = |lineage| books.claim_folder(&CONTENT, b"p/", lineage).unwrap();
    assert!(claim(lineage(2, Some(1))).is_first());
    assert!(!claim(lineage(1, None)).is_first());
}

#[test]
fn a_damaged_claim_is_repaired_only_by_the_chain_that_provably_made_it() {
    let [real, rehearsal] = [lineage(1, None), lineage(2, Some(1))];
    for damage in ["".into(), "01010".into(), "x".repeat(64), "0".repeat(99)] {
        let (books, store, _) = counting("read");
        let claim = |lineage| books.claim_folder(&CONTENT, b"p/", lineage);
        let intact = [real, rehearsal].map(|lineage| claim(lineage).unwrap());
        for folder in &intact {
            let name = format!("{}/chain", folder.path);
            store.replace(&name, damage.clone().into()).unwrap();
        }

        let error = claim(real).unwrap_err().to_string();
        assert!(error.contains("it is not a chain id"), "{error}");

        for lineage in [real, rehearsal] {
            let name = Books::anchor_name(&lineage.chain, b"p/");
            store.create(&name, "anchor".into()).unwrap();
        }
        assert_eq!(claim(rehearsal).unwrap(), intact[1]);
        let found = books.folder(&CONTENT, b"p/", real).unwrap();
        assert!(found.is_first() && found.has_damaged_claim);
        assert_eq!(claim(real).unwrap(), intact[0]);
    }
}
