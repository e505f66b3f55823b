//! Lets commands authenticate with a key that the ledger knows, and implements `token sign`.
//!
//! A command tries its key if it has `https` addresses, a genesis file and no other credential. If
//! no address offers that, it continues with ordinary TLS and without a credential.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Arg, ArgMatches, Args, Command};
use consortium_api::access::show_time;
use consortium_api::statements::{Greeting, TOKEN_SECONDS_MAX};
use consortium_client::{Api, ClientError, Discovery, KEYS_DISABLED_CODE, Keystore};
use consortium_datadir::member_dir::{has_keys, read_genesis};
use serde::Serialize;

use crate::blocks::Genesis;
use crate::cli::args::Common;
use crate::cli::shell::connections::Connections;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::output::{Output, say};
use crate::cli::shell::signing::{Signing, identity};
use crate::cli::shell::target::{self, QUICK, Targets, local_genesis, seconds};
use crate::cli::shell::{packaged, terminal};
use crate::crypto::SecretKey;

/// The commands that contact members, and that would otherwise lack `--key` in some of their forms.
const READING_COMMANDS: &str = "status, faults, block, diff, apply, space, agreement, quota, \
    reading-key, verify, client list, member list, member log, member pending, checkpoint list, \
    checkpoint verify, ballot list, event list, upgrade status, token sign";
/// The length of a line in a PEM file.
const PEM_COLUMNS: usize = 64;

/// Adds `--key` to the [`READING_COMMANDS`]. `path` is the name of `command` with a final space.
pub(crate) fn add_option(mut command: Command, path: &str) -> Command {
    command = command.mut_subcommands(|inner| {
        let path = format!("{path}{} ", inner.get_name());
        add_option(inner, &path)
    });
    if command.is_subcommand_required_set() {
        return command;
    }

    let is_listed = READING_COMMANDS
        .split(", ")
        .any(|name| path.starts_with(&format!("{name} ")));
    let has_key = command
        .get_arguments()
        .any(|arg| arg.get_long() == Some("key"));
    if !is_listed || has_key {
        return command;
    }

    let option = Arg::new("access_key").long("key").value_name("NAME");
    command.arg(option.help("Authenticate with this client key in $CONSORTIUM_HOME"))
}

/// Returns the values of `--key` and `--as`, whichever command has declared them.
pub(crate) fn chosen(mut command: &Command, mut matches: &ArgMatches) -> Signing {
    let mut chosen = Signing::default();
    while let Some((name, values)) = matches.subcommand()
        && let Some(inner) = command.find_subcommand(name)
    {
        command = inner;
        matches = values;

        let value = |long| {
            let option = inner
                .get_arguments()
                .find(|arg| arg.get_long() == Some(long))?;
            values
                .try_get_one::<String>(option.get_id().as_str())
                .ok()?
                .cloned()
        };
        chosen.key = value("key").or(chosen.key);
        chosen.member = value("as").or(chosen.member);
    }
    chosen
}

/// Returns the key with which the command authenticates. Unlike a signer, it is never created.
fn key(common: &Common) -> Result<SecretKey, Failure> {
    let Signing { key, member } = &common.caller;
    if member.is_some() {
        let signing = Signing {
            key: None,
            member: member.clone(),
        };
        return signing.secret(common);
    }
    if let Some(dir) = &common.dir
        && key.is_none()
        && has_keys(dir)
    {
        return identity(dir);
    }

    let keystore = Keystore::from_environment()?;
    let name = key.as_deref().unwrap_or("default");
    if keystore.names().iter().any(|known| known == name) {
        return Ok(keystore.key(name)?);
    }

    Err(Failure::refused(
        format!("the member requires a key that the ledger knows, but there is no key '{name}'"),
        "name a client key with --key NAME, or a member's directory with --dir. To create a client \
         key, run `consortium client consent MEMBER/NAME --genesis FILE`",
    ))
}

fn discovery(common: &Common, genesis: &Genesis, key: SecretKey) -> Result<Discovery, Failure> {
    let mut discovery =
        Discovery::new(genesis, key).with_limit(seconds(common.timeout, "--timeout")?);
    discovery = discovery.with_trust(target::remembered(genesis)?);
    if common.ca.is_some() {
        discovery = discovery.with_roots(Connections::of(common)?.roots()?.clone());
    }

    Ok(if common.no_discovery {
        discovery.only_listed()
    } else {
        discovery
    })
}

/// Returns the members that the key reaches through `urls`, or `None` if keys are not used there.
pub(crate) fn members(
    common: &Common,
    genesis: &Genesis,
    urls: &[String],
) -> Result<Option<Vec<Api>>, Failure> {
    // A missing key is an error only if a member asks for one, which any other key can find out.
    let key = key(common);
    let used = match &key {
        Ok(key) => key.clone(),
        Err(_) => {
            let seed = consortium_datadir::keys::entropy().map_err(Failure::no_randomness)?;
            SecretKey::from_seed(seed)
        }
    };
    let discovery = discovery(common, genesis, used)?;

    let is_chosen = common.caller.name().is_some() || common.dir.is_some();
    let expects_keys = is_chosen && key.is_ok() && common.ca.is_none();
    match on_own_thread(discovery.connect(urls))? {
        Ok(apis) => Ok(Some(apis)),
        Err(ClientError::Refused { problem }) if problem.code == KEYS_DISABLED_CODE => Ok(None),
        Err(ClientError::Malformed { .. }) => Ok(None),
        Err(ClientError::Unreachable { .. } | ClientError::TimedOut { .. }) if !expects_keys => {
            Ok(None)
        }
        Err(error) if error.is_access_denied() => Err(key.err().unwrap_or_else(|| error.into())),
        Err(error) => Err(explain(error)),
    }
}

fn explain(error: ClientError) -> Failure {
    let is_down = matches!(
        error,
        ClientError::Unreachable { .. } | ClientError::TimedOut { .. }
    );
    let what = terminal::line(&error.to_string());
    let failure = Failure::from(error);
    if !is_down {
        return failure;
    }

    let next = "check the address and the firewall, or give --api the address of another member";
    Failure::new(failure.exit, what, next)
}

/// Runs `work` to its end, whether or not the calling thread is inside a runtime.
fn on_own_thread<T: Send>(work: impl Future<Output = T> + Send) -> Result<T, Failure> {
    let run = || {
        let runtime = crate::cli::runtime()?;
        let result = runtime.block_on(work);
        // Do not wait for the lookup of a name whose member was not needed.
        runtime.shutdown_timeout(Duration::from_millis(100));
        Ok(result)
    };

    let joined = std::thread::scope(|scope| scope.spawn(run).join());
    joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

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
    let lacking = || Failure::usage("'token sign' needs the genesis file", "add --genesis FILE");
    let discovery = discovery(common, &genesis.ok_or_else(lacking)?, key(common)?)?;

    let (discovery, url) = match (&common.api[..], &common.dir) {
        ([url], _) => (discovery, url.clone()),
        // The operator needs the console most when the other members are down.
        ([], Some(dir)) => (discovery.only_listed(), own_url(common, dir).await?),
        _ => {
            let next = "select one member with --api URL or --dir DIR";
            return Err(Failure::usage("a token is valid at one member only", next));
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
        Failure::refused("this member does not accept the ledger's keys", next)
    })
}

fn save_certificates(path: &Path, greeting: &Greeting) -> Result<(), Failure> {
    if greeting.certificates.is_empty() {
        let what = "the member has no certificate to save, because a CA vouches for its address";
        return Err(Failure::refused(what, "leave out --save-certificate"));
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
            what,
            "give --save-certificate a file that this user may write",
        )
    })
}
