//! The `agreement` commands. See `docs/use/agreements.md`.
//!
//! `accept` signs the transaction that it has read from a proof and shown, so a member cannot make
//! a party accept anything else. An id is never abbreviated, because a proposer could search for
//! a second proposal whose id begins in the same way.

mod acceptance;
mod archived;
pub(crate) mod propose;

use std::path::PathBuf;

use bytes::Bytes;
use clap::{Args, Subcommand};
use consortium_procedures::ledger::Scan;
use consortium_procedures::{agreements, survey};
use serde_json::json;

use self::acceptance::DocumentCheck;
use self::propose::propose;
use crate::api::{Submitted, Wait};
use crate::application::records::{
    Agreement, AgreementState, Code, Operation, PROPOSAL_SECONDS_MAX, Query, Who,
};
use crate::cli::args::Common;
use crate::cli::commands::client::signers;
use crate::cli::commands::records::read::Reader;
use crate::cli::shared::agreements::prospects::{self, Prospects};
use crate::cli::shared::agreements::show;
use crate::cli::shared::error_probability;
use crate::cli::shared::reads::source::ArchiveOption;
use crate::cli::shared::rejection::{at_key, rejection};
use crate::cli::shared::writer::Writer;
use crate::cli::shell::failure::Failure;
use crate::cli::shell::lists;
use crate::cli::shell::next_step::{next, on_ledger};
use crate::cli::shell::output::{Output, say};
use crate::cli::shell::signing::{NearMiss, Signing, note_unknown_signers};
use crate::client::{Client, Options, Page};
use crate::crypto::Digest;

const PROPOSE_HELP: &str = "\
OPERATION is put KEY VALUE, del KEY, cas KEY OLD NEW, cas --absent KEY NEW, or a 'transact' in JSON.
The command prints the agreement's id.

Example:  consortium agreement propose --with bob --for 7days put orders/17 chairs --as alice";

#[derive(Debug, Subcommand)]
pub(crate) enum AgreementCommand {
    /// Propose, accept, reject or show a transaction that needs several parties' consent.
    #[command(subcommand, after_help = "Example:  consortium agreement list bob")]
    Agreement(Action),
    /// The earlier name of `agreement propose`.
    #[command(hide = true, after_help = PROPOSE_HELP)]
    Propose(ProposeArgs),
    /// The earlier name of `agreement accept`.
    #[command(hide = true)]
    Accept(AcceptArgs),
    /// The earlier name of `agreement reject`.
    #[command(hide = true)]
    Reject(AnswerArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ProposeArgs {
    /// The other parties, as MEMBER or MEMBER/CLIENT, separated by commas.
    #[arg(long, value_name = "WHO", value_delimiter = ',', required = true, value_parser = party)]
    with: Vec<Who>,
    /// How long the parties have to accept, at most 90days.
    #[arg(long = "for", id = "for", value_name = "AGE", default_value = "7days")]
    #[arg(value_parser = lifetime)]
    seconds: u32,
    /// Idempotency id: the same key, id and proposal make at most one agreement.
    #[arg(long, value_name = "TEXT")]
    id: Option<String>,
    /// Read keys and values as hexadecimal.
    #[arg(long)]
    hex: bool,
    /// With cas: set the key only if it does not exist.
    #[arg(long)]
    absent: bool,
    #[command(flatten)]
    signing: Signing,
    #[command(flatten)]
    near_miss: NearMiss,
    /// The operation to agree on (see below).
    #[arg(value_name = "OPERATION", required = true, num_args = 1.., allow_negative_numbers = true)]
    words: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct AnswerArgs {
    /// The agreement's whole id.
    #[arg(value_name = "ID")]
    agreement: Digest,
    #[command(flatten)]
    signing: Signing,
}

#[derive(Debug, Args)]
pub(crate) struct AcceptArgs {
    #[command(flatten)]
    answer: AnswerArgs,
    #[command(flatten)]
    documents: DocumentCheck,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Propose a transaction that executes only when all named parties accept it.
    #[command(after_help = PROPOSE_HELP)]
    Propose(ProposeArgs),
    /// Accept an agreement. The last acceptance executes its transaction.
    #[command(after_help = "Example:  consortium agreement accept ID --as bob")]
    Accept(AcceptArgs),
    /// Reject an open agreement, or withdraw your own proposal.
    #[command(after_help = "Example:  consortium agreement reject ID --as bob")]
    Reject(AnswerArgs),
    /// List the open agreements that a member or client has proposed or is a party to.
    #[command(after_help = "Example:  consortium agreement list bob")]
    List {
        /// MEMBER, which includes its clients, or MEMBER/CLIENT.
        #[arg(value_name = "WHO", value_parser = party)]
        who: Who,
    },
    /// Show an agreement. With --as or --key, decrypt its confidential values.
    #[command(after_help = "Example:  consortium agreement show ID --proof agreed.proof")]
    Show {
        /// The agreement's whole id.
        #[arg(value_name = "ID")]
        agreement: Digest,
        /// Write a proof that can be verified offline to FILE.
        #[arg(long, value_name = "FILE")]
        proof: Option<PathBuf>,
        #[command(flatten)]
        source: ArchiveOption,
        #[command(flatten)]
        signing: Signing,
    },
}

/// Parses the name of a party.
pub(crate) fn party(text: &str) -> Result<Who, &'static str> {
    let who = lists::item::<Who>(text).ok();
    let who = who.filter(|who| who.member().is_some() && !text.contains(','));
    who.ok_or("expected MEMBER or MEMBER/CLIENT")
}

pub(crate) fn lifetime(text: &str) -> Result<u32, String> {
    let age = humantime::parse_duration(text).map_err(|why| why.to_string())?;
    let seconds = u32::try_from(age.as_secs()).ok();
    let seconds = seconds.filter(|seconds| (1..=PROPOSAL_SECONDS_MAX).contains(seconds));
    seconds.ok_or_else(|| "a proposal must last from 1 second to 90 days".to_owned())
}

pub(crate) async fn run(common: &Common, command: &AgreementCommand) -> Result<(), Failure> {
    match command {
        AgreementCommand::Agreement(Action::Propose(args)) | AgreementCommand::Propose(args) => {
            propose(common, args).await
        }
        AgreementCommand::Agreement(Action::Accept(args)) | AgreementCommand::Accept(args) => {
            accept(common, &args.answer, &args.documents).await
        }
        AgreementCommand::Agreement(Action::Reject(args)) | AgreementCommand::Reject(args) => {
            let reader = Reader::find(common, false).await?;
            let client = client_of(common, &reader, &args.signing).await?;
            let submitted = client.reject(args.agreement).await?;
            let operation = Operation::Reject(args.agreement);
            result_of(&client, &encode(&operation)?, &submitted).await?;

            let document = json!({"id": args.agreement, "height": submitted.height});
            Output::new(common).document(&document, |_| "the agreement is rejected".to_owned())
        }
        AgreementCommand::Agreement(Action::List { who }) => list(common, who).await,
        AgreementCommand::Agreement(Action::Show {
            agreement,
            proof,
            source,
            signing,
        }) => {
            if let Some(url) = &source.archive {
                return archived::run(common, url, *agreement, proof.as_deref(), signing).await;
            }

            let reader = Reader::find(common, proof.is_some()).await?;
            let (page, mut agreement) = fetch(&reader, *agreement).await?;
            if let Some(path) = proof {
                error_probability::write_proof(path, &page.proof, &reader.targets).await?;
            }

            if agreement.state_at(page.time_us) == AgreementState::Open {
                note_obstacle(&reader, &agreement).await;
            }
            if signing.key.is_some() || signing.member.is_some() {
                let client = client_of(common, &reader, signing).await?;
                let writer = Writer::new(&reader.targets, &client, signing);
                agreement = opened(&writer, &page, &agreement).await?;
            }

            let document = show::document(&agreement, page.time_us);
            Output::new(common).document(&document, |_| show::details(&agreement, page.time_us))
        }
    }
}

/// Returns the agreement `id`, decrypted if `signing` names a key.
pub(crate) async fn read(
    common: &Common,
    id: Digest,
    signing: &Signing,
) -> Result<Agreement, Failure> {
    let reader = Reader::find(common, false).await?;
    let (page, agreement) = fetch(&reader, id).await?;
    if signing.name().is_none() {
        return Ok(agreement);
    }

    let client = client_of(common, &reader, signing).await?;
    let writer = Writer::new(&reader.targets, &client, signing);
    opened(&writer, &page, &agreement).await
}

async fn accept(
    common: &Common,
    args: &AnswerArgs,
    documents: &DocumentCheck,
) -> Result<(), Failure> {
    let reader = Reader::find(common, false).await?;
    let (page, agreement) = fetch(&reader, args.agreement).await?;

    let state = agreement.state_at(page.time_us);
    if state != AgreementState::Open {
        let show = on_ledger(format!("agreement show {}", agreement.id));
        let what = format!(
            "the agreement is no longer open: its state is {}",
            state.name()
        );
        return Err(Failure::refused(
            what,
            next!["see what happened with ", show],
        ));
    }

    note_obstacle(&reader, &agreement).await;
    let client = client_of(common, &reader, &args.signing).await?;
    let writer = Writer::new(&reader.targets, &client, &args.signing);
    let plain = opened(&writer, &page, &agreement).await?;
    let prepared = writer
        .entries
        .prepare_acceptance(&agreement, &plain.transaction);
    prepared.await.map_err(|error| writer.failure(error))?;

    let output = Output::new(common);
    if !output.is_json() {
        output.lines(&show::terms(&plain))?;
    }
    documents.run(common, &plain.transaction)?;

    let operation = encode(&Operation::Accept(agreement.id, agreement.transaction))?;
    let submitted = client.submit(operation, Wait::Durable).await?;
    // A rejection names its key as the terms have shown it.
    let shown = Operation::Accept(agreement.id, plain.transaction).to_bytes();
    let result = result_of(&client, &shown.unwrap_or_default(), &submitted).await?;

    let missing = result.strip_prefix("waiting for ");
    let state = match missing {
        Some(_) => AgreementState::Open,
        None => AgreementState::Executed,
    };
    let document = json!({
        "id": agreement.id,
        "height": submitted.height,
        "state": state.name(),
        "waiting_for": Vec::from_iter(missing.iter().flat_map(|names| names.split(','))),
    });
    output.document(&document, |_| match missing {
        Some(names) => format!("\naccepted; the agreement still waits for {names}"),
        None => format!(
            "\naccepted; the transaction executed in block {}",
            submitted.height
        ),
    })
}

/// Says so if the open `agreement` cannot execute. Names have no proof, so this refuses nothing.
async fn note_obstacle(reader: &Reader, agreement: &Agreement) {
    if let Ok(Some(why)) = prospects::obstacle(&reader.targets, agreement).await {
        say(format!(
            "note: this agreement cannot execute, because {why}. Ask for a new proposal"
        ));
    }
}

async fn list(common: &Common, who: &Who) -> Result<(), Failure> {
    let reader = Reader::find(common, false).await?;
    note_unknown_signers(&reader.targets, &[who.to_string()]).await;
    let query = agreements::query(who.member().unwrap_or_default());

    let scan = Scan::start(&reader.targets).await?;
    let mut prospects = Prospects::new(signers(&reader.targets).await?);

    // Only summaries are collected, because each transaction can have 64 KiB.
    let mut next = Some(reader.first(query).await?);
    let mut summaries = Vec::new();
    while let Some(page) = next {
        let is_open =
            |agreement: &&Agreement| agreement.state_at(page.time_us) == AgreementState::Open;
        let open = page.answer.agreements.iter().filter(is_open);
        for agreement in open.filter(|agreement| concerns(agreement, who)) {
            let space_of = async |key| survey::containing(&scan, key).await;
            let obstacle = prospects.obstacle(agreement, page.height, space_of).await?;
            summaries.push(show::Summary::of(
                agreement,
                &prospects.missing(agreement, page.height),
                obstacle,
            ));
        }
        next = scan.next(&page).await?;
    }

    summaries.sort_by_key(|summary| summary.height);
    let document = json!({ "agreements": summaries });
    Output::new(common).document(&document, |_| show::summaries(&summaries))
}

fn concerns(agreement: &Agreement, who: &Who) -> bool {
    let proposer = agreement.proposer.signer.as_deref();
    let proposer = proposer.and_then(|name| name.parse().ok());

    let mut all = agreement
        .parties
        .iter()
        .map(|party| &party.who)
        .chain(&proposer);
    all.any(|other| who.overlaps(other))
}

/// The advice for a proposal that cannot be encoded.
pub(crate) const PROPOSAL_LIMITS: &str =
    "an agreement can have 8 parties, and a transaction of 64 KiB and 256 keys";

fn encode(operation: &Operation) -> Result<Bytes, Failure> {
    let bytes = operation.to_bytes().map(Bytes::from);
    bytes.map_err(|why| Failure::usage(why, PROPOSAL_LIMITS))
}

async fn client_of(common: &Common, reader: &Reader, signing: &Signing) -> Result<Client, Failure> {
    let options = Options {
        limit: reader.targets.limit,
        ..Options::default()
    };
    let secret = signing.or_member(common, None)?;
    reader.targets.client_of(secret, options).await
}

async fn fetch(reader: &Reader, id: Digest) -> Result<(Page, Agreement), Failure> {
    let mut page = reader.first(Query::Agreement(id)).await?;
    let Some(agreement) = page.answer.agreements.pop() else {
        return Err(Failure::refused(
            format!("no agreement has the id {id}"),
            next![
                "list the open ones with ",
                on_ledger("agreement list MEMBER"),
                ". A closed agreement is retained for 30 days, and then needs --archive",
            ],
        ));
    };
    Ok((page, agreement))
}

/// Returns the `agreement` from `page` with its confidential keys and values decrypted. Fails if
/// any value does not open for the key of `writer`.
async fn opened(writer: &Writer, page: &Page, agreement: &Agreement) -> Result<Agreement, Failure> {
    let entries = &writer.entries;
    entries.include(page.height);

    let mut plain = agreement.clone();
    let opened = entries.open_transaction(&agreement.transaction, &agreement.proposer.client);
    plain.transaction = opened.await.map_err(|error| writer.failure(error))?;
    Ok(plain)
}

/// Returns the result of a successful operation, or else explains its rejection.
async fn result_of(
    client: &Client,
    operation: &[u8],
    submitted: &Submitted,
) -> Result<String, Failure> {
    let Some(result) = submitted.result.as_ref().filter(|result| result.code != 0) else {
        return Ok(submitted
            .result
            .iter()
            .map(|result| &*result.value)
            .collect());
    };

    let failure = rejection(client, operation, result).await;
    let failure = at_key(failure, client.failed_key(operation, submitted).await);

    let show = |id| on_ledger(format!("agreement show {id}"));
    let is_about_signer = result.code == Code::Denied as u16 && !result.value.starts_with("space ");
    let next = match Operation::from_bytes(operation) {
        Ok(Operation::Propose(_)) if is_about_signer => {
            "sign with --as MEMBER, or with --key NAME for a named client".into()
        }
        Ok(Operation::Accept(id, _) | Operation::Reject(id)) if is_about_signer => next![
            "sign with --as MEMBER or --key NAME as one of the parties in ",
            show(id),
        ],
        Ok(Operation::Accept(..)) if result.code == Code::StaleEpoch as u16 => {
            "ask for a new proposal. If the space is blocked, its owner must first run `consortium \
             client accept` or `consortium space repair`"
                .into()
        }
        Ok(Operation::Accept(id, _)) if result.code != Code::Agreement as u16 => next![
            "the agreement is still open. Accept it again once the cause is fixed, or end it with ",
            on_ledger(format!("agreement reject {id}")),
            " and ask for a new proposal",
        ],
        Ok(Operation::Accept(id, _) | Operation::Reject(id)) => {
            next!["see its state with ", show(id)]
        }
        Ok(_) | Err(_) => return Err(failure),
    };

    Err(Failure::refused(failure.what, next))
}
