//! Tells users which revision of the language applies, and where that matters.
//!
//! The ledger decides the revision when it stores a set of rules. What the members say about their
//! format has no proof, so it is only used for advice.

use std::path::Path;

use bytes::Bytes;
use consortium_blocks::Feature;
use consortium_confidential::PRIVATE;
use consortium_procedures::frozen::Rewrite;
use consortium_rules::{Reason, Revision, RuleSet};

use crate::application::kv;
use crate::application::records::{Operation, Query, Range, RuleVersion};
use crate::cli::shared::rules::file;
use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::output::warn;
use crate::cli::shell::target::Targets;
use crate::cli::shell::terminal;

/// Since when the ledger stores rules in the second revision.
#[derive(Clone, Copy)]
pub(crate) enum Switch {
    NotYet,
    /// From the start.
    Always,
    /// From the block at `height` on. Rules that are not later than `founded_us` were inherited,
    /// and have the heights of an earlier ledger.
    At {
        height: u64,
        founded_us: u64,
    },
}

impl Switch {
    /// Asks the members, unless the genesis file tells. Returns `None` if none of them answers.
    pub(crate) async fn ask(targets: &Targets) -> Option<Self> {
        if is_founded_with_it(targets) {
            return Some(Self::Always);
        }

        let members = targets.asks();
        let answers = members.ask_most(|api, limit| async move { api.upgrade(limit).await });
        let answers = answers.await.into_iter().flatten();
        let status = answers.max_by_key(|status| status.rules.format())?;

        if !status.rules.has(Feature::ExtendedRules) {
            return Some(Self::NotYet);
        }
        let genesis = targets.genesis.as_ref();
        Some(Self::At {
            height: status.since.0,
            founded_us: genesis.map_or(0, |genesis| genesis.founded_us),
        })
    }

    /// Returns whether `set` has rules that stay in the first revision although the ledger has
    /// switched.
    pub(crate) fn has_left_behind(self, set: &RuleVersion) -> bool {
        let Self::At { height, founded_us } = self else {
            return false;
        };
        let is_earlier = set.stamp.height < height || set.stamp.time_us <= founded_us;
        is_earlier
            && RuleSet::from_bytes(&set.rule_set).is_some_and(|rules| !rules.rules().is_empty())
    }
}

fn is_founded_with_it(targets: &Targets) -> bool {
    let genesis = targets.genesis.as_ref();
    genesis.is_some_and(|genesis| genesis.rules().has(Feature::ExtendedRules))
}

/// Returns `rules`, which were read from `path`, in the revision that the ledger would give them.
pub(crate) fn as_stored(
    switch: Option<Switch>,
    path: &Path,
    rules: RuleSet,
) -> Result<RuleSet, Failure> {
    let Some(Switch::NotYet) = switch else {
        return Ok(rules);
    };

    file::rules(path, Revision::First).map_err(|failure| {
        let next = "this needs revision 2 of the language, and so a ledger of format 4. Rewrite \
                    the rule, or see `consortium upgrade --help`";
        Failure::usage(ErrorName::NeedsNewerFormat, failure.what, next)
    })
}

/// Warns if `operation` writes a number on which the rules of its space will fail from then on.
pub(crate) async fn warn_of_fractions(targets: &Targets, operation: &[u8]) {
    if is_founded_with_it(targets) || targets.application() != "records" {
        return;
    }

    let mut values = written_values(operation).into_iter();
    let Some((key, value)) = values.find(|(_, value)| has_fraction(value)) else {
        return;
    };

    let shown = terminal::bytes(&key);
    if let Some(message) = rule_that_fails(targets, key, value).await {
        warn(&format!(
            "the value of {shown} has a number that is not written as a 64-bit integer, such as \
             500.0. Rule \"{message}\" fails on it, so the record may never change again. Write \
             whole numbers without a point, or have the rules set again on a ledger of format 4"
        ));
    }
}

fn written_values(operation: &[u8]) -> Vec<(Bytes, Bytes)> {
    if let Ok(
        kv::Operation::Put { key, value }
        | kv::Operation::CompareAndSet {
            key, new: value, ..
        },
    ) = kv::Operation::from_bytes(operation)
    {
        return vec![(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value))];
    }

    let operation = Operation::from_bytes(operation).ok();
    let transaction = operation.as_ref().and_then(Operation::transaction);
    let changes = transaction
        .into_iter()
        .flat_map(|transaction| transaction.changes.clone());
    changes.filter_map(|(key, new)| Some((key, new?))).collect()
}

/// The first revision cannot compare a value with itself if it has such a number anywhere.
fn has_fraction(value: &Bytes) -> bool {
    let mut probe = RuleSet::default();
    probe
        .add("a", "new == new")
        .expect("the probe must compile");

    let mut write = Rewrite::default();
    write.value = value.clone();
    write.results(&probe) == [Err(Reason::NotInteger)]
}

/// Returns the message of a current rule that fails on a number when `value` is written again.
async fn rule_that_fails(targets: &Targets, key: Bytes, value: Bytes) -> Option<String> {
    // The name of a confidential key must not reach the members, and rules cannot read its value.
    if key.starts_with(PRIVATE.as_bytes()) {
        return None;
    }

    let members = targets.asks();
    let trust = targets.rules().await.ok()?;
    let spaces = members.query(Query::Spaces(Range::of(key.clone())).limited(1), &trust);
    let space = spaces.await.ok()?.answer.spaces.pop()?;
    if !key.starts_with(&space.prefix) || space.rules.is_forgettable {
        return None;
    }

    let page = members.query(Query::Rules(space.prefix, None), &trust);
    let page = page.await.ok()?;
    let set = page.answer.rules.as_ref()?;

    let mut write = Rewrite::after_page(&page);
    write.key = key;
    write.value = value;
    let rules = RuleSet::from_bytes(&set.rule_set)?;
    let mut results = rules.rules().iter().zip(write.results(&rules));
    let (rule, _) = results.find(|(_, result)| *result == Err(Reason::NotInteger))?;

    let switch = Switch::ask(targets).await?;
    let is_first = matches!(switch, Switch::NotYet) || switch.has_left_behind(set);
    is_first.then(|| rule.message().to_owned())
}
