//! Creates and reads the files of a ledger's founders, and reports what was created.

use std::path::{Path, PathBuf};

use consortium_blocks::{Founder, Genesis};
use consortium_committee::MemberId;
use consortium_crypto::Digest;
use consortium_datadir::config::Config;
use consortium_datadir::member_dir::{first_member_dir, read_text};
use consortium_datadir::shell_quoting::word;
use consortium_procedures::founders::{self, InvalidGenesis};
use serde::Serialize;

use crate::shell::documents::{self, Document};
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::output::{Output, pairs, say};

/// Creates a member's keys, and a `member.toml` with the given address if that file is missing.
/// The member requires a credential. With an `api_port`, other machines can reach its API there.
pub(crate) fn generate(
    dir: &Path,
    name: &str,
    given: &str,
    api_port: Option<u16>,
) -> Result<Founder, Failure> {
    let report = &mut |event| print_event(dir, event);
    Ok(founders::generate(dir, name, given, api_port, report)?)
}

/// Prints a note on the new member in `dir`.
pub(crate) fn print_event(dir: &Path, event: founders::Event) {
    match event {
        founders::Event::KeptIdentity => {
            say("note: this member keeps its identity key, and gets a new consensus key");
        }
        founders::Event::Created { founder, settings } => announce(dir, &founder, &settings),
    }
}

impl From<founders::Error> for Failure {
    fn from(error: founders::Error) -> Self {
        use founders::Error;
        match error {
            Error::SamePort { .. } => Self::usage(
                ErrorName::InvalidAddress,
                error,
                "use port 7100 in --address, or another --api-port",
            ),
            Error::Settings(error) => error.into(),
            Error::Address(error) => error.into(),
            Error::Key(error) => error.into(),
            Error::Dir(error) => error.into(),
            Error::File(error) => error.into(),
            Error::Rights(error) => error.into(),
        }
    }
}

impl From<InvalidGenesis> for Failure {
    fn from(error: InvalidGenesis) -> Self {
        let next =
            "ask that founder for a corrected public file, or omit that file from the command";
        Self::refused(ErrorName::InvalidGenesis, error, next)
    }
}

/// Tells the operator who can reach the new member.
fn announce(dir: &Path, founder: &Founder, config: &Config) {
    let Founder { name, address, .. } = founder;
    let api = format!("https://{}", config.listen_api);

    say(format!(
        "created member {name} with the address {address} and the HTTP API at {api}. Its \
         settings are in {}/member.toml",
        dir.display()
    ));
    if config.listen_p2p.ip().is_loopback() {
        say(
            "note: only members on this machine can reach that address. For a real deployment, use \
             --address HOST:PORT",
        );
    } else if config.listen_api.ip().is_loopback() {
        say(
            "note: only this machine can reach the HTTP API. To let the other companies and your \
             applications reach it, set listen_api = \"0.0.0.0:7200\" in member.toml",
        );
    }
}

#[derive(Serialize)]
pub(crate) struct CreatedMember {
    id: MemberId,
    pub(crate) name: String,
    pub(crate) address: String,
}

/// Returns the founders for display.
pub(crate) fn created_members(genesis: &Genesis) -> Vec<CreatedMember> {
    let founders = genesis.founders.iter();
    let made = founders.map(|founder| CreatedMember {
        id: MemberId::of(&founder.identity),
        name: founder.name.clone(),
        address: founder.address.clone(),
    });
    made.collect()
}

/// The output of a command that has founded a ledger.
#[derive(Serialize)]
struct Created<'a> {
    genesis: &'a Path,
    chain: Digest,
    name: &'a str,
    members: Vec<CreatedMember>,
}

/// Prints the new `genesis`, which was written to `path`.
pub(crate) fn print_created(
    common: &Common,
    genesis: &Genesis,
    path: &Path,
) -> Result<(), Failure> {
    let made = Created {
        genesis: path,
        chain: genesis.chain(),
        name: &genesis.name,
        members: created_members(genesis),
    };
    Output::new(common).document(&made, |made| {
        let members: Vec<&str> = made.members.iter().map(|member| &member.name[..]).collect();
        pairs(&[
            ("genesis", made.genesis.display().to_string()),
            ("chain", made.chain.to_string()),
            ("name", made.name.to_owned()),
            ("members", members.join(" ")),
        ])
    })
}

/// Says how to start the members that were created in `dir`.
pub(crate) fn say_how_to_start(dir: &Path) {
    let whole = word(dir);
    let first = word(&first_member_dir(dir));
    say(format!(
        "next: start all members with `consortium dev --dir {whole}`, or each one separately, as \
         in `consortium start --dir {first}`"
    ));
}

/// Reads the founders' public files.
pub(crate) fn founders(files: &[PathBuf]) -> Result<Vec<Founder>, Failure> {
    let mut founders = Vec::new();
    for path in files {
        let text = read_text(path)?;
        let mut founder: Founder = serde_json::from_str(&text).map_err(|error| {
            let line = text.lines().nth(error.line().saturating_sub(1));
            let line = line.unwrap_or_default().trim();
            let what = documents::explain(Document::Founder, &text, format!("{error}: {line}"));
            Failure::refused(
                ErrorName::InvalidFounder,
                format!("{}: {what}", path.display()),
                "ask that founder for the output of `consortium key show --dir MEMBER_DIR`",
            )
        })?;

        // Surrounding spaces are accidental, and settings that refer to the name would not match.
        founder.name = founder.name.trim().to_owned();
        founders.push(founder);
    }
    Ok(founders)
}
