//! The `submit` command for a single operation. `lines` handles standard input.
//!
//! If the transaction executes but is rejected, the command prints its result and then exits with
//! code 1.

mod attach;
mod check;
mod dry_run;
pub(crate) mod line;
mod lines;
mod retry;
mod set;

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use consortium_business_procedures::documents::attach::{terms_of, with_terms};

use self::lines::Sender;
use crate::api::{Submitted, Wait};
use crate::application::kv::VALUE_BYTES_MAX;
use crate::blocks::{Chance, saved_text};
use crate::cli::shared::attachments::{AttachOptions, finish_attachments};
use crate::cli::shared::field_sets::SetOptions;
use crate::cli::shared::operations::{operation_of, operation_of_json};
use crate::cli::shared::outcome::{Kind, describe, persistence, table_with};
use crate::cli::shared::rejection::judge;
use crate::cli::shared::writer::{Answer, Rewrite, Writer};
use crate::cli::shared::{error_probability, quota};
use crate::cli::shell::failure::{ErrorName, Failure, SIZE_LIMIT};
use crate::cli::shell::options::{Common, Signing, WaitFor};
use crate::cli::shell::output::{Output, say};
use crate::cli::shell::target::Targets;
use crate::cli::shell::values::key_of;
use crate::client::{Keystore, Options, new_forgettable_space};
use consortium_records as records;

impl From<WaitFor> for Wait {
    fn from(wait: WaitFor) -> Self {
        match wait {
            WaitFor::Ordered => Wait::Ordered,
            WaitFor::Executed => Wait::Executed,
            WaitFor::Durable => Wait::Durable,
        }
    }
}

pub(crate) async fn run(common: &Common, args: &SubmitArgs) -> Result<ExitCode, Failure> {
    let is_lines = args.words == ["-"];
    if is_lines && args.proof.is_some() {
        let what = "--proof needs a single operation, so it cannot be used with '-'";
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            what,
            "submit the operation that needs a proof on its own",
        ));
    }
    if is_lines && args.dry_run {
        let what = "--dry-run needs a single operation, so nothing was sent";
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            what,
            "try each operation on its own",
        ));
    }
    if is_lines && args.attach.is_given() {
        let what = "--attach needs a single operation, so nothing was sent";
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            what,
            "submit that operation on its own",
        ));
    }

    let as_json = match args.words.as_slice() {
        [word] if word.starts_with(['{', '[', '"']) => Some(word),
        _ => None,
    };
    if args.absent && args.words.first().is_none_or(|word| word != "cas") {
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            "--absent applies only to 'cas', so nothing was sent",
            "to write a key only if it does not exist, use `cas --absent KEY VALUE`",
        ));
    }
    let is_plain = !is_lines && as_json.is_none();
    if args.hex && !is_plain {
        let next = r#"in JSON, add "encoding": "hex" to the operation instead"#;
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            "--hex cannot be used with JSON or with '-'",
            next,
        ));
    }

    if let Some(path) = &args.proof {
        check_proof_directory(path)?;
    }

    let value = value_in_file(args)?;
    let requested_set = args
        .set
        .read(&args.words, args.hex, args.attach.is_given())?;
    let mut operation = None;
    if is_plain && requested_set.is_none() {
        operation = Some(operation_of(
            &args.words,
            value.clone(),
            args.absent,
            args.hex,
        )?);
    }
    let targets = Targets::find(common)?;
    if let Some(text) = as_json {
        operation = Some(operation_of_json(text, targets.application())?);
    }

    // Lines must execute in order, which only groups allow without waiting for each.
    let defaults = if is_lines {
        Options::grouping()
    } else {
        Options::default()
    };
    let options = Options {
        limit: targets.limit,
        expiry_blocks: args.expiry,
        ..defaults
    };
    let client = targets
        .client_of(args.signing.secret(common)?, options)
        .await?;
    let chance = error_probability::current(&targets).await;
    let keystore = match args.id {
        Some(_) => Some(Keystore::from_environment()?),
        None => None,
    };

    let writer = Writer::new(&targets, &client, &args.signing).with(args.rewrite);
    if let Some(saved) = &value
        && let Some(record) = decoded_record(&writer, args, saved).await
    {
        operation = Some(operation_of(
            &args.words,
            Some(record),
            args.absent,
            args.hex,
        )?);
    }

    let id = args.id.as_deref();
    let mut update = None;
    if let Some(requested) = requested_set {
        let set = requested.with_keys(&writer, id).await?;
        update = Some(records::Update::from(set));
    }

    let original = operation.clone().unwrap_or_default();
    let terms = update.clone().unwrap_or_else(|| terms_of(&original));
    let attachments = args.attach.plan(&writer, &terms, id).await;
    let mut attachments = writer.unless_executed(id, attachments).await?;
    if let Some(attachments) = &mut attachments {
        let terms = if args.dry_run {
            attachments.with_placeholders(terms)?
        } else {
            let upload = attach::upload(common, &client, &writer, attachments, &original, terms);
            writer.unless_executed(id, upload.await).await?
        };
        match &mut update {
            Some(update) => *update = terms,
            None => operation = Some(with_terms(&original, terms)?),
        }
    }

    if let Some(mut whole) = update.take() {
        if args.dry_run {
            let public = writer.entries.without_secret_sets(whole, None).await;
            whole = public.map_err(|error| writer.failure(error))?;
        }
        operation = Some(set::encode(whole.clone())?);
        update = Some(whole);
    }

    let Some(operation) = operation else {
        let sender = Sender {
            // Each line is checked when it is read.
            writer: Writer::new(&targets, &client.without_lookups(), &args.signing)
                .with(args.rewrite),
            client,
            chance,
            wait: args.wait.into(),
            application: targets.application().to_owned(),
            named: keystore.zip(args.id.clone()),
        };
        return lines::submit(common, &sender).await;
    };

    if args.dry_run {
        let sealed = writer.seal_for_dry_run(operation.clone()).await?;
        dry_run::show_derived(&writer, &operation).await?;
        dry_run::run(common, &client.without_lookups(), &sealed, &operation).await?;
        return Ok(ExitCode::SUCCESS);
    }

    // The next command must find a new forgettable space, or it would send a plain value there.
    let creation = records::Operation::from_bytes(&operation).ok();
    let creation = creation.filter(|operation| new_forgettable_space(operation).is_some());
    let wait = if args.proof.is_some() || creation.is_some() {
        Wait::Durable
    } else {
        args.wait.into()
    };

    let named = keystore.as_ref().zip(args.id.as_deref());
    let write = async {
        if let Some(update) = update {
            let submitted = set::submit(&writer, update, id).await;
            let submitted = args.set.unless_keys_changed(&writer, id, submitted).await?;
            return Ok(submitted.map(Answer::from));
        }

        let checked = writer.check(operation.clone(), args.id.as_deref()).await?;
        writer.submit_new(&checked, named, wait).await.map(Some)
    };
    let answer = match client.preparing(named.is_some(), Box::pin(write)).await {
        Err(failure) if args.proof.is_none() && retry::has_succeeded(&failure) => None,
        result => result?,
    };
    let submitted = answer.as_ref().map(|answer| &answer.submitted);
    finish_attachments(common, attachments.as_ref(), submitted).await;

    let Some(answer) = answer else {
        retry::print(Output::new(common))?;
        if args.proof.is_some() {
            let next = "prove the records with `consortium get KEY --proof FILE`";
            return Err(Failure::refused(
                ErrorName::NoProof,
                "the write can no longer be proved",
                next,
            ));
        }
        return Ok(ExitCode::SUCCESS);
    };

    let submitted = &answer.submitted;
    if let Some(path) = &args.proof {
        let genesis = targets.genesis.as_ref();
        let proof = client.prove(submitted, genesis, targets.limit).await?;
        if genesis.is_none() {
            say("note: the proof was not verified, because --genesis was not given");
        }
        let saved = error_probability::write_proof(path, &proof, &targets).await;
        saved.map_err(|failure| proof_not_saved(failure, submitted))?;
    }

    error_probability::print(common, &answer, chance, || {
        table(Kind::of(&operation), submitted) + &answer.list_keys("\nkey          ")
    })?;
    judge(&client, &operation, submitted).await?;

    if let Some(records::Operation::ClaimSpace(..)) = creation {
        quota::finish(&targets, &client).await?;
    }
    Ok(ExitCode::SUCCESS)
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
fn value_in_file(args: &SubmitArgs) -> Result<Option<Bytes>, Failure> {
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

/// Returns the `saved` file as plain UTF-8, if an editor has encoded it otherwise and the key's
/// space has fields. In any other space, a value keeps the exact bytes of its file.
async fn decoded_record(writer: &Writer, args: &SubmitArgs, saved: &[u8]) -> Option<Bytes> {
    let text = saved_text(saved).ok()?;
    if text.as_bytes() == saved || !text.trim_start().starts_with('{') {
        return None;
    }

    let key = key_of(args.words.get(1)?, args.hex).ok()?;
    let book = writer.entries.rulebook().await.ok()??;
    if book.space_of(&key)?.fields.is_empty() {
        return None;
    }
    Some(text.into())
}

pub(crate) fn row(kind: Kind, submitted: &Submitted, chance: Option<Chance>) -> String {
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

pub(crate) fn table(kind: Kind, submitted: &Submitted) -> String {
    let result = submitted
        .result
        .as_ref()
        .map(|outcome| describe(kind, outcome));
    table_with(submitted, result)
}

#[derive(Debug, Args)]
pub(crate) struct SubmitArgs {
    /// Guarantee to wait for before returning.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) wait: WaitFor,
    #[command(flatten)]
    pub(crate) signing: Signing,
    /// Idempotency id: the same key, id and operation execute at most once.
    #[arg(long, value_name = "TEXT")]
    pub(crate) id: Option<String>,
    /// Write a proof that can be verified offline to FILE.
    #[arg(long, value_name = "FILE")]
    pub(crate) proof: Option<PathBuf>,
    /// Discard the transaction if it has not executed within this many blocks.
    #[arg(long, value_name = "BLOCKS", default_value_t = crate::client::EXPIRY_BLOCKS)]
    pub(crate) expiry: u64,
    /// Read the keys and values of put, del and cas as hexadecimal.
    #[arg(long)]
    pub(crate) hex: bool,
    /// With cas: set the key only if it does not exist.
    #[arg(long)]
    pub(crate) absent: bool,
    /// With put or cas: read the new value from FILE, or from standard input if FILE is -.
    #[arg(long, value_name = "FILE")]
    pub(crate) value_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) set: SetOptions,
    #[command(flatten)]
    pub(crate) attach: AttachOptions,
    /// Only tell whether the write would pass now, without signing or submitting it.
    #[arg(long, conflicts_with = "proof")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    rewrite: Rewrite,
    /// The operation to submit (see below).
    #[arg(value_name = "OPERATION", required = true, num_args = 1.., allow_negative_numbers = true)]
    pub(crate) words: Vec<String>,
}
