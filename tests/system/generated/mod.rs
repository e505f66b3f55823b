//! Clients that are generated from `openapi.json` can use a member.

use std::process::Command;

use serde_json::Value;

/// Adds the places below `value` whose type a generator would have to guess to `found`.
fn find_vague_types(value: &Value, place: &str, found: &mut Vec<String>) {
    let kind = &value["type"];
    let kinds = kind
        .as_array()
        .map_or(std::slice::from_ref(kind), Vec::as_slice);
    let has_width = value["format"] == "int32" || value["format"] == "int64";
    if (kinds.contains(&"integer".into()) && !has_width)
        || (kinds.contains(&"array".into()) && value["items"].is_null())
    {
        found.push(place.into());
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        find_vague_types(field, &format!("{place}/{name}"), found);
    }
    for item in value.as_array().into_iter().flatten() {
        find_vague_types(item, place, found);
    }
}

#[test]
fn every_integer_has_a_width_and_every_array_has_items() {
    let document = serde_json::from_str(include_str!("../../../src/api/openapi.json"));
    let mut found = Vec::new();
    find_vague_types(&document.expect("JSON"), "", &mut found);
    assert_eq!(found, [""; 0]);
}

#[test]
#[ignore = "long: it runs two code generators and the Java compiler"]
fn generated_java_and_python_clients_compile_write_and_read() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/generated/run");
    let dir = tempfile::tempdir().expect("a directory");
    let mut run = Command::new(script);
    let run = run.arg(env!("CARGO_BIN_EXE_consortium")).current_dir(&dir);
    assert!(run.status().expect("bash runs").success());
}
