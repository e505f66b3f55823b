//! `/v1/forgettable`: uploads and downloads values that can be erased later.
//!
//! The ledger stores only a salted digest of such a value, which the code calls its *stand-in*. The
//! value itself is uploaded before its transaction, and stays outside the blocks. An upload needs
//! no signature, because nobody can read it until a transaction has written its digest.

use axum::extract::Request;
use axum::{Extension, Json};
use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey};
use serde::{Deserialize, Serialize};

use super::access::Pass;
use super::extract::{Ask, Media, parameter, read_body};
use super::host::Answer;
use super::state::Member;
use crate::{Encoding, ForgettableValue, Problem, ProblemCode, Refusal, Upload};

/// The part of a member that stores forgettable (erasable) values outside the blocks.
pub trait ForgettableHost: Send + Sync {
    /// Stores `values` durably, and returns the salted digest of each. Until their transactions
    /// execute, they count against the share of `uploader`. They are erased if a transaction of
    /// `signer` that has them is rejected, or if none arrives.
    fn keep(
        &self,
        uploader: String,
        signer: Option<PublicKey>,
        values: Vec<Upload>,
    ) -> Answer<'_, Vec<Holding<Digest>>>;

    /// Returns an erasable value and its salt. `digest` is the salted digest that the ledger stores
    /// under `key` in place of the value.
    fn give(&self, key: Bytes, digest: Digest) -> Answer<'_, Holding<ForgettableValue>>;
}

/// The result of looking up a forgettable value on a member by its salted digest.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Holding<T> {
    /// The member has the value.
    Held(T),
    /// The ledger has the salted digest, but the member cannot get the value.
    Lacking,
    /// The ledger has the salted digest, but the value was erased at its owner's request.
    Forgotten,
    /// No retained version of the key has this salted digest.
    Absent,
}

impl<T> Holding<T> {
    /// Converts the value, if the member has it.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Holding<U> {
        match self {
            Self::Held(held) => Holding::Held(convert(held)),
            Self::Lacking => Holding::Lacking,
            Self::Forgotten => Holding::Forgotten,
            Self::Absent => Holding::Absent,
        }
    }
}

#[derive(Serialize)]
pub(super) struct Stored {
    digest: Digest,
}

#[derive(Serialize)]
pub(super) struct AllStored {
    /// The digest of each value, or `None` for one that has been erased and is not stored again.
    digests: Vec<Option<Digest>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PutQuery {
    key: String,
    #[serde(default)]
    encoding: Encoding,
    signer: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PostQuery {
    signer: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct GetQuery {
    key: String,
    #[serde(default)]
    encoding: Encoding,
    digest: String,
}

pub(super) async fn put(
    member: Member,
    Extension(pass): Extension<Pass>,
    Ask(query): Ask<PutQuery>,
    request: Request,
) -> Result<Json<Stored>, Problem> {
    if Media::of(request.headers()) != Ok(Media::Octets) {
        let help = "Send 32 bytes of salt and the value as application/octet-stream.";
        return Err(Problem::media_type().with_help(help));
    }

    let body = read_body(&member.state, &pass, request, 32 + Upload::VALUE_BYTES_MAX).await;
    let help = "Nothing was stored. Send 32 bytes of salt and a value of at most 128 KiB.";
    let body = body.map_err(|problem| match problem.status {
        413 => problem.with_help(help),
        _ => problem,
    })?;

    let key = key(&query.key, query.encoding)?;
    let short = || Problem::malformed("the body must begin with 32 bytes of salt");
    let salt = *body.first_chunk().ok_or_else(short)?;
    let upload = Upload::new(key, salt, body.slice(32..));

    let stored = keep(&member, &pass, query.signer, Vec::from_iter(upload)).await?;
    let digest = found(stored.into_iter().next().unwrap_or(Holding::Absent))?;
    Ok(Json(Stored { digest }))
}

pub(super) async fn post(
    member: Member,
    Extension(pass): Extension<Pass>,
    Ask(query): Ask<PostQuery>,
    request: Request,
) -> Result<Json<AllStored>, Problem> {
    if Media::of(request.headers()) != Ok(Media::Octets) {
        let help = "Send the values as application/octet-stream.";
        return Err(Problem::media_type().with_help(help));
    }

    let body = read_body(&member.state, &pass, request, Upload::BODY_BYTES_MAX).await?;
    let uploads = Upload::read_all(body).ok_or_else(|| {
        Problem::malformed(format!(
            "the body must have 1 to {} values, each with its two lengths, its key and its salt",
            Upload::COUNT_MAX
        ))
    })?;

    let mut digests = Vec::new();
    for holding in keep(&member, &pass, query.signer, uploads).await? {
        let is_erased = holding == Holding::Forgotten;
        digests.push(if is_erased {
            None
        } else {
            Some(found(holding)?)
        });
    }
    Ok(Json(AllStored { digests }))
}

async fn keep(
    member: &Member,
    pass: &Pass,
    signer: Option<String>,
    uploads: Vec<Upload>,
) -> Result<Vec<Holding<Digest>>, Problem> {
    let signer = signer.map(|text| parameter::<PublicKey>("signer", &text));
    let signer = signer.transpose()?;

    // An upload can follow the creation of its space, which this member may not have executed yet.
    let store = member.host.forgettable();
    let keep = || store.keep(pass.uploader(), signer, uploads.clone());
    let mut stored = member.state.read(keep()).await?;
    if stored.contains(&Holding::Absent) {
        member.confirm().await?;
        stored = member.state.read(keep()).await?;
    }

    for holding in &stored {
        if let Holding::Held(digest) = holding
            && pass.has_credential()
        {
            let what = format!("stored the forgettable value {digest}");
            member.state.switch.gate.log_write(pass, &what);
        }
    }
    Ok(stored)
}

pub(super) async fn get(
    member: Member,
    Extension(pass): Extension<Pass>,
    Ask(query): Ask<GetQuery>,
) -> Result<Json<ForgettableValue>, Problem> {
    let key = key(&query.key, query.encoding)?;
    pass.require_key(&key)?;
    let digest = parameter("digest", &query.digest)?;

    let holding = member.host.forgettable().give(key.clone(), digest);
    found(member.read_key(&key, holding).await?).map(Json)
}

fn key(text: &str, encoding: Encoding) -> Result<Bytes, Problem> {
    let key = encoding.read(text);
    let key = key.ok_or_else(|| Problem::malformed("the key is not valid hex"))?;
    if !(1..=Upload::KEY_BYTES_MAX).contains(&key.len()) {
        let message = format!("the key must have 1 to {} bytes", Upload::KEY_BYTES_MAX);
        return Err(Problem::malformed(message));
    }
    Ok(key.into())
}

fn found<T>(holding: Holding<T>) -> Result<T, Problem> {
    Err(match holding {
        Holding::Held(value) => return Ok(value),
        Holding::Lacking => {
            let what = "the value with this salted digest".into();
            Refusal::NotFound { what }.into()
        }
        Holding::Forgotten => {
            let help = "The value was erased permanently. Its salted digest stays on the ledger.";
            Problem::new(
                410,
                ProblemCode::Forgotten,
                "this value was forgotten",
                help,
            )
        }
        Holding::Absent => {
            let message = "the key is not in a forgettable space (a key prefix whose values can be \
                           erased), or none of its retained versions has this salted digest";
            let help = "Check the key. A value can be read only after a transaction has set the \
                        key to its salted digest.";
            Problem::new(404, ProblemCode::Absent, message, help)
        }
    })
}
