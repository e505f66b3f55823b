//! The part of `config check` that says who can reach and use the member's API.

use consortium_api::access::show_time;
use consortium_node::access::Exposure;
use consortium_node::access::tokens::State;
use serde::Serialize;

/// What `config check` reports about the API.
#[derive(Serialize)]
pub(crate) struct ExposureReport {
    is_local: bool,
    tls: Option<CertificateReport>,
    requires_credentials: bool,
    accepts_ledger_keys: bool,
    accepts_client_certificates: bool,
    valid_tokens: usize,
    /// Whether the ledger accepts transactions from keys that no member has admitted.
    any_key_may_submit: bool,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct CertificateReport {
    hosts: Vec<String>,
    expires: String,
}

impl ExposureReport {
    pub(crate) fn new(exposure: Exposure, any_key_may_submit: bool) -> Self {
        let valid = exposure
            .tokens
            .iter()
            .filter(|token| token.state() == State::Valid);

        Self {
            is_local: exposure.is_local(),
            valid_tokens: valid.count(),
            tls: exposure.certificate.map(|info| {
                let addresses = info.addresses.iter().map(ToString::to_string);
                CertificateReport {
                    hosts: info.names.into_iter().chain(addresses).collect(),
                    expires: show_time(info.expires),
                }
            }),
            requires_credentials: exposure.requires_credentials,
            accepts_ledger_keys: exposure.accepts_ledger_keys,
            accepts_client_certificates: exposure.accepts_client_certificates,
            any_key_may_submit,
            warnings: exposure.warnings,
        }
    }

    pub(crate) fn rows(&self) -> Vec<(&'static str, String)> {
        let reach = if self.is_local {
            "this machine only"
        } else {
            "other machines"
        };

        let tls = self.tls.as_ref().map_or_else(
            || "none".into(),
            |tls| format!("for {}, until {}", tls.hosts.join(" "), tls.expires),
        );

        let count = self.valid_tokens;
        let mut credentials: String =
            match (self.requires_credentials, self.accepts_client_certificates) {
                (false, _) => "none, so anyone who reaches the API can read and submit".into(),
                (true, false) => format!("tokens ({count} valid)"),
                (true, true) => format!("tokens or client certificates ({count} valid)"),
            };
        if self.accepts_ledger_keys {
            credentials.insert_str(0, "the ledger's keys, or ");
        }

        let keys = if self.any_key_may_submit {
            "any key may submit"
        } else {
            "only admitted keys may submit"
        };

        let mut rows = vec![
            ("api reachable from", reach.into()),
            ("api tls", tls),
            ("api credentials", credentials),
            ("keys at genesis", keys.into()),
        ];
        rows.extend(
            self.warnings
                .iter()
                .map(|warning| ("warning", warning.clone())),
        );
        rows
    }
}
