//! `token sign`, which signs a short-lived token with a key that the ledger knows.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::Args;
use consortium_api::access::show_time;
use consortium_api::statements::{Greeting, TOKEN_SECONDS_MAX};
use consortium_datadir::member_dir::read_genesis;
use serde::Serialize;

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::key_access::{discovery, explain, key};
use crate::shell::options::Common;
use crate::shell::output::{Output, say};
use crate::shell::packaged;
use crate::shell::signing::identity;
use crate::shell::target::{QUICK, Targets, local_genesis};

/// The length of a line in a PEM file.
const PEM_COLUMNS: usize = 64;

#[derive(Debug, Args)]
pub(crate) struct SignArgs {
    /// How long the token is valid, up to 12h.
    #[arg(long = "for", value_name = "DURATION", value_parser = lifetime, default_value = "1h")]
    seconds: u64,
    /// Print a link that opens the web console with the token.
    #[arg(long)]
    link: bool,
    /// Write the member's verified certificate to this file, for `curl --cacert`.
    #[arg(long, value_name = "FILE")]
    save_certificate: Option<PathBuf>,
}

fn lifetime(text: &str) -> Result<u64, String> {
    let seconds = humantime::parse_duration(text)
        .map(|duration| duration.as_secs())
        .ok();
    let seconds = seconds.filter(|seconds| (1..=TOKEN_SECONDS_MAX).contains(seconds));
    seconds.ok_or_else(|| "give a time between 1s and 12h, such as 15min".into())
}

/// The output of `token sign`.
#[derive(Serialize)]
struct Signed {
    token: String,
    url: String,
    link: String,
    expires: String,
}

pub(crate) async fn sign(common: &Common, args: &SignArgs) -> Result<(), Failure> {
    let given = common.genesis.as_deref().map(read_genesis).transpose()?;
    let genesis = given.or_else(|| local_genesis(common.dir.as_deref()?));
    let lacking = || {
        Failure::usage(
            ErrorName::NeedsGenesis,
            "'token sign' needs the genesis file",
            "add --genesis FILE",
        )
    };
    let discovery = discovery(common, &genesis.ok_or_else(lacking)?, key(common)?)?;

    let (discovery, url) = match (&common.api[..], &common.dir) {
        ([url], _) => (discovery, url.clone()),
        // The operator needs the console most when the other members are down.
        ([], Some(dir)) => (discovery.only_listed(), own_url(common, dir).await?),
        _ => {
            let next = "select one member with --api URL or --dir DIR";
            return Err(Failure::usage(
                ErrorName::TokenForOneMember,
                "a token is valid at one member only",
                next,
            ));
        }
    };

    let (token, greeting) = discovery.token(&url, args.seconds).await.map_err(explain)?;
    if let Some(path) = &args.save_certificate {
        save_certificates(path, &greeting)?;
    }

    let signed = Signed {
        link: format!("{}/#token={token}", greeting.url),
        expires: show_time(SystemTime::now() + Duration::from_secs(args.seconds)),
        url: greeting.url,
        token,
    };

    let shown = if args.link {
        &signed.link
    } else {
        &signed.token
    };
    Output::new(common).document(&signed, |_| shown.clone())?;
    say(format!(
        "note: the token is valid at {} until {}",
        signed.url, signed.expires
    ));
    Ok(())
}

/// Returns the URL that the member in `dir` has published.
async fn own_url(common: &Common, dir: &Path) -> Result<String, Failure> {
    let targets = Targets::find(common)?;
    let own = identity(dir)?.public();
    let directory = targets
        .first(async |api, _| api.access(QUICK).await)
        .await?;

    let member = directory
        .members
        .into_iter()
        .find(|member| member.identity == own);
    member.and_then(|member| member.url).ok_or_else(|| {
        let next = "set api_ledger_keys = true in its member.toml, or use `consortium token add`";
        Failure::refused(
            ErrorName::KeysNotAccepted,
            "this member does not accept the ledger's keys",
            next,
        )
    })
}

fn save_certificates(path: &Path, greeting: &Greeting) -> Result<(), Failure> {
    if greeting.certificates.is_empty() {
        let what = "the member has no certificate to save, because a CA vouches for its address";
        return Err(Failure::refused(
            ErrorName::NoCertificate,
            what,
            "leave out --save-certificate",
        ));
    }

    let mut pem = Vec::<u8>::new();
    for certificate in &greeting.certificates {
        pem.extend(b"-----BEGIN CERTIFICATE-----\n");
        for line in certificate.as_bytes().chunks(PEM_COLUMNS) {
            pem.extend(line.iter().chain(b"\n"));
        }
        pem.extend(b"-----END CERTIFICATE-----\n");
    }

    packaged::as_owner(path, || std::fs::write(path, pem))?.map_err(|error| {
        let what = format!("cannot write {}: {error}", path.display());
        Failure::refused(
            ErrorName::FileError,
            what,
            "give --save-certificate a file that this user may write",
        )
    })
}
