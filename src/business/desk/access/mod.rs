//! Who is calling, and what they may do.
//!
//! Each person and each token has one current record in the desk's [`files`]. Links, sessions and
//! approvals only point to it. A request works with a [`Caller`], which is one reading of that
//! record, and [`Desk::confirm`] repeats the reading before the desk signs or responds.

pub(crate) mod caller;
pub(crate) mod files;
mod known_tokens;
pub(crate) mod provider;
pub(crate) mod rights;
pub(crate) mod rule_inputs;
pub(crate) mod sessions;
#[cfg(test)]
mod tests;
pub(crate) mod view;

use self::caller::{Caller, Credential};
use self::sessions::Sessions;
use crate::desk::Desk;
use crate::problem::{Code, Problem};

impl Desk {
    pub(crate) fn sessions(&self) -> Sessions<'_> {
        Sessions {
            config: &self.config,
            files: &self.files,
            store: &self.store,
        }
    }

    /// Fails unless `caller` still has the rights with which the request was checked.
    ///
    /// The problem is an inconclusive one, because the request or an earlier attempt of it may have
    /// taken effect. A repetition is checked with the new rights.
    pub(crate) fn confirm(&self, caller: &Caller) -> Result<(), Problem> {
        let current = match &caller.credential {
            Credential::Token(secret) => self.files.program(secret)?,
            Credential::Session(session) => self.sessions().caller(session)?,
            Credential::Record => {
                self.files
                    .person(&caller.identity, caller.sign_outs, &self.config)?
            }
        };
        if current.is_some_and(|current| current.grant == caller.grant) {
            return Ok(());
        }

        Err(Code::Unavailable.because(format!(
            "the access of {} has ended or changed during this request, so send it again",
            caller.name
        )))
    }
}
