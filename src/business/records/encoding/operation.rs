//! The operations that `records` adds to those of `kv`, and their canonical encoding.
//!
//! The encoding is specified in `docs/reference/records.md`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use consortium_application::map::KEY;
use consortium_application::read::{Bound, Cursor, check_end, cursor_over, unknown};
use consortium_blocks::LedgerRules;
use consortium_confidential::ReadingKey;
use consortium_crypto::{Digest, Signature};

use super::agreement::{Agreement, Proposal, read_agreed, write_agreed};
use super::closing::{read_location, write_location};
use super::form::{FormError, copy, read_some, write_some};
use super::reader_operations::{NewSpace, ReaderChange, read_reading_key};
use super::rule_rows::RULE_SET;
use super::rulebook::{RULEBOOK, RulebookAnswer, RulebookProposal};
use super::space::{Mode, PREFIX, Rules, Who};
use super::transaction::{TRANSACT, Transaction};
use super::update::Update;

const CREATE_SPACE: u8 = 0x11;
const CHANGE_SPACE: u8 = 0x12;
const FORGET: u8 = 0x13;
const REMOVE_SPACE: u8 = 0x14;
const CLAIM_SPACE: u8 = 0x15;
const CLEAR_SPACE: u8 = 0x16;
const REMOVE_ACCOUNT: u8 = 0x17;
const CREATE_SPACE_WITH: u8 = 0x18;
const SET_RULES: u8 = 0x19;
const ANNOUNCE_READING_KEY: u8 = 0x1a;
const CHANGE_READERS: u8 = 0x1b;
const PROPOSE: u8 = 0x1c;
const ACCEPT: u8 = 0x1d;
const REJECT: u8 = 0x1e;
const CLOSE: u8 = 0x30;
const CONFIRM_CLOSING: u8 = 0x31;
const AGREE_TO_CLOSING: u8 = 0x32;
const CANCEL_CLOSING: u8 = 0x33;
const UPDATE: u8 = 0x34;
const PROPOSE_UPDATE: u8 = 0x35;
const ANNOUNCE_SIGNED_KEY: u8 = 0x36;
const CREATE_SIGNED_SPACE: u8 = 0x37;
const CHANGE_SIGNED_READERS: u8 = 0x38;
const ACCEPT_UPDATE: u8 = 0x39;
const PROPOSE_RULEBOOK: u8 = 0x3a;
const ANSWER_RULEBOOK: u8 = 0x3b;
const PROPOSE_WITH_DECLARATIONS: u8 = 0x3c;
const ADVANCE_CLOSING: u8 = 0x3f;

const ACCOUNT: Bound = Bound {
    field: "account",
    min: 0,
    max: consortium_blocks::NAME_BYTES_MAX,
};

/// An operation of `records`, in addition to those of
/// [`kv::Operation`](consortium_application::kv::Operation).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Applies several changes atomically.
    Transact(Transaction),
    /// Creates a space, which is a key prefix with an owner and access rules. The prefix must not
    /// have any entries yet. The signer must be a member or one of its registered clients, and
    /// becomes the owner.
    CreateSpace(Bytes, Rules),
    /// Changes the owner or rules of the space (owned key prefix) with this prefix. The owner may
    /// do this alone, but a change that loosens the rules requires a vote of the members.
    ChangeSpace(Bytes, SpaceChange),
    /// Erases all past and current values of a key. The key must be in a space (owned key prefix)
    /// that allows erasure, and the signer must own that space.
    Forget(Bytes),
    /// Removes the space (owned key prefix) with this prefix. The owner alone may remove an empty
    /// space. Removing a non-empty space requires a vote of the members, and leaves its entries
    /// writable by anyone. A space with erasable values can be removed only if it is empty,
    /// except that from format 3 a vote removes it like [`Operation::ClearSpace`].
    RemoveSpace(Bytes),
    /// Like [`Operation::CreateSpace`], but first removes the deleted keys under the prefix and the
    /// entries that unnamed keys wrote there. This can take several blocks. If the prefix has a
    /// member's entry, it removes nothing and creates no space. It requires format 3.
    ClaimSpace(Bytes, Rules),
    /// Removes a space together with all its entries, which can take several blocks. It requires a
    /// vote of the members and format 3.
    ClearSpace(Bytes),
    /// Removes the spaces and entries of the member with this name, or those of the unnamed keys if
    /// it is empty. This can take many blocks. It requires a vote of the members and format 3.
    RemoveAccount(String),
    /// Like [`Operation::CreateSpace`], for a space with business rules or readers. This and all
    /// the following operations require format 3.
    CreateSpaceWith(Box<NewSpace>),
    /// Replaces the business rules of a space.
    SetRules {
        /// The space's prefix.
        prefix: Bytes,
        /// The number of the prefix's newest rule set, or 0 if it never had one.
        replaces: u32,
        /// The rules, in the form of [`RuleSet::to_bytes`](consortium_rules::RuleSet::to_bytes).
        rule_set: Bytes,
    },
    /// Publishes the key to which the signer's grants are to be encrypted.
    AnnounceReadingKey(ReadingKey),
    /// Like [`Operation::AnnounceReadingKey`], with the holder's signature of the key. It can also
    /// add the signature to a key that is already announced. It requires format 4.
    AnnounceSignedKey(ReadingKey, Signature),
    /// Changes the readers, the grants or the epoch of the confidential space with this prefix.
    ChangeReaders(Bytes, ReaderChange),
    /// Proposes an agreement. The result is its id in hex.
    Propose(Proposal),
    /// Accepts the agreement with this id, and repeats its transaction. The signer thus signs what
    /// it accepts, and followers see the changes in the operation that makes them.
    Accept(Digest, Transaction),
    /// Rejects or withdraws the open agreement with this id.
    Reject(Digest),
    /// Freezes a space, or a prefix inside one, for ever. Its entries leave the members' state once
    /// the members have confirmed their copies. It requires the owner and format 4.
    ///
    /// If other companies must consent, it only stores a
    /// [request](super::closing_request::ClosingRequest), and its result is `waiting for a,b`. From
    /// format 7, the result is `examining` if [`Operation::AdvanceClosing`] must continue it.
    Close(Bytes),
    /// Agrees to a closing, in place of the member's earlier confirmation. The signer must be a
    /// voting member's identity key. It requires format 4.
    ConfirmClosing {
        /// The closed prefix.
        prefix: Bytes,
        /// The closing's [content digest](super::closing::Closing::content).
        content: Digest,
        /// Where the member has verified a copy of its own, if it has one.
        location: Option<String>,
    },
    /// Agrees to the request to close this prefix, in formats 5 and 6 only.
    AgreeToClosing(Bytes),
    /// Examines further records for the request to close a prefix, or consents to it. The last
    /// consent freezes the prefix. The results are those of [`Operation::Close`]. It requires
    /// format 7.
    AdvanceClosing {
        /// The requested prefix.
        prefix: Bytes,
        /// The [contents](super::closing_request::ClosingRequest::contents) to which the signer's
        /// company consents, if it does.
        consent: Option<Digest>,
    },
    /// Ends the request to close this prefix, or its closing if dropping has not begun. The entries
    /// stay. It requires format 5, and an owner or a vote. A writer can also end a request that
    /// waits for it, and only a vote can end a closing that a vote began.
    CancelClosing(Bytes),
    /// Sets fields of records, atomically with ordinary conditions and changes. The result has the
    /// records' new values, which [`Update::resolve`] reads. It requires format 5.
    Update(Update),
    /// Like [`Operation::Accept`], for an agreement on an update. It requires format 5.
    AcceptUpdate(Digest, Update),
    /// Proposes a new version of the rulebook, in place of the member's earlier proposal. The
    /// result is its id in hex. It requires a voting member's identity key and format 5.
    ProposeRulebook(Box<RulebookProposal>),
    /// Approves or rejects a proposed rulebook. The result of an approval begins with `waiting for`
    /// or with `in effect`. It requires a voting member's identity key and format 5.
    AnswerRulebook(Box<RulebookAnswer>),
}

/// The changes to make to a space. The default changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceChange {
    /// The new owner.
    pub owner: Option<Who>,
    /// The writers to add.
    pub add_writers: BTreeSet<Who>,
    /// The writers to remove.
    pub remove_writers: BTreeSet<Who>,
    /// The new mode, which says how entries may change.
    pub mode: Option<Mode>,
    /// The new limit on the number of versions. See [`Keep`](super::space::Keep).
    pub keep_versions: Option<u32>,
    /// The new limit on the age of versions. See [`Keep`](super::space::Keep).
    pub keep_seconds: Option<u32>,
}

impl SpaceChange {
    fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        write_some(self.owner.as_ref(), out, Who::write)?;
        Who::write_all(&self.add_writers, out)?;
        Who::write_all(&self.remove_writers, out)?;
        out.push(self.mode.is_some().into());
        out.extend(self.mode.map(|mode| mode as u8));
        for bound in [self.keep_versions, self.keep_seconds] {
            out.push(bound.is_some().into());
            out.extend(bound.into_iter().flat_map(u32::to_le_bytes));
        }

        Ok(())
    }

    fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        Ok(Self {
            owner: read_some(cursor, Who::read)?,
            add_writers: Who::read_all(cursor)?,
            remove_writers: Who::read_all(cursor)?,
            mode: read_some(cursor, Mode::read)?,
            keep_versions: read_some(cursor, Cursor::u32)?,
            keep_seconds: read_some(cursor, Cursor::u32)?,
        })
    }
}

impl Operation {
    /// Returns whether `bytes` has the tag of a `records` operation, as opposed to a `kv`
    /// operation.
    pub(crate) fn has_records_tag(bytes: &[u8]) -> bool {
        bytes.first() >= Some(&TRANSACT)
    }

    /// Returns the format that introduced the tag of `bytes`, or `None` if the application has
    /// known that tag from the start. Format 4 has reserved more tags than it uses, and later
    /// formats take theirs from those, so that its members and clients treat them as unknown.
    fn first_format(bytes: &[u8]) -> Option<u8> {
        match bytes.first().copied() {
            Some(CLAIM_SPACE..=REJECT) => Some(3),
            Some(AGREE_TO_CLOSING..=CANCEL_CLOSING) => Some(5),
            Some(UPDATE | PROPOSE_UPDATE | ACCEPT_UPDATE) => Some(5),
            Some(PROPOSE_RULEBOOK..=ANSWER_RULEBOOK) => Some(5),
            Some(PROPOSE_WITH_DECLARATIONS) => Some(6),
            Some(ADVANCE_CLOSING) => Some(7),
            Some(0x30..=0x3e) => Some(4),
            _ => None,
        }
    }

    /// Returns the format that the operation in `bytes` needs, if `rules` have an earlier one.
    pub(crate) fn missing_format(bytes: &[u8], rules: LedgerRules) -> Option<u8> {
        let mut needed = Self::first_format(bytes)?;

        // Format 7 has extended the declarations without a new tag.
        if bytes.first() == Some(&PROPOSE_WITH_DECLARATIONS)
            && rules.format() < 7
            && let Ok(Self::ProposeRulebook(proposal)) = Self::from_bytes(bytes)
            && let Some(declarations) = &proposal.declarations
        {
            needed = declarations.first_format();
        }
        (needed > rules.format()).then_some(needed)
    }

    /// Returns whether `bytes` has a tag that clients of format 2 do not know.
    pub fn has_later_tag(bytes: &[u8]) -> bool {
        Self::first_format(bytes).is_some()
    }

    /// Returns whether `bytes` has the tag of a proposal, an acceptance or a rejection.
    pub fn has_agreement_tag(bytes: &[u8]) -> bool {
        matches!(
            bytes.first().copied(),
            Some(PROPOSE..=REJECT | PROPOSE_UPDATE | ACCEPT_UPDATE)
        )
    }

    /// Returns whether `bytes` has the tag of an update, or of its proposal or acceptance.
    pub fn has_update_tag(bytes: &[u8]) -> bool {
        matches!(
            bytes.first(),
            Some(&(UPDATE | PROPOSE_UPDATE | ACCEPT_UPDATE))
        )
    }

    /// Returns the operation that executes `terms`. It is an update only if they have sets, because
    /// older formats lack updates.
    pub fn of_terms(terms: Update) -> Self {
        if terms.sets.is_empty() {
            return Self::Transact(terms.transaction);
        }
        Self::Update(terms)
    }

    /// Returns the operation that accepts `agreement`, which must not
    /// [lack its update](Agreement::lacks_update).
    pub fn acceptance_of(agreement: &Agreement) -> Self {
        match &agreement.update {
            Some(update) => Self::AcceptUpdate(agreement.id, update.clone()),
            None => Self::Accept(agreement.id, agreement.transaction.clone()),
        }
    }

    /// Returns the update that the operation executes, proposes or accepts.
    pub fn update(&self) -> Option<&Update> {
        if let Self::Update(update)
        | Self::Propose(Proposal {
            update: Some(update),
            ..
        })
        | Self::AcceptUpdate(_, update) = self
        {
            Some(update)
        } else {
            None
        }
    }

    /// Returns the operation's transaction, or the [outline](Update::outline) of its update.
    pub fn outline(&self) -> Option<Cow<'_, Transaction>> {
        match self.update() {
            Some(update) => Some(Cow::Owned(update.outline())),
            None => self.transaction().map(Cow::Borrowed),
        }
    }

    /// Returns the transaction that the operation executes, proposes or accepts. Returns `None` if
    /// it has an [update](Self::update) instead.
    pub fn transaction(&self) -> Option<&Transaction> {
        if let Self::Transact(transaction)
        | Self::Propose(Proposal {
            transaction,
            update: None,
            ..
        })
        | Self::Accept(_, transaction) = self
        {
            Some(transaction)
        } else {
            None
        }
    }

    /// Returns the keys or the prefix that the operation changes, or that its agreement would.
    pub fn keys(&self) -> Vec<Bytes> {
        match self {
            Self::Transact(_)
            | Self::Propose(_)
            | Self::Accept(..)
            | Self::Update(_)
            | Self::AcceptUpdate(..) => {
                let all = self.outline().unwrap_or_default();
                all.changed_keys().cloned().collect()
            }
            Self::CreateSpaceWith(space) => vec![space.prefix.clone()],
            Self::CreateSpace(key, _)
            | Self::ChangeSpace(key, _)
            | Self::Forget(key)
            | Self::RemoveSpace(key)
            | Self::ClaimSpace(key, _)
            | Self::ClearSpace(key)
            | Self::Close(key)
            | Self::AgreeToClosing(key)
            | Self::AdvanceClosing { prefix: key, .. }
            | Self::CancelClosing(key)
            | Self::ConfirmClosing { prefix: key, .. }
            | Self::SetRules { prefix: key, .. }
            | Self::ChangeReaders(key, _) => vec![key.clone()],
            Self::ProposeRulebook(_) | Self::AnswerRulebook(_) => vec![RULEBOOK.into()],
            Self::RemoveAccount(_)
            | Self::AnnounceSignedKey(..)
            | Self::AnnounceReadingKey(_)
            | Self::Reject(_) => Vec::new(),
        }
    }

    /// Encodes the operation.
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] if a field exceeds its limit, or if a transaction changes a key twice.
    pub fn to_bytes(&self) -> Result<Vec<u8>, FormError> {
        let mut out = Vec::new();
        match self {
            Self::Transact(transaction) => {
                out.push(TRANSACT);
                transaction.write(&mut out)?;
            }
            Self::CreateSpace(prefix, rules) => {
                write_start(CREATE_SPACE, prefix, &mut out)?;
                rules.write(&mut out)?;
            }
            Self::ChangeSpace(prefix, change) => {
                write_start(CHANGE_SPACE, prefix, &mut out)?;
                change.write(&mut out)?;
            }
            Self::RemoveSpace(prefix) => write_start(REMOVE_SPACE, prefix, &mut out)?,
            Self::ClaimSpace(prefix, rules) => {
                write_start(CLAIM_SPACE, prefix, &mut out)?;
                rules.write(&mut out)?;
            }
            Self::ClearSpace(prefix) => write_start(CLEAR_SPACE, prefix, &mut out)?,
            Self::Close(prefix) => write_start(CLOSE, prefix, &mut out)?,
            Self::ConfirmClosing {
                prefix,
                content,
                location,
            } => {
                write_start(CONFIRM_CLOSING, prefix, &mut out)?;
                out.extend_from_slice(content.as_bytes());
                write_location(location.as_deref(), &mut out)?;
            }
            Self::AgreeToClosing(prefix) => write_start(AGREE_TO_CLOSING, prefix, &mut out)?,
            Self::AdvanceClosing { prefix, consent } => {
                write_start(ADVANCE_CLOSING, prefix, &mut out)?;
                out.push(consent.is_some().into());
                out.extend(consent.iter().flat_map(|contents| contents.0));
            }
            Self::CancelClosing(prefix) => write_start(CANCEL_CLOSING, prefix, &mut out)?,
            Self::ProposeRulebook(proposal) => {
                out.push(match proposal.declarations {
                    Some(_) => PROPOSE_WITH_DECLARATIONS,
                    None => PROPOSE_RULEBOOK,
                });
                proposal.write(&mut out)?;
            }
            Self::AnswerRulebook(answer) => {
                out.push(ANSWER_RULEBOOK);
                answer.write(&mut out)?;
            }
            Self::RemoveAccount(account) => {
                out.push(REMOVE_ACCOUNT);
                ACCOUNT.write(account.as_bytes(), &mut out)?;
            }
            Self::Forget(key) => {
                out.push(FORGET);
                KEY.write(key, &mut out)?;
            }
            Self::CreateSpaceWith(space) => {
                let signature = space
                    .confidential
                    .as_ref()
                    .and_then(|confidential| confidential.signature);
                out.push(match signature {
                    Some(_) => CREATE_SIGNED_SPACE,
                    None => CREATE_SPACE_WITH,
                });
                space.write(&mut out)?;
                out.extend(signature.iter().flat_map(|signature| signature.0));
            }
            Self::SetRules {
                prefix,
                replaces,
                rule_set,
            } => {
                write_start(SET_RULES, prefix, &mut out)?;
                out.extend_from_slice(&replaces.to_le_bytes());
                RULE_SET.write(rule_set, &mut out)?;
            }
            Self::AnnounceReadingKey(key) => {
                out.push(ANNOUNCE_READING_KEY);
                out.extend_from_slice(&key.to_bytes());
            }
            Self::AnnounceSignedKey(key, signature) => {
                out.push(ANNOUNCE_SIGNED_KEY);
                out.extend_from_slice(&key.to_bytes());
                out.extend_from_slice(&signature.0);
            }
            Self::ChangeReaders(prefix, change) => {
                let signature = change.signature;
                let tag = match signature {
                    Some(_) => CHANGE_SIGNED_READERS,
                    None => CHANGE_READERS,
                };
                write_start(tag, prefix, &mut out)?;
                change.write(&mut out)?;
                out.extend(signature.iter().flat_map(|signature| signature.0));
            }
            Self::Propose(proposal) => {
                out.push(match proposal.update {
                    Some(_) => PROPOSE_UPDATE,
                    None => PROPOSE,
                });
                proposal.write(&mut out)?;
            }
            Self::Update(update) => {
                out.push(UPDATE);
                update.write(&mut out)?;
            }
            Self::AcceptUpdate(id, update) => {
                out.push(ACCEPT_UPDATE);
                out.extend_from_slice(id.as_bytes());
                update.write(&mut out)?;
            }
            Self::Accept(id, transaction) => {
                out.push(ACCEPT);
                out.extend_from_slice(id.as_bytes());
                write_agreed(transaction, &mut out)?;
            }
            Self::Reject(id) => {
                out.push(REJECT);
                out.extend_from_slice(id.as_bytes());
            }
        }

        Ok(out)
    }

    /// Decodes an operation.
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] if `bytes` is not a valid encoding.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut cursor_over(bytes);
        let operation = match cursor.u8()? {
            TRANSACT => Self::Transact(Transaction::read(cursor)?),
            CREATE_SPACE => Self::CreateSpace(copy(cursor, PREFIX)?, Rules::read(cursor)?),
            CHANGE_SPACE => Self::ChangeSpace(copy(cursor, PREFIX)?, SpaceChange::read(cursor)?),
            REMOVE_SPACE => Self::RemoveSpace(copy(cursor, PREFIX)?),
            FORGET => Self::Forget(copy(cursor, KEY)?),
            CLAIM_SPACE => Self::ClaimSpace(copy(cursor, PREFIX)?, Rules::read(cursor)?),
            CLEAR_SPACE => Self::ClearSpace(copy(cursor, PREFIX)?),
            CLOSE => Self::Close(copy(cursor, PREFIX)?),
            CONFIRM_CLOSING => Self::ConfirmClosing {
                prefix: copy(cursor, PREFIX)?,
                content: Digest(cursor.array()?),
                location: read_location(cursor)?,
            },
            AGREE_TO_CLOSING => Self::AgreeToClosing(copy(cursor, PREFIX)?),
            ADVANCE_CLOSING => Self::AdvanceClosing {
                prefix: copy(cursor, PREFIX)?,
                consent: read_some(cursor, |cursor| cursor.array().map(Digest))?,
            },
            CANCEL_CLOSING => Self::CancelClosing(copy(cursor, PREFIX)?),
            PROPOSE_RULEBOOK => Self::ProposeRulebook(Box::new(RulebookProposal::read(cursor)?)),
            PROPOSE_WITH_DECLARATIONS => {
                let mut proposal = RulebookProposal::read(cursor)?;
                proposal.read_declarations(cursor)?;
                Self::ProposeRulebook(Box::new(proposal))
            }
            ANSWER_RULEBOOK => Self::AnswerRulebook(Box::new(RulebookAnswer::read(cursor)?)),
            REMOVE_ACCOUNT => match str::from_utf8(ACCOUNT.read(cursor)?) {
                Ok(name) if name.is_empty() || consortium_blocks::is_name(name) => {
                    Self::RemoveAccount(name.to_owned())
                }
                _ => return Err(FormError::Rule("the account has an invalid name")),
            },
            CREATE_SPACE_WITH => Self::CreateSpaceWith(Box::new(NewSpace::read(cursor)?)),
            SET_RULES => Self::SetRules {
                prefix: copy(cursor, PREFIX)?,
                replaces: cursor.u32()?,
                rule_set: copy(cursor, RULE_SET)?,
            },
            ANNOUNCE_READING_KEY => Self::AnnounceReadingKey(read_reading_key(cursor)?),
            CHANGE_READERS => {
                Self::ChangeReaders(copy(cursor, PREFIX)?, ReaderChange::read(cursor)?)
            }
            ANNOUNCE_SIGNED_KEY => {
                Self::AnnounceSignedKey(read_reading_key(cursor)?, Signature(cursor.array()?))
            }
            CREATE_SIGNED_SPACE => Self::CreateSpaceWith(Box::new(NewSpace::read_signed(cursor)?)),
            CHANGE_SIGNED_READERS => {
                Self::ChangeReaders(copy(cursor, PREFIX)?, ReaderChange::read_signed(cursor)?)
            }
            PROPOSE => Self::Propose(Proposal::read(cursor)?),
            ACCEPT => Self::Accept(Digest(cursor.array()?), read_agreed(cursor)?),
            UPDATE => Self::Update(Update::read(cursor)?),
            PROPOSE_UPDATE => Self::Propose(Proposal::read_with_update(cursor)?),
            ACCEPT_UPDATE => Self::AcceptUpdate(Digest(cursor.array()?), Update::read(cursor)?),
            REJECT => Self::Reject(Digest(cursor.array()?)),
            value => return Err(unknown("operation", value).into()),
        };

        check_end(cursor.rest())?;
        Ok(operation)
    }
}

/// Begins an operation on `prefix`.
fn write_start(tag: u8, prefix: &[u8], out: &mut Vec<u8>) -> Result<(), FormError> {
    out.push(tag);
    Ok(PREFIX.write(prefix, out)?)
}
