//! The `token` and `certificate` commands, which protect a member's HTTP API.
//!
//! Both only change files in the member's directory, so they work whether or not the member is
//! running. See `docs/operate/access.md`.

mod sign;

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use consortium_api::Scopes;
use consortium_api::access::show_time;
use consortium_crypto::SecretKey;
use consortium_datadir::access::AccessError;
use consortium_datadir::access::files::{replace_private, replace_with_mode};
use consortium_datadir::config::{CONFIG_FILE, Config, is_host_name};
use consortium_datadir::member_dir;
use consortium_datadir::shell_quoting::word;
use consortium_engine_client::Keystore;
use consortium_node::access::self_signed;
use consortium_node::access::tokens::{self, Applied, State, Token};
use serde::Serialize;
use zeroize::Zeroizing;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, or_dash, pairs, say, table};
use crate::shell::runtime::on_runtime;
use crate::shell::{lists, packaged};

/// The files that `certificate create` writes, unless the settings name others.
const CERTIFICATE_FILE: &str = "api.crt";
const KEY_FILE: &str = "api.key";
/// A new certificate is valid from this long ago, so that clients with a slow clock accept it.
const BACKDATE: Duration = Duration::from_secs(3_600);
/// The longest validity, which is 100 years. It keeps dates within four digits.
const VALIDITY_MAX: Duration = Duration::from_secs(36_525 * 86_400);

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print its secret, which cannot be shown again.
    #[command(after_help = ADD_HELP)]
    Add(AddArgs),
    /// Print a short-lived token for curl or the web console, signed with a key of the ledger.
    #[command(after_help = "Example:  consortium token sign --link --dir alice")]
    Sign(sign::SignArgs),
    /// List the tokens of the member in --dir.
    #[command(after_help = "Example:  consortium token list --dir alice")]
    List,
    /// Revoke a token. A running member rejects it at once and ends its event streams.
    #[command(after_help = "Example:  consortium token revoke billing --dir alice")]
    Revoke {
        /// The token's name.
        name: String,
    },
}

const ADD_HELP: &str = "\
Scopes:
  monitor        Read metrics and health details
  read           Read everything
  read:PREFIX    Read the keys that start with PREFIX (write a comma as %2C and a % as %25)
  submit         Submit signed transactions
  sign-as:NAME   Send operations as JSON, which the member signs as its client NAME

From its first token on, a member rejects requests without a credential.

Example:  consortium token add billing --may read:invoices/,submit --for 90days --dir alice";

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The name under which the token appears in the member's log.
    name: String,
    /// The token's permissions, as scopes separated by commas.
    #[arg(long, value_name = "SCOPES", required = true)]
    may: Vec<String>,
    /// How long the token is valid, such as 90days or 12h [default: until it is revoked].
    #[arg(long = "for", value_name = "DURATION", value_parser = validity)]
    validity: Option<Duration>,
    /// Limit the token to this many requests or transactions per second.
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// Give the scopes to client certificates with this DNS name or common name, without a secret.
    #[arg(long, value_name = "NAME")]
    client_certificate: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// Create a self-signed certificate, and set up the member in --dir to serve HTTPS with it.
    #[command(
        after_help = "Example:  consortium certificate create --dir alice --host alice.example \
                      --host 10.0.0.1"
    )]
    Create(CreateArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    /// A name or IP address by which clients reach the member. Repeat it for each one.
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    #[arg(default_value = "localhost,127.0.0.1,::1")]
    #[arg(value_parser = lists::item::<String>)]
    host: Vec<String>,
    /// How long the certificate is valid.
    #[arg(long = "for", value_name = "DURATION", value_parser = validity)]
    #[arg(default_value = "2years")]
    validity: Duration,
    /// Replace the existing certificate and key. Clients then need the new certificate.
    #[arg(long)]
    replace: bool,
}

fn validity(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(time) if !time.is_zero() && time <= VALIDITY_MAX => Ok(time),
        Ok(_) => Err("it must be more than zero and at most 100years".into()),
        Err(why) => Err(format!("{why}; write for example 90days or 12h")),
    }
}

impl From<AccessError> for Failure {
    fn from(error: AccessError) -> Self {
        Self::refused(ErrorName::AccessConfig, &error, error.help.clone())
    }
}

/// Returns `--dir`, which must be the directory of one member.
fn own_dir<'a>(common: &'a Common, command: &str) -> Result<&'a Path, Failure> {
    let what = format!("'{command}' needs the member's directory");
    let dir = common.need_dir(&what, "add --dir MEMBER_DIR")?;
    member_dir::check_dir(dir)?;

    if !member_dir::has_keys(dir) && !member_dir::has_settings(dir) {
        return Err(Failure::refused(
            ErrorName::NotAMemberDir,
            format!("'{}' is not a member's directory", dir.display()),
            "give --dir the directory that `consortium key generate` created",
        ));
    }

    Ok(dir)
}

fn accepts_keys(dir: &Path) -> bool {
    Config::load(dir).is_ok_and(|settings| settings.api_ledger_keys)
}

/// A token as the commands print it.
#[derive(Serialize)]
struct Listed {
    name: String,
    may: Scopes,
    state: State,
    expires: Option<String>,
    rate: Option<NonZeroU32>,
    client_certificate: Option<String>,
}

impl From<&Token> for Listed {
    fn from(token: &Token) -> Self {
        Self {
            name: token.name.clone(),
            may: token.may.clone(),
            state: token.state(),
            expires: token.expires.clone(),
            rate: token.rate,
            client_certificate: token.client_certificate.clone(),
        }
    }
}

impl Listed {
    fn table(all: &[Self]) -> String {
        let row = |token: &Self| {
            let state = match token.state {
                State::Valid => "valid",
                State::Expired => "expired",
                State::Revoked => "revoked",
            };
            vec![
                token.name.clone(),
                state.into(),
                token.may.to_string(),
                or_dash(token.expires.as_ref()),
                or_dash(token.rate),
                or_dash(token.client_certificate.as_ref()),
            ]
        };
        let heads = ["name", "state", "may", "expires", "rate", "certificate"];
        table(&heads, &all.iter().map(row).collect::<Vec<_>>())
    }
}

/// The output of `token add`.
#[derive(Serialize)]
struct Added<'a> {
    #[serde(flatten)]
    token: Listed,
    secret: Option<&'a str>,
}

pub(crate) fn token(common: &Common, command: &TokenCommand) -> Result<(), Failure> {
    // The error is deferred, because `token sign` needs no member's directory.
    let dir = own_dir(common, "token");
    let output = Output::new(common);

    match command {
        TokenCommand::Add(args) => add(dir?, output, args),
        TokenCommand::Sign(args) => on_runtime(sign::sign(common, args)),
        TokenCommand::List => {
            let dir = dir?;
            let all: Vec<Listed> = tokens::list(dir)?.iter().map(Listed::from).collect();
            if let Some(note) = tokens::missing_file_note(dir)
                && !accepts_keys(dir)
            {
                say(format!("note: {note}"));
            }

            output.document(&all, |all| Listed::table(all))
        }
        TokenCommand::Revoke { name } => {
            require_applied(tokens::revoke(dir?, name)?)?;
            say(format!("revoked the token '{name}'"));

            if !output.is_json() {
                return Ok(());
            }

            let revoked = serde_json::json!({ "name": name, "state": State::Revoked });
            output.document(&revoked, |_| String::new())
        }
    }
}

fn add(dir: &Path, output: Output, args: &AddArgs) -> Result<(), Failure> {
    let name = &args.name;
    if !tokens::is_token_name(name) {
        return Err(Failure::usage(
            ErrorName::InvalidName,
            format!("{name:?} is not a valid token name"),
            "use 1 to 64 letters, digits or - _ . @, starting with a letter or digit. The name \
             'operator' is reserved",
        ));
    }

    let may: Scopes = args.may.join(",").parse().map_err(|error| {
        let next = "write for example --may read:invoices/,submit";
        Failure::usage(ErrorName::InvalidScope, format!("--may: {error}"), next)
    })?;
    let signer = may.sign_as().map(|name| signer(dir, name)).transpose()?;

    let mut token = Token::new(name.clone(), may);
    token.rate = args.rate;
    if let Some(validity) = args.validity {
        token.expire_at(SystemTime::now() + validity);
    }

    let mut secret = None;
    if let Some(certified) = &args.client_certificate {
        if certified.is_empty() {
            let next = "give a DNS name or the common name of the client's certificate";
            return Err(Failure::usage(
                ErrorName::InvalidValue,
                "--client-certificate is empty",
                next,
            ));
        }
        if Config::load(dir)?.api_client_ca.as_os_str().is_empty() {
            say("note: client certificates are ignored until api_client_ca is set in member.toml");
        }
        token.client_certificate = Some(certified.clone());
    } else {
        let (new, digest) = tokens::new_secret().map_err(Failure::no_randomness)?;
        secret = Some(new);
        token.sha256 = Some(digest);
    }

    let added = Added {
        token: Listed::from(&token),
        secret: secret.as_ref().map(|secret| secret.as_str()),
    };

    let is_first = !dir.join(tokens::TOKENS_FILE).exists() && !accepts_keys(dir);
    let applied = tokens::add(dir, token, signer.flatten().as_ref())?;

    if output.is_json() || added.secret.is_some() {
        output.document(&added, |added| added.secret.unwrap_or_default().to_owned())?;
    }

    require_applied(applied)?;
    say(match added.secret {
        Some(_) => format!("added the token '{name}'. Its secret cannot be shown again"),
        None => format!("added the token '{name}' for a client certificate"),
    });

    if is_first {
        say("note: from now on, this member rejects requests without a credential");
    }

    Ok(())
}

/// Returns the local key of the client `name`, or `None` if only the member has that key.
fn signer(dir: &Path, name: &str) -> Result<Option<SecretKey>, Failure> {
    if let Ok(keystore) = Keystore::from_environment() {
        let path = keystore.key_path(name);
        let read = || path.exists().then(|| keystore.key(name));
        if let Some(key) = packaged::reading([&path], read) {
            return Ok(Some(key?));
        }
    }

    if tokens::signer_path(dir, name).exists() {
        return Ok(None);
    }

    Err(Failure::refused(
        ErrorName::KeyNotFound,
        format!(
            "sign-as:{name} needs the key of the client '{name}', which is not on this machine"
        ),
        format!(
            "create and register it with `consortium client add {name} --dir {}`, and then repeat \
             this command",
            word(dir)
        ),
    ))
}

fn require_applied(applied: Applied) -> Result<(), Failure> {
    match applied {
        Applied::Yes => Ok(()),
        Applied::NotYet => Err(Failure::refused(
            ErrorName::NotReloaded,
            "the change was saved, but the running member has not loaded it, so it is not in force",
            "check the member's log output for the reason. \
             A program that embeds it with `consortium_api::serve` ignores tokens",
        )),
    }
}

/// The output of `certificate create`.
#[derive(Serialize)]
struct Created {
    certificate: PathBuf,
    key: PathBuf,
    hosts: Vec<String>,
    expires: String,
}

pub(crate) fn certificate(common: &Common, command: &CertificateCommand) -> Result<(), Failure> {
    let CertificateCommand::Create(args) = command;
    let dir = own_dir(common, "certificate")?;

    let hosts = args.host.iter().map(|host| checked_host(host));
    let hosts = hosts.collect::<Result<Vec<_>, _>>()?;

    let settings = Config::load(dir)?;
    let is_set = !settings.api_certificate.as_os_str().is_empty();
    let (certificate, key) = if is_set {
        (
            own_file(dir, &settings.api_certificate)?,
            own_file(dir, &settings.api_key)?,
        )
    } else {
        (dir.join(CERTIFICATE_FILE), dir.join(KEY_FILE))
    };

    let existing = [&certificate, &key].into_iter().find(|path| path.exists());
    if let Some(path) = existing
        && !args.replace
    {
        return Err(Failure::refused(
            ErrorName::FileExists,
            format!("{} already exists", path.display()),
            "add --replace to create a new certificate and key",
        ));
    }

    let expires = SystemTime::now() + args.validity;
    let created = self_signed::create(&hosts, SystemTime::now() - BACKDATE, expires);
    let (certificate_pem, key_pem) = created.map_err(|error| {
        Failure::refused(ErrorName::InvalidHost, error, "check the values of --host")
    })?;

    if certificate == key {
        let both = Zeroizing::new([certificate_pem.as_str(), &key_pem].concat());
        replace_private(&key, &both)?;
    } else {
        replace_private(&key, &key_pem)?;
        replace_with_mode(&certificate, &certificate_pem, 0o644)?;
    }

    if !is_set {
        if !member_dir::has_started(dir) {
            member_dir::settings_of_new_member(dir)?;
        }
        let files = [("api_certificate", CERTIFICATE_FILE), ("api_key", KEY_FILE)];
        let text = Config::text_with(dir, &files)?;
        replace_with_mode(&dir.join(CONFIG_FILE), &text, 0o644)?;
    }

    let created = Created {
        certificate,
        key,
        hosts,
        expires: show_time(expires),
    };
    Output::new(common).document(&created, |created| {
        pairs(&[
            ("certificate", created.certificate.display().to_string()),
            ("key", created.key.display().to_string()),
            ("hosts", created.hosts.join(" ")),
            ("expires", created.expires.clone()),
        ])
    })?;

    let certificate = word(&created.certificate);
    say(if is_set {
        format!("next: give {certificate} to the clients. A running member loads it by itself")
    } else {
        format!(
            "next: start or restart the member, because {CONFIG_FILE} has changed, and give \
             {certificate} to the clients as their CA file"
        )
    });

    Ok(())
}

/// Returns the path of the file that a setting names, which must be directly in `dir`. A file
/// elsewhere is probably from a CA, and root must not write wherever the member's settings say.
fn own_file(dir: &Path, setting: &Path) -> Result<PathBuf, Failure> {
    let path = dir.join(setting);
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());

    match path.file_name().zip(parent) {
        Some((name, parent)) if dir.canonicalize().is_ok_and(|dir| dir == parent) => {
            Ok(dir.join(name))
        }
        Some(_) | None => Err(Failure::refused(
            ErrorName::ForeignCertificate,
            format!("{path:?} is not directly in the member's directory, so it is left as it is"),
            "renew it with your CA. To use a self-signed certificate instead, first remove \
             api_certificate and api_key from member.toml",
        )),
    }
}

fn checked_host(host: &str) -> Result<String, Failure> {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    if bare.parse::<IpAddr>().is_ok() || is_host_name(bare.strip_prefix("*.").unwrap_or(bare)) {
        return Ok(bare.to_ascii_lowercase());
    }

    Err(Failure::usage(
        ErrorName::InvalidHost,
        format!("--host {host:?} is not a host name or an IP address"),
        "write it like alice.example or 10.0.0.1, without a scheme or port",
    ))
}
