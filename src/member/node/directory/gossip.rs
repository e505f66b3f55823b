//! The frames with which members compare and exchange their statements (anti-entropy).
//!
//! A member sends its peers a summary with one digest for each *bundle* of statements. A peer
//! responds with its own bundles whose digests are missing. A company's statements are one bundle,
//! unless it has more than 128 clients.

use std::collections::BTreeMap;

use bytes::Bytes;
use consortium_crypto::{Digest, PublicKey, sha256};

use super::roster::{Company, Roster};
use super::statement_set::{Rejected, StatementSet};

/// The first bytes of these frames. Other messages have their type number in this position, and no
/// type has this number.
const MARK: [u8; 4] = [0xfd; 4];
/// The kind of a frame that consists of digests.
const SUMMARY: u8 = 0;
/// The kind of a frame that has one statement on each line.
const STATEMENTS: u8 = 1;
/// A frame gets no further bundle once it has this size.
const FULL_BYTES: usize = 64 << 10;
/// The maximum size of a frame. It has room for a bundle with the longest possible grants.
const FRAME_BYTES_MAX: usize = 640 << 10;
/// A lower bound for the size of a statement, which has a key, the chain id and a signature.
const STATEMENT_BYTES_MIN: usize = 320;
/// The most statements in a bundle, which is enough for an address and 128 grants.
const BUNDLE_STATEMENTS_MAX: usize = 129;
/// The number of groups between which a company with more statements is divided by their digests,
/// so that a new statement changes only one group.
const GROUPS: u8 = 64;
/// The most statements in a correct peer's frame. It bounds the signature checks for any other.
pub(super) const STATEMENTS_MAX: usize = FULL_BYTES / STATEMENT_BYTES_MIN + BUNDLE_STATEMENTS_MAX;

/// The unprocessed frames of one peer. A frame replaces the previous one of its kind.
#[derive(Debug, Default)]
pub(super) struct Mail {
    pub(super) summary: Option<Bytes>,
    pub(super) statements: Option<Bytes>,
}

impl Mail {
    pub(super) fn accepts(frame: &[u8]) -> bool {
        frame.starts_with(&MARK) && frame.len() <= FRAME_BYTES_MAX
    }

    /// Stores `frame`. Unknown kinds are ignored, so that later releases can add some.
    pub(super) fn put(&mut self, frame: &[u8]) {
        match frame.strip_prefix(&MARK) {
            Some([SUMMARY, rest @ ..]) => self.summary = Some(Bytes::copy_from_slice(rest)),
            Some([STATEMENTS, rest @ ..]) => self.statements = Some(Bytes::copy_from_slice(rest)),
            Some(_) | None => {}
        }
    }

    /// Adds the received statements. A correct peer relays no invalid one, so that ends the work.
    pub(super) fn deliver(&self, statements: &mut StatementSet, roster: &Roster) {
        let lines = String::from_utf8_lossy(self.statements.as_deref().unwrap_or_default());
        for line in lines.lines().take(STATEMENTS_MAX) {
            if let Err(Rejected::Invalid(error)) = statements.add(line, roster) {
                tracing::debug!("a peer sent a statement that {error}");
                return;
            }
        }
    }
}

/// The bundles of the statements that a peer would accept, under their digests.
#[derive(Debug, Default)]
pub(super) struct Offer(BTreeMap<Digest, String>);

impl Offer {
    pub(super) fn of(statements: &StatementSet, roster: &Roster) -> Self {
        let mut companies = BTreeMap::<&PublicKey, Vec<&str>>::new();
        let is_current = |(issuer, _): &(&PublicKey, &str)| roster.members.contains_key(*issuer);
        for (issuer, text) in statements.texts().filter(is_current) {
            companies.entry(issuer).or_default().push(text);
        }

        let mut bundles = BTreeMap::new();
        for group in companies.into_values().flat_map(groups) {
            for bundle in group.chunks(BUNDLE_STATEMENTS_MAX) {
                let lines = bundle.join("\n") + "\n";
                bundles.insert(sha256(&[lines.as_bytes()]), lines);
            }
        }
        Self(bundles)
    }

    pub(super) fn summary(&self) -> Vec<u8> {
        self.0.keys().flat_map(|digest| digest.0).collect()
    }

    pub(super) fn summary_frame(&self) -> Bytes {
        [&MARK[..], &[SUMMARY], &self.summary()].concat().into()
    }

    /// Returns the response to a peer's sorted `summary`, if it lacks anything. `turn` chooses the
    /// first bundle, so that a company that keeps changing its statements cannot crowd out others.
    pub(super) fn respond(&self, summary: &[u8], turn: usize) -> Option<Bytes> {
        let (theirs, _) = summary.as_chunks::<32>();
        let lacking = self
            .0
            .iter()
            .filter(|(digest, _)| theirs.binary_search(&digest.0).is_err());
        let mut lacking: Vec<&String> = lacking.map(|(_, lines)| lines).collect();

        let first = turn.checked_rem(lacking.len())?;
        lacking.rotate_left(first);

        let mut frame = [&MARK[..], &[STATEMENTS]].concat();
        for lines in lacking {
            if frame.len() < FULL_BYTES {
                frame.extend(lines.as_bytes());
            }
        }
        Some(frame.into())
    }
}

/// Divides the statements of one company, if they do not fit into one bundle.
fn groups(texts: Vec<&str>) -> Vec<Vec<&str>> {
    if texts.len() <= BUNDLE_STATEMENTS_MAX {
        return vec![texts];
    }

    let mut groups = vec![Vec::new(); GROUPS.into()];
    for text in texts {
        let group = sha256(&[text.as_bytes()]).0[0] % GROUPS;
        groups[usize::from(group)].push(text);
    }
    groups
}

/// For the fuzzer: returns the statements that are kept from `frame`, which lacks its first four
/// bytes, on a ledger whose only member is `identity` and whose chain id is zero.
pub fn fuzz_statement_frame(frame: &[u8], identity: PublicKey) -> Vec<String> {
    let company = Company {
        name: String::new(),
        number: 0,
        has_vote: true,
    };
    let roster = Roster {
        members: [(identity, company)].into(),
        ..Roster::default()
    };

    let mut mail = Mail::default();
    let mut statements = StatementSet::load(Digest::ZERO, &[]);
    mail.put(&[&MARK, frame].concat());
    mail.deliver(&mut statements, &roster);

    Offer::of(&statements, &roster).respond(frame, frame.len());
    statements.texts().map(|(_, text)| text.into()).collect()
}
