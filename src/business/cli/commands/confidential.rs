//! The commands for confidential spaces.
//!
//! All encryption happens in this process, with the key that `--as` or `--key` names. See
//! `docs/use/confidential.md`.

use std::path::PathBuf;

use clap::Subcommand;
use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shared::reads::archive::ArchiveOption;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{for_partner, next, on_ledger};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::values::key_of;
use consortium_cli::shell::{lists, packaged, terminal};
use consortium_client::confidential::{PRIVATE, is_private};
use consortium_records::is_for_fields;

use crate::shared::confidential::{advice, keyring_of};
use crate::shared::entry_reader::ReadAs;
use crate::shared::explain::Explained;
use crate::shared::reads::source::ReadSource;
use crate::shared::record_proof::{self, Disclose};

#[derive(Debug, Subcommand)]
pub(crate) enum ConfidentialCommand {
    /// Prove private fields, or a value in a confidential space, to an outsider.
    #[command(
        after_help = "Example:  consortium disclose _private/alice/deals/17 --proof p --as bob"
    )]
    Disclose {
        /// A key in a confidential space, or a record with private fields.
        key: String,
        /// Write the disclosure to FILE. Anyone who has the file can read the value.
        #[arg(long, value_name = "FILE")]
        proof: PathBuf,
        #[command(flatten)]
        neighbours: NeighboursOption,
        /// Disclose this version [default: the newest].
        #[arg(long, value_name = "N")]
        version: Option<u64>,
        /// Disclose only these private fields, and those with the same readers [default: all].
        #[arg(long, value_name = "NAME", value_delimiter = ',')]
        #[arg(value_parser = lists::item::<String>)]
        fields: Vec<String>,
        /// Also disclose what the private rules read, so that `verify` can check them.
        #[arg(long)]
        with_inputs: bool,
        /// Read KEY as hexadecimal.
        #[arg(long)]
        hex: bool,
        #[command(flatten)]
        reader: ReadAs,
        #[command(flatten)]
        source: ArchiveOption,
    },
    /// Announce or replace the key to which owners encrypt access to confidential spaces.
    #[command(
        subcommand,
        after_help = "Example:  consortium reading-key announce --as bob"
    )]
    ReadingKey(ReadingKeyCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReadingKeyCommand {
    /// Announce the signer's reading key, so that it can become a reader. Repeating this is safe.
    #[command(after_help = "Example:  consortium reading-key announce --as bob")]
    Announce(Signing),
    /// Announce a new reading key, which each space uses once its encryption is renewed.
    #[command(after_help = "Example:  consortium reading-key replace --as bob")]
    Replace(Signing),
}

pub(crate) async fn run(common: &Common, command: &ConfidentialCommand) -> Result<(), Failure> {
    match command {
        ConfidentialCommand::Disclose {
            key,
            proof,
            neighbours,
            version,
            fields,
            with_inputs,
            hex,
            reader,
            source,
        } => {
            let key = key_of(key, *hex)?;
            let source = ReadSource::of_keys(common, source, true, &key).await?;
            let read_as = reader.or_packaged(common)?;
            let reader = read_as.required()?.of(common, &source, &key).await?;

            if !is_private(&key) && source.may_have_private_fields(&key).await {
                let fields = Vec::from_iter(fields.iter().map(String::as_str));
                let what = Disclose {
                    fields: &fields,
                    has_inputs: *with_inputs,
                };
                if record_proof::write(&reader, &key, *version, what, *neighbours, proof).await? {
                    return Ok(());
                }
                return Err(nothing_to_disclose(&key));
            }
            if !is_private(&key) && matches!(source, ReadSource::Book(_)) {
                return Err(Failure::refused(
                    ErrorName::Unsupported,
                    "closed books alone have neither private fields nor their rulebook",
                    "add the blocks with `consortium archive URL --dir MEMBER_DIR`",
                ));
            }
            if !fields.is_empty() || *with_inputs {
                let option = if *with_inputs {
                    "--with-inputs"
                } else {
                    "--fields"
                };
                let what = format!("{option} needs a record with private fields");
                let next = "leave it out, because a confidential value is disclosed as a whole";
                return Err(Failure::usage(ErrorName::NoPrivateFields, what, next));
            }

            let entries = reader.entries.with_neighbours(neighbours.choice());
            let file = reader.explain(entries.disclose(&key, *version).await)?;
            packaged::write_secret_file(proof, file.to_json())?;

            say(format!(
                "note: anyone who has {} can read this version of {}",
                proof.display(),
                terminal::bytes(&key),
            ));
            Ok(())
        }
        ConfidentialCommand::ReadingKey(ReadingKeyCommand::Announce(signing)) => {
            let targets = Targets::find(common)?;
            let keyring = keyring_of(&targets, signing.or_member(common, None)?).await?;
            let is_new = keyring.announce().await.explained()?;

            let document = serde_json::json!({"client": keyring.client().public(), "new": is_new});
            let text = if is_new {
                "the reading key is announced"
            } else {
                "the reading key was announced already"
            };
            Output::new(common).document(&document, |_| text.to_owned())
        }
        ConfidentialCommand::ReadingKey(ReadingKeyCommand::Replace(signing)) => {
            replace(common, signing).await
        }
    }
}

fn nothing_to_disclose(key: &[u8]) -> Failure {
    let key = terminal::bytes(key);
    Failure::refused(
        ErrorName::FieldHidden,
        format!("this key can read no private field in that version of {key}"),
        next![
            "see why with ",
            on_ledger("get KEY"),
            ", whose option --proof proves the public fields"
        ],
    )
}

async fn replace(common: &Common, signing: &Signing) -> Result<(), Failure> {
    let targets = Targets::find(common)?;
    let keyring = keyring_of(&targets, signing.or_member(common, None)?).await?;
    let generation = keyring.replace_reading_key().await.explained()?;
    let own = keyring.client().public();

    let spaces = keyring.spaces(PRIVATE.as_bytes()).await.explained()?;
    let read = spaces
        .iter()
        .filter(|space| space.readers.contains_key(&own));
    for space in read.filter(|space| !is_for_fields(&space.prefix)) {
        let command = format!("space change {} --new-epoch", advice::word(&space.prefix));
        let next = next![for_partner(command)].with_options(common);
        say(format!(
            "note: the old reading key opens new values until the owner runs {next}"
        ));
    }

    let document = serde_json::json!({"client": own, "generation": generation});
    Output::new(common).document(&document, |_| {
        format!("the reading key of generation {generation} is announced")
    })
}
