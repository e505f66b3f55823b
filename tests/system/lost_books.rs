//! What `verify --archive` and `member remove` say about closed books that are or would be lost.

use std::fs;

use crate::support::{Dev, Place, err};

#[test]
fn a_lost_book_fails_the_verification_and_one_that_is_kept_elsewhere_is_listed() {
    let place = &Place::new();
    let _dev = Dev::start(place, "--members 1");
    let run = |line: &str| place.done(&format!("{line} --dir ledger/member-0"));
    let verify =
        |archive: &str| format!("verify --genesis ledger/genesis.json --archive {archive}");

    run("space create i/ --writers everybody");
    run("submit put i/26/1 paid");
    run("space close i/26/ --archive kept");
    run("space create p/ --writers everybody --forgettable");
    run("submit put p/1 Ada");
    run("archive kept");

    let report = place.json(&verify("kept"));
    assert_eq!(report["closed_books"], 1);
    assert!(report["absent_books"].is_null() && report["missing_values"].is_null());

    fs::remove_dir_all(place.path("kept/books")).expect("removed");
    let (code, errors) = place.ends(&verify("kept"));
    assert_eq!(code, Some(4), "{errors}");
    assert!(errors.contains("i/26/ was confirmed here"), "{errors}");

    // Nothing says that an archive in another place should have the book.
    fs::rename(place.path("kept"), place.path("moved")).expect("moved");
    for folder in fs::read_dir(place.path("moved")).expect("an archive") {
        let values = folder.expect("a folder").path().join("forgettable");
        if values.exists() {
            fs::remove_dir_all(values).expect("removed");
        }
    }
    place.fails(&verify("moved"), 1, "incomplete: lacks 1");
    let report = place.json(&format!("{} --partial", verify("moved")));
    assert_eq!(report["absent_books"][0]["prefix"], "i/26/");
    assert_eq!(
        report["absent_books"][0]["keepers"][0]["member"],
        "member-0"
    );
    assert_eq!(report["missing_values"], 1);

    // The warning comes before the vote, whatever the ledger then makes of it.
    let errors = err(&place.run("member remove member-0 --dir ledger/member-0"));
    assert!(errors.contains("i/26/ will have no copy"), "{errors}");
}
