//! Encodes and adopts rulebooks with totals, for the tests of limits.

use consortium_crypto::{Digest, Domain};

use crate::chain::{Chain, MEMBERS, approve, part};

/// A proposal of edition 2 with one space, which alice owns and everybody can write.
pub(crate) struct Proposal {
    pub(crate) prefix: String,
    pub(crate) is_forgettable: bool,
    pub(crate) declared_prefix: String,
    /// The depth to which the declared fields are nested.
    pub(crate) levels: usize,
    pub(crate) totals: Vec<Vec<u8>>,
}

impl Proposal {
    pub(crate) fn new(prefix: &str, totals: &[&[u8]]) -> Self {
        Self {
            prefix: prefix.into(),
            is_forgettable: false,
            declared_prefix: prefix.into(),
            levels: 0,
            totals: totals.iter().map(|total| total.to_vec()).collect(),
        }
    }

    pub(crate) fn encode(&self, replaces: u64) -> Vec<u8> {
        let mut terms = [
            part(&self.prefix),
            part("alice"),
            vec![1],
            part("everybody"),
        ]
        .concat();
        terms.extend([0; 9]);
        terms.push(self.is_forgettable.into());
        terms.extend(part([1, 0]));
        terms.push(0);

        let mut basis = b"rulebook basis\0".to_vec();
        basis.extend(replaces.to_le_bytes());
        if replaces > 0 {
            basis.extend(&terms);
        }

        let mut out = vec![0x3c];
        out.extend(Digest::of(Domain::Operation, &basis).0);
        out.extend(
            [
                part(""),
                vec![1],
                terms,
                vec![1],
                part(&self.declared_prefix),
            ]
            .concat(),
        );
        out.extend(b"\x01\x01f".repeat(self.levels));
        out.push(0);
        if !self.totals.is_empty() {
            out.push(self.totals.len() as u8);
        }
        for total in &self.totals {
            out.extend(part("s/"));
            out.extend(total);
        }
        out
    }

    /// Puts it into effect. The first rulebook needs n − f approvals, and a later one f + 1.
    pub(crate) fn adopt(&self, chain: &mut Chain, replaces: u64) {
        let id = chain.run("alice", self.encode(replaces)).bytes;
        let needed = if replaces == 0 { 3 } else { 2 };
        for member in &MEMBERS[..needed - 1] {
            assert!(
                chain
                    .run(member, approve(&id))
                    .bytes
                    .starts_with(b"waiting")
            );
        }
        let result = chain.run("dave", approve(&id));
        assert_eq!(
            result.bytes,
            format!("in effect as version {}", replaces + 1)
        );
    }
}

/// Returns the definitions of this many counts, each by another field.
pub(crate) fn counts(count: usize) -> Vec<Vec<u8>> {
    let each = (0..count).map(|number| format!("\x01\0\0\x02{number:02}"));
    each.map(String::into_bytes).collect()
}
