//! Fills in the commands of advice, so that they can be typed as they are printed.
//!
//! Source: `docs/reference/command-line.md`. In: what to do next, with `DIR`, `FILE` and bare
//! verbs; the flags that were given. Out: the same about this member and this ledger.
//! Holds: a folder is one word of a shell; what nobody knows here, such as `URL`, stays as it is;
//! no password is printed. Elsewhere: which advice fits which error (`advice`, `system_errors`).

use std::path::Path;

use super::args::Common;
use super::failure::Failure;
use super::node_access;
use super::target::CLUSTER_FILE;
use crate::node::shell_quoting::word;

/// Verbs that need to be told which ledger.
const ASKING: [&str; 9] = [
    "block",
    "checkpoint list",
    "faults",
    "get",
    "member list",
    "member log",
    "status",
    "submit",
    "tail",
];

impl Failure {
    /// The same with `dir` for `DIR`, the folder of the member that it is about.
    pub(crate) fn about(self, dir: &Path) -> Self {
        if self.next.to_string().contains("consortium dev") {
            return self; // There it is the folder of a whole ledger, and any one will do.
        }
        let document = node_access::genesis_file(dir);
        let next = self.next.about(dir).map_text(|text| {
            if text.contains('`') {
                return text.to_owned();
            }
            let next = filled(text, dir).replace(" DIR", &format!(" {}", word(dir)));
            match &document {
                Ok(file) => next.replace("--genesis FILE", &format!("--genesis {}", word(file))),
                Err(_) => next,
            }
        });
        Self {
            what: filled(&self.what, dir),
            next,
            ..self
        }
    }

    /// The same with the flags that name the ledger in each command that has none.
    pub(crate) fn asked_of(self, common: &Common) -> Self {
        let files = [("--ca", &common.ca), ("--genesis", &common.genesis)];
        let files = files.into_iter().filter_map(|(flag, file)| {
            let file = word(file.as_deref()?);
            Some(format!(" {flag} {file}"))
        });
        let ledger = match (&common.dir, common.api.as_slice()) {
            (None, []) => return self,
            // A password may stand before it.
            (_, urls) if urls.iter().any(|url| url.contains('@')) => return self,
            // A member that does not run says nothing of the others.
            (Some(dir), []) => format!("--dir {}", word(whole(dir).unwrap_or(dir))),
            (_, urls) => {
                let urls = word(Path::new(&urls.join(",")));
                format!("--api {urls}{}", files.collect::<String>())
            }
        };
        let next = self.next.map_text(|text| {
            if text.contains('`') {
                text.to_owned()
            } else {
                with_ledger(text, &ledger)
            }
        });
        Self { next, ..self }
    }
}

/// `text` with `dir` in the commands that need a member's folder.
fn filled(text: &str, dir: &Path) -> String {
    let others = match whole(dir) {
        Some(_) => "", // `rejoin` finds them there.
        None => " --api URL",
    };
    let text = text.replace("--dir DIR --api URL", &format!("--dir DIR{others}"));
    text.replace("--dir DIR", &format!("--dir {}", word(dir)))
}

/// What a member says of itself, with `dir`, where it is known here, for the folder that it keeps
/// to itself: whoever asks over HTTP has no business with its paths.
pub(super) fn said_at(dir: Option<&Path>, text: &str) -> String {
    super::next_step::fill_member_note(dir, text)
}

/// The folder of `dev` that the member in `dir` stands in; nothing where it stands alone.
fn whole(dir: &Path) -> Option<&Path> {
    let beside = match dir.parent()? {
        here if here.as_os_str().is_empty() => Path::new("."),
        beside => beside,
    };
    let is_member = !dir.join(CLUSTER_FILE).exists();
    (is_member && beside.join(CLUSTER_FILE).exists()).then_some(beside)
}

/// `text` with the flags `ledger` in each command that asks a ledger and does not say which.
fn with_ledger(text: &str, ledger: &str) -> String {
    let program = "consortium ";
    let mut pieces = text.split(program);
    let mut told = pieces.next().unwrap_or_default().to_owned();
    for rest in pieces {
        // What ends a command in a sentence.
        let command = rest.split([';', ',', '\'', ':']).next().unwrap_or_default();
        let is_named = ["--dir", "--api"].iter().any(|flag| command.contains(flag));
        told += program;
        if !is_named && ASKING.iter().any(|verb| command.starts_with(verb)) {
            told += ledger;
            told += " ";
        }
        told += rest;
    }
    told
}
