//! Holds back the requests that wait for a person, and those that must not overtake them.
//!
//! A request waits if its confidential space needs an owner's or the operator's action, if the
//! ledger needs an upgrade, or if its outcome is unknown. Any partner can block a space, so the
//! other requests continue, unless they have a key in common with one that waits. All holds are
//! dropped at intervals, and the requests are then tried again in order.
//!
//! Invariants:
//! - Requests for one key execute in order, even if some of them wait.
//!   Tested by `a_request_waits_for_a_blocked_space_and_holds_back_only_its_own_keys`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use consortium_api::ProblemCode;
use consortium_client::ClientError;
use consortium_client::confidential::ConfidentialError;
use tokio::time::Instant;

use crate::apply::SqlOptions;
use crate::halt::plain;

/// The pause before the held requests are tried again, which takes a few reads for each space.
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The requests that are held back. `UNSETTLED_MAX` bounds their number.
#[derive(Default)]
pub(super) struct Holds {
    names: BTreeSet<i64>,
    /// Their keys, each with the id of the first request that has it.
    keys: BTreeMap<Bytes, String>,
    /// The prefixes of the spaces that accept no write, with the reasons.
    spaces: BTreeMap<Bytes, String>,
    retry_at: Option<Instant>,
}

impl Holds {
    pub(super) fn len(&self) -> usize {
        self.names.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    pub(super) fn contains(&self, name: i64) -> bool {
        self.names.contains(&name)
    }

    /// Drops all holds if it is time to try again, and returns whether it has.
    pub(super) fn release_if_due(&mut self) -> bool {
        let is_due = self.retry_at.is_some_and(|at| at <= Instant::now());
        if is_due {
            *self = Self::default();
        }
        is_due
    }

    /// Holds a request. The pause starts again if it `has_waited` before, so that a long queue does
    /// not take all the time. New requests do not extend it, or it might never end.
    pub(super) fn add(&mut self, name: i64, id: &str, keys: Vec<Bytes>, has_waited: bool) {
        if has_waited || self.retry_at.is_none() {
            self.retry_at = Some(Instant::now() + RETRY_AFTER);
        }

        self.names.insert(name);
        for key in keys {
            self.keys.entry(key).or_insert_with(|| id.to_owned());
        }
    }

    /// Holds all later writes to the space of `error`, if that concerns the whole space.
    pub(super) fn add_space(&mut self, error: &ConfidentialError, reason: &str) {
        if let ConfidentialError::RevokedReader { prefix, .. }
        | ConfidentialError::Changed { prefix, .. }
        | ConfidentialError::RolledBack { prefix }
        | ConfidentialError::NotReader { prefix } = error
        {
            self.spaces.insert(prefix.clone(), reason.to_owned());
        }
    }

    /// Returns why a request must wait if one of its `keys` is that of a held request.
    pub(super) fn reason_of_keys(&self, keys: &[Bytes]) -> Option<String> {
        let id = keys.iter().find_map(|key| self.keys.get(key))?;
        Some(plain(&format!(
            "it must follow the request '{id}', which has the same key and is waiting or unknown"
        )))
    }

    /// Returns why a write must wait if one of its `keys` is in a blocked space.
    pub(super) fn reason_of_spaces(&self, keys: &[Bytes]) -> Option<String> {
        let mut spaces = self.spaces.iter();
        let found = spaces.find(|(prefix, _)| keys.iter().any(|key| key.starts_with(prefix)));
        found.map(|(_, reason)| reason.clone())
    }
}

/// Returns whether a person can remove the cause of `error`.
pub(super) fn has_remedy(error: &ConfidentialError) -> bool {
    if let ConfidentialError::Client(ClientError::Refused { problem }) = error {
        return problem.code == ProblemCode::NeedsUpgrade;
    }

    matches!(
        error,
        ConfidentialError::RevokedReader { .. }
            | ConfidentialError::Changed { .. }
            | ConfidentialError::RolledBack { .. }
            | ConfidentialError::NotReader { .. }
            | ConfidentialError::NoGrant { .. }
            | ConfidentialError::BadGrant { .. }
            | ConfidentialError::NotDeclared { .. }
            | ConfidentialError::NotAdmitted { .. }
            | ConfidentialError::OtherKey { .. }
    )
}

/// Describes an error that [`has_remedy`], and says who must do what.
pub(super) fn explain(error: &ConfidentialError, options: &SqlOptions) -> String {
    if let ConfidentialError::Client(ClientError::Refused { problem }) = error {
        return plain(&format!("{}; {}", problem.message, problem.help));
    }

    let remedy = if let ConfidentialError::Changed { prefix, .. } = error {
        let command = trust_command(prefix, options);
        format!("If its owner confirms that, accept it for apply with `{command}`")
    } else if let ConfidentialError::RolledBack { .. } = error {
        "The command for that is `consortium space repair`".into()
    } else if let ConfidentialError::NotDeclared { company } = error {
        format!("Add the key of apply with `consortium client readers --add NAME --as {company}`")
    } else if let ConfidentialError::NotAdmitted { company, .. } = error {
        format!("Ask its partners to run `consortium client accept {company} KEY`")
    } else if let ConfidentialError::OtherKey { who, .. } = error {
        format!(
            "Get the new key from {who}, outside the ledger, and run `consortium client accept \
             {who} KEY`"
        )
    } else if let ConfidentialError::RevokedReader { .. } = error {
        "Its owner must run `consortium client accept` if that key was replaced, and otherwise \
         `consortium space repair`"
            .into()
    } else {
        "Its owner must run `consortium client accept` if the key of apply is new, and otherwise \
         add that key with `consortium space change PREFIX --add-readers NAME`"
            .into()
    };
    plain(&format!("{error}. {remedy}"))
}

/// Returns the command that trusts a space in the keystore of this process, which is not that of
/// the operator if `apply` runs as a service.
fn trust_command(prefix: &[u8], options: &SqlOptions) -> String {
    let quoted = |text: &str| shlex::try_quote(text).unwrap_or_default().into_owned();
    let prefix = match str::from_utf8(prefix) {
        Ok(text) if !text.contains(char::is_control) => quoted(text),
        Ok(_) | Err(_) => format!("--hex {}", hex::encode(prefix)),
    };

    let user = quoted(&whoami::username().unwrap_or_else(|_| "USER".into()));
    let keystore = quoted(&options.keystore.to_string_lossy());
    let arguments = Vec::from_iter(options.ledger_arguments.iter().map(|word| quoted(word)));
    format!(
        "sudo -u {user} env CONSORTIUM_HOME={keystore} consortium space trust {prefix} {}",
        arguments.join(" ")
    )
}
