//! Lists, reads and writes the stamps in an archive.
//!
//! A stamp is two objects, so that `openssl ts` can verify it: the statement `NAME.txt` and the
//! authority's response `NAME.tsr`. Neither is ever replaced or deleted, so object locks can
//! protect them. The response is written last, and readers ignore a statement without one.

use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_crypto::{Digest, sha256};
use consortium_storage::{Objects, ObjectsError};
use consortium_timestamps::{RESPONSE_BYTES_MAX, Token, TokenError};

use super::StampError;
use super::statement::{Renewal, STATEMENT_BYTES_MAX, StampId, Statement};
use crate::archive::names::{self, STAMPS};

const STATEMENT: &str = ".txt";
const RESPONSE: &str = ".tsr";

/// A stamp whose token matches its statement. Its authority has not been verified.
pub(super) struct Stamp {
    pub(super) id: StampId,
    pub(super) statement: Statement,
    pub(super) token: Token,
}

impl Stamp {
    /// Returns the line with which a later statement renews this stamp.
    pub(super) fn renewal(&self) -> Renewal {
        Renewal {
            id: self.id.clone(),
            sha256: sha256(&[self.token.response()]),
        }
    }
}

/// The stamps of one ledger, as they were listed.
pub(super) struct Stamps<'a> {
    objects: &'a Objects,
    chain: Digest,
    /// The stamps that have a response, in order.
    pub(super) ids: Vec<StampId>,
    /// The statements without a response, which an interrupted writer has left.
    pub(super) unfinished: BTreeSet<StampId>,
}

impl<'a> Stamps<'a> {
    pub(super) fn list(objects: &'a Objects, chain: Digest) -> Result<Self, ObjectsError> {
        let folder = names::subfolder(&chain, STAMPS);
        let listed = objects.list(&folder)?;
        let ending_in = |ending: &str| {
            let ids = listed.iter().filter_map(|object| {
                let name = object.name.strip_prefix(&folder)?.strip_prefix('/')?;
                StampId::parse(name.strip_suffix(ending)?)
            });
            BTreeSet::from_iter(ids)
        };

        let finished = ending_in(RESPONSE);
        Ok(Self {
            objects,
            chain,
            unfinished: &ending_in(STATEMENT) - &finished,
            ids: Vec::from_iter(finished),
        })
    }

    /// Returns the stamps of each writer, none of which is empty.
    pub(super) fn by_writer(&self) -> impl Iterator<Item = &[StampId]> {
        self.ids.chunk_by(|one, next| one.writer == next.writer)
    }

    /// Returns the name of the object with the statement.
    pub(super) fn object(&self, id: &StampId) -> String {
        self.name(id, STATEMENT)
    }

    fn name(&self, id: &StampId, ending: &str) -> String {
        format!("{}/{id}{ending}", names::subfolder(&self.chain, STAMPS))
    }

    /// Reads a stamp. The inner error says why it is invalid.
    pub(super) fn read(&self, id: &StampId) -> Result<Result<Stamp, String>, ObjectsError> {
        let objects = self.objects;
        let Some(text) = get(objects, &self.object(id), STATEMENT_BYTES_MAX)? else {
            return Ok(Err("it is missing or too long".into()));
        };
        let Some(response) = get(objects, &self.name(id, RESPONSE), RESPONSE_BYTES_MAX as u64)?
        else {
            return Ok(Err("its response is missing or too long".into()));
        };

        let Some(statement) = Statement::parse(&text) else {
            return Ok(Err("it is not the statement of a time stamp".into()));
        };
        if statement.chain != self.chain || statement.heights() != id.heights {
            return Ok(Err("its chain id or heights do not match its name".into()));
        }

        Ok(match Token::read(&response, &text) {
            Ok(token) => Ok(Stamp {
                id: id.clone(),
                statement,
                token,
            }),
            // This says nothing about the stamp, so it must not be reported as damage.
            Err(error @ TokenError::NeedsOpenssl { .. }) => {
                return Err(ObjectsError::Refused {
                    act: "verify",
                    name: self.object(id),
                    what: error.to_string(),
                    next: "install OpenSSL 3, and check that TMPDIR is writable".into(),
                });
            }
            Err(error) => Err(format!("its response is invalid: {error}")),
        })
    }

    pub(super) fn write(&self, stamp: &Stamp) -> Result<(), StampError> {
        for (ending, bytes) in [
            (STATEMENT, stamp.statement.to_string().into_bytes()),
            (RESPONSE, stamp.token.response().to_vec()),
        ] {
            let object = self.name(&stamp.id, ending);
            if !self.objects.create(&object, bytes.into())? {
                return Err(StampError::Taken { object });
            }
        }
        Ok(())
    }
}

/// Reads an object, or returns `None` if it is missing or too long.
pub(super) fn get(
    objects: &Objects,
    name: &str,
    bytes_max: u64,
) -> Result<Option<Bytes>, ObjectsError> {
    match objects.get(name, bytes_max) {
        Err(ObjectsError::Missing { .. } | ObjectsError::TooLong { .. }) => Ok(None),
        other => other.map(Some),
    }
}
