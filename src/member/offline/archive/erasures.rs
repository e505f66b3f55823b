//! Keeps track of the forgotten values among the blocks that an archive still has, because the
//! store refuses to delete them or retains their old versions. Neither stops the archiving.

use std::time::{Duration, Instant};

use consortium_crypto::Digest;
use consortium_storage::{OLD_VERSIONS_ADVICE, Objects, ObjectsError};

use super::ArchiveError;
use super::names::version_notes;

/// The pause after a failed erasure. The next attempt compares all values, which is costly.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The pause between two looks for old versions.
const VERSIONS_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Erasures {
    /// Why the last attempt has failed, and when.
    failure: Option<(String, Instant)>,
    old_versions: usize,
    versions_checked_at: Option<Instant>,
}

impl Erasures {
    /// Returns whether the values should be mirrored in this round.
    pub(super) fn is_due(&self) -> bool {
        let failure = self.failure.as_ref();
        failure.is_none_or(|(_, failed_at)| failed_at.elapsed() >= RETRY_DELAY)
    }

    /// Takes the result of mirroring the values, and keeps its error if an erasure has failed.
    pub(super) fn absorb(
        &mut self,
        mirrored: Result<u64, ArchiveError>,
    ) -> Result<u64, ArchiveError> {
        self.failure = None;
        let error = match mirrored {
            Err(ArchiveError::Objects(error)) if error.is_failed_erasure() => error,
            other => return other,
        };

        let mut text = error.to_string();
        if let ObjectsError::Refused { next, .. } = &error {
            text = format!("{text}; {next}");
        }
        self.failure = Some((text, Instant::now()));
        Ok(0)
    }

    pub(super) fn check_versions(
        &mut self,
        objects: &Objects,
        chain: &Digest,
    ) -> Result<(), ObjectsError> {
        let checked_at = self.versions_checked_at;
        if checked_at.is_none_or(|checked_at| checked_at.elapsed() >= VERSIONS_INTERVAL) {
            self.old_versions = objects.old_versions(&version_notes(chain))?;
            self.versions_checked_at = Some(Instant::now());
        }
        Ok(())
    }

    pub(super) fn problem(&self, chain: &Digest) -> Option<String> {
        if let Some((reason, _)) = &self.failure {
            return Some(format!(
                "a forgotten value is still in the archive: {reason}"
            ));
        }

        (self.old_versions > 0).then(|| {
            format!(
                "the bucket retains old versions of erased values, which the objects in {}/ name. \
                 {OLD_VERSIONS_ADVICE}",
                version_notes(chain)
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_erasure_is_a_problem_until_it_succeeds_but_fails_no_round() {
        let denied = |act| {
            Err(ArchiveError::Objects(ObjectsError::Refused {
                act,
                name: "value".into(),
                what: "AccessDenied".into(),
                next: "allow it".into(),
            }))
        };
        let mut erasures = Erasures::default();
        assert!(erasures.absorb(denied("create")).unwrap_err().is_refusal());

        assert_eq!(erasures.absorb(denied("erase the value in")).unwrap(), 0);
        let problem = erasures.problem(&Digest::ZERO).unwrap();
        assert!(problem.ends_with("AccessDenied; allow it"), "{problem}");

        assert_eq!(erasures.absorb(Ok(7)).unwrap(), 7);
        assert_eq!(erasures.problem(&Digest::ZERO), None);
    }
}
