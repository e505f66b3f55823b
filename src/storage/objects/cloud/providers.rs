//! Configures the clients for S3, Azure Blob Storage and Google Cloud Storage from the environment.
//!
//! The `object_store` crate defines most of the settings. This module adds settings that the
//! providers' own tools accept but the crate ignores. This module sends no requests. Plain HTTP is
//! allowed only if the environment explicitly enables it. The settings are listed in
//! `docs/operate/archive.md`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use consortium_util::text_file;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3, AwsCredentialProvider};
use object_store::azure::{AzureConfigKey as Azure, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{ClientConfigKey, Error, ObjectStore, RetryConfig};

use super::credentials::ExplainedProvider;
use super::environment::Environment;
use super::location;
use super::refusal::StoreRefusal;
use super::signing::Signing;
use super::transport::{Peer, Transport};

/// The maximum number of retries for one request.
const RETRIES: usize = 5;
/// The maximum time spent retrying one request.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// The default S3 region.
const REGION: &str = "us-east-1";

const AWS_SOURCES: &str = "AWS_ACCESS_KEY_ID with AWS_SECRET_ACCESS_KEY, as printed by \
    'aws configure export-credentials --format env'; AWS_WEB_IDENTITY_TOKEN_FILE with \
    AWS_ROLE_ARN; AWS_CONTAINER_CREDENTIALS_RELATIVE_URI, or AWS_CONTAINER_CREDENTIALS_FULL_URI \
    with AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE; the role of this machine";
const AZURE_SOURCES: &str = "AZURE_STORAGE_ACCOUNT_KEY; AZURE_STORAGE_SAS_TOKEN; \
    AZURE_CLIENT_ID and AZURE_TENANT_ID with AZURE_CLIENT_SECRET or AZURE_FEDERATED_TOKEN_FILE; \
    AZURE_USE_AZURE_CLI=true; the identity of this machine";
const GOOGLE_SOURCES: &str = "a file named by GOOGLE_SERVICE_ACCOUNT or \
    GOOGLE_APPLICATION_CREDENTIALS; the credentials from 'gcloud auth application-default login'; \
    the service account of this machine";

/// A client for a store, and the description of the place that it was configured to reach.
pub(super) struct Cloud {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) location: String,
}

/// Creates a client for the store at `address`.
pub(super) fn open(scheme: &str, address: &str, environment: &Environment) -> Result<Cloud, Error> {
    match scheme {
        "gs" => google(address, environment),
        "s3" | "s3a" => s3(address, environment),
        _ => azure(address, environment),
    }
}

fn retry() -> RetryConfig {
    RetryConfig {
        max_retries: RETRIES,
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    }
}

fn config_error(refusal: StoreRefusal) -> Error {
    Error::Generic {
        store: "settings",
        source: refusal.into(),
    }
}

fn s3(address: &str, environment: &Environment) -> Result<Cloud, Error> {
    let permission = "AWS_ALLOW_HTTP";
    let ignores_endpoints = environment.is_on("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS");

    let mut builder = AmazonS3Builder::new().with_url(address).with_retry(retry());
    if let Some(endpoint) = environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
        builder = builder.with_metadata_endpoint(endpoint.trim_end_matches('/'));
    }
    for (key, name, value) in environment.known("AWS_") {
        if !(ignores_endpoints && name.starts_with("AWS_ENDPOINT_URL")) {
            builder = builder.with_config(key, value);
        }
    }
    check_profile(&builder, environment).map_err(config_error)?;
    check_credentials(&builder, environment).map_err(config_error)?;

    let region = builder.get_config_value(&S3::Region);
    let region = region.unwrap_or_else(|| REGION.into());
    // `object_store` does not know the endpoints of the AWS China partition.
    if region.starts_with("cn-") && !is_any_set(&builder, &[S3::Endpoint, S3::S3Endpoint]) {
        builder = builder.with_endpoint(format!("https://s3.{region}.amazonaws.com.cn"));
    }

    let transport = Transport::new(permission, Peer::Credentials);
    let credentials_client = builder.clone().with_http_connector(transport).build()?;
    let credentials: AwsCredentialProvider = Arc::new(ExplainedProvider {
        inner: Arc::clone(credentials_client.credentials()),
        places: AWS_SOURCES,
    });

    let peer = if is_on(&builder, S3::S3Express) {
        // S3 Express signs requests with session credentials and does not support `Content-MD5`.
        Peer::Store
    } else {
        Peer::S3(Arc::new(Signing::new(Arc::clone(&credentials), region)))
    };
    let builder = builder.with_credentials(credentials);
    let transport = Transport::new(permission, peer);
    Ok(Cloud {
        location: location::of_s3(address, &builder),
        store: Arc::new(builder.with_http_connector(transport).build()?),
    })
}

/// Refuses settings that rely on an AWS profile. `object_store` reads none, so it would act as
/// another account, or send the archive to Amazon instead of the company's own server.
fn check_profile(builder: &AmazonS3Builder, environment: &Environment) -> Result<(), StoreRefusal> {
    if environment.get("AWS_PROFILE").is_some() {
        let next = "export the profile's keys with 'aws configure export-credentials --format \
                    env', set AWS_REGION and any AWS_ENDPOINT_URL, and unset AWS_PROFILE";
        return Err(StoreRefusal::permanent(
            "AWS_PROFILE is not supported",
            next,
        ));
    }

    let path = match environment.get("AWS_CONFIG_FILE") {
        Some(path) => PathBuf::from(path),
        None => std::env::home_dir().unwrap_or_default().join(".aws/config"),
    };
    if !is_any_set(builder, &[S3::Endpoint, S3::S3Endpoint])
        && text_file::read(&path, text_file::BYTES_MAX)
            .is_ok_and(|text| text.contains("endpoint_url"))
    {
        let what = format!("the endpoint_url in {} is not supported", path.display());
        let next = "set AWS_ENDPOINT_URL, or AWS_CONFIG_FILE=/dev/null if the bucket is at Amazon";
        return Err(StoreRefusal::permanent(what, next));
    }
    Ok(())
}

/// Keeps `object_store` from asking the instance's metadata service if that is forbidden.
fn check_credentials(
    builder: &AmazonS3Builder,
    environment: &Environment,
) -> Result<(), StoreRefusal> {
    let is_set = |key: &S3| builder.get_config_value(key).is_some();
    let sources: [&[S3]; 4] = [
        &[S3::AccessKeyId],
        &[S3::WebIdentityTokenFile, S3::RoleArn],
        &[S3::ContainerCredentialsRelativeUri],
        &[
            S3::ContainerCredentialsFullUri,
            S3::ContainerAuthorizationTokenFile,
        ],
    ];
    let has_source = sources.iter().any(|keys| keys.iter().all(is_set));

    if !has_source
        && !is_on(builder, S3::SkipSignature)
        && environment.is_on("AWS_EC2_METADATA_DISABLED")
    {
        let why = "AWS_EC2_METADATA_DISABLED is set";
        return Err(StoreRefusal::no_credentials(why, AWS_SOURCES));
    }
    Ok(())
}

fn is_any_set(builder: &AmazonS3Builder, keys: &[S3]) -> bool {
    let mut values = keys.iter().map(|key| builder.get_config_value(key));
    values.any(|value| value.is_some())
}

fn is_on(builder: &AmazonS3Builder, key: S3) -> bool {
    builder.get_config_value(&key).as_deref() == Some("true")
}

fn azure(address: &str, environment: &Environment) -> Result<Cloud, Error> {
    let permission = "AZURE_ALLOW_HTTP";
    let mut builder = MicrosoftAzureBuilder::new()
        .with_url(address)
        .with_retry(retry());
    let connection = environment.get("AZURE_STORAGE_CONNECTION_STRING");
    for (key, value) in connection.map(parse_connection_string).unwrap_or_default() {
        builder = builder.with_config(key, value);
    }

    // The names that the Azure CLI and App Service use.
    for (key, name) in [
        (Azure::AccountName, "AZURE_STORAGE_ACCOUNT"),
        (Azure::AccessKey, "AZURE_STORAGE_KEY"),
        (Azure::MsiEndpoint, "IDENTITY_ENDPOINT"),
    ] {
        if let Some(value) = environment.get(name) {
            builder = builder.with_config(key, value);
        }
    }

    for (key, _, value) in environment.known("AZURE_") {
        builder = builder.with_config(key, value);
    }

    let is_emulated = builder.get_config_value(&Azure::UseEmulator).as_deref() == Some("true");
    let is_named = builder.get_config_value(&Azure::AccountName).is_some();
    if !is_emulated && !is_named && !address.contains('@') {
        let next = "set AZURE_STORAGE_ACCOUNT_NAME, or AZURE_STORAGE_CONNECTION_STRING";
        return Err(config_error(StoreRefusal::permanent(
            "no storage account is set for Azure",
            next,
        )));
    }

    let transport = Transport::new(permission, Peer::Credentials);
    let credentials_client = builder.clone().with_http_connector(transport).build()?;
    let credentials = ExplainedProvider {
        inner: Arc::clone(credentials_client.credentials()),
        places: AZURE_SOURCES,
    };

    let builder = builder.with_credentials(Arc::new(credentials));
    let transport = Transport::new(permission, Peer::Store);
    Ok(Cloud {
        location: location::of_azure(address, &builder, environment),
        store: Arc::new(builder.with_http_connector(transport).build()?),
    })
}

/// Parses an Azure connection string into settings.
fn parse_connection_string(connection: &str) -> Vec<(Azure, String)> {
    let parts = connection
        .split(';')
        .filter_map(|part| part.split_once('='));
    let parts: BTreeMap<&str, &str> = parts.collect();

    let endpoint = if let Some(endpoint) = parts.get("BlobEndpoint") {
        Some(endpoint.trim_end_matches('/').to_owned())
    } else if let Some(account) = parts.get("AccountName")
        && let Some(suffix) = parts.get("EndpointSuffix")
    {
        Some(format!("https://{account}.blob.{suffix}"))
    } else {
        None
    };

    let part = |name| parts.get(name).map(|value| (*value).to_owned());
    let settings = [
        (Azure::AccountName, part("AccountName")),
        (Azure::AccessKey, part("AccountKey")),
        (Azure::SasKey, part("SharedAccessSignature")),
        (Azure::Endpoint, endpoint),
    ];
    settings
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect()
}

fn google(address: &str, environment: &Environment) -> Result<Cloud, Error> {
    let permission = "GOOGLE_ALLOW_HTTP";

    // Override the default of `object_store`, which allows plain HTTP for this store and so could
    // expose the bearer token.
    let plain = GoogleConfigKey::Client(ClientConfigKey::AllowHttp);
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_url(address)
        .with_config(plain, "false")
        // Objects are deleted one at a time, so a batch request would gain nothing.
        .with_disable_bulk_delete(true)
        .with_retry(retry());
    if let Some(file) = environment.get("SERVICE_ACCOUNT") {
        builder = builder.with_service_account_path(file);
    }
    for (key, _, value) in environment.known("GOOGLE_") {
        builder = builder.with_config(key, value);
    }

    let transport = Transport::new(permission, Peer::Credentials);
    let credentials_client = builder.clone().with_http_connector(transport).build()?;
    let credentials = ExplainedProvider {
        inner: Arc::clone(credentials_client.credentials()),
        places: GOOGLE_SOURCES,
    };

    let builder = builder.with_credentials(Arc::new(credentials));
    let transport = Transport::new(permission, Peer::Store);
    Ok(Cloud {
        location: location::of_google(address, &builder),
        store: Arc::new(builder.with_http_connector(transport).build()?),
    })
}
