//! Profiles are read as the AWS CLI reads them.

use super::*;

const CONFIG: &str = "\
# as 'aws configure' leaves it
[default]
region = eu-west-1
[profile default]
region = eu-west-2
[ profile  \"work\" ]
Region=eu-north-1 # near
services = ours
endpoint_url = http://all
s3 =
  region = nowhere
  addressing_style = path
aws_access_key_id = of-config
aws_secret_access_key = word
[services ours]
dynamodb =
  endpoint_url = http://tables
s3 =
  endpoint_url = http://objects
[work]
region = none
[profile guest]
sso_account_id = 1
[profile helper]
credential_process = /bin/helper
aws_access_key_id = behind
[profile role]
role_arn = arn:role
source_profile = work
[profile pod]
role_arn = arn:role
web_identity_token_file = /token
[profile plain]
endpoint_url = http://all
ignore_configured_endpoint_urls = true
";

const CREDENTIALS: &str = "\
[default]
aws_access_key_id = first
aws_secret_access_key = w=rd
aws_session_token = t/ken==
[profile work]
aws_access_key_id = not-here
[helper]
aws_access_key_id = before
aws_secret_access_key = word
";

/// What the files say to this environment.
fn read(variables: &[(&str, &str)]) -> (Settings, Result<Settings, StoreRefusal>) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).expect("written");
        path.to_str().expect("text").to_owned()
    };
    let files = [
        ("AWS_CONFIG_FILE".to_owned(), file("config", CONFIG)),
        (
            "AWS_SHARED_CREDENTIALS_FILE".to_owned(),
            file("credentials", CREDENTIALS),
        ),
    ];
    let variables = variables
        .iter()
        .map(|(name, value)| ((*name).into(), (*value).into()));
    let environment: Environment = variables.chain(files).collect();
    let profile = Profile::read(&environment);
    (
        profile.region_and_endpoint(&environment),
        profile.credentials(),
    )
}

fn set(settings: &[(Key, &str)]) -> Settings {
    settings
        .iter()
        .map(|(key, value)| (*key, (*value).to_owned()))
        .collect()
}

#[test]
fn what_the_environment_leaves_open_comes_from_the_profile() {
    let keys = |key, secret| [(Key::AccessKeyId, key), (Key::SecretAccessKey, secret)];
    let first = [&keys("first", "w=rd")[..], &[(Key::Token, "t/ken==")]].concat();
    for (variables, place, credentials) in [
        (&[][..], &[(Key::Region, "eu-west-2")][..], &first[..]),
        (&[("AWS_DEFAULT_REGION", "here")], &[], &first),
        (
            &[("AWS_PROFILE", "work")],
            &[
                (Key::Region, "eu-north-1"),
                (Key::Endpoint, "http://objects"),
            ],
            &keys("of-config", "word"),
        ),
        (
            &[("AWS_PROFILE", "work"), ("AWS_ENDPOINT_URL", "http://here")],
            &[(Key::Region, "eu-north-1")],
            &keys("of-config", "word"),
        ),
        (&[("AWS_PROFILE", "plain")], &[], &[]),
        (&[("AWS_PROFILE", "helper")], &[], &keys("before", "word")),
        (
            &[("AWS_PROFILE", "pod")],
            &[],
            &[
                (Key::WebIdentityTokenFile, "/token"),
                (Key::RoleArn, "arn:role"),
            ],
        ),
    ] {
        let (ours, keys) = read(variables);
        assert_eq!(ours, set(place), "{variables:?}");
        assert_eq!(
            keys.expect("a kind that is read"),
            set(credentials),
            "{variables:?}"
        );
    }
}

#[test]
fn credentials_that_are_not_read_are_named_and_no_others_taken() {
    for (profile, what) in [
        ("guest", "'sso_account_id'"),
        ("role", "'role_arn'"),
        ("nobody", "there is no profile 'nobody' in "),
    ] {
        let (_, credentials) = read(&[("AWS_PROFILE", profile)]);
        let refusal = credentials.expect_err(profile);
        assert!(refusal.what.contains(what), "{}", refusal.what);
        assert!(refusal.next.contains("AWS_PROFILE"), "{}", refusal.next);
    }
}

#[test]
fn a_default_profile_that_is_passed_over_is_told_with_its_remedy() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let path = folder.path().join("config");
    let sought = |config: &str| {
        std::fs::write(&path, config).expect("written");
        let name = |name: &str| (name.to_owned(), path.to_str().expect("text").to_owned());
        let files = ["AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE"].map(name);
        Profile::read(&files.into_iter().collect()).describe_search()
    };
    let export = "aws configure export-credentials --profile 'default'";
    for (setting, is_read) in [
        ("sso_account_id = 1", false),
        ("role_arn = arn:role", false),
        ("credential_process = /bin/helper", false),
        ("login_session = arn:somebody", false),
        ("region = eu-west-1", true),
    ] {
        let told = sought(&format!("[default]\n{setting}\n"));
        let (kind, _) = setting.split_once(' ').expect("a name");
        assert_eq!(told.contains(export), !is_read, "{told}");
        assert_eq!(told.contains(&format!("'{kind}'")), !is_read, "{told}");
    }
}
