//! The `submit` command for a ledger with records, whose writes are checked before they are signed.
//!
//! If the transaction executes but is rejected, the command prints its result and then exits with
//! code 1.

mod check;
mod dry_run;
mod set;

use std::process::ExitCode;

use bytes::Bytes;
use clap::Args;
use consortium_api::Wait;
use consortium_blocks::saved_text;
use consortium_business_procedures::documents::attach::{terms_of, with_terms};
use consortium_business_procedures::ledger::Clients;
use consortium_cli::commands::submit::{Answer, SubmitOptions, lines, retry};
use consortium_cli::shared::error_probability;
use consortium_cli::shared::operations::operation_of_json;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::values::key_of;
use consortium_client::new_forgettable_space;
use consortium_records as records;

use self::check::LineWriter;
use crate::shared::attachments::{AttachOptions, finish_attachments};
use crate::shared::document_report::{explain, printer};
use crate::shared::explain::Explained;
use crate::shared::field_sets::{SetOptions, UPDATE_LIMITS};
use crate::shared::quota;
use crate::shared::rejection::{encode_within, judge};
use crate::shared::writer::{Rewrite, Writer};

pub(crate) async fn run(common: &Common, args: &SubmitArgs) -> Result<ExitCode, Failure> {
    let options = &args.options;
    let is_lines = options.is_lines();

    if is_lines && (args.dry_run || args.attach.is_given()) {
        let option = if args.dry_run {
            "--dry-run"
        } else {
            "--attach"
        };
        let what = format!("{option} needs a single operation, so nothing was sent");
        return Err(Failure::usage(
            ErrorName::ConflictingOptions,
            what,
            "give each operation a command of its own",
        ));
    }

    let value = options.check()?;
    let requested_set = args
        .set
        .read(&options.words, options.hex, args.attach.is_given())?;
    let mut operation = None;
    if requested_set.is_none() {
        operation = options.operation_in_words(common, value.clone())?;
    }
    let targets = Targets::find(common)?;
    if let Some(text) = options.json() {
        operation = Some(operation_of_json(text, targets.application())?);
    }

    let client = targets
        .records_client_of(options.signing.secret(common)?, options.of_client(&targets))
        .await?;
    let chance = error_probability::current(&targets).await;
    let keystore = options.keystore()?;

    let writer = Writer::new(&targets, &client, &options.signing).with(args.rewrite);
    if let Some(saved) = &value
        && let Some(record) = decoded_record(&writer, options, saved).await
    {
        operation = options.operation_in_words(common, Some(record))?;
    }

    let id = options.id.as_deref();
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
            attachments.with_placeholders(terms).explained()?
        } else {
            let upload = async {
                if !attachments.is_resumed() {
                    let trial = attachments.with_placeholders(terms.clone()).explained()?;
                    dry_run::before_upload(&writer, &original, trial).await?;
                }
                let uploaded = attachments.upload(terms, printer(common)).await;
                uploaded.map_err(|error| explain(&writer, error))
            };
            writer.unless_executed(id, upload.await).await?
        };
        match &mut update {
            Some(update) => *update = terms,
            None => operation = Some(with_terms(&original, terms).explained()?),
        }
    }

    if let Some(mut whole) = update.take() {
        if args.dry_run {
            whole = writer.for_trial(whole).await?;
        }
        let terms = records::Operation::of_terms(whole.clone());
        operation = Some(encode_within(&terms, UPDATE_LIMITS)?);
        update = Some(whole);
    }

    let Some(operation) = operation else {
        let sender = LineWriter {
            // Each line is checked when it is read.
            writer: Writer::new(&targets, &client.without_lookups(), &options.signing)
                .with(args.rewrite),
            client,
        };
        let of_lines = options.of_lines(&targets, keystore, chance);
        return lines::submit(common, &of_lines, &sender).await;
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
    let wait = if options.proof.is_some() || creation.is_some() {
        Wait::Durable
    } else {
        options.wait.into()
    };

    let named = keystore.as_ref().zip(options.id.as_deref());
    let written = if let Some(update) = update {
        let submitted = Box::pin(set::submit(&writer, update, id)).await;
        let submitted = args.set.unless_keys_changed(&writer, id, submitted).await;
        submitted.map(|submitted| submitted.map(Answer::from))
    } else {
        let answer = Box::pin(writer.submit(&operation, named, wait)).await;
        answer.map(Some)
    };
    let answer = match written {
        Err(failure) if options.proof.is_none() && retry::has_succeeded(&failure) => None,
        result => result?,
    };
    let submitted = answer.as_ref().map(|answer| &answer.submitted);
    finish_attachments(common, attachments.as_ref(), submitted).await;

    let Some(answer) = answer else {
        return options.report_pruned(common);
    };

    let submitted = &answer.submitted;
    options
        .report(common, &targets, &client, &operation, &answer, chance)
        .await?;
    judge(&client, &operation, submitted).await?;

    if let Some(records::Operation::ClaimSpace(..)) = creation {
        quota::finish(&targets, &client).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the `saved` file as plain UTF-8, if an editor has encoded it otherwise and the key's
/// space has fields. In any other space, a value keeps the exact bytes of its file.
async fn decoded_record(writer: &Writer, options: &SubmitOptions, saved: &[u8]) -> Option<Bytes> {
    let text = saved_text(saved).ok()?;
    if text.as_bytes() == saved || !text.trim_start().starts_with('{') {
        return None;
    }

    let key = key_of(options.words.get(1)?, options.hex).ok()?;
    let rulebook = writer.entries.rulebook().await.ok()??;
    if rulebook.space_of(&key)?.fields.is_empty() {
        return None;
    }
    Some(text.into())
}

#[derive(Debug, Args)]
pub(crate) struct SubmitArgs {
    #[command(flatten)]
    options: SubmitOptions,
    #[command(flatten)]
    pub(crate) set: SetOptions,
    #[command(flatten)]
    pub(crate) attach: AttachOptions,
    /// Only tell whether the write would pass now, without signing or submitting it.
    #[arg(long, conflicts_with = "proof")]
    pub(crate) dry_run: bool,
    #[command(flatten)]
    rewrite: Rewrite,
}
