//! The keys with which tests close a prefix.

use std::path::PathBuf;

use consortium_crypto::SecretKey;

use crate::closing::{Member, Signers};
use crate::votes;

/// Signs as the first of some members, and votes with all of them.
pub(crate) struct Local(pub(crate) Vec<Member>);

impl Signers for Local {
    type Error = !;

    fn owner(&self, _: &str) -> Result<SecretKey, !> {
        self.submitter()
    }

    fn voters(&self) -> Result<Vec<PathBuf>, !> {
        Ok(self.0.iter().map(|member| member.dir.clone()).collect())
    }

    fn submitter(&self) -> Result<SecretKey, !> {
        Ok(votes::identity(&self.0[0].dir).unwrap())
    }
}
