//! The `submit` command for a single operation. `lines` handles standard input.
//!
//! If the transaction executes but is rejected, the command prints its result and then exits with
//! code 1. A program that replaces the command builds it from the methods of [`SubmitOptions`].

pub(crate) mod line;
pub mod lines;
pub mod retry;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use consortium_api::{Submitted, Wait};
use consortium_application::kv::VALUE_BYTES_MAX;
use consortium_blocks::Chance;
use consortium_engine_client::{Client, Keystore, Options};
use serde::Serialize;

use self::lines::LineOptions;
use crate::shared::error_probability;
use crate::shared::neighbours::NeighboursOption;
use crate::shared::operations::{check_takes_words, operation_of, operation_of_json};
use crate::shared::outcome::{Kind, describe, persistence, rejection, table_with};
use crate::shell::failure::{ErrorName, Failure, SIZE_LIMIT};
use crate::shell::options::{Common, Signing, WaitFor};
use crate::shell::output::{Output, say};
use crate::shell::target::Targets;
use crate::shell::terminal;

/// The options of `submit` that suit every application.
#[derive(Debug, Args)]
pub struct SubmitOptions {
    /// Guarantee to wait for before returning.
    #[arg(long, value_enum, default_value_t)]
    pub wait: WaitFor,
    /// The signer.
    #[command(flatten)]
    pub signing: Signing,
    /// Idempotency id: the same key, id and operation execute at most once.
    #[arg(long, value_name = "TEXT")]
    pub id: Option<String>,
    /// Write a proof that can be verified offline to FILE.
    #[arg(long, value_name = "FILE")]
    pub proof: Option<PathBuf>,
    #[command(flatten)]
    neighbours: NeighboursOption,
    /// Discard the transaction if it has not executed within this many blocks.
    #[arg(long, value_name = "BLOCKS", default_value_t = consortium_engine_client::EXPIRY_BLOCKS)]
    pub(crate) expiry: u64,
    /// Read the keys and values of put, del and cas as hexadecimal.
    #[arg(long)]
    pub hex: bool,
    /// With cas: set the key only if it does not exist.
    #[arg(long)]
    pub absent: bool,
    /// With put or cas: read the new value from FILE, or from standard input if FILE is -.
    #[arg(long, value_name = "FILE")]
    pub(crate) value_file: Option<PathBuf>,
    /// The operation to submit (see below).
    #[arg(value_name = "OPERATION", required = true, num_args = 1.., allow_negative_numbers = true)]
    pub words: Vec<String>,
}

/// The result of a write.
#[derive(Serialize)]
pub struct Answer {
    /// The transaction and its result.
    #[serde(flatten)]
    pub submitted: Submitted,
    /// The keys of the records for which the write had only a prefix.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub new_keys: Vec<String>,
}

impl From<Submitted> for Answer {
    fn from(submitted: Submitted) -> Self {
        Self {
            submitted,
            new_keys: Vec::new(),
        }
    }
}

impl Answer {
    /// Returns each new key after `label`.
    pub fn list_keys(&self, label: &str) -> String {
        let keys = self.new_keys.iter();
        keys.map(|key| format!("{label}{}", terminal::line(key)))
            .collect()
    }
}

impl From<WaitFor> for Wait {
    fn from(wait: WaitFor) -> Self {
        match wait {
            WaitFor::Ordered => Wait::Ordered,
            WaitFor::Executed => Wait::Executed,
            WaitFor::Durable => Wait::Durable,
        }
    }
}

pub(crate) async fn run(common: &Common, options: &SubmitOptions) -> Result<ExitCode, Failure> {
    let value = options.check()?;
    let mut operation = options.operation_in_words(common, value)?;
    let targets = Targets::find(common)?;
    if let Some(text) = options.json() {
        operation = Some(operation_of_json(text, targets.application())?);
    }

    let secret = options.signing.secret(common)?;
    let client = targets
        .client_of(secret, options.of_client(&targets))
        .await?;
    let chance = error_probability::current(&targets).await;
    let keystore = options.keystore()?;
    let Some(operation) = operation else {
        let of_lines = options.of_lines(&targets, keystore, chance);
        return lines::submit(common, &of_lines, &client).await;
    };

    let wait = if options.proof.is_some() {
        Wait::Durable
    } else {
        options.wait.into()
    };
    let named = keystore.as_ref().zip(options.id.as_deref());
    let answer = match send(&client, operation.clone(), named, wait).await {
        Err(failure) if options.proof.is_none() && retry::has_succeeded(&failure) => {
            return options.report_pruned(common);
        }
        answer => answer?,
    };
    options
        .report(common, &targets, &client, &operation, &answer, chance)
        .await?;

    match &answer.submitted.result {
        Some(outcome) if outcome.code != 0 => Err(rejection(&operation, outcome)),
        Some(_) | None => Ok(ExitCode::SUCCESS),
    }
}

/// Submits `operation`, with the idempotency id in `named` if there is one.
async fn send(
    client: &Client,
    operation: Bytes,
    named: Option<(&Keystore, &str)>,
    wait: Wait,
) -> Result<Answer, Failure> {
    let submitted = match named {
        Some((keystore, id)) => client.submit_named(keystore, id, operation, wait).await?,
        None => client.submit(operation, wait).await?,
    };
    Ok(submitted.into())
}

impl SubmitOptions {
    /// Returns whether the operations come from standard input.
    pub fn is_lines(&self) -> bool {
        self.words == ["-"]
    }

    /// Returns the operation if it is given in JSON.
    pub fn json(&self) -> Option<&str> {
        match self.words.as_slice() {
            [word] if word.starts_with(['{', '[', '"']) => Some(word),
            _ => None,
        }
    }

    /// Fails if the options conflict. Returns the contents of `--value-file`, if that was given.
    pub fn check(&self) -> Result<Option<Bytes>, Failure> {
        if self.is_lines() && self.proof.is_some() {
            let what = "--proof needs a single operation, so it cannot be used with '-'";
            return Err(Failure::usage(
                ErrorName::ConflictingOptions,
                what,
                "submit the operation that needs a proof on its own",
            ));
        }

        if self.absent && self.words.first().is_none_or(|word| word != "cas") {
            return Err(Failure::usage(
                ErrorName::ConflictingOptions,
                "--absent applies only to 'cas', so nothing was sent",
                "to write a key only if it does not exist, use `cas --absent KEY VALUE`",
            ));
        }
        let is_plain = !self.is_lines() && self.json().is_none();
        if self.hex && !is_plain {
            let next = r#"in JSON, add "encoding": "hex" to the operation instead"#;
            return Err(Failure::usage(
                ErrorName::ConflictingOptions,
                "--hex cannot be used with JSON or with '-'",
                next,
            ));
        }

        if let Some(path) = &self.proof {
            check_proof_directory(path)?;
        }
        value_in_file(self)
    }

    /// Encodes the operation if it is given in words. A `value` follows the last word.
    pub fn operation_in_words(
        &self,
        common: &Common,
        value: Option<Bytes>,
    ) -> Result<Option<Bytes>, Failure> {
        if self.is_lines() || self.json().is_some() {
            return Ok(None);
        }

        let operation = operation_of(&self.words, value, self.absent, self.hex);
        check_takes_words(common, operation.as_deref().ok())?;
        operation.map(Some)
    }

    /// Returns the options of the client that submits to `targets`.
    pub fn of_client(&self, targets: &Targets) -> Options {
        // Lines must execute in order, which only groups allow without waiting for each.
        let defaults = if self.is_lines() {
            Options::grouping()
        } else {
            Options::default()
        };
        Options {
            limit: targets.limit,
            expiry_blocks: self.expiry,
            ..defaults
        }
    }

    /// Returns the options for the lines of standard input.
    pub fn of_lines(
        &self,
        targets: &Targets,
        keystore: Option<Keystore>,
        chance: Option<Chance>,
    ) -> LineOptions {
        LineOptions {
            chance,
            wait: self.wait.into(),
            application: targets.application().to_owned(),
            named: keystore.zip(self.id.clone()),
        }
    }

    /// Returns the keystore in which the ids are remembered, if `--id` was given.
    pub fn keystore(&self) -> Result<Option<Keystore>, Failure> {
        match self.id {
            Some(_) => Ok(Some(Keystore::from_environment()?)),
            None => Ok(None),
        }
    }

    /// Saves the proof of `operation` if one was asked for, and prints the `answer`.
    pub async fn report(
        &self,
        common: &Common,
        targets: &Targets,
        client: &Client,
        operation: &[u8],
        answer: &Answer,
        chance: Option<Chance>,
    ) -> Result<(), Failure> {
        let submitted = &answer.submitted;
        if let Some(path) = &self.proof {
            let genesis = targets.genesis.as_ref();
            let proof = client.prove(submitted, genesis, targets.limit).await?;
            if genesis.is_none() {
                say("note: the proof was not verified, because --genesis was not given");
            }
            let neighbours = self.neighbours.choice();
            let saved = error_probability::write_proof(path, &proof, neighbours, targets).await;
            saved.map_err(|failure| proof_not_saved(failure, submitted))?;
        }

        error_probability::print(common, answer, chance, || {
            table(Kind::of(operation), submitted) + &answer.list_keys("\nkey          ")
        })
    }

    /// Reports a write that has succeeded earlier, and whose result the members no longer have.
    pub fn report_pruned(&self, common: &Common) -> Result<ExitCode, Failure> {
        retry::print(Output::new(common))?;
        if self.proof.is_some() {
            let next = "prove the records with `consortium get KEY --proof FILE`";
            return Err(Failure::refused(
                ErrorName::NoProof,
                "the write can no longer be proved",
                next,
            ));
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Finds the most common reason why a proof cannot be saved, before anything is sent.
fn check_proof_directory(path: &Path) -> Result<(), Failure> {
    match path.parent() {
        Some(dir) if !dir.as_os_str().is_empty() && !dir.is_dir() => Err(Failure::refused(
            ErrorName::NotADirectory,
            format!(
                "'{}' is not a directory, so nothing was sent",
                dir.display()
            ),
            "give --proof a file in an existing directory",
        )),
        Some(_) | None => Ok(()),
    }
}

/// Adds the transaction's outcome to `failure`, so that the user does not repeat it by mistake.
fn proof_not_saved(failure: Failure, submitted: &Submitted) -> Failure {
    let outcome = match &submitted.result {
        Some(result) if result.code != 0 => "was rejected",
        Some(_) | None => "has committed",
    };
    let what = format!(
        "the transaction {outcome} in block {}, but its proof was not saved: {}",
        submitted.height, failure.what
    );
    Failure { what, ..failure }
}

/// Reads the file in `--value-file`, if that option was given.
fn value_in_file(args: &SubmitOptions) -> Result<Option<Bytes>, Failure> {
    let words = Vec::from_iter(args.words.iter().map(String::as_str));
    let path = match (&args.value_file, &words[..]) {
        (None, ["put", _, "-"]) => {
            say("note: the value is a hyphen. To read standard input, use --value-file -");
            return Ok(None);
        }
        (None, _) => return Ok(None),
        (Some(path), ["put", _]) => path,
        (Some(path), ["cas", rest @ ..]) if rest.len() + usize::from(args.absent) == 2 => path,
        (Some(_), _) => {
            return Err(Failure::usage(
                ErrorName::ConflictingOptions,
                "--value-file takes the place of the last word of put or cas, so nothing was sent",
                "use put KEY --value-file FILE, or cas KEY OLD --value-file FILE",
            ));
        }
    };

    let mut value = Vec::new();
    let most = VALUE_BYTES_MAX as u64 + 1;
    let read = if path == Path::new("-") {
        io::stdin().take(most).read_to_end(&mut value)
    } else {
        File::open(path).and_then(|file| file.take(most).read_to_end(&mut value))
    };

    if read.map_err(|error| Failure::file(path, &error))? > VALUE_BYTES_MAX {
        let what = format!("{} is too long for a value", path.display());
        let next = format!("record it with `consortium file put KEY FILE`; {SIZE_LIMIT}");
        return Err(Failure::usage(ErrorName::TooLarge, what, next));
    }

    Ok(Some(value.into()))
}

fn row(kind: Kind, submitted: &Submitted, chance: Option<Chance>) -> String {
    let result = submitted.result.as_ref();
    format!(
        "{}  height {}  {}  {}{}",
        submitted.sequence,
        submitted.height,
        persistence(submitted.persistence),
        result.map_or_else(String::new, |result| describe(kind, result)),
        chance.map_or_else(String::new, |chance| format!("  ({chance})")),
    )
}

fn table(kind: Kind, submitted: &Submitted) -> String {
    let result = submitted
        .result
        .as_ref()
        .map(|outcome| describe(kind, outcome));
    table_with(submitted, result)
}
