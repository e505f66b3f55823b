//! The types that describe the desk and its callers.

use std::collections::BTreeSet;

use consortium_crypto::Digest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

/// What anybody may know about the desk.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Status {
    pub(crate) company: String,
    /// Whether `/sign-in` leads to an OpenID Connect provider. Otherwise people need a link from
    /// the operator.
    pub(crate) has_provider: bool,
    pub(crate) is_healthy: bool,
    /// The names of the failing checks.
    pub(crate) problems: Vec<String>,
}

/// The caller, and the state of the desk.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Me {
    /// The name of the person or token, which stays within the company.
    pub(crate) name: String,
    /// The name or pseudonym that the ledger records for the caller.
    pub(crate) person: String,
    pub(crate) company: String,
    /// The name of the desk's key, such as `hospital/desk`.
    pub(crate) signer: String,
    pub(crate) groups: BTreeSet<String>,
    pub(crate) is_administrator: bool,
    /// A browser sends this in the header `X-CSRF-Token` of every request other than GET. A token
    /// has none.
    pub(crate) csrf_token: Option<String>,
    /// Where the browser goes after `DELETE /v1/session`, to sign out at the provider too.
    pub(crate) sign_out_url: Option<String>,
    pub(crate) ledger: Ledger,
}

/// How far the desk has verified the ledger.
#[skip_serializing_none]
#[derive(Serialize, JsonSchema)]
pub(crate) struct Ledger {
    /// The ledger's id.
    #[schemars(with = "String")]
    pub(crate) chain: Digest,
    pub(crate) height: u64,
    /// The explanation of a failing health check.
    pub(crate) problem: Option<String>,
}

/// A person's sessions, beginning with the one that was used last. A token has none.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Sessions {
    pub(crate) sessions: Vec<Session>,
}

/// A browser in which the person is signed in.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Session {
    #[schemars(with = "String")]
    pub(crate) id: Digest,
    /// The `User-Agent` with which it signed in.
    pub(crate) browser: String,
    /// When it was last used, to within a minute. It is written as in RFC 3339.
    pub(crate) used: String,
    /// Whether it has sent this request.
    pub(crate) is_current: bool,
}

/// A one-time link's secret.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct Link {
    /// The text after `#sign-in=` in the link.
    pub(crate) code: String,
}

/// Where and how often a person wants email about their inbox.
#[skip_serializing_none]
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct EmailChoice {
    /// Without an address, the person gets no email.
    pub(crate) address: Option<String>,
    /// The least time between two messages, up to a week.
    pub(crate) interval_minutes: u32,
    /// How long before a deadline the person is reminded, up to 30 days. With 0, they are not.
    pub(crate) reminder_hours: u32,
}

impl Default for EmailChoice {
    fn default() -> Self {
        Self {
            address: None,
            interval_minutes: 60,
            reminder_hours: 48,
        }
    }
}

/// A person's settings for email.
#[skip_serializing_none]
#[derive(Default, Serialize, JsonSchema)]
pub(crate) struct EmailSettings {
    /// Whether the desk has a mail server, and the caller is a person.
    pub(crate) is_available: bool,
    /// The address must be in one of these.
    pub(crate) domains: Vec<String>,
    #[serde(flatten)]
    pub(crate) choice: EmailChoice,
    /// Why the last message was refused.
    pub(crate) problem: Option<String>,
}
