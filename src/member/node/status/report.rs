//! The report about itself that a member sends to its peers with each pong.
//!
//! A report consists of the executed height (8 bytes, little-endian), a byte of flags, the length
//! of the version (1 byte) and the version. Later releases may add flags and append fields, which
//! this one ignores. A report is only its sender's claim, and never affects the protocol.

use consortium_committee::Height;

/// The flag that says that the member has stopped voting.
const HALTED: u8 = 1;
/// The flags that say that the member understands the frames of `directory` (4) and of `current`
/// (8). Every supported peer does, but some send those frames only after seeing these flags.
const KNOWN_FRAMES: u8 = 4 | 8;
/// The maximum length of a version that is shown.
const VERSION_BYTES_MAX: usize = 32;

/// What a member says about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) height: Height,
    pub(crate) is_halted: bool,
    /// `None` if the peer sent something that does not look like a version.
    pub(crate) version: Option<String>,
}

impl Report {
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let version = self.version.as_deref().unwrap_or_default().as_bytes();
        let version = &version[..version.len().min(VERSION_BYTES_MAX)];
        let flags = KNOWN_FRAMES | if self.is_halted { HALTED } else { 0 };
        let height = self.height.0.to_le_bytes();
        [&height[..], &[flags, version.len() as u8], version].concat()
    }

    /// Returns `None` if `bytes` is too short.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (height, rest) = bytes.split_first_chunk()?;
        let ([flags, length], rest) = rest.split_first_chunk()?;
        let version = rest.get(..usize::from(*length))?;

        // The version is shown in terminals and web pages, so only SemVer's characters may pass.
        let is_allowed = |byte: &u8| byte.is_ascii_alphanumeric() || b".+-".contains(byte);
        let is_version =
            (1..=VERSION_BYTES_MAX).contains(&version.len()) && version.iter().all(is_allowed);

        Some(Self {
            height: Height(u64::from_le_bytes(*height)),
            is_halted: flags & HALTED != 0,
            version: is_version.then(|| String::from_utf8_lossy(version).into_owned()),
        })
    }
}

#[cfg(test)]
mod tests {
    use consortium_crypto::{Digest, Domain};

    use super::*;

    #[test]
    fn a_report_keeps_its_encoding_and_may_gain_flags_and_fields() {
        let report = Report {
            height: Height(258),
            is_halted: true,
            version: Some("1.2.0-rc.1".into()),
        };
        assert_eq!(report.to_bytes(), b"\x02\x01\0\0\0\0\0\0\x0d\x0a1.2.0-rc.1");
        let later = b"\x02\x01\0\0\0\0\0\0\x81\x0a1.2.0-rc.1 and more";
        assert_eq!(Report::from_bytes(later), Some(report));
    }

    #[test]
    fn text_that_is_not_a_version_is_dropped() {
        for text in [
            "",
            "1\n2",
            "\x1b[2J",
            "<b>",
            "1 \"",
            "\u{202e}1",
            &"1".repeat(33),
        ] {
            let bytes = [&[0; 9][..], &[text.len() as u8], text.as_bytes()].concat();
            let report = Report::from_bytes(&bytes).expect("the layout is valid");
            assert_eq!(report.version, None, "{text:?}");
        }
    }

    #[test]
    fn any_bytes_are_rejected_or_give_a_report_that_reads_back() {
        for seed in 0..2_000_u32 {
            let mut bytes = Digest::of(Domain::Audit, &seed.to_le_bytes()).0.to_vec();
            bytes[9] %= 4;
            bytes.truncate(seed as usize % 16);
            let is_whole = bytes.len() >= 10 && bytes.len() >= 10 + usize::from(bytes[9]);
            let report = Report::from_bytes(&bytes);
            assert_eq!(report.is_some(), is_whole, "seed {seed}");
            let again = report.as_ref().map(Report::to_bytes).unwrap_or_default();
            assert_eq!(Report::from_bytes(&again), report, "seed {seed}");
        }
    }
}
