//! The attribute `order` of the CloudEvents for changed keys and rows.
//!
//! One transaction can cause many events, which all have its number as their `sequence`. A
//! comparison of `order` tells them apart. The text has only digits, so that it can also be
//! compared as a number.

use consortium_client::TrustRoot;

/// The highest rank within a transaction, which can write only a few thousand keys.
const RANK_MAX: u64 = 999_999;

/// The place of an event among all events of a ledger and of its predecessors.
#[derive(Clone, Copy, Debug)]
pub struct EventOrder {
    /// The time of the block, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The sequence number of the transaction.
    pub transaction: u64,
    /// The order within the transaction, from 1.
    pub rank: u64,
}

impl EventOrder {
    /// Returns the value of the attribute on the ledger of `rules`.
    pub fn attribute(self, rules: &TrustRoot) -> String {
        let genesis = rules.genesis();
        self.write(genesis.is_some_and(|genesis| genesis.successor_of.is_some()))
    }

    fn write(self, is_successor: bool) -> String {
        let digits = format!("{:014}{:06}", self.transaction, self.rank.min(RANK_MAX));
        if !is_successor {
            return digits;
        }

        // A restored ledger numbers its transactions from 0 again, but its time continues. The 9
        // sorts it after the first ledger, whose attribute has no time so that it fits in 64 bits.
        format!("9{:019}{digits}", self.time_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_attribute_rises_within_a_transaction_and_across_restores() {
        let mut last = String::new();
        for (is_successor, time_us, transaction, rank) in [
            (false, 90, 17, 1),
            (false, 90, 17, 9),
            (false, 90, 17, 10),
            (false, 90, 17, u64::MAX),
            (false, 90, 18, 1),
            (false, 91, 9_000_000_000_000, 1),
            (true, 99, 0, 1),
            (true, 99, 0, 2),
            (true, 99, 500, 1),
            (true, 100, 0, 1),
        ] {
            let order = EventOrder {
                time_us,
                transaction,
                rank,
            };
            let next = order.write(is_successor);
            assert!(last < next && last.len() <= next.len(), "{last} {next}");
            assert!(is_successor || next.parse::<i64>().is_ok(), "{next}");
            last = next;
        }
    }
}
