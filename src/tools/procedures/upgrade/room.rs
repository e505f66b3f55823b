//! Predicts which accounts would have no room once a ledger of format 2 gets quotas.
//!
//! Members count each account's use in every format, so the shares of format 3 can be applied to
//! those numbers before anybody gives a consent, which cannot be withdrawn.

use std::collections::BTreeSet;
use std::sync::Arc;

use consortium_api::{AccountUsage, Usage};
use consortium_blocks::quota::{Division, Resource, UNNAMED};

/// A resource of which an account could use no more after the upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// The member, or `None` for the keys without a name.
    pub member: Option<String>,
    pub resource: &'static str,
    pub used: u64,
}

/// Returns the shortages of the voting `members`, and of the keys without a name.
pub(super) fn shortages(usage: &Usage, members: &BTreeSet<Arc<str>>) -> Vec<Shortage> {
    if usage.has_shares {
        return Vec::new();
    }

    let mut shortages = Vec::new();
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
            let member = match account {
                UNNAMED => None,
                member if members.contains(member) => Some(member.to_owned()),
                _ => continue,
            };

            let held_back = resource.held_back(account, division.common());
            if used >= division.share(account) && free <= held_back {
                shortages.push(Shortage {
                    member,
                    resource: resource.name(),
                    used,
                });
            }
        }
    }
    shortages
}

fn amount(account: &AccountUsage) -> (&str, u64) {
    (account.member.as_deref().unwrap_or(UNNAMED), account.used)
}

#[cfg(test)]
mod tests {
    use super::*;
    use consortium_api::ResourceUsage;

    #[test]
    fn an_account_that_would_have_no_room_is_named() {
        // The shares are 400 for a member and 100 for unnamed keys, and the common room is 2,700.
        let members = ["alice".into(), "bob".into()].into();
        for (member, used, is_short) in [
            (None, 1_449, false),
            (None, 1_450, true),
            (Some("bob"), 3_099, false),
            (Some("bob"), 3_100, true),
            (Some("former"), 3_600, false),
        ] {
            let mut account = AccountUsage::default();
            (account.member, account.used) = (member.map(String::from), used);
            let mut report = ResourceUsage::default();
            (report.resource, report.limit) = ("key_bytes".into(), 3_600);
            report.accounts.push(account);
            let mut usage = Usage::default();
            usage.resources.push(report);
            let shortage = Shortage {
                member: member.map(String::from),
                resource: "key_bytes",
                used,
            };
            let want = Vec::from_iter(is_short.then_some(shortage));
            assert_eq!(shortages(&usage, &members), want, "{member:?}: {used}");
        }
    }
}
