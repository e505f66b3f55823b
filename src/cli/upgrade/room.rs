//! Predicts which accounts would have no room once a ledger of format 2 gets quotas.
//!
//! Members count each account's use in every format, so the shares of format 3 can be applied to
//! those numbers before anybody gives a consent, which cannot be withdrawn.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::api::{AccountUsage, Usage};
use crate::blocks::quota::{Division, Resource, UNNAMED};

/// Returns a warning for each resource of which one of the voting `members`, or the keys without a
/// name, could use no more after the upgrade.
pub(super) fn warnings(usage: &Usage, members: &BTreeSet<Arc<str>>) -> Vec<String> {
    if usage.has_shares {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    for report in &usage.resources {
        let Some(resource) = Resource::ALL
            .iter()
            .find(|resource| resource.name() == report.resource)
        else {
            continue;
        };

        let division = Division::new(report.limit, members);
        let used = || report.accounts.iter().map(amount);
        let free = division.free(used());
        for (account, used) in used() {
            let (whose, argument) = match account {
                UNNAMED => ("the keys without a name", "--unnamed"),
                member if members.contains(member) => (member, member),
                _ => continue,
            };

            let held_back = resource.held_back(account, division.common());
            if used >= division.share(account) && free <= held_back {
                warnings.push(format!(
                    "warning: on format 3, {whose} would have no room for {}. Free some first, or \
                     vote for a share above {used} right after the switch, with `consortium quota \
                     share {argument} --{} AMOUNT`",
                    resource.name(),
                    resource.name().replace('_', "-")
                ));
            }
        }
    }
    warnings
}

fn amount(account: &AccountUsage) -> (&str, u64) {
    (account.member.as_deref().unwrap_or(UNNAMED), account.used)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ResourceUsage;

    #[test]
    fn an_account_that_would_have_no_room_is_named() {
        // The shares are 400 for a member and 100 for unnamed keys, and the common room is 2,700.
        let members = ["alice".into(), "bob".into()].into();
        for (member, used, want) in [
            (None, 1_449, None),
            (None, 1_450, Some("share --unnamed --key-bytes")),
            (Some("bob"), 3_099, None),
            (Some("bob"), 3_100, Some("share bob --key-bytes")),
            (Some("former"), 3_600, None),
        ] {
            let mut account = AccountUsage::default();
            (account.member, account.used) = (member.map(String::from), used);
            let mut report = ResourceUsage::default();
            (report.resource, report.limit) = ("key_bytes".into(), 3_600);
            report.accounts.push(account);
            let mut usage = Usage::default();
            usage.resources.push(report);
            let found = warnings(&usage, &members);
            assert_eq!(found.len(), want.iter().len(), "{member:?}: {used}");
            assert!(want.is_none_or(|want| found[0].contains(want)), "{found:?}");
        }
    }
}
