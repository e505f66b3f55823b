//! Tells the kinds of proof files apart, and reads and writes their one layout.

use consortium_blocks::proof::PROOF_BYTES_MAX;
use consortium_engine_client::unstable::unproved;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::ClientError;

/// Returns whether the field `proof` of the JSON object `text` is `kind`. It may still be invalid.
pub(crate) fn is_of_kind(text: &str, kind: &str) -> bool {
    #[derive(Deserialize)]
    struct Named {
        proof: String,
    }

    serde_json::from_str(text).is_ok_and(|Named { proof }| proof == kind)
}

/// Returns the only text that a file with these `fields` may have.
pub(crate) fn layout(fields: &impl Serialize) -> String {
    serde_json::to_string_pretty(fields).expect("a proof should serialize to JSON") + "\n"
}

/// Converts the fields in `text` with `read`, and checks that `write` gives the same text again.
pub(crate) fn parse<F: DeserializeOwned, T>(
    text: &str,
    read: impl FnOnce(F) -> Result<T, ClientError>,
    write: fn(&T) -> String,
) -> Result<T, ClientError> {
    if text.len() > PROOF_BYTES_MAX {
        return Err(unproved("the file is too long to be a proof"));
    }

    let file = read(serde_json::from_str(text).map_err(unproved)?)?;
    if write(&file) != text {
        return Err(unproved(
            "the file is not in its original layout, so it has been edited",
        ));
    }
    Ok(file)
}
