//! The files of the two web pages: a member's read-only console, and the desk.
//!
//! Both pages are built from the same style sheet and modules, and all files are compiled into the
//! program. The pages display data that any client can write, so each has a Content Security Policy
//! with Trusted Types. It allows only the built-in scripts, forbids turning text into markup, and
//! blocks requests to other hosts.

/// Embeds files, grouped by directory, as pairs of name and content.
macro_rules! files {
    ($($folder:literal: $($name:literal)*;)*) => {
        &[$($(($name, include_str!(concat!($folder, $name))),)*)*]
    };
}

/// The document of the desk's page. It loads its other files from `page/NAME`.
pub const DESK_ENTRY: &str = include_str!("desk.html");

/// The Content Security Policy of the desk's page, which has no inline script or style.
pub const DESK_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// The document of the console.
pub(crate) const CONSOLE_ENTRY: &str = include_str!("index.html");

/// The files of the console, and the JavaScript client modules that it imports. The desk's page
/// uses some of them too.
const CONSOLE_FILES: &[(&str, &str)] = files! {
    "./":
        "console.css" "page.css" "activity.js" "agreements.js" "app.js" "ballots.js" "blocks.js"
        "charts.js" "csv.js" "documents.js" "dom.js" "entries.js" "fields.js" "finder.js" "grid.js"
        "health.js" "icons.js" "key.js" "keys.js" "member.js" "overview.js" "places.js" "reading.js"
        "replication.js" "row.js" "scan.js" "search.js" "sha256.js" "sheet-table.js" "sheet-view.js"
        "sheet.js" "shell.js" "shown.js" "space.js" "statements.js" "table-format.js" "tables.js"
        "terms.js" "token.js" "transaction.js" "trust.js" "units.js" "usage.js" "values.js"
        "verify.js";
    "../../../clients/javascript/":
        "access.js" "answers.js" "arguments.js" "bytes.js" "credentials.js" "disclosure.js"
        "ed25519.js" "errors.js" "forgettable.js" "format3.js" "genesis.js"
        "hashes.js" "members.js" "operations.js" "proofs.js" "queries.js" "records.js" "trees.js"
        "view-chain.js" "views.js" "finality.js" "invisible.js" "closed.js" "attachment.js"
        "attestations.js" "read-round.js" "nearest.js" "pages-file.js" "updates.js";
};

/// The files that only the desk serves.
const DESK_FILES: &[(&str, &str)] = files! {
    "./":
        "desk/account.js" "desk/actions.js" "desk/columns.js" "desk/email.js" "desk/evidence.js"
        "desk/file-inputs.js" "desk/fitted.js" "desk/lines.js" "desk/locale.js"
        "desk/saved-views.js" "desk/thumbnails.js"
        "desk/about.js" "desk/agreement.js" "desk/api.js" "desk/cells.js" "desk/controls.js"
        "desk/desk.css" "desk/draft.js" "desk/filters.js" "desk/form.js" "desk/frame.js"
        "desk/import.js" "desk/inbox.js" "desk/inputs.js" "desk/layout.js" "desk/main.js"
        "desk/import-layout.js" "desk/import.css"
        "desk/query.js" "desk/record.js" "desk/review.js" "desk/session.js" "desk/sign-in.js"
        "desk/signing.js" "desk/space.js" "desk/table.js" "desk/terms.js" "desk/types.js"
        "desk/uploads.js" "desk/waiting.js" "desk/closing.js";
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

/// Returns the file that the desk serves at `page/NAME`, for example `desk/main.js`.
pub fn file(name: &str) -> Option<PageFile> {
    find(DESK_FILES, name).or_else(|| console_file(name))
}

/// Returns the file that a member serves at `page/NAME`.
pub(crate) fn console_file(name: &str) -> Option<PageFile> {
    find(CONSOLE_FILES, name)
}

fn find(files: &[(&str, &'static str)], name: &str) -> Option<PageFile> {
    let (_, text) = files.iter().find(|(known, _)| *known == name)?;
    let media_type = if name.ends_with(".css") {
        "text/css; charset=utf-8"
    } else {
        "text/javascript; charset=utf-8"
    };
    Some(PageFile { media_type, text })
}
