//! The parameters of the `swim` overlay, and the values that follow from them for a given number of
//! members.
//!
//! The formulas come from section 5 of the SWIM paper and from Lifeguard's "Local Health Aware
//! Suspicion". They use natural logarithms, because base 10 gives too few transmissions to reach
//! every member.

use consortium_machine::Span;

use super::packet::ACCUSERS_MAX;
use crate::OverlayParameter;

/// The parameter values. [`PARAMETERS`] describes each one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Settings {
    pub(super) period_ms: u64,
    pub(super) probes: u64,
    pub(super) indirect: u64,
    pub(super) link_probe: u64,
    pub(super) timeout_min_ms: u64,
    pub(super) jitter_percent: u64,
    pub(super) retransmit: u64,
    pub(super) pull_periods: u64,
    pub(super) suspicion: u64,
    pub(super) confirmations: u64,
    pub(super) slowdown: u64,
    pub(super) buddy: u64,
    pub(super) last_call: u64,
}

/// The ratio of an unconfirmed suspicion's timeout to the minimum timeout (Lifeguard's beta).
const UNCONFIRMED: f64 = 6.0;

/// A parameter's name, `[default, minimum, maximum]`, field and description.
type Row = (&'static str, [u64; 3], Field, &'static str);
type Field = fn(&mut Settings) -> &mut u64;

#[rustfmt::skip]
const PARAMETERS: [Row; 13] = [
    ("period_ms", [1_000, 20, 60_000], |s| &mut s.period_ms,
        "interval between rounds of probes"),
    ("probes", [1, 1, 16], |s| &mut s.probes,
        "number of members probed per period"),
    ("indirect", [3, 0, 8], |s| &mut s.indirect,
        "number of members asked to probe a member that did not respond"),
    ("link_probe", [1, 0, 1], |s| &mut s.link_probe,
        "whether a member that did not respond is also probed over its TLS link"),
    ("timeout_min_ms", [20, 0, 30_000], |s| &mut s.timeout_min_ms,
        "minimum wait for a direct response before other members are asked to probe"),
    ("jitter_percent", [10, 0, 25], |s| &mut s.jitter_percent,
        "maximum random variation of the interval between probes"),
    ("retransmit", [3, 0, 16], |s| &mut s.retransmit,
        "how often each update is retransmitted, as a multiple of ln(members + 1)"),
    ("pull_periods", [5, 0, 1_000], |s| &mut s.pull_periods,
        "minimum number of periods between requests for missed updates; 0 disables them"),
    ("suspicion", [3, 0, 100], |s| &mut s.suspicion,
        "periods until a confirmed suspect is declared dead, as a multiple of ln(members + 1)"),
    ("confirmations", [2, 0, ACCUSERS_MAX as u64 - 1], |s| &mut s.confirmations,
        "how many other members must also suspect a member to cut its timeout to one sixth"),
    ("slowdown", [8, 1, 16], |s| &mut s.slowdown,
        "maximum factor by which this member lengthens its probe interval when it is slow"),
    ("buddy", [1, 0, 1], |s| &mut s.buddy,
        "whether a probe sent to a suspected member always tells it that it is suspected"),
    ("last_call", [1, 0, 1], |s| &mut s.last_call,
        "whether to ping a suspect again before declaring it dead; an isolated member also waits"),
];

impl Settings {
    /// Returns the default settings.
    pub(super) fn new() -> Self {
        let mut settings = Self::default();
        for (_, [default, ..], field, _) in PARAMETERS {
            *field(&mut settings) = default;
        }
        settings
    }

    pub(super) fn parameters() -> Vec<OverlayParameter> {
        let parameter = |(name, [default, least, most], _, about): Row| OverlayParameter {
            name,
            about,
            default,
            range: least..=most,
        };
        PARAMETERS.map(parameter).into()
    }

    /// Sets the named parameter, clamping the value to its range.
    pub(super) fn set(&mut self, name: &str, value: u64) {
        if let Some((_, [_, least, most], field, _)) = PARAMETERS.iter().find(|row| row.0 == name) {
            *field(self) = value.clamp(*least, *most);
        }
    }

    pub(super) fn periods(&self, count: u64) -> Span {
        Span::from_ms(self.period_ms * count)
    }

    /// Returns how many of a member's packets carry each update.
    pub(super) fn transmissions(&self, members: usize) -> u32 {
        (self.retransmit as f64 * (members as f64).ln_1p()).ceil() as u32
    }

    /// Returns how long a suspect has to refute a suspicion with the given number of accusers.
    pub(super) fn suspicion_timeout(&self, members: usize, accusers: usize) -> Span {
        let least = self.periods(self.suspicion).0 as f64 * (members as f64).ln_1p();

        // Neither the suspect nor its first accuser can confirm the suspicion.
        let expected = self.confirmations.min(members.saturating_sub(2) as u64);
        if expected == 0 {
            return Span(least as u64);
        }

        let confirmed = (accusers.max(1) as f64).ln() / (expected as f64).ln_1p();
        let most = least * UNCONFIRMED;
        Span((most - (most - least) * confirmed).max(least) as u64)
    }
}
