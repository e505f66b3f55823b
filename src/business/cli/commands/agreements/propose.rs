//! Makes a proposal, for `agreement propose` and for `file put --with`.

use bytes::Bytes;
use consortium_api::Wait;
use consortium_application::kv;
use consortium_business_procedures::documents::attach::Attachments;
use consortium_cli::commands::submit::retry;
use consortium_cli::shared::operations::{operation_of, operation_of_json};
use consortium_cli::shared::outcome::{Kind, describe};
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::options::Common;
use consortium_cli::shell::output::{Output, say, warn};
use consortium_client::{Keystore, failed_key_of};
use consortium_records::{Condition, Operation, Proposal, Transaction, Update};
use serde_json::json;

use crate::commands::agreements::{ProposeArgs, note_obstacle};
use crate::shared::agreements::{announce, encode, proposer, refuse_forgettable};
use crate::shared::attachments::finish_attachments;
use crate::shared::document_report::{explain, printer};
use crate::shared::explain::Explained;
use crate::shared::reads::reader::Reader;
use crate::shared::rejection::at_key;
use crate::shared::writer::Writer;

pub(crate) async fn propose(common: &Common, args: &ProposeArgs) -> Result<(), Failure> {
    if args.absent && args.words.first().is_none_or(|word| word != "cas") {
        return Err(invalid("--absent applies only to 'cas'"));
    }

    // Whatever is wrong with the arguments is reported before any request.
    let requested_set = args
        .set
        .read(&args.words, args.hex, args.attach.is_given())?;
    let mut terms = Update::default();
    if requested_set.is_none() {
        terms = terms_of(args)?;
        proposal(args, terms.clone())?;
    }

    let writer = proposer(common, &args.with, &args.signing)
        .await?
        .with(args.rewrite);
    let id = args.id.as_deref();
    if let Some(requested) = requested_set {
        terms = requested.with_keys(&writer, id).await?.into();
    }

    let prepared = Box::pin(prepare(common, args, &writer, terms)).await;
    let Prepared {
        operation,
        attachments,
        warning,
    } = writer.unless_executed(id, prepared).await?;

    let keystore = match args.id {
        Some(_) => Some(Keystore::from_environment()?),
        None => None,
    };
    let named = keystore.as_ref().zip(args.id.as_deref());
    let answer = Box::pin(writer.submit(&operation, named, Wait::Durable)).await;
    let answer = match (args.set.unless_keys_changed(&writer, id, answer).await, id) {
        (Err(failure), Some(id)) if retry::has_succeeded(&failure) => {
            finish_attachments(common, attachments.as_ref(), None).await;
            return Box::pin(report_earlier(common, &writer, id, failure)).await;
        }
        (answer, _) => answer?,
    };
    let submitted = &answer.submitted;
    finish_attachments(common, attachments.as_ref(), Some(submitted)).await;
    announce(common, &writer.client, &args.with, &operation, submitted).await?;
    if !answer.new_keys.is_empty() {
        say(format!("note: it would create{}", answer.list_keys(" ")));
    }

    if let Some(warning) = warning {
        warn(&warning);
    }
    Ok(())
}

/// Says what has become of the proposal with `id`, whose result the members no longer have. If that
/// cannot be found out, it fails with their answer, which is in `pruned`.
async fn report_earlier(
    common: &Common,
    writer: &Writer,
    id: &str,
    pruned: Failure,
) -> Result<(), Failure> {
    let found = writer.entries.agreement_opened_with(id).await;
    let Some(agreement) = found.or(Err(pruned))? else {
        return Err(Failure::refused(
            ErrorName::AgreementNotOpen,
            "this id has already proposed an agreement, which is no longer open",
            "check the history of its keys. If it has not executed, propose it with a new id",
        ));
    };

    note_obstacle(&Reader::find(common, false).await?, &agreement).await;
    let document = json!({"id": agreement.id, "height": agreement.proposer.height});
    Output::new(common).document(&document, |_| agreement.id.to_string())
}

/// A proposal that has been tried, and whose documents have been uploaded.
struct Prepared<'a> {
    operation: Bytes,
    attachments: Option<Attachments<'a>>,
    warning: Option<String>,
}

async fn prepare<'a>(
    common: &Common,
    args: &'a ProposeArgs,
    writer: &'a Writer,
    mut terms: Update,
) -> Result<Prepared<'a>, Failure> {
    let id = args.id.as_deref();
    let mut attachments = args.attach.plan(writer, &terms, id).await?;

    // The terms of a retry may fail only because they have already executed.
    let is_retry = match id {
        Some(id) => writer.explain(Box::pin(writer.entries.is_retry(id)).await)?,
        None => false,
    };
    let mut warning = None;
    if !is_retry {
        let trial = match &attachments {
            Some(attachments) => attachments.with_placeholders(terms.clone()).explained()?,
            None => terms.clone(),
        };
        warning = try_terms(args, writer, trial).await?;
    }

    if let Some(attachments) = &mut attachments {
        let uploaded = attachments.upload(terms, printer(common)).await;
        terms = uploaded.map_err(|error| explain(writer, error))?;
    }

    Ok(Prepared {
        operation: proposal(args, terms)?,
        attachments,
        warning,
    })
}

/// Checks the `terms` of a new proposal, and returns a warning if they would fail now.
async fn try_terms(
    args: &ProposeArgs,
    writer: &Writer,
    terms: Update,
) -> Result<Option<String>, Failure> {
    // A plain proposal may be meant to become valid later, so it only gets a warning.
    let must_pass = args.title.is_some() || !terms.sets.is_empty() || args.attach.is_given();
    let operation = proposal(args, writer.for_trial(terms).await?)?;
    refuse_forgettable(&writer.client, &operation).await?;
    let warning = try_first(args, writer, &operation, must_pass).await?;
    name_readers(writer, &operation).await;

    // The trial only warns of a broken private rule, which would waste the upload.
    if args.attach.is_given() {
        writer.seal_for_dry_run(operation).await?;
    }
    Ok(warning)
}

/// Says who can read the private fields of the proposal `operation`, before it is sent.
async fn name_readers(writer: &Writer, operation: &Bytes) {
    // Submitting makes the same plan, and reports its errors.
    let readers = writer.entries.readers_of(operation.clone()).await;
    let readers = Vec::from_iter(readers.unwrap_or_default());
    if !readers.is_empty() {
        say(format!(
            "note: {} can read its private fields at once, even if it is rejected or withdrawn",
            readers.join(", ")
        ));
    }
}

/// Tries the proposal `operation`. If it would be rejected, this fails if it `must_pass`, and
/// otherwise returns a warning.
async fn try_first(
    args: &ProposeArgs,
    writer: &Writer,
    operation: &Bytes,
    must_pass: bool,
) -> Result<Option<String>, Failure> {
    if args.no_trial {
        return Ok(None);
    }

    let trial = async {
        let sealed = writer.seal_for_dry_run(operation.clone()).await?;
        Ok::<_, Failure>(writer.client.dry_run(&sealed).await?)
    };
    let tried = match trial.await {
        Ok(tried) if tried.result.code == 0 => return Ok(None),
        Ok(tried) => tried,
        Err(failure) => {
            return Ok(must_pass.then(|| format!("the terms were not tried: {}", failure.what)));
        }
    };

    let result = describe(Kind::Other, &tried.result);
    let what = format!("even if all parties accepted it now, it would fail: {result}");
    let next = "correct the agreement. If it will pass later, or only when a certain client \
                accepts it, add --no-trial";
    let failure = Failure::refused(ErrorName::TrialFailed, what, next);
    let mut failure = at_key(failure, failed_key_of(operation, &tried));
    if must_pass {
        failure.what.insert_str(0, "nothing was proposed, because ");
        return Err(failure);
    }
    Ok(Some(format!("the agreement is open, but {}", failure.what)))
}

/// Encodes the proposal of `terms`, which are an ordinary transaction if they have no sets.
fn proposal(args: &ProposeArgs, terms: Update) -> Result<Bytes, Failure> {
    let parties = args.with.iter().cloned().collect();
    let mut proposal = Proposal::of_terms(parties, args.seconds, terms);

    if let Some(title) = &args.title {
        let titled = proposal.with_title(title);
        proposal = titled.map_err(|why| {
            Failure::usage(ErrorName::InvalidValue, why, "choose another --title")
        })?;
    }
    encode(&Operation::Propose(proposal))
}

fn invalid(what: &str) -> Failure {
    let next = "use put KEY VALUE, set KEY NAME=TEXT, del KEY, cas KEY OLD NEW, cas --absent KEY \
                NEW, or JSON";
    Failure::usage(ErrorName::InvalidOperation, what, next)
}

/// Converts the operation on the command line to an update, which may have no sets.
fn terms_of(args: &ProposeArgs) -> Result<Update, Failure> {
    let operation = match &args.words[..] {
        [json] if json.starts_with('{') && args.hex => {
            return Err(invalid("--hex cannot be used with JSON"));
        }
        [json] if json.starts_with('{') => operation_of_json(json, "records")?,
        words => operation_of(words, None, args.absent, args.hex)?,
    };

    let empty = Transaction::default();
    let copy = Bytes::copy_from_slice;
    let transaction = match kv::Operation::from_bytes(&operation) {
        Ok(kv::Operation::Put { key, value }) => empty.put(copy(key), copy(value)),
        Ok(kv::Operation::Delete { key }) => empty.delete(copy(key)),
        Ok(kv::Operation::CompareAndSet { key, old, new }) => {
            let condition = old.map_or(Condition::Absent, |old| Condition::Value(copy(old)));
            let guarded = empty.only_if(copy(key), condition);
            guarded.put(copy(key), copy(new))
        }
        Ok(kv::Operation::Get { .. } | kv::Operation::Raw { .. }) | Err(_) => {
            match Operation::from_bytes(&operation) {
                Ok(Operation::Transact(transaction)) => transaction,
                Ok(Operation::Update(update)) => return Ok(update),
                Ok(_) | Err(_) => return Err(invalid("an agreement can only put and delete keys")),
            }
        }
    };
    Ok(Update::from(transaction))
}
