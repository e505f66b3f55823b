//! Serves a web page that shows the ledger. Also serves the OpenAPI description, and the genesis
//! file, which the page needs to verify proofs.
//!
//! All files are compiled into the program. The page displays data that any client can write, so it
//! has a Content Security Policy with Trusted Types. The policy allows only the built-in scripts,
//! forbids turning text into markup, and blocks requests to other hosts.

use std::sync::LazyLock;

use axum::http::header::{
    CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use consortium_crypto::sha256;

use super::extract::{Ask, Named, NoQuery};
use super::state::Member;
use crate::{Problem, Refusal};

/// The OpenAPI description of the API. A test compares it with the routes.
const OPENAPI: &str = include_str!("../openapi.json");
const INDEX: &str = include_str!("../page/index.html");

/// Embeds files, grouped by directory, as pairs of name and content.
macro_rules! files {
    ($($folder:literal: $($name:literal)*;)*) => {
        &[$($(($name, include_str!(concat!($folder, $name))),)*)*]
    };
}

/// The files served under `/page/`: those of the web page itself, and the JavaScript client modules
/// that the page imports.
const FILES: &[(&str, &str)] = files! {
    "../page/":
        "page.css" "activity.js" "agreements.js" "app.js" "ballots.js" "blocks.js" "charts.js"
        "csv.js" "documents.js" "dom.js" "entries.js" "fields.js" "finder.js" "grid.js" "health.js"
        "key.js" "keys.js" "member.js" "overview.js" "places.js" "reading.js" "replication.js"
        "row.js" "scan.js" "search.js" "sha256.js" "sheet-table.js" "sheet-view.js" "sheet.js"
        "shown.js" "space.js" "statements.js" "table-format.js" "tables.js" "terms.js" "token.js"
        "transaction.js" "trust.js" "units.js" "usage.js" "values.js" "verify.js";
    "../../../clients/javascript/":
        "access.js" "answers.js" "arguments.js" "bytes.js" "credentials.js" "disclosure.js"
        "ed25519.js" "errors.js" "forgettable.js" "format3.js" "freshness.js" "genesis.js"
        "hashes.js" "members.js" "operations.js" "proofs.js" "queries.js" "records.js" "trees.js"
        "view-chain.js" "views.js" "finality.js" "invisible.js" "closed.js" "attachment.js"
        "attestations.js" "read-round.js" "nearest.js" "pages-file.js" "updates.js";
};

/// The Content Security Policy. [`INDEX`] has one inline script, which loads the other scripts. The
/// policy allows that inline script by its digest.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let script = INDEX.split_once("<script type=\"module\">");
    let script = script.and_then(|(_, rest)| rest.split_once("</script>"));
    let (script, _) = script.expect("index.html must contain an inline module script");

    // Normalise line endings as a browser does before it hashes a script. A Git checkout may have
    // CRLF line endings.
    let digest = sha256(&[script.replace("\r\n", "\n").as_bytes()]);
    format!(
        "default-src 'none'; script-src 'self' 'sha256-{}'; style-src 'self'; img-src data:; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'; trusted-types 'none'",
        STANDARD.encode(digest.as_bytes())
    )
});

pub(super) async fn index() -> Response {
    served("text/html; charset=utf-8", INDEX)
}

pub(super) async fn file(Named(name): Named<String>) -> Result<Response, Problem> {
    let found = FILES.iter().find(|(known, _)| *known == name);
    let (_, text) = found.ok_or_else(|| Problem::unknown_path(&format!("/page/{name}")))?;

    let media = if name.ends_with(".css") {
        "text/css; charset=utf-8"
    } else {
        "text/javascript; charset=utf-8"
    };
    Ok(served(media, text))
}

pub(super) async fn genesis(member: Member, _: Ask<NoQuery>) -> Result<Response, Problem> {
    let what = "the genesis document".into();
    let genesis = member.host.genesis().ok_or(Refusal::NotFound { what })?;
    Ok(([(CONTENT_TYPE, "application/json")], genesis.to_json()).into_response())
}

pub(super) async fn openapi() -> Response {
    ([(CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}

fn served(media: &'static str, text: &'static str) -> Response {
    let headers = [
        (CONTENT_TYPE, media),
        (CONTENT_SECURITY_POLICY, POLICY.as_str()),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
    ];
    (headers, text).into_response()
}
