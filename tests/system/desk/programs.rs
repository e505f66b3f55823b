//! Programs in other languages, and the rate that many callers reach.

use std::process::Command;
use std::time::{Duration, Instant};

use consortium::client::Keystore;
use futures_util::future::join_all;
use reqwest::Method;
use serde_json::json;

use super::world::{World, put};
use crate::support::{apis, connect};

const CALLERS: usize = 64;
const MEASURED: Duration = Duration::from_secs(5);

#[test]
#[ignore = "long: it runs a code generator, and the compilers of Java and Go"]
fn a_generated_java_client_and_a_go_program_do_the_purchase() {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/system/desk/clients/run");
    let dir = tempfile::tempdir().expect("a directory");
    let mut run = Command::new(script);
    let run = run.arg(env!("CARGO_BIN_EXE_consortium")).current_dir(&dir);
    assert!(run.status().expect("bash runs").success());
}

/// Returns the writes per second of [`CALLERS`] callers that each wait for their previous write.
async fn rate(name: &str, write: impl AsyncFn(String)) -> f64 {
    let start = Instant::now();
    let callers = (0..CALLERS).map(async |caller| {
        let mut count = 0;
        while start.elapsed() < MEASURED {
            write(format!("{name}-{caller}-{count}")).await;
            count += 1;
        }
        count
    });
    let count: u32 = join_all(callers).await.into_iter().sum();
    f64::from(count) / start.elapsed().as_secs_f64()
}

/// Prints the rates. Run it with `./test --long --no-capture desk::programs::rate`.
#[tokio::test]
#[ignore = "long: it is a benchmark"]
async fn rate_of_64_callers_beside_that_of_the_rust_client() {
    let world = World::new();
    let keystore = Keystore::at(world.place.path("alice/home"));
    let key = keystore.key("desk").unwrap();
    let client = connect(&world.place.genesis(), apis(&world.place.urls()), key);
    let entries = client.entries().with_keystore(keystore);
    let value = r#"{"text":"hello"}"#;
    let plain = rate("plain", async |key| {
        entries.write(format!("notes/{key}"), value).await.unwrap();
    });
    println!("the Rust client: {:.0} writes per second", plain.await);
    let with_ids = rate("id", async |key| {
        entries
            .write(format!("notes/{key}"), value)
            .with_id(key)
            .await
            .unwrap();
    });
    println!(
        "the Rust client with ids: {:.0} writes per second",
        with_ids.await
    );

    let desk = world.desk("alice", "");
    let erp = desk.program("erp --write notes");
    erp.until("/v1/spaces/notes/records", "/is_complete", true.into())
        .await;
    let through_desk = rate("desk", async |key| {
        let body = json!({"changes": [put("notes", &key, 0, json!({"text": "hello"}))]});
        let request = erp
            .request(Method::POST, "/v1/writes")
            .header("idempotency-key", key);
        let response = request.json(&body).send().await.unwrap();
        response.error_for_status().unwrap().bytes().await.unwrap();
    });
    println!("the desk: {:.0} writes per second", through_desk.await);
}
