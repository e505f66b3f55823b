//! Reports each account's use of the shared resources, for `GET /v1/usage`, the metrics and the
//! member's warnings.
//!
//! The application counts the storage, and the ledger counts the remembered transactions. Both
//! numbers are in memory. They can be a few blocks apart.

use std::collections::{BTreeMap, BTreeSet};

use consortium_api::{AccountUsage, ResourceUsage, Usage};
use consortium_blocks::quota::{Division, Resource, UNNAMED};
use consortium_blocks::{Feature, time};
use consortium_crypto::PublicKey;
use consortium_membership::register::Charge;
use consortium_replica::ledger::{id_shares, ids_limit};

use super::metrics::Metrics;
use crate::clock::Clock;
use crate::handle::Parts;
use crate::status::usage_history::DAY_US;

/// A warning appears when the free room falls below the total room divided by this number.
const WARNING_PARTS: u64 = 5;
/// A warning also appears this long before a resource is expected to run out, which leaves time
/// for a vote.
const WARNING_DAYS: f64 = 30.0;
/// No date is given beyond a century.
const FORECAST_DAYS_MAX: f64 = 36_525.0;
const STORAGE_REMEDY: &str =
    "free some, or vote with `consortium quota share` or `consortium quota remove-data`";
/// The name under which the table of ids is reported.
const IDS: &str = "ids";

/// Returns the use of all resources in the newest state.
pub(super) fn usage(parts: &Parts) -> Usage {
    let (_, register) = parts.shared_status.register();
    let members = register.voters_names();
    let newcomers = register.newcomers_names();
    let sponsors = register.sponsors();
    let shares = register.shares();
    let rules = register.rules_in_effect();
    let reader = parts.latest.get();
    let stored = reader.usage();
    let remembered = parts.shared_status.remembered();

    let mut usage = Usage::default();
    usage.height.0 = reader.height();
    usage.has_shares = rules.has(Feature::Quotas);
    usage.removals = stored.removals as u64;
    usage.warnings.extend(reader.limit_warning(rules));

    let none = BTreeMap::new();
    let counts = remembered
        .iter()
        .map(|entry| (entry.account.clone(), entry.count))
        .collect();
    let departed = remembered
        .iter()
        .map(|entry| (entry.account.clone(), entry.departed))
        .collect();
    let remembered_max = parts.who.genesis.parameters.remembered_max.into();

    let stored = stored.resources.iter().map(|stored| {
        (
            stored.resource,
            stored.limit_under(rules),
            &*stored.accounts,
            &none,
        )
    });
    for (resource, limit, used, departed) in
        stored.chain([(Resource::Transactions, remembered_max, &counts, &departed)])
    {
        let division = Division::new(limit, &members).voted(&shares, resource);
        let division = usage.has_shares.then_some(division);
        let names = members
            .union(&newcomers)
            .map(|name| &**name)
            .chain([UNNAMED]);

        // What a partner stores counts for its sponsor.
        let used = sponsors.by_payer(used.iter().map(|(account, used)| (account.as_str(), *used)));
        let used = BTreeMap::from_iter(
            used.into_iter()
                .map(|(payer, used)| (payer.to_owned(), used)),
        );
        let mut report = report(resource, limit, division, names.collect(), &used, departed);
        usage.warnings.extend(warnings(&report));

        let history = &parts.usage_history;
        let now_us = Clock::wall().0;
        let daily_growth = |holder: &AccountUsage| {
            let account = holder.member.as_deref().unwrap_or(UNNAMED);
            history.daily_growth(resource.name(), account, now_us, holder.used)
        };
        usage
            .warnings
            .extend(forecast(&mut report, now_us, daily_growth));
        usage.resources.push(report);
    }

    if let Some(report) = ids_report(parts) {
        usage.warnings.extend(warnings(&report));
        usage.resources.push(report);
    }
    usage
}

/// Describes the table of ids, which exists from format 4.
fn ids_report(parts: &Parts) -> Option<ResourceUsage> {
    let (_, register) = parts.shared_status.register();
    let rules = register.rules_in_effect();
    if !rules.has(Feature::LastingIds) {
        return None;
    }

    let members = register.voters_names();
    let parameters = &parts.who.genesis.parameters;
    let shares = id_shares(parameters, rules, &register.shares());
    let resource = Resource::Transactions;
    let limit = ids_limit(parameters, rules);
    let division = Some(Division::new(limit, &members).voted(&shares, resource));
    let newcomers = register.newcomers_names();
    let names = members
        .union(&newcomers)
        .map(|name| &**name)
        .chain([UNNAMED]);
    let used = parts.shared_status.ids();
    let none = BTreeMap::new();

    // The same part of the common room is held back from keys without a name as for storage.
    let like = Resource::StoredBytes;
    let mut report = report(like, limit, division, names.collect(), &used, &none);
    report.resource = IDS.into();
    Some(report)
}

/// Returns whether a write of `client` with an id would be rejected for lack of room.
pub(super) fn lacks_room_for_ids(parts: &Parts, client: &PublicKey) -> bool {
    let (height, register) = parts.shared_status.register();
    let signer = register.signer(client, height.next());
    let sponsors = register.sponsors();
    let payer = signer.member().map(|company| sponsors.payer(company));
    ids_report(parts).is_some_and(|report| !has_room(&report, payer, false))
}

/// Returns whether the ledger has shares, and the account of `client` has room for more remembered
/// transactions.
pub(super) fn has_room_to_remember(parts: &Parts, client: &PublicKey) -> bool {
    let (height, register) = parts.shared_status.register();
    let usage = usage(parts);
    let signer = register.signer(client, height.next());
    let mut reports = usage.resources.iter();
    let report = reports.find(|report| report.resource == Resource::Transactions.name());
    let had_name = register.charged(Charge::Former(*client), height.next()) > 0;
    let sponsors = register.sponsors();
    let payer = signer.member().map(|company| sponsors.payer(company));
    usage.has_shares && report.is_some_and(|report| has_room(report, payer, had_name))
}

/// Returns whether a key of `member` has room. A key that has recently lost its name has no share.
fn has_room(report: &ResourceUsage, member: Option<&str>, had_name: bool) -> bool {
    if had_name && member.is_none() {
        return report.common_free > 0;
    }

    let mut accounts = report.accounts.iter();
    accounts.any(|account| account.member.as_deref() == member && account.available > 0)
}

/// Describes one resource. Without a `division`, all of it is common room. `departed` is what uses
/// up an account's share in addition to `used`.
fn report<'a>(
    resource: Resource,
    limit: u64,
    division: Option<Division<'_>>,
    current: BTreeSet<&'a str>,
    used: &'a BTreeMap<String, u64>,
    departed: &BTreeMap<String, u64>,
) -> ResourceUsage {
    let mut report = ResourceUsage::default();
    report.resource = resource.name().into();
    report.limit = limit;
    report.used = used.values().sum();

    let amounts = used.iter().map(|(account, used)| (account.as_str(), *used));
    (report.common, report.common_free) = match division {
        Some(division) => (division.common(), division.free(amounts)),
        None => (limit, limit.saturating_sub(report.used)),
    };

    let mut names = current.clone();
    names.extend(used.keys().map(String::as_str));
    for name in names {
        let of = |amounts: &BTreeMap<String, u64>| amounts.get(name).copied().unwrap_or(0);
        let held_back = division.map_or(0, |_| resource.held_back(name, report.common));

        let mut account = AccountUsage::default();
        account.member = (name != UNNAMED).then(|| name.to_owned());
        account.used = of(used);
        account.share = division.map_or(0, |division| division.share(name));
        if current.contains(name) {
            let own = account
                .share
                .saturating_sub(of(used).saturating_add(of(departed)));
            account.available = own.saturating_add(report.common_free.saturating_sub(held_back));
        }
        report.accounts.push(account);
    }

    report
}

/// Sets the day on which the first account runs out of the resource, and returns a warning if that
/// is soon.
fn forecast(
    report: &mut ResourceUsage,
    now_us: u64,
    daily_growth: impl Fn(&AccountUsage) -> Option<f64>,
) -> Option<String> {
    let mut days = f64::INFINITY;
    let mut joint_room = report.common_free;
    let mut joint_growth = 0.0;
    for account in report
        .accounts
        .iter()
        .filter(|account| account.share > 0 || account.available > 0)
    {
        let Some(growth) = daily_growth(account) else {
            continue;
        };
        days = days.min(account.available as f64 / growth);
        // Accounts that grow together compete for the common room.
        joint_room = joint_room.saturating_add(account.share.saturating_sub(account.used));
        joint_growth += growth;
    }
    if joint_growth > 0.0 {
        days = days.min(joint_room as f64 / joint_growth);
    }

    if days > FORECAST_DAYS_MAX {
        return None;
    }

    let mut day = time::write(now_us + (days * DAY_US as f64) as u64);
    day.truncate("YYYY-MM-DD".len());
    let warning = format!(
        "at its recent growth, the room for {} runs out around {day}: {STORAGE_REMEDY}",
        report.resource
    );
    report.runs_out = Some(day);
    (days <= WARNING_DAYS).then_some(warning)
}

/// Warns if the common room is nearly full, and names the accounts that have little left.
fn warnings(report: &ResourceUsage) -> Vec<String> {
    let name = |account: &AccountUsage| match &account.member {
        Some(member) => member.clone(),
        None => "keys without a name".into(),
    };
    let resource = &report.resource;
    let remedy = if resource == Resource::Transactions.name() {
        "sign with an earlier expiry, or vote for a larger share with `consortium quota share`"
    } else if resource == IDS {
        "vote for a larger share of transactions with `consortium quota share`"
    } else {
        STORAGE_REMEDY
    };

    let mut warnings = Vec::new();
    let largest = report
        .accounts
        .iter()
        .max_by_key(|account| account.used.saturating_sub(account.share));
    if let Some(largest) = largest
        && report.common_free < report.common / WARNING_PARTS
    {
        let percent = 100 - u128::from(report.common_free) * 100 / u128::from(report.common);
        warnings.push(format!(
            "the common room for {resource} is {percent}% full, and the largest user is {}: \
             {remedy}",
            name(largest)
        ));
    }

    let is_near = |account: &&AccountUsage| {
        account.share > 0 && account.available < account.used.div_ceil(WARNING_PARTS - 1)
    };
    let near: Vec<String> = report
        .accounts
        .iter()
        .filter(is_near)
        .take(8)
        .map(name)
        .collect();
    if !near.is_empty() {
        warnings.push(format!(
            "little or no room for {resource} is left for {}: {remedy}",
            near.join(", ")
        ));
    }

    warnings
}

/// Registers the metrics on usage. The label `member` is empty for the keys without a name.
pub(super) fn register_metrics(parts: &Parts, metrics: &mut Metrics) {
    let usage = usage(parts);
    for report in &usage.resources {
        let resource = ("resource", report.resource.as_str());
        let help = "how much of the resource the ledger has";
        metrics.gauge_by("usage_limit", help, &[resource], report.limit);
        let help = "the unused part of the resource's common room";
        metrics.gauge_by("usage_common_free", help, &[resource], report.common_free);

        for account in &report.accounts {
            let member = account.member.as_deref().unwrap_or_default();
            let labels = [resource, ("member", member)];
            let help = "how much of the resource the member uses";
            metrics.gauge_by("usage_used", help, &labels, account.used);
            let help = "how much of the resource the member may always use";
            metrics.gauge_by("usage_share", help, &labels, account.share);
            let help = "how much more of the resource the member could use now";
            metrics.gauge_by("usage_available", help, &labels, account.available);
        }
    }

    let help = "removals that are being carried out over several blocks";
    metrics.gauge("usage_removals", help, usage.removals);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn a_key_that_has_lost_its_name_has_only_the_common_room() {
        let members: BTreeSet<Arc<str>> = ["alice".into(), "bob".into()].into();
        for (bob, is_left) in [(2_000, true), (3_100, false)] {
            let (used, none) = ([("bob".to_owned(), bob)].into(), BTreeMap::new());
            let division = Some(Division::new(3_600, &members));
            let names = ["alice", "bob", UNNAMED].into();
            let report = report(Resource::Transactions, 3_600, division, names, &used, &none);
            assert_eq!(has_room(&report, None, true), is_left);
            assert!(has_room(&report, None, false));
            assert!(has_room(&report, Some("alice"), true));
        }
    }

    #[test]
    fn a_warning_comes_a_month_before_a_growing_account_runs_out() {
        let members: BTreeSet<Arc<str>> = ["alice".into(), "bob".into()].into();
        let (used, none) = ([("bob".to_owned(), 1_600)].into(), BTreeMap::new());
        let now_us = time::read("2030-01-01").unwrap();
        for (growth, day, is_soon) in [
            (50.0, Some("2030-01-31"), true),
            (25.0, Some("2030-03-02"), false),
            (0.01, None, false),
        ] {
            let (division, names) = (Division::new(3_600, &members), ["alice", "bob"].into());
            let mut report = report(Resource::Spaces, 3_600, Some(division), names, &used, &none);
            let warning = forecast(&mut report, now_us, |it| (it.used > 0).then_some(growth));
            assert_eq!(report.runs_out.as_deref(), day);
            assert_eq!(
                warning.is_some_and(|it| it.contains("around 2030-")),
                is_soon
            );
        }
    }

    #[test]
    fn the_forecast_charges_growth_only_to_the_accounts_that_grow() {
        let account = |name: &str, used, share, available| {
            let mut account = AccountUsage::default();
            account.member = Some(name.into());
            (account.used, account.share, account.available) = (used, share, available);
            account
        };
        let now_us = time::read("2030-01-01").unwrap();
        // With 100 of common room, Alice has 100 left, and Bob has 900 of his share as well.
        for (alice, bob, day) in [
            (None, None, None),
            (None, Some(10.0), Some("2030-04-11")),
            (Some(10.0), None, Some("2030-01-11")),
            (Some(10.0), Some(190.0), Some("2030-01-06")),
        ] {
            let mut report = ResourceUsage::default();
            report.common_free = 100;
            report.accounts = vec![
                account("alice", 500, 400, 100),
                account("bob", 100, 1_000, 1_000),
            ];
            forecast(&mut report, now_us, |it| {
                if it.used == 500 { alice } else { bob }
            });
            assert_eq!(report.runs_out.as_deref(), day);
        }
    }

    #[test]
    fn a_warning_comes_while_a_fifth_of_the_room_is_still_left() {
        let members: BTreeSet<Arc<str>> = ["alice".into(), "bob".into()].into();
        for (bob, available, count) in [(2_000, 1_100, 0), (2_600, 500, 2), (3_100, 0, 2)] {
            let used = [("bob".to_owned(), bob)].into();
            let (division, names) = (Division::new(3_600, &members), ["alice", "bob"].into());
            let report = report(
                Resource::Spaces,
                3_600,
                Some(division),
                names,
                &used,
                &BTreeMap::new(),
            );
            assert_eq!(report.accounts[0].available, 400 + available);
            assert_eq!(report.accounts[1].available, available);
            let warnings = warnings(&report);
            assert_eq!(warnings.len(), count, "{warnings:?}");
            assert!(
                warnings.iter().all(|it| it.contains(" bob: ")),
                "{warnings:?}"
            );
        }
    }
}
