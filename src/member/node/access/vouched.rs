//! Chooses the certificates for which the member's identity vouches in its greetings.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use consortium_api::access::Gate;
use consortium_datadir::access::{AccessError, access_error, unreadable_file};
use consortium_datadir::config::Config;
use consortium_keyfiles::pem;

/// The value of `api_proxy_certificate` that leaves the proxy's certificate to the clients' CAs.
const BY_CA: &str = "ca";
/// How long a proxy's replaced certificate stays valid, because the proxy reloads it only later.
const OVERLAP: Duration = Duration::from_secs(86_400);

/// The source of the certificate that clients see.
pub(super) enum Vouched {
    Own,
    ByCa,
    Proxy {
        path: PathBuf,
        current: Vec<u8>,
        /// The previous certificate, and when it was replaced.
        previous: Option<(Vec<u8>, Instant)>,
    },
}

impl Vouched {
    /// Returns `None` if the member does not admit the ledger's keys.
    pub(super) fn of(dir: &Path, settings: &Config) -> Result<Option<Self>, AccessError> {
        if !settings.api_ledger_keys {
            return Ok(None);
        }

        Ok(Some(match settings.api_proxy_certificate.as_str() {
            "" => Self::Own,
            BY_CA => Self::ByCa,
            file => Self::Proxy {
                path: dir.join(file),
                current: read_leaf(&dir.join(file))?,
                previous: None,
            },
        }))
    }

    /// Passes the current certificates to `gate`.
    pub(super) fn update(&mut self, gate: &Gate) -> Result<(), AccessError> {
        match self {
            Self::Own => gate.vouch_for_own(),
            Self::ByCa => gate.vouch_for([]),
            Self::Proxy {
                path,
                current,
                previous,
            } => {
                let new = read_leaf(path)?;
                if new != *current {
                    *previous = Some((std::mem::replace(current, new), Instant::now()));
                }
                previous.take_if(|(_, since)| since.elapsed() > OVERLAP);

                let previous = previous.iter().map(|(certificate, _)| &certificate[..]);
                gate.vouch_for([&current[..]].into_iter().chain(previous));
            }
        }

        Ok(())
    }
}

fn read_leaf(path: &Path) -> Result<Vec<u8>, AccessError> {
    let file = pem::read_file(path).map_err(|why| unreadable_file(path, why))?;
    let help = "set api_proxy_certificate to the certificate that the proxy presents";
    let chain = pem::certificates(&file).map_err(|why| access_error(path, why, help))?;
    Ok(chain[0].to_vec())
}
