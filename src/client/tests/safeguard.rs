//! A client without the checks of an application that has secrets.

use consortium_membership::register::OWN;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_client_without_a_safeguard_signs_nothing_for_records() {
    let world = World::new([Acts::After(5); 4]);
    let parameters = Parameters {
        application: "records".into(),
        ..Parameters::default()
    };
    let client = Client::new(
        world.clone(),
        TrustRoot::of(&world.genesis).unwrap(),
        &parameters,
        secret(),
        Options::default(),
    );
    let (_folder, keystore) = new_keystore();

    let with_id = client.submit_named(&keystore, "id", OPERATION, Wait::Durable);
    let errors = [
        with_id.await.unwrap_err(),
        client.submit(OPERATION, Wait::Durable).await.unwrap_err(),
        client.enqueue(OPERATION, Wait::Durable).await.unwrap_err(),
        client.put(b"key", b"value").await.unwrap_err(),
        client.cas(b"key", None, b"value").await.unwrap_err(),
        client.dry_run(&OPERATION).await.unwrap_err(),
    ];
    for error in errors {
        assert!(error.has_code(ProblemCode::Invalid), "{error}");
    }
    assert!(world.sent().is_empty());

    let own = Bytes::from_static(&[OWN, 0]);
    client.submit(own, Wait::Durable).await.unwrap();
}
