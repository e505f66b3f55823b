//! Tests of the rulebook.

use crate::Rulebook;

const PACKS: &str = include_str!("packs.toml");

#[test]
fn the_example_parses() {
    let book = Rulebook::parse(PACKS).unwrap();
    println!("{}", book.spaces()[1].rule_set.to_file());
    let value = br#"{"batch":"B1","serial":"1","holder":"maker","state":"active"}"#;
    assert_eq!(book.spaces()[1].check_value(b"packs/B1/1", value), Ok(()));
}
