//! The output of `tail --changes`, and the text of positions. The table of behaviours tests what
//! the feed contains.

use consortium::client::feed::Position;

use crate::support::{Dev, Place, code, err};

#[test]
fn tail_prints_changes_and_says_where_to_continue() {
    let place = Place::new();
    let _dev = Dev::start(&place, &[]);
    let run = |line: &str| place.run(&format!("--dir ledger {line}"));
    let tail = |more: &str| place.done(&format!("--dir ledger tail --changes {more}"));
    assert_eq!(code(&run("submit put a one\ntwo")), 0);
    assert_eq!(code(&run("submit del absent")), 1);
    let text = tail("");
    assert_eq!(text.lines().count(), 1, "{text}");
    assert!(
        text.contains("  put  a  ") && text.contains("one\\ntwo"),
        "{text}"
    );

    let note = err(&run("tail --changes"));
    let (_, position) = note.trim().split_once("--from ").expect("a position");
    assert_eq!(tail(&format!("--from {position}")), "");
    assert_eq!(code(&run("submit del a")), 0);
    let sheet = tail(&format!("--from {position} -o csv")).replace('"', "");
    assert_eq!(sheet.lines().count(), 2, "{sheet}");
    assert!(sheet.contains(",delete,a,"), "{sheet}");
    assert!(err(&run(&format!("tail --from {position}"))).contains("add --changes"));
    let beyond = err(&run("tail --changes --from 999999"));
    assert!(beyond.contains("out_of_range"), "{beyond}");
}

#[test]
fn every_edit_of_a_position_is_rejected_or_read_exactly() {
    let valid = "18446744073709551615.4294967295r@5f0c91d2";
    let read = |text: &str| text.parse::<Position>().map(|it| it.to_string());
    assert_eq!(read(valid).as_deref(), Ok(valid));
    for start in 0..valid.len() {
        for end in start..=valid.len() {
            for piece in ["", "9", "r", "F", ".", "@", "-", "\0", "é"] {
                let edited = [&valid[..start], piece, &valid[end..]].concat();
                assert!(!read(&edited).is_ok_and(|it| it != edited), "{edited}");
            }
        }
    }
}
