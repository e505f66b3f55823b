//! Certificates and tokens that are renewed, due for renewal, or useless to clients.

use consortium::client::{Api, Credentials, Roots};

use super::*;

#[test]
fn config_check_rejects_a_certificate_that_clients_would_reject() {
    let place = Place::new();
    found_alice(&place);
    run(&place, "certificate create --for 6days");
    assert!(!run(&place, "config check").contains("expires at"));
    let (certificate, key) = Authority::new("company").issue("localhost", 2100);
    write(&place, "api.crt", &certificate);
    write(&place, "api.key", &key);
    fails(
        &place,
        "config check",
        1,
        "access_config: has no subjectAltName",
    );
}

#[test]
fn a_client_follows_renewed_files_and_a_token_is_announced_before_it_expires() {
    let place = Place::new();
    found_alice(&place);
    run(&place, "certificate create");
    let authority = Authority::new("clients");
    authority.install(&place);
    run(
        &place,
        "token add erp --may read --client-certificate erp --for 1h",
    );
    let _member = start(&place);
    let renew = |year| {
        let (certificate, key) = authority.issue("erp", year);
        write(&place, "erp.pem", &format!("\u{feff}{certificate}{key}"));
    };
    renew(2000);
    let [own, ca] = ["erp.pem", "api.crt"].map(|name| place.path(DIR).join(name));
    let credentials = Credentials::default().with_roots(Roots::from_file(ca).unwrap());
    let credentials = credentials.with_client_certificate(&own, &own).unwrap();
    let url = format!("https://{}", stranger(&place).address);
    let api = Api::with_credentials(&url, &credentials).unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let status = || runtime.block_on(api.status(std::time::Duration::from_secs(60)));
    assert!(status().is_err(), "an expired certificate was accepted");
    renew(2100);
    run(&place, "certificate create --replace");
    place.until("both renewed files to be used", || status().ok());

    let metrics = operator(&place).get("/metrics").text;
    assert!(metrics.contains("\nconsortium_token_renewal_timestamp_seconds "));
    let is_announced = || {
        operator(&place)
            .get("/v1/status")
            .text
            .contains("'erp' expires")
    };
    assert!(!is_announced());
    let older = read(&place, "tokens.toml").replace("issued = \"", "issued = \"2000-01-01\" # ");
    write(&place, "tokens.toml", &older);
    place.until("the warning", || is_announced().then_some(()));
}

#[test]
fn commands_with_the_members_directory_trust_the_certificate_that_it_presents() {
    let place = &keys::found("alice");
    let member = keys::start_all(place, "alice");
    let local = consortium_admin::LocalAccess::new(&place.path(DIR), &keys::url(place, "alice"));
    let lasting = Api::with_credentials(&local.url, &local.credentials().unwrap()).unwrap();
    // The member keeps its automatic certificate until it restarts.
    run(place, "certificate create");
    run(place, "client add billing");
    drop(member);
    let _member = place.launch(DIR, &[]);
    run(place, "client allow billing --may read");
    let status = lasting.status(std::time::Duration::from_secs(60));
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(status)
        .unwrap();
    run(place, "certificate create --replace");
    run(place, "client list");
    write(place, "api.crt", "damaged");
    run(place, "client list");
}
