//! Describes where a store really is, so that people and programs can tell two copies apart.
//!
//! An address is not enough for that. The same path exists on many machines, the name of a
//! container is unique only within its Azure account, and that of a bucket only on its server. The
//! functions here follow the rules by which `object_store` chooses the account and the server.
//!
//! Invariants:
//! - A location contains no credentials. Tested by
//!   `a_location_names_the_account_and_the_server_but_no_secret`.

use consortium_util::text_file;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3};
use object_store::azure::{AzureConfigKey as Azure, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Google};
use serde_json::Value;
use url::{Host, Url};

use super::environment::Environment;
use crate::objects::host;

/// The server and the account that `object_store` assumes for Azure's emulator.
const EMULATOR_URL: &str = "http://127.0.0.1:10000";
const EMULATOR_ACCOUNT: &str = "devstoreaccount1";

pub(super) fn of_s3(address: &str, builder: &AmazonS3Builder) -> String {
    let setting = |key| builder.get_config_value(&key);
    let endpoint = setting(S3::S3Endpoint).or_else(|| setting(S3::Endpoint));

    let (bucket, prefix) = split(address);
    describe(&format!("s3://{bucket}"), prefix, endpoint)
}

pub(super) fn of_azure(
    address: &str,
    builder: &MicrosoftAzureBuilder,
    environment: &Environment,
) -> String {
    let setting = |key| builder.get_config_value(&key);
    let is_on = |key| {
        let value = setting(key).unwrap_or_default().to_ascii_lowercase();
        ["1", "true", "on", "yes", "y"].contains(&value.as_str())
    };

    let (mut container, prefix) = split(address);
    let mut account = setting(Azure::AccountName);
    let mut endpoint = setting(Azure::Endpoint);
    let mut is_fabric = is_on(Azure::UseFabricEndpoint);

    // An account in the address takes precedence over the settings.
    if let Some((name, host)) = container.split_once('@') {
        let (first, domain) = host.split_once('.').unwrap_or((host, ""));
        container = name;
        account = Some(first.to_owned());
        is_fabric |= domain.ends_with("fabric.microsoft.com");
        if is_fabric && domain.starts_with('z') {
            endpoint = Some(format!("https://{host}"));
        }
    }

    let account = account.unwrap_or_else(|| EMULATOR_ACCOUNT.into());
    if is_on(Azure::UseEmulator) {
        let emulator = environment.get("AZURITE_BLOB_STORAGE_URL");
        endpoint = Some(emulator.unwrap_or(EMULATOR_URL).into());
    } else if is_fabric && endpoint.is_none() {
        endpoint = Some(format!("https://{account}.blob.fabric.microsoft.com"));
    }

    // A connection string names the usual server too, which must not look like another place.
    let usual = format!("https://{account}.blob.core.windows.net");
    endpoint.take_if(|endpoint| *endpoint == usual);
    describe(&format!("az://{container}@{account}"), prefix, endpoint)
}

pub(super) fn of_google(address: &str, builder: &GoogleCloudStorageBuilder) -> String {
    let setting = |key| builder.get_config_value(&key);
    let in_service_account = || {
        let key = match setting(Google::ServiceAccount) {
            Some(path) => text_file::read(path.as_ref(), text_file::BYTES_MAX).ok()?,
            None => setting(Google::ServiceAccountKey)?,
        };
        let key: Value = serde_json::from_str(&key).ok()?;
        key["gcs_base_url"].as_str().map(str::to_owned)
    };
    let endpoint = setting(Google::BaseUrl).or_else(in_service_account);

    let (bucket, prefix) = split(address);
    describe(&format!("gs://{bucket}"), prefix, endpoint)
}

/// Returns the bucket and the prefix of a cloud's address.
pub(super) fn split(address: &str) -> (&str, &str) {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    (bucket, prefix.trim_matches('/'))
}

fn describe(bucket: &str, prefix: &str, endpoint: Option<String>) -> String {
    let place = format!("{bucket}/{prefix}");
    let place = place.trim_end_matches('/');

    // An endpoint that is no URL cannot be reached, and we cannot tell which part of it is secret.
    let endpoint = endpoint.and_then(|endpoint| Url::parse(&endpoint).ok());
    let Some(endpoint) = endpoint.filter(Url::has_host) else {
        return place.to_owned();
    };

    let origin = endpoint.origin().ascii_serialization();
    let server = format!("{origin}{}", endpoint.path().trim_end_matches('/'));
    let is_on_this_machine = match endpoint.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        Some(Host::Domain(name)) => name == "localhost",
        None => false,
    };

    if is_on_this_machine {
        format!("{place} at {server} on {}", host::name())
    } else {
        format!("{place} at {server}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::Objects;

    /// Opening a store sends no request, so nothing is contacted here.
    fn location(address: &str, settings: &str) -> String {
        let credentials = "AWS_ACCESS_KEY_ID=key AWS_SECRET_ACCESS_KEY=secret \
            AZURE_STORAGE_ACCOUNT_KEY=c2VjcmV0";
        let variables = credentials.split(' ').chain(settings.split(' '));
        let variables = variables.filter_map(|variable| variable.split_once('='));
        let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));

        let objects = Objects::in_cloud(address, &environment.collect());
        objects.expect(address).location()
    }

    #[test]
    fn a_location_names_the_account_and_the_server_but_no_secret() {
        let google = "GOOGLE_SERVICE_ACCOUNT_KEY={\"private_key\":\"secret\",\
            \"private_key_id\":\"a\",\"client_email\":\"a\",\"disable_oauth\":true,\
            \"gcs_base_url\":\"https://127.0.0.1:1\"}";

        for (address, settings, want) in [
            (
                "s3a://books/a/",
                "AWS_ENDPOINT_URL=https://me:secret@127.0.0.1:1/?sig=secret",
                "s3://books/a at https://127.0.0.1:1",
            ),
            (
                "s3://books",
                "AWS_ENDPOINT_URL=https://127.0.0.1:1 AWS_ENDPOINT_URL_S3=https://127.0.0.1:2",
                "s3://books at https://127.0.0.1:2",
            ),
            (
                "azure://books/a",
                "AZURE_STORAGE_CONNECTION_STRING=AccountName=maker;AccountKey=c2VjcmV0;\
                 BlobEndpoint=https://127.0.0.1:1/maker/",
                "az://books@maker/a at https://127.0.0.1:1/maker",
            ),
            (
                "abfss://books@haulier.dfs.core.windows.net/a",
                "AZURE_STORAGE_ACCOUNT=maker AZURE_STORAGE_ENDPOINT=https://127.0.0.1:1",
                "az://books@haulier/a at https://127.0.0.1:1",
            ),
            (
                "az://books",
                "AZURE_STORAGE_USE_EMULATOR=true AZURITE_BLOB_STORAGE_URL=http://127.0.0.1:1",
                "az://books@devstoreaccount1 at http://127.0.0.1:1",
            ),
            (
                "gs://books/a",
                google,
                "gs://books/a at https://127.0.0.1:1",
            ),
            (
                "gs://books/a",
                &format!("{google} GOOGLE_BASE_URL=https://127.0.0.1:2"),
                "gs://books/a at https://127.0.0.1:2",
            ),
        ] {
            let want = format!("{want} on {}", host::name());
            assert_eq!(location(address, settings), want);
        }
    }

    #[test]
    fn only_an_unusual_server_is_named() {
        assert_eq!(
            of_s3("s3://books/a", &AmazonS3Builder::new()),
            "s3://books/a"
        );

        let builder = MicrosoftAzureBuilder::new().with_account("maker");
        let usual = "https://maker.blob.core.windows.net";
        for builder in [builder.clone(), builder.with_endpoint(usual.into())] {
            let location = of_azure("az://books/a", &builder, &Environment::default());
            assert_eq!(location, "az://books@maker/a");
        }
    }
}
