//! `PUT` and `GET /v1/forgettable`: the bytes of values whose stand-ins the ledger holds.
//!
//! Source: `src/api/openapi.json`. In: a salt and a value, or a digest. Out: the other.
//! Holds: a body is bounded as a value is; whether bytes are taken follows from the state alone.
//! Elsewhere: who keeps and erases them (`node`), the stand-in (`application::records`).

use axum::Json;
use axum::extract::{Request, State};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::data::Encoding;
use super::extract::{Ask, Media, read_body};
use super::host::Answer;
use super::problem::{Problem, Refusal};
use super::reads::{level, within};
use super::routes::Door;
use crate::crypto::Digest;

/// Bytes of a key and of a value, at most; `records` has the same bounds.
const KEY_BYTES_MAX: usize = 1024;
const VALUE_BYTES_MAX: usize = 128 << 10;

/// A member that keeps forgettable values.
pub trait ForgettableHost: Send + Sync {
    /// Keeps `value` durably if the state has its stand-in under `key`; gives the digest in that.
    fn keep(&self, key: Bytes, salt: [u8; 32], value: Bytes) -> Answer<'_, Holding<Digest>>;

    /// The salt and the value whose stand-in under `key` has `digest`.
    fn give(&self, key: Bytes, digest: Digest) -> Answer<'_, Holding<ForgettableValue>>;
}

/// What a member has of a stand-in.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Holding<T> {
    /// Its bytes.
    Held(T),
    /// The stand-in, and not its bytes yet.
    Lacking,
    /// The stand-in, whose bytes the owner had erased.
    Forgotten,
    /// No kept version of the key with that stand-in.
    Absent,
}

/// The bytes behind a stand-in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgettableValue {
    /// 32 bytes, as hex.
    pub salt: String,
    /// The value.
    pub value: String,
    /// How `value` stands.
    pub encoding: Encoding,
}

#[derive(Serialize)]
pub(super) struct Kept {
    digest: Digest,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PutQuery {
    key: String,
    #[serde(default)]
    encoding: Encoding,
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
    State(door): State<Door>,
    Ask(query): Ask<PutQuery>,
    request: Request,
) -> Result<Json<Kept>, Problem> {
    let (parts, body) = request.into_parts();
    if Media::of(&parts.headers) != Ok(Media::Octets) {
        return Err(Problem {
            help: "Send 32 bytes of salt and the value as application/octet-stream.".into(),
            ..Problem::media_type()
        });
    }
    let most = 32 + VALUE_BYTES_MAX;
    let body = read_body(&parts.headers, body, most, door.limits.body_read).await;
    let body = body.map_err(|problem| match problem.status {
        413 => Problem {
            help: "Nothing was taken in. A value has at most 128 KiB, behind its salt.".into(),
            ..problem
        },
        _ => problem,
    })?;
    let (key, host) = (key(&query.key, query.encoding)?, host(&door)?);
    let short = || Problem::malformed("the body is 32 bytes of salt, then the value");
    let salt = *body.first_chunk().ok_or_else(short)?;
    level(&door).await?;
    let kept = within(door.limits.read, host.keep(key, salt, body.slice(32..))).await?;
    held(kept).map(|digest| Json(Kept { digest }))
}

pub(super) async fn get(
    State(door): State<Door>,
    Ask(query): Ask<GetQuery>,
) -> Result<Json<ForgettableValue>, Problem> {
    let (key, host) = (key(&query.key, query.encoding)?, host(&door)?);
    let digest = query.digest.parse();
    let digest = digest.map_err(|why| Problem::malformed(format!("digest: {why}")))?;
    // One that lags may hold what was forgotten since.
    level(&door).await?;
    held(within(door.limits.read, host.give(key, digest)).await?).map(Json)
}

fn key(text: &str, encoding: Encoding) -> Result<Bytes, Problem> {
    let key = encoding.read(text);
    let key = key.ok_or_else(|| Problem::malformed("the key is not hex digits"))?;
    let fits = (1..=KEY_BYTES_MAX).contains(&key.len());
    let unfit = || Problem::malformed(format!("a key has 1 to {KEY_BYTES_MAX} bytes"));
    fits.then(|| key.into()).ok_or_else(unfit)
}

fn host(door: &Door) -> Result<&dyn ForgettableHost, Problem> {
    let reason = "only a ledger of the application records has forgettable values".into();
    let none = || Refusal::Invalid { reason }.into();
    door.host.forgettable().ok_or_else(none)
}

fn held<T>(holding: Holding<T>) -> Result<T, Problem> {
    Err(match holding {
        Holding::Held(held) => return Ok(held),
        Holding::Lacking => {
            let what = "the value of this stand-in".into();
            Refusal::NotFound { what }.into()
        }
        Holding::Forgotten => {
            let help = "Its bytes are erased for good; the stand-in and its proofs stay.";
            Problem::new(410, "forgotten", "this value was forgotten", help)
        }
        Holding::Absent => {
            let message = "no kept version of this key in a forgettable space has this stand-in";
            let help = "Put the stand-in first; if it has just executed, ask again in a moment.";
            Problem::new(404, "absent", message, help)
        }
    })
}
