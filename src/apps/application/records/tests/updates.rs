//! Updates: how they change a record, how they are encoded, and how much work they may do. The
//! transcripts `updates` and `agreement_on_an_update` have their results.

use super::*;

#[test]
fn only_the_values_of_the_named_fields_change() {
    for (record, fields, changed) in [
        (
            r#" { "price" : 1.10, "holder" : "maker" , "big":1e400 } "#,
            r#"{"holder": "haulier"}"#,
            r#" { "price" : 1.10, "holder" : "haulier" , "big":1e400 } "#,
        ),
        (
            r#"{"b":[1,{"a":"}"}],"a":{"b":1}}"#,
            r#"{"a":0.10,"b":[ 2 ]}"#,
            r#"{"b":[ 2 ],"a":0.10}"#,
        ),
        (r#"{"\u0061":1}"#, r#"{"a":null}"#, r#"{"\u0061":null}"#),
        (
            r#"{"a":1 }"#,
            r#"{"z" : 1, "a":2, "\u00e9":true}"#,
            r#"{"a":2,"z":1,"\u00e9":true }"#,
        ),
        ("\n{ }", r#"{"a":1,"b":2}"#, "\n{\"a\":1,\"b\":2 }"),
    ] {
        let set = FieldSet::new(["k"], fields);
        assert_eq!(set.apply(Some(record.as_bytes())), Ok(changed.into()));
    }
}
