//! Parses the parties and the lifetime of an agreement.

use consortium_cli::shell::lists;
use consortium_records::{PROPOSAL_SECONDS_MAX, Who};

/// Parses the name of a party.
pub(crate) fn party(text: &str) -> Result<Who, &'static str> {
    let who = lists::item::<Who>(text).ok();
    let who = who.filter(|who| who.member().is_some() && !text.contains(','));
    who.ok_or("expected MEMBER or MEMBER/CLIENT")
}

/// Parses how long a proposal stays open, and returns it in seconds.
pub(crate) fn lifetime(text: &str) -> Result<u32, String> {
    let age = humantime::parse_duration(text).map_err(|why| why.to_string())?;
    let seconds = u32::try_from(age.as_secs()).ok();
    let seconds = seconds.filter(|seconds| (1..=PROPOSAL_SECONDS_MAX).contains(seconds));
    seconds.ok_or_else(|| "the time to answer must be from 1 second to 90 days".to_owned())
}
