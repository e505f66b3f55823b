//! Applies the table of kinds to the facts. This file does no I/O.

use std::cmp::Reverse;

use consortium_api::{Finding, Health, HealthLevel};

use super::facts::{Facts, Service, Upkeep};
use super::kinds;
use super::resources::Resources;
use crate::handle::Parts;

/// A check of `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Check {
    Membership,
    Halted,
    Log,
    Tables,
    Level,
    Connected,
    View,
    Ordering,
}

impl Check {
    pub(super) const ALL: [Self; 8] = [
        Self::Membership,
        Self::Halted,
        Self::Log,
        Self::Tables,
        Self::Level,
        Self::Connected,
        Self::View,
        Self::Ordering,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Membership => "membership",
            Self::Halted => "halted",
            Self::Log => "log",
            Self::Tables => "tables",
            Self::Level => "level",
            Self::Connected => "connected",
            Self::View => "view",
            Self::Ordering => "ordering",
        }
    }

    /// Returns whether a member that fails this check cannot vote.
    pub(super) fn concerns_voting(self) -> bool {
        matches!(self, Self::Membership | Self::Halted | Self::Log)
    }
}

/// How the problems of one kind are found. Each function returns one text for each problem.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    /// From what the member knows about its own work.
    Service(fn(&Service) -> Option<String>),
    /// From what it has observed of the other members.
    Ledger(fn(&Service, &Health) -> Vec<String>),
    /// From the use of its disk, memory and file descriptors.
    Resources(fn(&Resources) -> Option<String>),
    /// By another module, which is asked for every request of a caller that may monitor.
    Polled(fn(&Parts) -> Vec<String>),
    /// Like `Polled`, for a module that reads the ledger's state. A member that lacks blocks says
    /// nothing about it, because the problem may have been solved in one of those blocks.
    LedgerState(fn(&Parts) -> Vec<String>),
    /// Like `LedgerState`, by the [`Duties`](crate::services::Duties) of the application.
    Duties,
    /// By a background thread, which calls `Findings::set` with the name of the kind.
    Recorded,
}

/// One kind of problem.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kind {
    /// The name in JSON, in metrics and in the runbook.
    pub(super) name: &'static str,
    pub(super) level: HealthLevel,
    /// The readiness check that such a problem fails, if it makes the member unready.
    pub(super) check: Option<Check>,
    pub(super) source: Source,
    /// The next step for a problem whose text has none of its own.
    step: &'static str,
}

impl Kind {
    pub(super) const fn warning(name: &'static str, source: Source) -> Self {
        Self {
            name,
            level: HealthLevel::Warning,
            check: None,
            source,
            step: "See the member's log output, and docs/operate/alerts.md",
        }
    }

    pub(super) const fn critical(name: &'static str, source: Source) -> Self {
        Self {
            level: HealthLevel::Critical,
            ..Self::warning(name, source)
        }
    }

    /// Lets such a problem make the member unready. Its source must be [`Source::Service`], because
    /// anybody may request `/readyz`, which therefore gathers nothing else.
    pub(super) const fn fails(self, check: Check) -> Self {
        assert!(matches!(self.source, Source::Service(_)));
        Self {
            check: Some(check),
            ..self
        }
    }

    pub(super) const fn step(self, step: &'static str) -> Self {
        Self { step, ..self }
    }

    /// Returns whether such problems concern the member's machine and duties. They are the
    /// `warnings` of its status and of its metrics.
    pub(super) fn is_upkeep(&self) -> bool {
        !matches!(self.source, Source::Service(_) | Source::Ledger(_))
    }
}

/// One current problem.
#[derive(Debug)]
pub(super) struct Problem {
    pub(super) kind: Kind,
    /// The first sentence says what is wrong. Any further ones say what to do.
    pub(super) text: String,
}

impl Problem {
    pub(super) fn to_finding(&self) -> Finding {
        let Self { kind, text } = self;
        let (summary, step) = text.split_once(". ").unwrap_or((text, kind.step));

        let mut finding = Finding::new(kind.name.into(), kind.level, summary.into(), step.into());
        finding.failed_check = kind.check.map(|check| check.name().into());
        finding
    }
}

/// Returns the problems that `facts` show, the most serious first.
pub(super) fn judge(facts: &Facts<'_>) -> Vec<Problem> {
    let kinds = kinds::all(facts.upkeep.map_or(&[], |upkeep| upkeep.duty_kinds));
    let mut problems = Vec::new();
    for kind in &kinds {
        let texts = find(kind, facts).into_iter();
        problems.extend(texts.map(|text| Problem { kind: *kind, text }));
    }

    // A problem must not be lost because a thread has recorded it under a name without a row.
    for (name, text) in facts.upkeep.iter().flat_map(|upkeep| &upkeep.reports) {
        if kinds.iter().all(|kind| kind.name != *name) {
            let kind = Kind::warning(name, Source::Recorded);
            let text = text.clone();
            problems.push(Problem { kind, text });
        }
    }

    problems.sort_by_key(|problem| Reverse(problem.kind.level));
    problems
}

fn find(kind: &Kind, facts: &Facts<'_>) -> Vec<String> {
    let reported = |upkeep: &Upkeep| {
        let of_kind = upkeep.reports.iter().filter(|(name, _)| *name == kind.name);
        of_kind.map(|(_, text)| text.clone()).collect()
    };

    match kind.source {
        Source::Service(find) => Vec::from_iter(facts.service.and_then(find)),
        Source::Ledger(find) => match facts.service.zip(facts.ledger) {
            // The others close their links to a removed member, which says nothing about them.
            Some((service, ledger)) if service.removal.is_none() => find(service, ledger),
            Some(_) | None => Vec::new(),
        },
        Source::Resources(find) => {
            Vec::from_iter(facts.upkeep.and_then(|upkeep| find(&upkeep.resources)))
        }
        Source::LedgerState(_) | Source::Duties
            if facts.upkeep.is_some_and(|upkeep| upkeep.lacks_blocks) =>
        {
            Vec::new()
        }
        Source::Polled(_) | Source::LedgerState(_) | Source::Duties | Source::Recorded => {
            facts.upkeep.map_or_else(Vec::new, reported)
        }
    }
}
