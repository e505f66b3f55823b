//! Serializes the register for storage, and hashes it so that members can compare their states.
//!
//! The register is split into five rows, so that each stays within the codec's size limit even when
//! the register is full. Version 2 extends the clients row and the digest. The rows and digest of a
//! version 1 ledger are unaffected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use consortium_blocks::codec::{self, DecodeError, ENCODED_BYTES_MAX};
use consortium_blocks::{Feature, LedgerRules, ViewRules};
use consortium_committee::{Height, KeyProof, MemberId, SeatKey, ViewId};
use consortium_crypto::{Digest, Hasher, PublicKey};
use consortium_util::{Malformed, Reader};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::names::{Founders, Holder, Names};
use super::partners::Partners;
use super::roster::Roster;
use super::{Asked, Audit, Ballot, Footing, Generation, Member, Register, Slate, ThresholdKey};

/// The keys of the register's rows, in ascending order.
pub const ROW_KEYS: [&[u8]; 5] = [
    b"register",
    b"register-clients",
    b"register-frozen",
    b"register-generation",
    b"register-threshold",
];

/// The database keys for the extra pieces of the client list. On a version 2 ledger, the row that
/// stores the clients can exceed the size limit of a database value, so it is split into pieces.
/// Every key is written even if its piece is empty, so that no stale piece remains when the row
/// shrinks.
pub const CONTINUED_KEYS: [&[u8]; 7] = [
    b"register-clients-1",
    b"register-clients-2",
    b"register-clients-3",
    b"register-clients-4",
    b"register-clients-5",
    b"register-clients-6",
    b"register-clients-7",
];
/// The keys that follow [`CONTINUED_KEYS`] from format 5, which allows more names and limits.
pub const FURTHER_KEYS: [&[u8]; 12] = [
    b"register-clients-7a",
    b"register-clients-7b",
    b"register-clients-7c",
    b"register-clients-7d",
    b"register-clients-7e",
    b"register-clients-7f",
    b"register-clients-7g",
    b"register-clients-7h",
    b"register-clients-7i",
    b"register-clients-7j",
    b"register-clients-7k",
    b"register-clients-7l",
];
/// The maximum size of one piece of the clients row.
const PIECE_BYTES: usize = 1 << 20;

/// The first byte of the clients row on a version 2 ledger. On version 1 it is 0 or 1.
const WITH_ROSTER: u8 = 2;
/// The first byte of the clients row from format 3 on. The format (u8), the application's revision
/// (u32) and their first height (u64) follow, and then the row as it is in format 2.
const WITH_RULES: u8 = 3;
/// The byte that follows the rules once a view has unanimous decisions. The first such view (u64)
/// comes next. The switch to format 7 does not add it, because older programs execute that block.
const WITH_UNANIMITY: u8 = 4;

/// The first database row of the membership state. It contains everything except the large parts,
/// which have their own rows.
#[derive(Serialize, Deserialize)]
struct Core {
    chain: Digest,
    view: ViewId,
    seats: Vec<SeatKey>,
    members: BTreeMap<MemberId, Member>,
    number: u32,
    requests: BTreeMap<MemberId, Asked>,
    ballots: BTreeMap<Digest, Ballot>,
    rules: ViewRules,
    base: Footing,
    renewals: BTreeSet<MemberId>,
    audit: Audit,
}

/// The stored rows do not form a valid register.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RowsError {
    /// A row cannot be decoded.
    #[error("cannot decode the stored membership list: {0}")]
    Decode(#[from] DecodeError),
    /// The register belongs to a different chain.
    #[error("the stored membership list belongs to chain {got}, not {want}")]
    OtherChain {
        /// The chain id in the rows.
        got: Digest,
        /// The expected chain id.
        want: Digest,
    },
}

impl Register {
    /// Encodes the register as one value for each of [`ROW_KEYS`], in order.
    pub fn to_rows(&self) -> [Vec<u8>; 5] {
        let core = Core {
            chain: self.chain,
            view: self.view,
            seats: self.seats.clone(),
            members: self.members.clone(),
            number: self.number,
            requests: self.requests.clone(),
            ballots: self.ballots.clone(),
            rules: self.rules,
            base: self.base.clone(),
            renewals: self.renewals.clone(),
            audit: self.audit.clone(),
        };
        [
            codec::encode(&core),
            self.clients_row(),
            codec::encode(&self.frozen),
            codec::encode(&self.generation),
            codec::encode(&self.threshold),
        ]
    }

    /// Returns the rows for the table store in order of key, with the clients row split into
    /// pieces.
    pub fn to_table_rows(&self) -> Vec<(&'static [u8], Vec<u8>)> {
        let mut rows: Vec<_> = ROW_KEYS.into_iter().zip(self.to_rows()).collect();
        if self.roster.is_some() {
            let whole = std::mem::take(&mut rows[1].1);
            let mut pieces = whole.chunks(PIECE_BYTES).map(<[u8]>::to_vec);
            let mut keys = [&ROW_KEYS[1..2], &CONTINUED_KEYS].concat();
            if self.rules_in_effect.has(Feature::ManyClients) {
                keys.extend(FURTHER_KEYS);
            }

            let split = keys
                .into_iter()
                .map(|key| (key, pieces.next().unwrap_or_default()));
            rows.splice(1..2, split);
            assert!(
                pieces.next().is_none(),
                "the clients, names and ballots must fit in the database rows reserved for them"
            );
        }
        rows
    }

    /// Encodes the clients row. On version 2 it is a marker byte followed by the clients, names and
    /// ballots, each prefixed with its length.
    fn clients_row(&self) -> Vec<u8> {
        let clients = codec::encode(&self.clients);
        let Some(roster) = &self.roster else {
            return clients;
        };

        let [names, further_names, partner_names] = roster.names.encode();
        let ballots = codec::encode(&roster.ballots);

        let mut row = Vec::new();
        let rules = self.rules_in_effect;
        if rules.format() >= 3 {
            row.extend([WITH_RULES, rules.format()]);
            row.extend(rules.revision().to_le_bytes());
            row.extend(self.since.0.to_le_bytes());
        }

        if let Some(first) = self.unanimous_from {
            row.push(WITH_UNANIMITY);
            row.extend(first.0.to_le_bytes());
        }

        row.push(WITH_ROSTER);
        let mut parts = vec![clients, names, ballots];
        let later = [
            codec::encode(&roster.quotas),
            codec::encode(&roster.invitations),
            codec::encode(&roster.times_and_limits),
            codec::encode(&self.audit.origins),
            further_names,
            codec::encode(&newcomers(&self.members)),
            roster.names.partners.encode(),
            partner_names,
        ];
        let count = later_parts(roster, &self.audit, &self.members);
        parts.extend(later.into_iter().take(count));

        for part in parts {
            let length = u32::try_from(part.len()).expect("an encoding must be shorter than 4 GiB");
            row.extend_from_slice(&length.to_le_bytes());
            row.extend_from_slice(&part);
        }
        row
    }

    /// Returns the rules in effect according to the clients row, and the first block under them.
    /// This works even if the rest of the row has a format that this program does not know.
    pub fn peek_rules(clients_row: &[u8]) -> Option<(LedgerRules, Height)> {
        let (rules, since, _) = split_rules(clients_row).ok()?;
        Some((rules, since))
    }

    /// Decodes the output of [`Register::to_rows`].
    ///
    /// # Errors
    ///
    /// Returns a [`RowsError`] if a row is malformed or the register does not belong to `chain`.
    pub fn from_rows(chain: &Digest, rows: [&[u8]; 5]) -> Result<Self, RowsError> {
        let [core, clients, frozen, generation, threshold] = rows;
        let mut core: Core = codec::decode(core, ENCODED_BYTES_MAX)?;
        let (rules_in_effect, since, clients) = split_rules(clients)?;
        let (unanimous_from, clients) = split_unanimity(clients)?;
        let (clients, roster) = split_roster(clients, &mut core)?;
        let clients: Option<BTreeSet<PublicKey>> = codec::decode(clients, ENCODED_BYTES_MAX)?;
        let frozen: Option<Slate> = codec::decode(frozen, ENCODED_BYTES_MAX)?;
        let generation: Option<Generation> = codec::decode(generation, ENCODED_BYTES_MAX)?;
        let threshold: Option<ThresholdKey> = codec::decode(threshold, ENCODED_BYTES_MAX)?;

        let got = core.chain;
        let want = *chain;
        if got != want {
            return Err(RowsError::OtherChain { got, want });
        }

        Ok(Self {
            chain: core.chain,
            view: core.view,
            seats: core.seats,
            members: core.members,
            number: core.number,
            requests: core.requests,
            ballots: core.ballots,
            clients,
            rules: core.rules,
            base: core.base,
            renewals: core.renewals,
            frozen,
            generation,
            threshold,
            audit: core.audit,
            roster: roster.map(Arc::new),
            founders: Founders::default(),
            rules_in_effect,
            since,
            unanimous_from,
        })
    }

    /// Feeds the register into the digest by which members compare their states. Numbers have a
    /// fixed width and variable parts have a length prefix. Only the length of the audit trail is
    /// included, because its entries follow from the chain.
    pub fn hash_into(&self, hasher: &mut Hasher) {
        let mut out = Fields(hasher);
        out.raw(self.chain.as_bytes()).number(self.view.0);

        out.number(self.seats.len() as u64);
        for seat in &self.seats {
            out.raw(seat.member.0.as_bytes())
                .optional(seat.key.as_ref());
        }

        out.number(self.number.into());
        out.number(self.members.len() as u64);
        for member in self.members.values() {
            out.member(member);
        }

        out.number(self.requests.len() as u64);
        for asked in self.requests.values() {
            let request = &asked.request;
            out.raw(asked.identity.as_bytes()).number(asked.height.0);
            out.text(&request.name).text(&request.address);
            out.tags(&request.tags).key(&request.key);
        }

        out.number(self.ballots.len() as u64);
        for (id, ballot) in &self.ballots {
            out.raw(id.as_bytes()).number(ballot.opened.0);
            out.number(ballot.by.map_or(u64::MAX, u64::from));
            out.voters(&ballot.approvals).voters(&ballot.rejections);
        }

        out.number(
            self.clients
                .as_ref()
                .map_or(u64::MAX, |clients| clients.len() as u64),
        );
        for client in self.clients.iter().flatten() {
            out.raw(client.as_bytes());
        }

        out.rules(&self.rules).footing(&self.base);
        out.number(self.frozen.is_some().into());
        if let Some(slate) = &self.frozen {
            out.number(slate.height.0).raw(slate.digest().as_bytes());
            out.footing(&slate.footing);
        }

        out.number(self.renewals.len() as u64);
        for member in &self.renewals {
            out.raw(member.0.as_bytes());
        }

        out.number(self.audit.count());

        out.number(self.generation.is_some().into());
        if let Some(generation) = &self.generation {
            generation.hash_into(out.0);
        }
        out.number(self.threshold.is_some().into());
        if let Some(threshold) = &self.threshold {
            threshold.hash_into(out.0);
        }

        if let Some(roster) = &self.roster {
            roster.hash_into(&mut out);
        }
        let rules = self.rules_in_effect;
        if rules.format() >= 3 {
            out.number(rules.format().into());
            out.number(rules.revision().into()).number(self.since.0);
        }
        if let Some(first) = self.unanimous_from {
            out.number(first.0);
        }
    }
}

/// Splits the clients row into the rules in effect, their first height, and the rest of the row.
fn split_rules(row: &[u8]) -> Result<(LedgerRules, Height, &[u8]), DecodeError> {
    let read = |mut reader: Reader<'_>| -> Result<_, Malformed> {
        let rules = LedgerRules::new(reader.u8()?, reader.u32()?);
        let since = Height(reader.u64()?);
        Malformed::unless(rules.format() >= 3)?;
        Ok((rules, since, &row[row.len() - reader.rest().len()..]))
    };

    match row {
        [WITH_RULES, rest @ ..] => {
            read(Reader::new(rest)).map_err(|Malformed| DecodeError::Malformed {
                reason: "the database row that stores the clients has an invalid format".into(),
            })
        }
        [WITH_ROSTER, ..] => Ok((LedgerRules::new(2, 0), Height(0), row)),
        _ => Ok((LedgerRules::new(1, 0), Height(0), row)),
    }
}

/// Splits what follows the rules into the first view with unanimous decisions and the rest.
fn split_unanimity(row: &[u8]) -> Result<(Option<ViewId>, &[u8]), DecodeError> {
    let Some(rest) = row.strip_prefix(&[WITH_UNANIMITY]) else {
        return Ok((None, row));
    };

    let (first, rest) = rest.split_first_chunk().ok_or(DecodeError::NotCanonical)?;
    Ok((Some(ViewId(u64::from_le_bytes(*first))), rest))
}

/// Splits the clients row into the encoded clients and, on version 2, the names and application
/// ballots. It adds the origins of the audit entries and the marks of the newcomers to `core`.
fn split_roster<'a>(
    row: &'a [u8],
    core: &mut Core,
) -> Result<(&'a [u8], Option<Roster>), DecodeError> {
    let Some(rest) = row.strip_prefix(&[WITH_ROSTER]) else {
        return Ok((row, None));
    };

    let mut reader = Reader::new(rest);
    let mut parts = [&[][..]; 3];
    for part in &mut parts {
        *part = reader
            .prefixed()
            .map_err(|Malformed| DecodeError::Malformed {
                reason: "the database row that stores the clients is truncated".into(),
            })?;
    }

    let mut later = Vec::new();
    while !reader.is_empty() {
        later.push(reader.prefixed().or(Err(DecodeError::NotCanonical))?);
    }

    let [clients, names, ballots] = parts;
    let mut names: Names = codec::decode(names, ENCODED_BYTES_MAX)?;
    let further_names: BTreeMap<PublicKey, Holder> = decode_or_default(later.get(4))?;
    names.present.extend(further_names);

    let newcomers: Vec<MemberId> = decode_or_default(later.get(5))?;
    for id in newcomers {
        let member = core.members.get_mut(&id);
        member.ok_or(DecodeError::NotCanonical)?.is_newcomer = true;
    }

    if let Some(partners) = later.get(6) {
        names.partners = Partners::decode(partners)?;
    }
    let partner_names: BTreeMap<PublicKey, Holder> = decode_or_default(later.get(7))?;
    names.present.extend(partner_names);

    let roster = Roster {
        names: Arc::new(names),
        ballots: codec::decode(ballots, ENCODED_BYTES_MAX)?,
        quotas: decode_or_default(later.first())?,
        invitations: decode_or_default(later.get(1))?,
        times_and_limits: decode_or_default(later.get(2))?,
    };
    core.audit.origins = decode_or_default(later.get(3))?;

    let count = later_parts(&roster, &core.audit, &core.members);
    if later.len() != count || !core.audit.is_consistent() {
        return Err(DecodeError::NotCanonical);
    }
    Ok((clients, Some(roster)))
}

/// Returns how many of the parts that formats 3 to 7 added are stored. Empty parts at the end are
/// left out, so that the row of an earlier format stays the same.
fn later_parts(roster: &Roster, audit: &Audit, members: &BTreeMap<MemberId, Member>) -> usize {
    let are_empty = [
        roster.quotas.is_empty(),
        roster.invitations.is_empty(),
        !roster.times_and_limits.is_used,
        audit.origins.is_empty(),
        !roster.names.needs_second_part(),
        newcomers(members).is_empty(),
        roster.names.partners.is_empty(),
        roster.names.partners.sponsors.is_empty(),
    ];
    let last = are_empty.iter().rposition(|is_empty| !is_empty);
    last.map_or(0, |index| index + 1)
}

fn newcomers(members: &BTreeMap<MemberId, Member>) -> Vec<MemberId> {
    let newcomers = members.iter().filter(|(_, member)| member.is_newcomer);
    newcomers.map(|(id, _)| *id).collect()
}

fn decode_or_default<T>(part: Option<&&[u8]>) -> Result<T, DecodeError>
where
    T: Default + Serialize + DeserializeOwned,
{
    part.map_or(Ok(T::default()), |bytes| {
        codec::decode(bytes, ENCODED_BYTES_MAX)
    })
}

/// Feeds fields into a hasher in a canonical form.
pub(super) struct Fields<'a>(&'a mut Hasher);

impl Fields<'_> {
    pub(super) fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.update(bytes);
        self
    }

    pub(super) fn number(&mut self, value: u64) -> &mut Self {
        self.raw(&value.to_le_bytes())
    }

    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        self.number(text.len() as u64).raw(text.as_bytes())
    }

    pub(super) fn voters(&mut self, numbers: &BTreeSet<u32>) -> &mut Self {
        self.number(numbers.len() as u64);
        for number in numbers {
            self.number((*number).into());
        }
        self
    }

    fn tags(&mut self, tags: &[String]) -> &mut Self {
        self.number(tags.len() as u64);
        for tag in tags {
            self.text(tag);
        }
        self
    }

    fn optional(&mut self, key: Option<&PublicKey>) -> &mut Self {
        self.number(key.is_some().into());
        if let Some(key) = key {
            self.raw(key.as_bytes());
        }
        self
    }

    fn key(&mut self, proof: &KeyProof) -> &mut Self {
        self.raw(proof.key.as_bytes())
            .raw(&proof.possession.0)
            .raw(&proof.certified.0)
    }

    fn member(&mut self, member: &Member) {
        self.raw(member.identity.as_bytes())
            .number(member.number.into());
        self.text(&member.name)
            .text(&member.address)
            .tags(&member.tags);
        self.number(member.weight.into()).number(member.admitted.0);

        self.number(member.key.is_some().into());
        if let Some(certified) = &member.key {
            self.key(&certified.proof)
                .number(certified.view.0)
                .raw(certified.assemble.as_bytes());
        }

        // Below format 7 there is no newcomer, so this number is then 0 or 1.
        let flags = u64::from(member.is_seated) + 2 * u64::from(member.is_newcomer);
        self.text(member.status.name()).number(flags);
        let replaced = member.replaces.map(|id| PublicKey(id.0));
        self.optional(replaced.as_ref());
    }

    fn rules(&mut self, rules: &ViewRules) -> &mut Self {
        let risk = &rules.risk;
        self.number(rules.rotation_blocks.into())
            .number(rules.assemble_blocks.into())
            .number(risk.byzantine_ppm.into())
            .number(risk.crashed_ppm.into())
            .number(risk.one_in.get())
            .number(rules.everyone_below.into())
    }

    fn footing(&mut self, footing: &Footing) {
        self.rules(&footing.rules)
            .number(footing.members.len() as u64);
        for (id, stake) in &footing.members {
            self.raw(id.0.as_bytes())
                .number(stake.weight.into())
                .raw(stake.key.as_bytes());
        }
    }
}
