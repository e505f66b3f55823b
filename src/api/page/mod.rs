//! The files of a member's read-only console, which are compiled into the program.
//!
//! The page displays data that any client can write, so it has a Content Security Policy with
//! Trusted Types. It allows only the built-in scripts, forbids turning text into markup, and blocks
//! requests to other hosts. Another page can be built from the same style sheet and modules.

/// Embeds files, grouped by directory, as pairs of name and content.
macro_rules! files {
    ($($folder:literal: $($name:literal)*;)*) => {
        &[$($(($name, include_str!(concat!($folder, $name))),)*)*]
    };
}

/// The document of the console.
pub(crate) const CONSOLE_ENTRY: &str = include_str!("index.html");

/// The files of the console, and the JavaScript client modules that it imports.
const CONSOLE_FILES: &[(&str, &str)] = files! {
    "./":
        "console.css" "page.css" "activity.js" "agreements.js" "app.js" "ballots.js" "blocks.js"
        "charts.js" "crypto.js" "csv.js" "documents.js" "dom.js" "entries.js" "fields.js"
        "finder.js" "grid.js" "health.js" "icons.js" "key.js" "keys.js" "member.js" "overview.js"
        "places.js" "reading.js" "replication.js" "row.js" "scan.js" "search.js" "sha256.js"
        "sheet-table.js" "sheet-view.js" "sheet.js" "shell.js" "shown.js" "space.js" "statements.js"
        "table-format.js" "tables.js" "terms.js" "token.js" "transaction.js" "trust.js" "units.js"
        "usage.js" "values.js" "verify.js";
    "../../../clients/javascript/":
        "access.js" "answers.js" "arguments.js" "attachment.js" "attestations.js" "bytes.js"
        "closed.js" "credentials.js" "disclosure.js" "errors.js" "finality.js" "forgettable.js"
        "format3.js" "genesis.js" "invisible.js" "json.js" "members.js" "operations.js"
        "pages-file.js" "proofs.js" "queries.js" "records.js" "rows.js" "trees.js" "updates.js"
        "view-chain.js" "views.js";
};

/// A script or a style sheet.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct PageFile {
    /// The value of the header `Content-Type`.
    pub media_type: &'static str,
    /// The content of the file.
    pub text: &'static str,
}

/// Returns the file that a member serves at `page/NAME`.
pub fn console_file(name: &str) -> Option<PageFile> {
    find(CONSOLE_FILES, name)
}

/// Returns the file called `name` among `files`, which are pairs of name and content.
pub fn find(files: &[(&str, &'static str)], name: &str) -> Option<PageFile> {
    let (_, text) = files.iter().find(|(known, _)| *known == name)?;
    let media_type = if name.ends_with(".css") {
        "text/css; charset=utf-8"
    } else {
        "text/javascript; charset=utf-8"
    };
    Some(PageFile { media_type, text })
}
