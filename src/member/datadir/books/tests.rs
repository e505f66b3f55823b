//! Tests of the layout of books, with packs of a few pages.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::forgettable::files::{Place, Salted};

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

#[test]
fn erasing_removes_all_values_of_a_key_and_no_others() {
    let (books, store, _) = counting("read");
    let salted = |key: &'static str, value: &'static str| Salted {
        key: key.into(),
        salt: [1; 32],
        value: value.into(),
    };
    let all = [salted("p/a", "1"), salted("p/a", "2"), salted("p/b", "3")];
    let held = || {
        let value = |it: &Salted| books.value(&CONTENT, &it.key, &it.digest()).expect("read");
        all.each_ref().map(|it| value(it).is_some())
    };
    let erase = |key, is_thorough| books.erase(&CONTENT, &[key], is_thorough).expect("erased");
    let is_erased = |key| books.is_erased(&CONTENT, key).expect("read");
    erase(Some(b"p/a"), true);
    assert_eq!(
        store.list("books").expect("listed"),
        [],
        "it has no such book"
    );

    books.expect_values(&CONTENT).expect("written");
    for salted in &all {
        books.put_value(&CONTENT, salted).expect("written");
    }
    erase(Some(b"p/a"), false);
    assert_eq!(held(), [false, false, true]);
    assert_eq!([is_erased(b"p/a"), is_erased(b"p/b")], [true, false]);

    // A copy that was running meanwhile can store the value again.
    books.put_value(&CONTENT, &all[0]).expect("written");
    erase(Some(b"p/a"), true);
    assert_eq!(held(), [false, false, true]);
    let mirrored = format!("{}/forgettable/{}/1.x", Digest::ZERO, Place::of(b"p/b"));
    store.create(&mirrored, "3".into()).expect("written");
    books.erase_all(&CONTENT, &Digest::ZERO).expect("erased");
    assert_eq!(store.list(&Digest::ZERO.to_string()).expect("listed"), []);
    assert_eq!(held(), [false; 3]);
    assert!(is_erased(b"p/b"));
}
