//! The option `--partial`.

use clap::Args;

use crate::shell::failure::{ErrorName, Failure};

/// The option with which a user accepts an answer that lacks something.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct Partial {
    /// Succeed even if a value is closed, erased, private, unavailable or in breach.
    #[arg(long = "partial")]
    pub is_accepted: bool,
}

impl Partial {
    /// Fails with `incomplete`, which says `what` is missing, unless the user accepts that.
    pub fn require(self, what: String, advice: &str) -> Result<(), Failure> {
        if self.is_accepted {
            return Ok(());
        }
        let next = format!("{advice}To accept an answer without it, add --partial");
        Err(Failure::refused(ErrorName::Incomplete, what, next))
    }
}
