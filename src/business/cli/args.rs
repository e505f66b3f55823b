//! The business ledger's commands, and their places in the help.

use clap::Subcommand;
use consortium_cli::extension::{Conduct, Service};
use consortium_cli::help::Layout;

use crate::commands::records::RecordsCommand;
use crate::commands::rules::RulesCommand;
use crate::commands::submit::SubmitArgs;
use crate::commands::tables::TablesCommand;
use crate::commands::tail::TailArgs;
use crate::commands::{agreements, confidential, deliver, desk, file, import, rulebook};
use crate::shared::value::GetArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Submit a transaction and wait for its result.
    #[command(after_help = SUBMIT_HELP)]
    Submit(SubmitArgs),
    /// Write one record for each row of a workbook, CSV or JSON Lines file.
    #[command(after_help = import::HELP)]
    Import(import::ImportArgs),
    /// Store, fetch and erase documents.
    #[command(subcommand, after_help = file::HELP)]
    File(file::FileCommand),
    /// Print the value of a key.
    ///
    /// Exits with 1 if the key does not exist. Control characters are escaped on a terminal, but
    /// not in a file or a pipe.
    #[command(after_help = "Example:  consortium get greeting --certified --proof value.proof")]
    Get(GetArgs),
    /// Print executed transactions in ledger order.
    #[command(after_help = "Example:  consortium tail --from 0 --follow -o json")]
    Tail(TailArgs),
    /// Send changes to a webhook or a program, in order and at least once.
    #[command(after_help = deliver::HELP)]
    Deliver(deliver::DeliverArgs),
    /// Let a company's people and programs read, write and sign, in a browser or over HTTP.
    #[command(after_help = desk::HELP)]
    Desk(desk::DeskArgs),
    #[command(flatten)]
    Records(RecordsCommand),
    /// Check, plan and approve the file that declares your spaces, fields and rules.
    #[command(subcommand, after_help = rulebook::HELP)]
    Rulebook(rulebook::RulebookCommand),
    /// Try and test a file of rules for a space, without a ledger.
    #[command(
        subcommand,
        after_help = "Example:  consortium rules try orders.toml --new order.json --signed bob"
    )]
    Rules(RulesCommand),
    /// Propose, accept, reject or show a transaction that several parties must accept.
    #[command(subcommand, after_help = "Example:  consortium agreement list bob")]
    Agreement(agreements::AgreementCommand),
    #[command(flatten)]
    Confidential(confidential::ConfidentialCommand),
    #[command(flatten)]
    Tables(TablesCommand),
}

const SUBMIT_HELP: &str = "\
Operations:
  put KEY VALUE          Set a key
  set KEY NAME=TEXT...   Set fields of a JSON record; write NAME:=JSON for other values than text
  del KEY                Delete a key
  cas KEY OLD NEW        Set a key only if its current value is OLD (compare-and-set)
  cas --absent KEY NEW   Set a key only if it does not exist
  raw HEX                Submit uninterpreted bytes
  JSON                   Submit any operation in the JSON form of the ledger's application
  -                      Read one operation per line from standard input

Examples:
  consortium submit put greeting hello
  consortium submit put order/17 --value-file order.json
  consortium submit set invoices/17 --attach scan=invoice.pdf
  consortium submit set --under packs/B1/ --if state=active state=recalled
  consortium submit --id order-17 --wait durable --proof paid.proof put order/17 paid
  printf 'put a 1\\nput b 2\\n' | consortium submit -";

pub(crate) const HELP: Layout = Layout {
    tasks: &[
        (&["dev"], "Try it with a test ledger on this machine"),
        (
            &["submit", "import", "file"],
            "Write a value, a spreadsheet or a document",
        ),
        (
            &["get", "list", "history", "tail"],
            "Read a key, a prefix, past versions or transactions",
        ),
        (
            &["verify", "disclose", "forget"],
            "Check a proof, prove a private value, or erase one",
        ),
        (
            &["rulebook", "space", "client"],
            "Decide who may write and read, and by which rules",
        ),
        (
            &["agreement"],
            "Make a change that several parties must accept",
        ),
        (
            &["desk", "share", "apply", "deliver"],
            "Connect people and other systems to the ledger",
        ),
    ],
    groups: &[
        (
            "Getting started",
            &["dev", "submit", "get", "tail", "deliver", "desk", "status"],
        ),
        (
            "Reading and verifying",
            &["list", "history", "diff", "block", "query", "verify"],
        ),
        ("Spreadsheets and documents", &["import", "file"]),
        (
            "Controlling who may write",
            &[
                "rulebook",
                "space",
                "rules",
                "agreement",
                "client",
                "forget",
                "quota",
            ],
        ),
        ("Keeping values private", &["reading-key", "disclose"]),
        ("Working with PostgreSQL", &["share", "apply", "row"]),
    ],
    rare: &[("space", &["repair", "trust"])],
};

impl Command {
    pub(crate) fn conduct(&self) -> Conduct<'_> {
        use RecordsCommand::{Diff, History, List};

        let writes_csv = matches!(self, Self::Tail(_) | Self::Records(List(_) | History(_)));
        let mut conduct = Conduct {
            is_listing: writes_csv || matches!(self, Self::Records(Diff(_))),
            writes_csv,
            // A desk reaches the members like any other client.
            has_own_user: matches!(self, Self::Desk(args) if !args.acts_for_member()),
            ..Conduct::default()
        };

        if let Self::Records(command) = self {
            conduct.written_archive = command.written_archive();
        } else if let Self::Deliver(_) = self {
            conduct.service = Service::Always;
        } else if matches!(self, Self::Tables(command) if !matches!(command, TablesCommand::Row(_)))
        {
            conduct.service = Service::IfPackaged;
        }
        conduct
    }
}
