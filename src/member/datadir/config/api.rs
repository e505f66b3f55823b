//! Derives the API's certificate files and public URL from the settings.

use std::path::Path;

use consortium_api::statements::host_of;

use super::Config;

/// The files of the certificate that a member creates for itself.
const AUTOMATIC_FILES: [&str; 2] = ["api-auto.crt", "api-auto.key"];

impl Config {
    /// Returns whether the member creates its own certificate.
    pub fn has_automatic_certificate(&self) -> bool {
        self.api_ledger_keys
            && self.api_certificate.as_os_str().is_empty()
            && self.api_proxy_certificate.is_empty()
    }

    /// Returns the files of the API's certificate and key, or `None` if it uses plain HTTP.
    pub fn api_tls_files(&self) -> Option<[&Path; 2]> {
        if self.has_automatic_certificate() {
            return Some(AUTOMATIC_FILES.map(Path::new));
        }

        let files = [&*self.api_certificate, &*self.api_key];
        let are_both_set = files.iter().all(|path| !path.as_os_str().is_empty());
        are_both_set.then_some(files)
    }

    /// Returns the URL that a member publishes if it has `address` on the ledger.
    pub fn api_url_for(&self, address: &str) -> String {
        if !self.api_url.is_empty() {
            return self.api_url.trim_end_matches('/').to_owned();
        }

        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        format!("https://{host}:{}", self.listen_api.port())
    }

    /// Returns the reason why the settings for the ledger's keys are invalid, if they are.
    pub(super) fn key_access_error(&self) -> Option<&'static str> {
        let has_url = !self.api_url.is_empty();
        if !has_url && !self.api_proxy_certificate.is_empty() {
            return Some("api_proxy_certificate needs api_url, which is the proxy's address");
        }
        if has_url && host_of(&self.api_url).is_none() {
            return Some("api_url must have the form https://HOST[:PORT][/PATH]");
        }

        None
    }
}
