//! One measured value, with the published reference value and the expected range.
//!
//! The comparison uses the unrounded value, and NaN is outside every range.

use std::fmt;

use serde::Serialize;

/// The range in which a measurement is expected to lie.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Target {
    /// No expectation: the value is only reported.
    None,
    /// At most this value.
    AtMost(f64),
    /// At least this value.
    AtLeast(f64),
    /// Between these values, inclusive.
    Between(f64, f64),
}

impl Target {
    /// Returns the range within `percent` of `value`.
    pub(crate) fn near(value: f64, percent: f64) -> Self {
        let margin = value.abs() * percent / 100.0;
        Self::Between(value - margin, value + margin)
    }

    fn is_met_by(self, ours: f64) -> Option<bool> {
        match self {
            Self::None => None,
            Self::AtMost(most) => Some(ours <= most),
            Self::AtLeast(least) => Some(ours >= least),
            Self::Between(least, most) => Some((least..=most).contains(&ours)),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::None => Ok(()),
            Self::AtMost(most) => write!(f, "<= {}", number(most)),
            Self::AtLeast(least) => write!(f, ">= {}", number(least)),
            Self::Between(least, most) => write!(f, "{} to {}", number(least), number(most)),
        }
    }
}

/// A row in the table of results.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Figure {
    /// The number of the experiment.
    pub(crate) experiment: u32,
    /// What was measured, with its unit and the number of members.
    pub(crate) figure: String,
    /// The measured value.
    pub(crate) ours: f64,
    /// The value from the paper or from another implementation.
    pub(crate) paper: String,
    /// The expected range, as text.
    pub(crate) target: String,
    /// Whether the value is in that range, or `None` if there is no target.
    pub(crate) met: Option<bool>,
}

impl Figure {
    /// The column headings for [`Figure::cells`].
    pub const HEADS: [&str; 6] = ["experiment", "figure", "ours", "paper", "target", "verdict"];

    pub(super) fn new(experiment: u32, what: String, ours: f64, paper: &str, to: Target) -> Self {
        Self {
            experiment,
            figure: what,
            ours,
            paper: paper.to_owned(),
            target: to.to_string(),
            met: to.is_met_by(ours),
        }
    }

    /// Returns the cells of this row for a table or CSV.
    pub fn cells(&self) -> Vec<String> {
        let verdict = self.met.map(|is_met| if is_met { "met" } else { "MISSED" });
        vec![
            self.experiment.to_string(),
            self.figure.clone(),
            number(self.ours),
            self.paper.clone(),
            self.target.clone(),
            verdict.unwrap_or_default().to_owned(),
        ]
    }
}

/// Formats `value` with four significant digits, keeping all integer digits and dropping trailing
/// zeros after the decimal point.
pub(super) fn number(value: f64) -> String {
    let decimals = (3.0 - value.abs().log10().floor()).clamp(0.0, 9.0) as usize;
    let text = format!("{value:.decimals$}");
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    } else {
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_misses_its_target_is_printed_as_missed() {
        for (ours, target, cells) in [
            (
                2.04,
                Target::near(2.0, 2.0),
                ["2.04", "1.96 to 2.04", "met"],
            ),
            (2.0401, Target::AtMost(2.04), ["2.04", "<= 2.04", "MISSED"]),
            (0.0, Target::AtMost(0.0), ["0", "<= 0", "met"]),
            (
                f64::NAN,
                Target::AtLeast(1e6),
                ["NaN", ">= 1000000", "MISSED"],
            ),
            (0.000_92, Target::None, ["0.00092", "", ""]),
        ] {
            let row = Figure::new(1, String::new(), ours, "", target).cells();
            assert_eq!([&row[2], &row[4], &row[5]], cells);
        }
    }
}
