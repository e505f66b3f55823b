//! The behaviour that a directory and a cloud store share, and the addresses of both.

use std::thread;

use super::*;

fn places() -> Vec<(Vec<Objects>, Option<tempfile::TempDir>)> {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let address = folder.path().join("deep/archive");
    let address = address.to_str().expect("text").to_owned();
    let client = |_| Objects::open(&address, Access::Write).expect("it is made");
    vec![
        (Objects::in_memory(8), None),
        ((0..8).map(client).collect(), Some(folder)),
    ]
}

#[test]
fn of_many_that_create_one_object_one_does() {
    for (clients, _folder) in places() {
        let firsts: Vec<bool> = thread::scope(|scope| {
            let made = clients.iter().enumerate().map(|(number, client)| {
                let bytes = Bytes::from(vec![number as u8; 100_000]);
                scope.spawn(move || client.create("chain/a.extent", bytes).expect("it answers"))
            });
            let made: Vec<_> = made.collect();
            made.into_iter()
                .map(|made| made.join().expect("no panic"))
                .collect()
        });
        assert_eq!(firsts.iter().filter(|first| **first).count(), 1);
        let winner = firsts.iter().position(|first| *first).expect("one");
        let held = clients[0]
            .get("chain/a.extent", 1 << 20)
            .expect("it is there");
        assert_eq!(held, vec![winner as u8; 100_000]);
    }
}

#[test]
fn objects_are_listed_by_name_and_read_up_to_a_bound() {
    for (clients, _folder) in places() {
        let client = &clients[0];
        assert_eq!(client.list("chain").expect("nothing"), []);
        for name in ["chain/b", "chain/a", "other/c"] {
            assert!(client.create(name, "12345".into()).expect("made"));
        }
        let of_chain = |name: &str| Listed {
            name: name.into(),
            bytes: 5,
        };
        let listed = client.list("chain").expect("two");
        assert_eq!(listed, [of_chain("chain/a"), of_chain("chain/b")]);
        let long = client.get("chain/a", 4).expect_err("too long");
        assert!(
            matches!(
                long,
                ObjectsError::TooLong {
                    got: 5,
                    most: 4,
                    ..
                }
            ),
            "{long}"
        );
        let none = client.get("chain/c", 4).expect_err("not there");
        assert!(matches!(none, ObjectsError::Missing { .. }), "{none}");
        assert_eq!(client.beginning("chain/a", 3).expect("there"), &b"123"[..]);
        assert_eq!(
            client.beginning("chain/a", 30).expect("there"),
            &b"12345"[..]
        );
        client.replace("chain/a", "6".into()).expect("replaced");
        assert_eq!(client.get("chain/a", 4).expect("there"), &b"6"[..]);
    }
}

#[test]
fn what_another_one_wrote_since_it_was_looked_at_is_not_replaced() {
    for (mut clients, _folder) in places() {
        let (other, client) = (clients.pop().expect("eight"), &clients[0]);
        let name = "chain/tail";
        // It is made, and then replaced, while somebody else is between the look and the write.
        for (theirs, ours) in [("2", "1"), ("4", "3")] {
            let mut looks = 0;
            let written = client.advance(name, &Bytes::from_static(ours.as_bytes()), || {
                looks += 1;
                if looks == 1 {
                    other.replace(name, Bytes::from_static(theirs.as_bytes()))?;
                }
                Ok(looks == 1)
            });
            assert_eq!((written.expect("it answers"), looks), (false, 2));
            assert_eq!(client.get(name, 4).expect("there"), theirs.as_bytes());
        }
        let written = client.advance(name, &Bytes::from("5"), || Ok(true));
        assert!(written.expect("it answers"));
        assert_eq!(client.get(name, 4).expect("there"), &b"5"[..]);
        assert_eq!(
            client.list("chain").expect("one").len(),
            1,
            "its lock is no object"
        );
    }
}

#[test]
fn what_an_upload_that_died_leaves_in_a_folder_is_not_listed() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let address = format!("file://{}", folder.path().display());
    let client = Objects::open(&address, Access::Read).expect("it is there");
    std::fs::create_dir(folder.path().join("chain")).expect("made");
    std::fs::write(folder.path().join("chain/a.extent#1"), b"half").expect("written");
    assert_eq!(client.list("chain").expect("nothing"), []);
    assert!(
        client
            .create("chain/a.extent", "whole".into())
            .expect("made")
    );
    assert_eq!(client.list("chain").expect("one").len(), 1);
}

#[test]
fn a_link_that_cannot_be_followed_is_reported_with_its_cause() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let link = folder.path().join("loop");
    std::os::unix::fs::symlink(&link, &link).expect("a link");
    let cause = std::fs::metadata(&link).expect_err("the link leads to itself");
    let opened = Objects::open(link.to_str().expect("text"), Access::Write);
    let Err(ObjectsError::Folder { source, .. }) = opened.map(drop) else {
        panic!("the link must be refused");
    };
    assert_eq!(source.raw_os_error(), cause.raw_os_error());
}

#[test]
fn a_folder_is_found_by_any_address_of_a_file() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let root = folder.path().to_str().expect("text");
    let open = |address: String| Objects::open(&address, Access::Write).map(drop);
    for (number, begin) in ["file://", "file:", "FILE://", "file://localhost"]
        .iter()
        .enumerate()
    {
        open(format!("{begin}{root}/a%20b{number}/%C3%A9#1?")).expect("it is made");
        assert!(folder.path().join(format!("a b{number}/é#1?")).is_dir());
    }
    // What was made under the signs of an address is still found.
    std::fs::create_dir(folder.path().join("c%20d")).expect("made");
    open(format!("file://{root}/c%20d")).expect("it is there");
    assert!(!folder.path().join("c d").exists());
}

#[test]
fn an_address_that_is_none_is_refused_and_no_secret_is_told() {
    for (address, what) in [
        ("ftp://somewhere", "or az://"),
        ("file://relative", "or az://"),
        ("s3:/bucket/x", "'//' is missing after 's3:'"),
        ("gs:bucket", "'//' is missing after 'gs:'"),
        ("s3:///prefix", "the bucket is missing"),
        ("https://user:word@host/archive?sig=secret", "or az://"),
        ("az://box:word@account/archive", "from the environment"),
        ("az://box/archive?sig=secret", "from the environment"),
        ("s3://key:wo/word@bucket/archive", "from the environment"),
    ] {
        let error = Objects::open(address, Access::Write).err().expect(address);
        let told = error.to_string();
        assert!(told.contains(what), "{told}");
        assert!(!told.contains("word") && !told.contains("secret"), "{told}");
    }
    assert!(!Path::new("s3:").exists(), "no folder of that name is made");
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    let address = file.path().to_str().expect("text");
    for access in [Access::Read, Access::Write] {
        let told = Objects::open(address, access).err().expect("a file");
        assert!(told.to_string().ends_with("not a directory"));
    }
    let missing = Objects::open("/nowhere/at/all", Access::Read).err();
    assert!(matches!(missing, Some(ObjectsError::Folder { .. })));
    assert_eq!(without_secrets("s3://bucket/a"), "s3://bucket/a");
    assert_eq!(without_secrets("az://box@account/a"), "az://box@account/a");
}

#[test]
fn a_directory_has_one_location_however_it_is_addressed() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    std::fs::create_dir(root.join("books")).unwrap();
    std::os::unix::fs::symlink("books", root.join("link")).unwrap();

    let root = root.display();
    for address in [format!("{root}/link/"), format!("file://{root}/books")] {
        let want = format!("{}:{root}/books", host::name());
        assert_eq!(
            Objects::open(&address, Access::Read).unwrap().location(),
            want
        );
    }
}

#[test]
fn a_name_cannot_leave_the_archive() {
    for (clients, _folder) in places() {
        for name in [
            "../a",
            "chain/../../a",
            "chain//a",
            "chain/./a",
            "chain/a\n",
        ] {
            let created = clients[0].create(name, "1".into());
            let is_refused = matches!(created, Err(ObjectsError::Failed { act: "name", .. }));
            assert!(is_refused, "{name}");
        }
    }
}

#[test]
fn a_listing_of_one_level_leaves_out_deeper_objects() {
    for (clients, _folder) in places() {
        let client = &clients[0];
        for name in ["top", "chain/a", "chain/deep/b", "chains/c"] {
            assert!(client.create(name, "1".into()).unwrap());
        }

        let names = |listed: Result<Vec<Listed>, ObjectsError>| -> Vec<String> {
            listed.unwrap().into_iter().map(|one| one.name).collect()
        };
        assert_eq!(names(client.list_level("")), ["top"]);
        assert_eq!(names(client.list_level("chain/")), ["chain/a"]);
        assert_eq!(names(client.list("chain")), ["chain/a", "chain/deep/b"]);
    }
}
