//! Advice for an address at which other members could not reach a member.

use consortium_procedures::address::AddressError;

use crate::shell::failure::{ErrorName, Failure};

impl From<AddressError> for Failure {
    fn from(error: AddressError) -> Self {
        let give = "give the address that other members connect to, such as ledger.example.org";
        let next = match &error {
            AddressError::Malformed { example, .. } => {
                format!("use the form HOST:PORT, for example {example}")
            }
            AddressError::Wildcard { port, .. } => {
                format!("{give}:{port}. To listen on all interfaces, set listen_p2p in member.toml")
            }
            AddressError::Loopback { .. } => format!("{give}:7100"),
        };
        Self::usage(ErrorName::InvalidAddress, error, next)
    }
}

#[cfg(test)]
mod tests {
    use consortium_procedures::address::reachable;

    use super::*;

    #[test]
    fn what_nobody_can_dial_is_refused_with_the_right_spelling() {
        for (given, right) in [
            ("http://127.0.0.1:7100", "127.0.0.1:7100"),
            ("https://a.example/x", "a.example:7100"),
            ("http://[::1]/", "[::1]:7100"),
            ("a.example:7200/", "a.example:7200"),
            ("::1:29303", "[::1]:29303"),
            ("2001:db8::1", "[2001:db8::1]:7100"),
            ("127.0.0.1:0", "127.0.0.1:7100"),
            ("a.example", "a.example:7100"),
            ("0.0.0.0:7100", "ledger.example.org:7100"),
            ("[::]:7100", "ledger.example.org:7100"),
            (":7100", "ledger.example.org:7100"),
            ("a.example:seventy", "ledger.example.org:7100"),
            ("a b:7100", "ledger.example.org:7100"),
        ] {
            let refused = Failure::from(reachable(given).expect_err(given));
            assert!(
                refused.next.to_string().contains(right),
                "{given}: {}",
                refused.next
            );
        }
    }
}
