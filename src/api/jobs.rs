//! The reports of *jobs*, which are processes such as `share` that work next to a member.

use std::collections::BTreeMap;
use std::fmt::Write;

use consortium_crypto::{Digest, PublicKey, SecretKey, SignBytes, Signature, Verifier, sha256};
use serde::{Deserialize, Serialize};

/// The commands that run as jobs. Each is also the prefix of its metrics.
const COMMANDS: [&str; 4] = ["share", "apply", "archive", "deliver"];
const GAUGES_MAX: usize = 16;
/// An ID must fit into a file name. The end of a longer one is replaced by a hash.
const ID_BYTES_MAX: usize = 200;

/// The state of a job. It never quotes rows, because monitoring systems can read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct JobReport {
    /// The command, such as `share`.
    pub command: String,
    /// The database or archive that the job works on.
    pub name: String,
    /// Whether the process is running.
    pub state: JobState,
    /// When the report was made, in microseconds since the Unix epoch.
    pub time_us: u64,
    /// The age of the oldest work that may not be done. It keeps growing if it cannot be measured.
    pub lag_seconds: u64,
    /// Whether the lag and the gauges have been measured recently.
    pub is_measured: bool,
    /// The time since the job last showed that it is able to work.
    pub stalled_seconds: u64,
    /// A problem that needs the operator.
    pub problem: Option<String>,
    /// The members whose data the job cannot process.
    pub paused: Vec<String>,
    /// Further measurements, by the name of their metric.
    pub gauges: BTreeMap<String, u64>,
}

/// Whether a job's process is running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum JobState {
    /// It is running, and reports every few seconds.
    Running,
    /// It has done its work, and is expected to run again within a day.
    Finished,
    /// It has ended for good, so the member can forget it.
    Retired,
    /// It has failed or was stopped.
    #[default]
    #[serde(other)]
    Stopped,
}

impl JobReport {
    /// Returns the job's ID, which is safe in a file name, a metric's label and a shell.
    pub fn id(&self) -> String {
        let mut id = format!("{}-", self.command);
        for byte in self.name.bytes() {
            if byte.is_ascii_alphanumeric() {
                id.push(byte.into());
            } else {
                write!(id, "%{byte:02X}").expect("writing to a string cannot fail");
            }
        }

        if id.len() > ID_BYTES_MAX {
            let hash = sha256(&[id.as_bytes()]).to_string();
            id.replace_range(id.floor_char_boundary(ID_BYTES_MAX - hash.len()).., &hash);
        }

        id
    }

    /// Returns whether the command is known, and the gauges can become metrics.
    pub fn is_valid(&self) -> bool {
        let is_name = |name: &String| {
            name.bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte == b'_')
        };
        COMMANDS.contains(&self.command.as_str())
            && self.gauges.len() <= GAUGES_MAX
            && self.gauges.keys().all(is_name)
    }
}

/// The body of `POST /v1/jobs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SignedJobReport {
    /// A [`JobReport`] in JSON. The text is signed, so that later releases can add fields.
    pub report: String,
    /// The key of the member, or of one of its named clients.
    pub key: PublicKey,
    /// The key's signature.
    pub signature: Signature,
}

impl SignedJobReport {
    /// Signs `report` for the ledger `chain`.
    pub fn new(report: &JobReport, chain: &Digest, secret: &SecretKey) -> Self {
        let report = serde_json::json!(report).to_string();
        Self {
            signature: secret.sign(&SignBytes::of_job(chain).bytes(report.as_bytes())),
            key: secret.public(),
            report,
        }
    }

    /// Returns whether the signature is valid on the ledger `chain`.
    pub fn is_authentic(&self, chain: &Digest) -> bool {
        let statement = SignBytes::of_job(chain).bytes(self.report.as_bytes());
        Verifier::ed25519().is_valid(&self.key, &statement, &self.signature)
    }
}
