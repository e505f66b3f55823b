//! Bounds the files that are in memory while they are uploaded or downloaded.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use consortium_crypto::sha256;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::app::{attachment, read_body};
use super::call::Call;
use super::guard::text;
use super::replies::Attachment;
use crate::access::rights::Right;
use crate::problem::{Code, Problem};

const TRANSFER_WAIT: Duration = Duration::from_secs(20);
/// One caller's share of the transfers, which leaves room for the others.
const CALLER_TRANSFERS_MAX: usize = 2;

/// A place among the caller's transfers, and among those of the whole desk.
pub(super) struct Permit {
    _of_caller: OwnedSemaphorePermit,
    _of_desk: OwnedSemaphorePermit,
}

/// The bytes of a download, which count as a transfer until they have been sent.
struct Transfer {
    file: Vec<u8>,
    _permit: Permit,
}

impl AsRef<[u8]> for Transfer {
    fn as_ref(&self) -> &[u8] {
        &self.file
    }
}

/// Waits for a place among the transfers, and only then produces the `file`.
pub(super) async fn send_file(
    call: &Call,
    name: &str,
    file: impl Future<Output = Result<Vec<u8>, Problem>>,
) -> Result<Attachment, Problem> {
    let _permit = begin_transfer(call).await?;
    let file = file.await?;
    Ok(attachment(
        name,
        Bytes::from_owner(Transfer { file, _permit }),
    ))
}

/// Reads a file for the space of `call`. A caller who may not write there takes no memory.
pub(super) async fn receive(
    call: &Call,
    body: Body,
    bytes_max: usize,
) -> Result<(Bytes, Permit), Problem> {
    let rulebook = call.desk.current_rulebook().await?;
    call.caller.view(Right::Write, &rulebook, &call.space)?;

    // The envelope of a form would be taken for a part of the file.
    let media_type = text(&call.headers, "content-type").unwrap_or_default();
    if media_type
        .to_ascii_lowercase()
        .starts_with("multipart/form-data")
    {
        return Err(Code::MediaType.because(
            "the body must be the file itself and not a form, so send it as \
             application/octet-stream, for example with `curl --data-binary @FILE`",
        ));
    }

    // The compressed bytes would be stored, with another digest than the file has.
    let encoding = text(&call.headers, "content-encoding").unwrap_or_default();
    if !encoding.is_empty() && !encoding.eq_ignore_ascii_case("identity") {
        return Err(Code::MediaType.because(
            "the desk does not decompress a body, so send the file without Content-Encoding",
        ));
    }

    let permit = begin_transfer(call).await?;
    Ok((read_body(body, bytes_max).await?, permit))
}

async fn begin_transfer(call: &Call) -> Result<Permit, Problem> {
    let id = sha256(&[b"transfer\0", call.caller.identity.subject.as_bytes()]);
    let wait = async {
        Some(Permit {
            _of_caller: call.desk.share(id, CALLER_TRANSFERS_MAX).await,
            _of_desk: Arc::clone(&call.app.transfers).acquire_owned().await.ok()?,
        })
    };

    let permit = timeout(TRANSFER_WAIT, wait).await.ok().flatten();
    permit.ok_or_else(|| Code::Busy.because("too many files are being transferred"))
}
