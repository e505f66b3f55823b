//! The global options, and the values that the options of several commands share.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};

use crate::shell::lists;

/// The global options, which every command accepts.
#[derive(Clone, Debug, Args)]
pub struct Common {
    /// HTTP addresses of members, separated by spaces or commas.
    #[arg(long, global = true, value_name = "URL", value_delimiter = ',')]
    #[arg(value_parser = lists::item::<String>)]
    pub api: Vec<String>,
    /// Additional CA certificates (PEM) to trust for https:// addresses.
    #[arg(long, global = true, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// JSON file with the address, token and certificates of each member.
    #[arg(long, global = true, value_name = "FILE")]
    pub credentials: Option<PathBuf>,
    /// File with the token for a single member (or set CONSORTIUM_TOKEN).
    #[arg(long, global = true, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Client certificate (PEM) to present to https:// addresses.
    #[arg(long, global = true, value_name = "FILE")]
    pub client_cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate.
    #[arg(long, global = true, value_name = "FILE")]
    pub client_key: Option<PathBuf>,
    /// With a key, use only the members in --api instead of finding the others.
    #[arg(long, global = true)]
    pub no_discovery: bool,
    /// The command's `--key` and `--as`, which also choose the key that authenticates it.
    #[arg(skip)]
    pub caller: Signing,
    /// Directory of one member, or of a `dev` ledger [default: the package's member].
    #[arg(long, global = true)]
    pub dir: Option<PathBuf>,
    /// Genesis file to verify responses against.
    #[arg(long, global = true, value_name = "FILE")]
    pub genesis: Option<PathBuf>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t)]
    pub output: Format,
    /// Progress reports (auto: a bar on a terminal, otherwise JSON).
    #[arg(long, global = true, value_enum, default_value_t)]
    pub progress: Progress,
    /// How long to wait for members to respond.
    #[arg(long, global = true, value_name = "SECONDS", default_value_t = 30.0)]
    pub timeout: f64,
    /// Whether `dir` was not given, and is that of the package's member.
    #[arg(skip)]
    pub is_packaged: bool,
    /// The application of new ledgers, and of those whose genesis file is not available.
    #[arg(skip)]
    pub application: &'static str,
}

impl Common {
    /// Returns whether `--api` or `--credentials` selects the members, instead of `--dir`.
    pub fn lists_members(&self) -> bool {
        !self.api.is_empty() || self.credentials.is_some()
    }

    /// Returns `--dir`, or else the working directory.
    pub fn dir_or_current(&self) -> &Path {
        self.dir.as_deref().unwrap_or(Path::new("."))
    }
}

/// The format of standard output. Its variants, like those of [`Progress`], have no doc comments,
/// because clap would then spread the global options of every `--help` over 45 lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
#[expect(missing_docs, reason = "they would become help")]
pub enum Format {
    #[default]
    Table,

    Json,

    Csv,
}

/// The format of progress reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
#[expect(missing_docs, reason = "they would become help")]
pub enum Progress {
    #[default]
    Auto,

    Json,

    None,
}

/// The guarantee that a submission waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum WaitFor {
    /// A quorum has fixed its position, which survives a power loss of all members.
    Ordered,
    /// f + 1 members returned the same signed result.
    Executed,
    /// Its block is certified, so the result can be proved to anyone.
    #[default]
    Durable,
}

/// The options that choose the signer.
#[derive(Clone, Debug, Default, Args)]
pub struct Signing {
    /// Sign with this client key in $CONSORTIUM_HOME, which is created on first use.
    #[arg(long, value_name = "NAME")]
    pub key: Option<String>,
    /// Sign with the identity key of this member, which must be in --dir.
    #[arg(long = "as", value_name = "MEMBER")]
    pub member: Option<String>,
}
