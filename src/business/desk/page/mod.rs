//! The files of the desk's page, which are compiled into the program.
//!
//! The page also imports the style sheet and some modules of a member's console. They are served at
//! `page/NAME`, and the files of this directory at `page/desk/NAME`.

use consortium_api::page::{PageFile, console_file, find};

/// Embeds files as pairs of name and content.
macro_rules! files {
    ($($name:literal)*) => {
        &[$((concat!("desk/", $name), include_str!($name)),)*]
    };
}

/// The document of the desk's page. It loads its other files from `page/NAME`.
pub(crate) const ENTRY: &str = include_str!("desk.html");

/// The Content Security Policy of the desk's page, which has no inline script or style.
pub(crate) const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    img-src data:; connect-src 'self'; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const FILES: &[(&str, &str)] = files! {
    "about.js" "account.js" "actions.js" "agreement.js" "api.js" "cells.js" "closing.js"
    "columns.js" "controls.js" "desk.css" "draft.js" "email.js" "erasure.js" "evidence.js"
    "file-inputs.js" "filters.js" "fitted.js" "form.js" "frame.js" "import-layout.js" "import.css"
    "import.js" "inbox.js" "inputs.js" "layout.js" "lines.js" "locale.js" "main.js" "problems.js"
    "query.js" "record.js" "review.js" "saved-views.js" "session.js" "sign-in.js" "signing.js"
    "space.js" "table.js" "terms.js" "thumbnails.js" "types.js" "uploads.js" "waiting.js"
};

/// Returns the file that the desk serves at `page/NAME`, for example `desk/main.js`.
pub(crate) fn file(name: &str) -> Option<PageFile> {
    find(FILES, name).or_else(|| console_file(name))
}
