//! The `desk` commands, which run a company's desk and give people and programs access to it. The
//! crate `desk` does the work.

mod setup;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use consortium_blocks::time;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, or_dash, say, table};
use consortium_cli::shell::runtime::on_runtime;
use consortium_cli::shell::signals::Signals;
use consortium_cli::shell::signing::client_key;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::{lists, logging, packaged, terminal};
use consortium_crypto::SecretKey;
use consortium_desk::{CONFIG_FILE, Config, Files, LINK_LIFETIME, Server, Token, is_temporary};
use serde_json::json;

use self::setup::SetupArgs;
use crate::shared::desk::{bind, read_config};
use crate::shared::text::joined;

const START_PAUSE: Duration = Duration::from_secs(2);

pub(crate) const HELP: &str = "\
Examples:
  consortium desk setup --dir hospital
  consortium desk start --key desk --dir hospital
  consortium desk link Pharmacist --group approvers
  consortium desk token add erp --read '*' --write orders > erp.token";

#[derive(Debug, Args)]
pub(crate) struct DeskArgs {
    /// Directory with the desk's settings and state.
    #[arg(long, global = true, value_name = "DIR", default_value = "desk")]
    desk_dir: PathBuf,
    #[command(subcommand)]
    command: DeskCommand,
}

impl DeskArgs {
    /// Returns whether the command signs with a member's identity key.
    pub(crate) fn acts_for_member(&self) -> bool {
        matches!(self.command, DeskCommand::Setup(_))
    }
}

#[derive(Debug, Subcommand)]
enum DeskCommand {
    /// Name the desk's key, and let it read the private fields of the member in --dir.
    #[command(after_help = "Example:  consortium desk setup --dir hospital")]
    Setup(SetupArgs),
    /// Serve the web page and the API, until a signal arrives.
    #[command(after_help = "Example:  consortium desk start --key desk --dir hospital")]
    Start {
        /// Sign and decrypt with this named client's key in $CONSORTIUM_HOME.
        #[arg(long, value_name = "NAME")]
        key: String,
    },
    /// Print a link with which a person signs in once.
    #[command(after_help = "Example:  consortium desk link Pharmacist --group approvers")]
    Link(LinkArgs),
    /// Manage the tokens of programs.
    #[command(subcommand, after_help = "Example:  consortium desk token list")]
    Token(TokenCommand),
    /// List the real names behind the names and pseudonyms that the ledger has.
    #[command(after_help = "Example:  consortium desk people")]
    People,
    /// End a person's sessions and unused links.
    #[command(after_help = "Example:  consortium desk sign-out Pharmacist")]
    SignOut {
        /// The real name or the pseudonym.
        #[arg(value_name = "PERSON")]
        person: String,
    },
}

#[derive(Debug, Args)]
struct LinkArgs {
    /// The person's name, which stays within the company. Always spell it in the same way.
    #[arg(value_name = "PERSON")]
    person: String,
    /// The groups in desk.toml that the person has from now on, in all their sessions.
    #[arg(long, value_name = "GROUP", value_delimiter = ',', required = true)]
    #[arg(value_parser = lists::item::<String>)]
    group: Vec<String>,
    /// Let the ledger record this name for ever, instead of a pseudonym.
    #[arg(long, value_name = "NAME")]
    public_name: Option<String>,
    /// How long the link works, at most 7 days [default: 15min].
    #[arg(long = "for", value_name = "DURATION", value_parser = humantime::parse_duration)]
    lifetime: Option<Duration>,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a token, and print it.
    #[command(after_help = "Example:  consortium desk token add erp --read '*' --write orders")]
    Add(TokenArgs),
    /// List the tokens and their rights.
    #[command(after_help = "Example:  consortium desk token list")]
    List,
    /// Revoke the tokens with a name, or the one with an id.
    #[command(after_help = "Example:  consortium desk token remove erp")]
    Remove {
        /// The name or the id.
        #[arg(value_name = "PROGRAM")]
        program: String,
    },
}

#[derive(Debug, Args)]
struct TokenArgs {
    /// The program's name, which the ledger records with its writes.
    #[arg(value_name = "PROGRAM")]
    program: String,
    /// The spaces that it may read, or '*' for all.
    #[arg(long, value_name = "SPACE", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    read: Vec<String>,
    /// The spaces in which it may write and propose.
    #[arg(long, value_name = "SPACE", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    write: Vec<String>,
    /// The spaces whose agreements it may approve.
    #[arg(long, value_name = "SPACE", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    approve: Vec<String>,
    /// The fields that it may not see, such as orders.price.
    #[arg(long, value_name = "SPACE.FIELD", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    hide: Vec<String>,
    /// How long the token works [default: until it is removed].
    #[arg(long = "for", value_name = "DURATION", value_parser = humantime::parse_duration)]
    lifetime: Option<Duration>,
}

pub(crate) fn run(common: &Common, args: &DeskArgs) -> Result<(), Failure> {
    let dir = &args.desk_dir;
    let output = Output::new(common);

    match &args.command {
        DeskCommand::Setup(setup) => on_runtime(setup.run(common)),
        DeskCommand::Start { key } => on_runtime(start(common, dir, key)),
        DeskCommand::Link(link) => print_link(output, dir, link),
        DeskCommand::Token(TokenCommand::Add(token)) => add_token(output, dir, token),
        DeskCommand::Token(TokenCommand::List) => list_tokens(output, dir),
        DeskCommand::Token(TokenCommand::Remove { program }) => {
            let count = open(dir)?.1.remove_tokens(program).map_err(failure(dir))?;
            if count == 0 {
                let what = terminal::line(&format!("no token has the name or id '{program}'"));
                return Err(Failure::refused(
                    ErrorName::NoToken,
                    what,
                    "run `consortium desk token list`",
                ));
            }
            output.document(&json!({"removed": count}), |_| format!("removed {count}"))
        }
        DeskCommand::SignOut { person } => {
            let count = open(dir)?.1.sign_out(person).map_err(failure(dir))?;
            if count == 0 {
                let what = terminal::line(&format!("the desk knows no person '{person}'"));
                return Err(Failure::refused(
                    ErrorName::NoPerson,
                    what,
                    "run `consortium desk people`",
                ));
            }
            output.document(&json!({"signed_out": count}), |_| {
                format!("signed out {count}")
            })
        }
        DeskCommand::People => {
            let people = open(dir)?.1.people().map_err(failure(dir))?;
            let shown = people.iter();
            let shown = shown.map(|(person, name)| json!({"person": person, "name": name}));
            output.document(&json!({"people": Vec::from_iter(shown)}), |_| {
                let row =
                    |(person, name): &(String, String)| vec![person.clone(), terminal::line(name)];
                table(&["person", "name"], &Vec::from_iter(people.iter().map(row)))
            })
        }
    }
}

async fn start(common: &Common, dir: &Path, key: &str) -> Result<(), Failure> {
    let key = client_key(key)?;
    let mut signals = Signals::listen()?;
    logging::init("warn,consortium_desk=info")?;

    let server = tokio::select! {
        server = bind_when_ready(common, dir, &key) => server?,
        () = signals.any() => return Ok(()),
    };

    let signer = terminal::line(server.signer());
    say(format!("the desk of {signer} is at {}", server.url()));
    tokio::select! {
        never = server.run() => match never {},
        () = signals.any() => Ok(()),
    }
}

/// Repeats the whole start, because even the choice of the members depends on their responses.
async fn bind_when_ready(common: &Common, dir: &Path, key: &SecretKey) -> Result<Server, Failure> {
    let mut reported = String::new();
    loop {
        let reason = match try_to_bind(common, dir, key).await {
            Err(failure) if is_temporary(&failure.name.to_string()) => failure.what,
            outcome => return outcome,
        };

        if reason != reported {
            say(format!("note: waiting for the ledger: {reason}"));
            reported = reason;
        }
        tokio::time::sleep(START_PAUSE).await;
    }
}

async fn try_to_bind(common: &Common, dir: &Path, key: &SecretKey) -> Result<Server, Failure> {
    let keystore = packaged::keystore()?;
    let targets = Targets::find(common)?;

    if Config::create_if_missing(dir).map_err(failure(dir))? {
        let path = dir.join(CONFIG_FILE);
        say(format!(
            "note: created {}, with four groups",
            path.display()
        ));
    }
    bind(dir, &targets, key.clone(), keystore).await
}

fn print_link(output: Output, dir: &Path, args: &LinkArgs) -> Result<(), Failure> {
    let (config, files) = open(dir)?;
    let known = Vec::from_iter(config.group_names());
    if let Some(group) = args
        .group
        .iter()
        .find(|group| !known.contains(&group.as_str()))
    {
        return Err(Failure::usage(
            ErrorName::NoGroup,
            terminal::line(&format!("{CONFIG_FILE} has no group '{group}'")),
            terminal::line(&format!(
                "add it there, or choose among: {}",
                known.join(", ")
            )),
        ));
    }

    let lifetime = args.lifetime.unwrap_or(LINK_LIFETIME);
    let link = files.add_link(
        &args.person,
        args.public_name.as_deref(),
        &args.group,
        lifetime,
    );
    let link = link.map_err(failure(dir))?;
    output.document(&json!({"link": link}), |_| link.clone())
}

fn add_token(output: Output, dir: &Path, args: &TokenArgs) -> Result<(), Failure> {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let token = Token {
        name: args.program.clone(),
        read: args.read.iter().cloned().collect(),
        write: args.write.iter().cloned().collect(),
        approve: args.approve.iter().cloned().collect(),
        hide: args.hide.iter().cloned().collect(),
        expires_s: args
            .lifetime
            .map(|lifetime| now.saturating_add(lifetime).as_secs()),
    };

    // An unknown space gets only a warning, because a later rulebook may add it.
    let (_, files) = open(dir)?;
    for space in files.unknown_spaces(&token).map_err(failure(dir))? {
        say(terminal::line(&format!(
            "warning: the desk knows no space '{space}' yet, so check its spelling"
        )));
    }

    let secret = files.add_token(&token).map_err(failure(dir))?;
    output.document(&json!({"token": secret}), |_| secret.clone())
}

fn list_tokens(output: Output, dir: &Path) -> Result<(), Failure> {
    let tokens = open(dir)?.1.tokens().map_err(failure(dir))?;
    let mut rows = Vec::new();
    let mut shown = Vec::new();
    for (id, token) in tokens {
        let expires = token
            .expires_s
            .map(|time_s| time::write(time_s.saturating_mul(1_000_000)));
        shown.push(json!({
            "id": id,
            "name": token.name,
            "read": token.read,
            "write": token.write,
            "approve": token.approve,
            "hide": token.hide,
            "expires": expires,
        }));

        let rights = [token.read, token.write, token.approve, token.hide];
        let rights = rights.map(|spaces| terminal::line(&joined(spaces, ",")));
        rows.push([&[id, token.name][..], &rights, &[or_dash(expires)]].concat());
    }

    let heads = ["id", "name", "read", "write", "approve", "hide", "expires"];
    output.document(&json!({"tokens": shown}), |_| table(&heads, &rows))
}

/// Opens the files of an existing desk, so that a mistyped directory is an error.
fn open(dir: &Path) -> Result<(Config, Files), Failure> {
    let config = read_config(dir)?;
    let files = Files::open(dir).map_err(failure(dir))?;
    Ok((config, files))
}

fn failure(dir: &Path) -> impl Fn(io::Error) -> Failure {
    move |error| {
        if error.kind() == io::ErrorKind::InvalidInput {
            return Failure::usage(ErrorName::InvalidArguments, error, "correct that argument");
        }
        Failure::file(dir, &error)
    }
}
