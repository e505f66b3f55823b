//! The operations that propose and answer a rulebook, and the entries in which the ledger keeps
//! them, as `docs/reference/records.md` specifies.
//!
//! The ledger never parses a rulebook's text, so that no result depends on a TOML parser. A
//! proposal has the compiled spaces beside the text, and each approver checks that they match.
//!
//! All state is in ordinary entries, so the usual queries read and prove it. Their keys lie under
//! `_tables/` and have no further slash, because no earlier format lets anybody write such a key.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_application::read::{Bound, Cursor, check_end, cursor_over, unknown};
use consortium_crypto::{Digest, Domain, Hasher, Signature};
use serde::{Deserialize, Serialize};

use super::declarations::{DECLARATIONS, Declarations};
use super::form::{FormError, copy, read_flag, read_name, require, write_name};
use super::reader_operations::{NewConfidential, READERS_MAX, ReaderChange};
use super::rows::Version;
use super::rulebook_approvals::NeededApprovals;
use super::space::PREFIX;
use super::space_terms::SpaceTerms;
use super::totals::Measure;

/// The key whose value is the text of the rulebook in effect. All its versions are retained. Every
/// other key of the rulebook begins with this one.
pub const RULEBOOK: &str = "_tables/rulebook";
/// The key of the [`RulebookParties`], which has a version for each version of [`RULEBOOK`].
pub const RULEBOOK_PARTIES: &str = "_tables/rulebook,agreed";
/// The start of the key of each [`OpenRulebook`]. The proposer's name follows.
pub const RULEBOOK_PROPOSALS: &str = "_tables/rulebook,proposal,";
/// How long a proposal stays open, which is 14 days.
pub(crate) const RULEBOOK_LIFETIME_US: u64 = 14 * 86_400 * 1_000_000;

const SPACES_MAX: usize = 64;
/// The size of all rule sets of a proposal. Compiling them takes fewer steps than each account has
/// in a block.
const RULES_BYTES_MAX: usize = 60 << 10;
const TEXT: Bound = Bound {
    field: "the rulebook's text",
    min: 0,
    max: 64 << 10,
};

/// A new version of the rulebook.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RulebookProposal {
    /// The state from which the proposer has planned. See [`RulebookProposal::basis_of`].
    pub basis: Digest,
    /// The text of the file.
    pub text: String,
    /// The spaces that the text declares, sorted by prefix.
    pub spaces: Vec<SpaceTerms>,
    /// The fields of those spaces, if the text has edition 2. That requires format 6.
    pub declarations: Option<Declarations>,
}

/// A member's approval or rejection of a proposal. It replaces that member's earlier answer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RulebookAnswer {
    /// The member that made the proposal.
    pub proposer: String,
    /// The proposal's id.
    pub id: Digest,
    /// Whether the member approves. A rejection by the proposer withdraws the proposal.
    pub is_approval: bool,
    /// By prefix, the secrets of the spaces whose [key holder](SpaceTerms::key_holder) it is.
    pub secrets: BTreeMap<Bytes, ReaderSecrets>,
}

/// What only the owner of a confidential space can contribute to a rulebook. It must be signed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReaderSecrets {
    /// The readers and the first epoch of a new space.
    New(NewConfidential),
    /// The change of an existing space's readers.
    Change(ReaderChange),
}

/// A proposal as the ledger stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OpenRulebook {
    /// The id, which commits to everything else.
    pub id: Digest,
    /// The member that made the proposal.
    pub proposer: String,
    /// The time from which it can no longer be approved, in microseconds since the Unix epoch.
    pub deadline_us: u64,
    /// The number of the rulebook that it replaces, or 0 if there was none.
    pub replaces: u64,
    /// The approvals that it needs.
    pub needed: NeededApprovals,
    /// The proposal.
    pub proposal: RulebookProposal,
}

/// Who is behind one version of the rulebook. The ledger stores it as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RulebookParties {
    /// The members that approved it.
    pub approved: BTreeSet<String>,
    /// The voting members that it names as an owner, a writer or a reader.
    pub bound: BTreeSet<String>,
    /// The prefixes, in hex, of the spaces that it declares as forgettable or with private fields.
    #[serde(default, skip_serializing)]
    pub(crate) protected: BTreeSet<String>,
}

impl RulebookProposal {
    /// Describes a proposal of `text`, which declares `spaces` in any order.
    pub fn new(basis: Digest, text: String, mut spaces: Vec<SpaceTerms>) -> Self {
        spaces.sort_by(|one, other| one.prefix.cmp(&other.prefix));
        Self {
            basis,
            text,
            spaces,
            declarations: None,
        }
    }

    /// Returns the digest of a state in which the rulebook has the `number`, or 0 if there is none.
    /// `existing` has the current terms of those declared spaces that exist, sorted by prefix.
    pub fn basis_of<'a>(number: u64, existing: impl IntoIterator<Item = &'a SpaceTerms>) -> Digest {
        let mut encoded = number.to_le_bytes().to_vec();
        for terms in existing {
            let written = terms.write(&mut encoded);
            written.expect("a space that exists must be within the size limits");
        }

        let mut hasher = Hasher::new(Domain::Operation);
        hasher.update(b"rulebook basis\0").update(&encoded).finish()
    }

    fn check(&self) -> Result<(), FormError> {
        let spaces = &self.spaces;
        let is_few = spaces.len() <= SPACES_MAX;
        require(is_few, "a rulebook can have at most 64 spaces")?;

        let are_apart = spaces.is_sorted_by(|one, next| {
            one.prefix < next.prefix && !next.prefix.starts_with(&one.prefix)
        });
        require(are_apart, "spaces must be sorted and must not overlap")?;

        if let Some(declarations) = &self.declarations {
            let prefixes = spaces.iter().map(|space| &space.prefix);
            require(
                declarations.prefixes().eq(prefixes),
                "each space must have a declaration",
            )?;

            // Members cannot read such values, so the total would always be zero. Numbers are in
            // the keys, and references from such a space prevent every deletion instead.
            for total in declarations.totals() {
                let source = spaces.iter().find(|space| space.prefix == total.source);
                let is_hidden =
                    |space: &SpaceTerms| space.readers.is_some() || space.settings.is_forgettable;
                let needs_values =
                    !matches!(total.measure, Measure::Highest | Measure::References(_));
                require(
                    !needs_values || !source.is_some_and(is_hidden),
                    "a total must be over values that members can read",
                )?;
            }
        }

        let rule_bytes: usize = spaces.iter().map(|space| space.rule_set.len()).sum();
        let is_small = rule_bytes <= RULES_BYTES_MAX;
        require(is_small, "the rules of a rulebook can have at most 60 KiB")
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        self.check()?;

        out.extend_from_slice(self.basis.as_bytes());
        TEXT.write(self.text.as_bytes(), out)?;
        out.push(self.spaces.len() as u8);
        for space in &self.spaces {
            space.write(out)?;
        }
        if let Some(declarations) = &self.declarations {
            declarations.write(out)?;
        }
        Ok(())
    }

    /// Reads the declarations that follow a proposal of edition 2.
    pub(crate) fn read_declarations(&mut self, cursor: &mut Cursor<'_>) -> Result<(), FormError> {
        self.declarations = Some(Declarations::read(cursor)?);
        self.check()
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let basis = Digest(cursor.array()?);
        let text = str::from_utf8(TEXT.read(cursor)?);
        let text = text.or(Err(FormError::Rule("a rulebook must be UTF-8 text")))?;

        let mut spaces = Vec::new();
        for _ in 0..cursor.u8()? {
            spaces.push(SpaceTerms::read(cursor)?);
        }

        let proposal = Self {
            basis,
            text: text.to_owned(),
            spaces,
            declarations: None,
        };
        proposal.check()?;
        Ok(proposal)
    }
}

impl RulebookAnswer {
    /// Describes an approval of `open` without any secrets.
    pub fn approval(open: &OpenRulebook) -> Self {
        Self {
            proposer: open.proposer.clone(),
            id: open.id,
            is_approval: true,
            secrets: BTreeMap::new(),
        }
    }

    /// Describes a rejection of `open`.
    pub fn rejection(open: &OpenRulebook) -> Self {
        Self {
            is_approval: false,
            ..Self::approval(open)
        }
    }

    /// Returns the start of the keys with the answers to `proposer`. The answering member follows.
    pub fn prefix_for(proposer: &str) -> String {
        format!("{RULEBOOK},answer,{proposer},")
    }

    /// Decodes the value of an entry under [`RulebookAnswer::prefix_for`].
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] if the value is not an answer, which a correct ledger prevents.
    pub fn from_value(value: &[u8]) -> Result<Self, FormError> {
        let cursor = &mut cursor_over(value);
        let answer = Self::read(cursor)?;
        check_end(cursor.rest())?;
        Ok(answer)
    }

    fn check(&self) -> Result<(), FormError> {
        // A member can be called `member#7`, which `is_signer_name` would reject.
        let proposer = &self.proposer;
        let is_name = consortium_blocks::is_name(proposer) && !proposer.contains(['/', ',']);
        require(is_name, "the proposer has an invalid name")?;

        let secrets_max = if self.is_approval { SPACES_MAX } else { 0 };
        let is_few = self.secrets.len() <= secrets_max;
        require(is_few, "the answer has too many secrets")
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        self.check()?;

        write_name(&self.proposer, out);
        out.extend_from_slice(self.id.as_bytes());
        out.push(self.is_approval.into());

        out.push(self.secrets.len() as u8);
        for (prefix, secrets) in &self.secrets {
            PREFIX.write(prefix, out)?;
            secrets.write(out)?;
        }
        Ok(())
    }

    pub(crate) fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let proposer = read_name(cursor)?.to_owned();
        let id = Digest(cursor.array()?);
        let is_approval = read_flag(cursor)?;

        let mut secrets = Vec::new();
        for _ in 0..cursor.u8()? {
            secrets.push((copy(cursor, PREFIX)?, ReaderSecrets::read(cursor)?));
        }
        let ascend = secrets.is_sorted_by(|(one, _), (next, _)| one < next);
        require(ascend, "secrets must be sorted and must not be repeated")?;

        let answer = Self {
            proposer,
            id,
            is_approval,
            secrets: secrets.into_iter().collect(),
        };
        answer.check()?;
        Ok(answer)
    }
}

impl ReaderSecrets {
    /// Returns the signature, after checking the bound that keeps the stored answers small.
    fn checked_signature(&self) -> Result<Signature, FormError> {
        let (grants, signature) = match self {
            Self::New(new) => (&new.grants, new.signature),
            Self::Change(change) => (&change.grants, change.signature),
        };

        let is_few = grants.len() <= READERS_MAX;
        require(is_few, "a rulebook can grant only one epoch of a space")?;
        signature.ok_or(FormError::Rule("a list of readers must be signed"))
    }

    fn write(&self, out: &mut Vec<u8>) -> Result<(), FormError> {
        let signature = self.checked_signature()?;
        match self {
            Self::New(new) => {
                out.push(0);
                new.write(out)?;
            }
            Self::Change(change) => {
                out.push(1);
                change.write(out)?;
            }
        }

        out.extend_from_slice(&signature.0);
        Ok(())
    }

    fn read(cursor: &mut Cursor<'_>) -> Result<Self, FormError> {
        let secrets = match cursor.u8()? {
            0 => {
                let mut new = NewConfidential::read(cursor)?;
                new.signature = Some(Signature(cursor.array()?));
                Self::New(new)
            }
            1 => Self::Change(ReaderChange::read_signed(cursor)?),
            value => return Err(unknown("kind of secrets", value).into()),
        };

        secrets.checked_signature()?;
        Ok(secrets)
    }
}

impl OpenRulebook {
    /// Decodes the newest version of a key under [`RULEBOOK_PROPOSALS`]. Returns `None` if the
    /// proposal has been withdrawn or has taken effect.
    ///
    /// # Errors
    ///
    /// Returns [`FormError`] if the value is not a proposal, which a correct ledger prevents.
    pub fn from_version(version: &Version) -> Result<Option<Self>, FormError> {
        let Some(value) = &version.value else {
            return Ok(None);
        };

        let cursor = &mut cursor_over(value);
        let mut open = Self {
            id: Self::id_of(value),
            proposer: read_name(cursor)?.to_owned(),
            deadline_us: cursor.u64()?,
            replaces: cursor.u64()?,
            needed: NeededApprovals::read(cursor)?,
            proposal: RulebookProposal::read(cursor)?,
        };
        if !cursor.rest().is_empty() {
            open.proposal.read_declarations(cursor)?;
        }
        check_end(cursor.rest())?;
        Ok(Some(open))
    }

    pub(crate) fn id_of(value: &[u8]) -> Digest {
        let mut hasher = Hasher::new(Domain::Operation);
        hasher.update(b"rulebook\0").update(value).finish()
    }

    /// Encodes everything except the id.
    pub(crate) fn to_value(&self) -> Vec<u8> {
        let mut out = Vec::new();
        write_name(&self.proposer, &mut out);
        out.extend_from_slice(&self.deadline_us.to_le_bytes());
        out.extend_from_slice(&self.replaces.to_le_bytes());
        self.needed.write(&mut out);

        let written = self.proposal.write(&mut out);
        written.expect("a decoded proposal must encode");
        out
    }
}

impl RulebookParties {
    /// Decodes a value of [`RULEBOOK_PARTIES`].
    pub fn from_value(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    /// Returns whether the rulebook in this `version` of [`RULEBOOK_PARTIES`] needs the space at
    /// `prefix` to stay. Clients learn only from the space that they must not send plain text.
    pub(crate) fn protects(version: Option<Version>, prefix: &[u8]) -> bool {
        let Some(value) = version.and_then(|version| version.value) else {
            return false;
        };

        let parties = Self::from_value(&value).expect("the stored parties must decode");
        parties.protected.contains(&hex::encode(prefix))
    }

    /// Encodes the parties by hand, because the state root must not depend on a library.
    pub(crate) fn to_value(&self) -> String {
        let list = |members: &BTreeSet<String>| {
            // A name has no control characters, so these are the only ones to escape.
            let escaped = members.iter().map(|member| member.replace('\\', "\\\\"));
            let quoted = escaped.map(|member| format!("\"{}\"", member.replace('"', "\\\"")));
            Vec::from_iter(quoted).join(",")
        };

        let approved = list(&self.approved);
        let bound = list(&self.bound);
        if self.protected.is_empty() {
            return format!(r#"{{"approved":[{approved}],"bound":[{bound}]}}"#);
        }

        let protected = list(&self.protected);
        format!(r#"{{"approved":[{approved}],"bound":[{bound}],"protected":[{protected}]}}"#)
    }
}

/// Returns whether all versions of `key` must stay, even if a vote removes their writer's account.
pub(crate) fn is_rulebook_history(key: &[u8]) -> bool {
    key == RULEBOOK.as_bytes()
        || key == RULEBOOK_PARTIES.as_bytes()
        || key == DECLARATIONS.as_bytes()
}
