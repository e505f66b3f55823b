//! The advice that follows an error, with commands that can be pasted into a shell.
//!
//! The code that detects an error rarely knows how the user selected the ledger or the member. It
//! therefore builds a [`NextStep`] from text and typed commands, such as "`status` on the same
//! ledger". Callers add the directory and the global options as the error travels up, and the
//! commands are completed when the advice is printed.
//!
//! Invariants:
//! - Paths and URLs are quoted for a POSIX shell. Tested by
//!   `a_command_selects_the_ledger_that_the_user_selected`.
//! - A value that is not known appears as a placeholder in capitals, such as `URL`. Tested by
//!   `a_command_names_the_member_that_the_error_is_about`.
//! - `rejoin`, which discards a member's data or key, gets a directory only if the error is about
//!   that directory. `--dir` alone is not enough, because it may name a healthy member. Tested by
//!   `rejoin_is_never_aimed_at_a_directory_that_was_only_selected`.
//! - A password is never printed. Tested by `a_command_selects_the_ledger_that_the_user_selected`.

use std::fmt;
use std::path::Path;

use consortium_admin::CLUSTER_FILE;
use consortium_datadir::member_dir;
use consortium_datadir::shell_quoting::word;

use crate::shell::options::Common;
use crate::shell::terminal;

/// The commands that the advice addresses to someone else, who signs with a different key.
const FOR_OTHERS: [&str; 3] = ["space change", "space repair", "agreement accept"];

/// Builds a [`NextStep`] from strings and [`Piece`]s.
#[macro_export]
macro_rules! next {
    ($($piece:expr),+ $(,)?) => {
        $crate::shell::next_step::NextStep::new(vec![
            $($crate::shell::next_step::Piece::from($piece)),+
        ])
    };
}
pub use next;

/// What the user should do about an error.
#[derive(Clone, Debug, Default)]
pub struct NextStep {
    pieces: Vec<Piece>,
    /// The directory or file that the error is about.
    path: Option<Box<Path>>,
    /// Whether the error named no path, so that `path` is only the directory in `--dir`.
    is_path_assumed: bool,
    /// Whether `--dir` selected a single company's directory, which a partner cannot use.
    is_dir_private: bool,
    /// The options that selected the ledger, already quoted.
    ledger_options: Option<Box<str>>,
    /// The client key with which the user authenticated, already quoted.
    key: Option<Box<str>>,
}

/// A part of a [`NextStep`].
#[derive(Clone, Debug)]
pub enum Piece {
    /// Text that is printed as it is.
    Text(String),
    /// The directory or file that the error is about, as one shell word.
    Path,
    /// A command that contacts the same ledger.
    OnLedger(String),
    /// A command that another company may have to run on the same ledger.
    ForPartner(String),
    /// A command that works on the member's directory.
    OnMember(String),
    /// A command that checks the member's directory against its genesis file.
    Verifying(&'static str),
    /// `rejoin` for the member, with these options.
    Rejoin(&'static str),
}

/// Returns the command `consortium ARGUMENTS` for the ledger that the user selected.
pub fn on_ledger(arguments: impl Into<String>) -> Piece {
    Piece::OnLedger(arguments.into())
}

/// Returns the command `consortium ARGUMENTS` for another company. It has the user's `--dir` only
/// in a test ledger, whose directory contains all members.
pub fn for_partner(arguments: impl Into<String>) -> Piece {
    Piece::ForPartner(arguments.into())
}

/// Returns the command `consortium ARGUMENTS` for the member that the error is about.
pub fn on_member(arguments: impl Into<String>) -> Piece {
    Piece::OnMember(arguments.into())
}

impl NextStep {
    /// Joins `pieces`. [`next!`] also accepts strings.
    pub fn new(pieces: Vec<Piece>) -> Self {
        Self {
            pieces,
            ..Self::default()
        }
    }

    /// Names the directory or file that the error is about, unless one was named before.
    pub(crate) fn about(mut self, path: &Path) -> Self {
        self.path.get_or_insert_with(|| path.into());
        self
    }

    /// Completes the commands with the global options that the user gave.
    pub fn with_options(mut self, common: &Common) -> Self {
        self.ledger_options = ledger_options(common).map(Box::from);
        self.is_dir_private = common
            .dir
            .as_ref()
            .is_some_and(|dir| !dir.join(CLUSTER_FILE).exists() && test_ledger(dir).is_none());
        self.key = match &common.caller.key {
            Some(name) if may_use_key(common) && common.caller.member.is_none() => {
                Some(word(name.as_ref()).into())
            }
            _ => None,
        };

        self.is_path_assumed |= self.path.is_none();
        match &common.dir {
            Some(dir) => self.about(dir),
            None => self,
        }
    }

    /// Returns the directory of the member that the error is about. Returns `None` if the path is
    /// unknown, or if it is the directory of a whole test ledger.
    fn member_dir(&self) -> Option<&Path> {
        let path = self.path.as_deref();
        path.filter(|dir| !dir.join(CLUSTER_FILE).exists())
    }

    /// Adds `--key` to a command's `arguments`. It is not a global option, so it cannot come first.
    fn with_key(&self, arguments: &str) -> String {
        let has_signer = arguments.contains(" --key ") || arguments.contains(" --as ");
        let key = match self.key.as_deref() {
            Some(key) if !has_signer => key,
            _ => return arguments.into(),
        };

        let is_for_others = FOR_OTHERS
            .iter()
            .any(|command| arguments.starts_with(command));
        format!(
            "{arguments} --key {}",
            if is_for_others { "NAME" } else { key }
        )
    }

    fn write(&self, piece: &Piece, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let member = self.member_dir();
        let dir = member.map_or_else(|| "MEMBER_DIR".into(), word);

        match piece {
            Piece::Text(text) => f.write_str(text),
            Piece::Path => f.write_str(&self.path.as_deref().map_or_else(|| "DIR".into(), word)),
            Piece::ForPartner(arguments) if self.is_dir_private => {
                write!(f, "`consortium {arguments}`")
            }
            Piece::OnLedger(arguments) | Piece::ForPartner(arguments) => match &self.ledger_options
            {
                Some(options) => write!(f, "`consortium {options} {}`", self.with_key(arguments)),
                None => write!(f, "`consortium {arguments}`"),
            },
            Piece::OnMember(arguments) => write!(f, "`consortium {arguments} --dir {dir}`"),
            Piece::Verifying(arguments) => {
                let genesis = member.and_then(|dir| member_dir::genesis_file(dir).ok());
                let genesis = genesis.as_deref().map_or_else(|| "FILE".into(), word);
                write!(
                    f,
                    "`consortium {arguments} --genesis {genesis} --dir {dir}`"
                )
            }
            Piece::Rejoin(options) if self.is_path_assumed => {
                let peers = peers_option(None);
                write!(f, "`consortium rejoin --dir MEMBER_DIR{peers} {options}`")
            }
            Piece::Rejoin(options) => {
                let peers = peers_option(member);
                write!(f, "`consortium rejoin --dir {dir}{peers} {options}`")
            }
        }
    }
}

impl fmt::Display for NextStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut pieces = self.pieces.iter();
        pieces.try_for_each(|piece| self.write(piece, f))
    }
}

impl<T: Into<String>> From<T> for Piece {
    fn from(text: T) -> Self {
        Self::Text(text.into())
    }
}

impl<T: Into<String>> From<T> for NextStep {
    fn from(text: T) -> Self {
        Self::new(vec![text.into().into()])
    }
}

/// Returns whether the options give no other credential than one of the ledger's keys.
fn may_use_key(common: &Common) -> bool {
    let others = [&common.credentials, &common.token_file, &common.client_cert];
    common.api.iter().any(|url| url.starts_with("https://"))
        && others.iter().all(|file| file.is_none())
}

/// Returns the command-line options that select the user's ledger, or `None` if none were given.
fn ledger_options(common: &Common) -> Option<String> {
    let mut options = Vec::new();
    if !common.api.is_empty() {
        let urls = common.api.join(",");
        let may_have_password = urls.contains('@');
        let urls = if may_have_password { "URL" } else { &urls };
        options.push(format!("--api {}", word(Path::new(urls))));

        // The directory supplies the key or the genesis file.
        if let Some(dir) = &common.dir
            && may_use_key(common)
        {
            options.push(format!("--dir {}", word(dir)));
        }
        if common.no_discovery {
            options.push("--no-discovery".into());
        }
    } else if let Some(dir) = &common.dir {
        // If the directory belongs to one member of a test ledger, suggest the whole ledger's
        // directory. That member may be down, and could then not report on the others.
        let dir = test_ledger(dir).unwrap_or(dir);
        options.push(format!("--dir {}", word(dir)));
    }

    let files = [
        ("--credentials", &common.credentials),
        ("--token-file", &common.token_file),
        ("--client-cert", &common.client_cert),
        ("--client-key", &common.client_key),
        ("--ca", &common.ca),
        ("--genesis", &common.genesis),
    ];
    if common.lists_members() {
        for (option, file) in files {
            if let Some(file) = file {
                options.push(format!("{option} {}", word(file)));
            }
        }
    }

    (!options.is_empty()).then(|| options.join(" "))
}

/// Returns the option that tells `rejoin` where the other members are. The option is empty in a
/// test ledger, where `rejoin` finds them in `cluster.json`.
fn peers_option(member: Option<&Path>) -> &'static str {
    match member.and_then(test_ledger) {
        Some(_) => "",
        None => " --api URL",
    }
}

/// Returns the directory of the `dev` ledger that contains the member in `dir`, if there is one.
fn test_ledger(dir: &Path) -> Option<&Path> {
    let parent = match dir.parent()? {
        here if here.as_os_str().is_empty() => Path::new("."),
        parent => parent,
    };

    let is_member = !dir.join(CLUSTER_FILE).exists();
    (is_member && parent.join(CLUSTER_FILE).exists()).then_some(parent)
}

/// Replaces the placeholder in a member's status note with the path of that member's directory.
///
/// Members do not reveal their paths, so their notes contain the placeholder `--dir MEMBER_DIR`.
/// This is a convention of the HTTP API.
pub(crate) fn fill_member_note(dir: Option<&Path>, note: &str) -> String {
    let Some(dir) = dir else {
        return note.to_owned();
    };

    let option = format!("--dir {}", word(dir));
    let rejoin = format!("rejoin {option}{}", peers_option(Some(dir)));
    note.replace("rejoin --dir MEMBER_DIR --api URL", &rejoin)
        .replace("--dir MEMBER_DIR", &option)
}

/// Returns `prefix` as the argument of a command.
pub fn prefix_word(prefix: &[u8]) -> String {
    let text = str::from_utf8(prefix).ok();
    match text.filter(|text| terminal::is_plain(text)) {
        Some(text) => word(Path::new(text)),
        None => format!("--hex {}", hex::encode(prefix)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::parse;

    fn shown(step: NextStep, options: &[&str]) -> String {
        let arguments = [&["consortium", "status"], options].concat();
        let cli = parse(arguments.into_iter().map(Into::into)).expect("valid options");
        step.with_options(&cli.common).to_string()
    }

    #[test]
    fn a_command_selects_the_ledger_that_the_user_selected() {
        for (options, want) in [
            (&[][..], "`consortium tail`"),
            (
                &["--dir", "my ledger"],
                "`consortium --dir 'my ledger' tail`",
            ),
            (
                &["--api", "http://a", "--genesis", "g"],
                "`consortium --api http://a --genesis g tail`",
            ),
            (
                &["--api", "https://me:secret@a"],
                "`consortium --api URL tail`",
            ),
            (
                &["--api", "https://a", "--key", "erp", "--no-discovery"],
                "`consortium --api https://a --no-discovery tail --key erp`",
            ),
            (
                &["--api", "https://a", "--dir", "alice"],
                "`consortium --api https://a --dir alice tail`",
            ),
        ] {
            assert_eq!(shown(next![on_ledger("tail")], options), want);
        }
    }

    #[test]
    fn a_command_names_the_member_that_the_error_is_about() {
        let home = tempfile::tempdir().expect("a directory");
        let ledger = home.path().join("my ledger");
        let dir = ledger.join("member-0");
        std::fs::create_dir_all(&dir).expect("created");
        let rejoin = || next!["DIR ", Piece::Rejoin("--start")];
        let command = format!("DIR `consortium rejoin --dir '{}'", dir.display());
        assert_eq!(
            shown(rejoin().about(&dir), &["--dir", "other"]),
            format!("{command} --api URL --start`")
        );
        std::fs::write(ledger.join(CLUSTER_FILE), "{}").expect("written");
        assert_eq!(
            rejoin().about(&dir).to_string(),
            format!("{command} --start`")
        );
        assert_eq!(
            next![on_member("start")].about(&ledger).to_string(),
            "`consortium start --dir MEMBER_DIR`"
        );
    }

    #[test]
    fn a_partner_gets_only_the_directory_of_a_test_ledger() {
        let home = tempfile::tempdir().expect("a directory");
        let ledger = home.path().join("my ledger");
        std::fs::create_dir_all(&ledger).expect("created");
        let dir = ledger.to_str().expect("UTF-8");
        let command = || shown(next![for_partner("tail")], &["--dir", dir]);
        assert_eq!(command(), "`consortium tail`");

        std::fs::write(ledger.join(CLUSTER_FILE), "{}").expect("written");
        assert_eq!(command(), format!("`consortium --dir '{dir}' tail`"));
    }

    #[test]
    fn rejoin_is_never_aimed_at_a_directory_that_was_only_selected() {
        let step = next![on_member("start"), " ", Piece::Rejoin("--replace-data")];
        assert_eq!(
            shown(step, &["--dir", "healthy"]),
            "`consortium start --dir healthy` \
             `consortium rejoin --dir MEMBER_DIR --api URL --replace-data`"
        );
    }

    #[test]
    fn a_members_note_gets_its_directory_if_that_is_known() {
        let note = "run consortium rejoin --dir MEMBER_DIR --api URL --start";
        assert_eq!(fill_member_note(None, note), note);
        assert_eq!(
            fill_member_note(Some(Path::new("/srv/my ledger")), note),
            "run consortium rejoin --dir '/srv/my ledger' --api URL --start"
        );
    }
}
