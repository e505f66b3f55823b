//! Tests which members must consent to an upgrade.

use super::super::upgrade::{Signatures, Upgrade};
use super::*;

#[test]
fn from_format_3_a_member_with_two_identity_keys_counts_once() {
    const NEW_KEY: u16 = 50;
    for (mut land, keys, is_enough) in [
        (Land::third(4), &[0, 1, 2][..], true),
        (Land::third(4), &[0, 1, NEW_KEY], true),
        (Land::third(4), &[0, 3, NEW_KEY], false),
        (Land::second(4), &[0, 1, 2, NEW_KEY], false),
        (Land::second(4), &[0, 1, 2, 3, NEW_KEY], true),
    ] {
        land.rename(3, &secret(NEW_KEY), 51).expect("a new key");
        let register = &land.register;
        let from = register.rules_in_effect();
        let to = LedgerRules::new(from.format() + 1, 0);
        let sign = |key: &u16| {
            let signature = register.sign_consent(Upgrade { from, to }, &secret(*key));
            (
                land.id(usize::from(*key)),
                signature.expect("its consent counts"),
            )
        };
        let signatures: Signatures = keys.iter().map(sign).collect();
        assert_eq!(
            register.has_enough_consents(&signatures, &[]),
            is_enough,
            "{keys:?}"
        );
    }
}
