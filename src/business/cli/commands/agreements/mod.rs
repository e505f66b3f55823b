//! The `agreement` commands. See `docs/use/agreements.md`.
//!
//! `accept` signs the transaction that it has read and shown, so a member cannot make a party
//! accept anything else. An id is never abbreviated, because a proposer could search for a
//! second proposal whose id begins in the same way.

mod acceptance;
mod archived;
mod propose;

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use consortium_business_procedures::ledger::Scan;
use consortium_business_procedures::prospects::Prospects;
use consortium_business_procedures::{agreements, survey, terms};
use consortium_cli::shared::error_probability;
use consortium_cli::shared::neighbours::NeighboursOption;
use consortium_cli::shared::reads::archive::ArchiveOption;
use consortium_cli::shared::signers::note_unknown_signers;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger, on_member};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, say};
use consortium_cli::shell::target::Targets;
use consortium_cli::shell::terminal;
use consortium_client::confidential::ConfidentialError;
use consortium_client::entries::Error;
use consortium_crypto::Digest;
use consortium_records::{Agreement, AgreementState, Operation, Query, Who};
use serde_json::json;

use self::acceptance::DocumentCheck;
use self::propose::propose;
use crate::shared::agreements::{
    encode, fetch, has_erased_copy, opened, result_of, show, take, with_public_records, writer_of,
};
use crate::shared::attachments::AttachOptions;
use crate::shared::explain::ask;
use crate::shared::field_sets::SetOptions;
use crate::shared::parties::{lifetime, party};
use crate::shared::reads::reader::Reader;
use crate::shared::writer::{Rewrite, Writer};

const PROPOSE_HELP: &str = "\
OPERATION is put KEY VALUE, set KEY NAME=TEXT..., del KEY, cas KEY OLD NEW, cas --absent KEY NEW, or
a 'transact' or 'update' in JSON. The command prints the agreement's id.

It first tries the terms as if all parties had accepted. If they would fail, an agreement with a
title, a file or fields to set is not sent, and any other one gets a warning.

Examples:
  consortium agreement propose --with bob --for 7days put orders/17 chairs --as alice
  consortium agreement propose --with bob set --under packs/B1/ --if holder=alice holder=bob";

#[derive(Debug, Args)]
pub(crate) struct ProposeArgs {
    /// The other parties, as MEMBER or MEMBER/CLIENT, separated by commas.
    #[arg(long, value_name = "WHO", value_delimiter = ',', required = true, value_parser = party)]
    with: Vec<Who>,
    /// How long the parties have to accept, at most 90days.
    #[arg(long = "for", id = "for", value_name = "AGE", default_value = "7days")]
    #[arg(value_parser = lifetime)]
    seconds: u32,
    /// A title of up to 200 bytes, which the parties sign. It is never encrypted.
    #[arg(long, value_name = "TEXT")]
    title: Option<String>,
    /// Propose without first trying whether the terms would pass now.
    #[arg(long)]
    no_trial: bool,
    /// Idempotency id: the same key, id and terms make at most one agreement.
    #[arg(long, value_name = "TEXT")]
    id: Option<String>,
    /// Read keys and values as hexadecimal.
    #[arg(long)]
    hex: bool,
    /// With cas: set the key only if it does not exist.
    #[arg(long)]
    absent: bool,
    #[command(flatten)]
    set: SetOptions,
    #[command(flatten)]
    attach: AttachOptions,
    #[command(flatten)]
    signing: Signing,
    #[command(flatten)]
    rewrite: Rewrite,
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

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// The agreement's whole id.
    #[arg(value_name = "ID")]
    agreement: Digest,
    /// Write a proof that can be verified offline to FILE.
    #[arg(long, value_name = "FILE")]
    proof: Option<PathBuf>,
    #[command(flatten)]
    neighbours: NeighboursOption,
    #[command(flatten)]
    source: ArchiveOption,
    #[command(flatten)]
    signing: Signing,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AgreementCommand {
    /// Propose a transaction that executes only when all named parties accept it.
    #[command(after_help = PROPOSE_HELP)]
    Propose(ProposeArgs),
    /// Accept an agreement. The last acceptance executes its transaction.
    #[command(after_help = "Example:  consortium agreement accept ID --as bob")]
    Accept(AcceptArgs),
    /// Reject an open agreement, or withdraw one that you proposed.
    #[command(after_help = "Example:  consortium agreement reject ID --as bob")]
    Reject(AnswerArgs),
    /// List the open agreements that a member or client has proposed or is a party to.
    #[command(after_help = "Example:  consortium agreement list bob")]
    List {
        /// MEMBER, which includes its clients, or MEMBER/CLIENT.
        #[arg(value_name = "WHO", value_parser = party)]
        who: Who,
    },
    /// Show an agreement. With --as or --key, decrypt its private values.
    #[command(after_help = "Example:  consortium agreement show ID --proof agreed.proof")]
    Show(ShowArgs),
}

pub(crate) async fn run(common: &Common, command: &AgreementCommand) -> Result<(), Failure> {
    match command {
        AgreementCommand::Propose(args) => propose(common, args).await,
        AgreementCommand::Accept(args) => accept(common, &args.answer, &args.documents).await,
        AgreementCommand::Reject(args) => {
            let reader = Reader::find(common, false).await?;
            let Writer { client, .. } = writer_of(common, &reader, &args.signing).await?;
            let submitted = client.reject(args.agreement).await?;
            let operation = Operation::Reject(args.agreement);
            result_of(&client, &encode(&operation)?, &submitted).await?;

            let document = json!({"id": args.agreement, "height": submitted.height});
            Output::new(common).document(&document, |_| "the agreement is rejected".to_owned())
        }
        AgreementCommand::List { who } => list(common, who).await,
        AgreementCommand::Show(args) => match &args.source.archive {
            Some(url) => archived::run(common, url, args).await,
            None => print(common, args).await,
        },
    }
}

async fn print(common: &Common, args: &ShowArgs) -> Result<(), Failure> {
    let reader = Reader::find(common, args.proof.is_some()).await?;
    let (page, mut agreement) = if let Some(path) = &args.proof {
        let page = reader.first(Query::AgreementTerms(args.agreement)).await?;
        let found = take(page.clone().into(), args.agreement)?;
        let neighbours = args.neighbours.choice();
        error_probability::write_proof(path, &page.proof, neighbours, &reader.targets).await?;
        found
    } else {
        fetch(&reader, args.agreement).await?
    };

    let is_open = agreement.state_at(page.time_us) == AgreementState::Open;
    if is_open {
        note_obstacle(&reader, &agreement).await;

        // The state is that of the last block, which is old if the ledger is idle.
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        if now >= Duration::from_micros(agreement.deadline_us) {
            say("note: by this machine's clock, the deadline has already passed");
        }
    }

    let output = Output::new(common);
    if args.signing.name().is_some() {
        let writer = writer_of(common, &reader, &args.signing).await?;
        let plain = match opened(&writer, &page, &agreement).await {
            // The proof has been saved, so an erasure is no reason to fail.
            Err(Error::Confidential(ConfidentialError::Forgotten { .. }))
                if args.proof.is_some() =>
            {
                say("note: the terms are not decrypted, because one of their values was erased");
                agreement.clone()
            }
            plain => writer.explain(plain)?,
        };
        if !has_erased_copy(&writer.entries, &agreement).await {
            agreement = plain;
        }
    } else if !output.is_json() {
        agreement = with_public_records(&reader.entries(), agreement).await;
    }

    let groups = if is_open && !output.is_json() {
        terms::current_groups(&reader.targets, &agreement).await
    } else {
        terms::groups(&agreement)
    };
    let document = show::document(&agreement, page.time_us);
    output.document(&document, |_| {
        show::details(&agreement, &groups, page.time_us)
    })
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
            ErrorName::AgreementNotOpen,
            what,
            next!["see what happened with ", show],
        ));
    }

    let writer = writer_of(common, &reader, &args.signing).await?;
    let plain = opened(&writer, &page, &agreement).await;
    if plain.is_err() {
        note_obstacle(&reader, &agreement).await;
    }
    let plain = writer.explain(plain)?;
    let checked = writer
        .entries
        .check_acceptance(&agreement, plain.ordinary_terms())
        .await;

    // An error that shows what is wrong with a record needs no second explanation.
    if !matches!(
        checked,
        Err(Error::Record {
            is_unchecked: false,
            ..
        })
    ) {
        note_obstacle(&reader, &agreement).await;
    }
    let refusal = |error| refusal_to_accept(&writer, &agreement, error);
    let acceptance = checked.map_err(refusal)?;

    let output = Output::new(common);
    if !output.is_json() {
        let groups = terms::current_groups(&reader.targets, &plain).await;
        output.lines(&show::terms(&plain, &groups))?;
    }
    documents.run(common, &writer, &plain).await?;

    // An update applies to whatever its records contain when it executes, so ask first.
    if agreement.update.is_some() {
        ask(
            "Accept this agreement?",
            "nothing was accepted",
            "accept it",
        )?;
    }

    let submitted = acceptance.submit(None).await.map_err(refusal)?;
    // A rejection names its key as the terms have shown it.
    let shown = Operation::acceptance_of(&plain).to_bytes();
    let result = result_of(&writer.client, &shown.unwrap_or_default(), &submitted).await?;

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

/// Explains why `agreement` was not accepted.
fn refusal_to_accept(writer: &Writer, agreement: &Agreement, error: Error) -> Failure {
    let Error::Record { is_unchecked, .. } = error else {
        return writer.failure(error);
    };

    let mut failure = writer.failure(error);
    let reject = on_ledger(format!("agreement reject {}", agreement.id));
    failure.next = if is_unchecked {
        next![
            "if a value has not arrived yet, try again. If this key does not read for its \
             company, its operator can add it with ",
            on_member("client readers --add NAME"),
            ". Otherwise end the agreement with ",
            reject,
            " and ask for a new one",
        ]
    } else {
        next!["end the agreement with ", reject, " and ask for a new one"]
    };
    failure
}

/// Says so if the open `agreement` cannot execute. Names have no proof, so this refuses nothing.
async fn note_obstacle(reader: &Reader, agreement: &Agreement) {
    if let Ok(Some(why)) = obstacle(&reader.targets, agreement).await {
        say(format!(
            "note: this agreement cannot execute, because {why}. Ask for a new one. If the \
             ledger was restored, first have each company run `consortium client restore`"
        ));
    }
}

/// Returns the reason why the open `agreement` cannot execute, if there is one.
async fn obstacle(targets: &Targets, agreement: &Agreement) -> Result<Option<String>, Failure> {
    let space_of = async |key| survey::containing(&Scan::start(targets).await?, key).await;

    // The names are read after the agreement, so they count as at least as new.
    let names = targets.signers().await?;
    let read_at = names.height;
    let mut prospects = Prospects::new(names);
    prospects.read_limits(targets).await;
    let obstacle = prospects.obstacle(agreement, read_at, space_of).await?;
    Ok(obstacle.as_deref().map(terminal::line))
}

async fn list(common: &Common, who: &Who) -> Result<(), Failure> {
    let reader = Reader::find(common, false).await?;
    note_unknown_signers(&reader.targets, &[who.to_string()]).await;
    let query = agreements::query(who.member().unwrap_or_default());

    let scan = Scan::start(&reader.targets).await?;
    let mut prospects = Prospects::new(reader.targets.signers().await?);
    prospects.read_limits(&reader.targets).await;

    // Only summaries are collected, because each transaction can have 64 KiB.
    let mut next = Some(query);
    let mut summaries = Vec::new();
    while let Some(query) = next {
        let page = reader.contents(query.clone()).await?;
        let is_open =
            |agreement: &&Agreement| agreement.state_at(page.time_us) == AgreementState::Open;
        let open = page.answer.agreements.iter().filter(is_open);
        for agreement in open.filter(|agreement| concerns(agreement, who)) {
            let space_of = async |key| survey::containing(&scan, key).await;
            let obstacle = prospects.obstacle(agreement, page.height, space_of).await?;
            summaries.push(show::Summary::of(
                agreement,
                &prospects.missing(agreement, page.height),
                obstacle.as_deref().map(terminal::line),
            ));
        }
        next = query.after(&page.answer);
    }

    summaries.sort_by_key(|summary| summary.proposed_us);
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
