//! Reads and checks a proof file, and reports the facts that it proves.

use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use bytes::Bytes;
use consortium_api::{Encoding, Outcome};
use consortium_blocks::proof::{PROOF_BYTES_MAX, Proof};
use consortium_blocks::{Genesis, saved_text, time};
use consortium_committee::Height;
use consortium_crypto::Digest;
use consortium_engine_client::{ClientError, ProofFile, Shown, check_proof};
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::shared::operation_words::{Explainer, KeyUse};
use crate::shared::outcome::describe_ordered;
use crate::shared::verification::{Found, Report, statement};
use crate::shell::documents::{self, Document, kind_of};
use crate::shell::failure::Failure;
use crate::shell::terminal;

/// The facts that a proof file proves.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ProofReport {
    Transaction {
        client: String,
        /// The signer's name, if the signer is a founder. A proof cannot establish the names of
        /// other keys.
        signer: Option<String>,
        #[serde(flatten, with = "consortium_api::exact_numbers::sequence")]
        sequence: u64,
        height: Height,
        /// The time of the transaction's block. It is `None` if the proof contains only the header
        /// of a later block, because the exact time is then unknown.
        time: Option<String>,
        ledger_sequence: u64,
        /// The encoded operation, in hex.
        operation: String,
        /// The operation in its JSON form.
        decoded: serde_json::Value,
        result: Outcome,
        #[serde(skip)]
        keys: Vec<(&'static str, String)>,
    },
    State {
        key: String,
        key_encoding: Encoding,
        value: Option<String>,
        encoding: Encoding,
        state_root: Digest,
    },
    #[serde(untagged)]
    Application(ApplicationProof),
}

/// The facts in a proof whose form belongs to an application.
#[derive(Clone, Debug, Serialize)]
#[serde(transparent)]
pub struct ApplicationProof {
    json: Box<RawValue>,
    #[serde(skip)]
    rows: Vec<(&'static str, String)>,
    #[serde(skip)]
    pub(super) table: String,
}

/// Checks the forms of proof that an application adds. `()` knows only those of the engine.
pub trait Proofs: Sized {
    /// Checks the `file` that was opened from `path`.
    fn read(path: &Path, file: impl Read, genesis: &Genesis) -> Result<Report, Failure> {
        of_opened_proof::<Self>(path, file, genesis)
    }

    /// Fills `report` if the file, which starts with `bytes`, has a form of the application.
    fn check_own(
        _report: &mut Report,
        _bytes: &[u8],
        _file: &Result<ProofFile, ClientError>,
        _genesis: &Genesis,
    ) -> Option<Result<(), ClientError>> {
        None
    }

    /// Fills `report` from a valid proof of a transaction or of the state.
    fn fill(report: &mut Report, file: &ProofFile, proof: &Proof, shown: Shown, genesis: &Genesis) {
        report.fill(file, proof, shown, genesis);
    }

    /// Adds what the `others` show to the `report` of the `first` file. Returns whether they do.
    fn combine(
        _report: &mut Report,
        _first: &[u8],
        _others: &[&[u8]],
        _genesis: &Genesis,
    ) -> Result<bool, ClientError> {
        Ok(false)
    }
}

impl Proofs for () {}

/// Checks the `file` that was opened from `path`, and diagnoses it if it is invalid.
pub fn of_opened_proof<P: Proofs>(
    path: &Path,
    file: impl Read,
    genesis: &Genesis,
) -> Result<Report, Failure> {
    // The start of the file is kept, so that an invalid one can be diagnosed.
    let mut bytes = Vec::new();
    let mut rest = BufReader::new(file);
    let read = rest
        .by_ref()
        .take(PROOF_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes);
    read.map_err(|error| Failure::file(path, &error))?;

    let mut report = check::<P>(path, &bytes, rest, genesis);
    if let Some(fault) = report.faults.first_mut() {
        if bytes.starts_with(ZIP_SIGNATURE) {
            fault.what = "the file is a ZIP archive and not a proof".into();
            fault.next = "unpack it, and verify the proof file that it contains".into();
        } else if let Some(what) = damage_in_transit::<P>(path, &bytes, genesis) {
            fault.what = what.into();
            fault.next = AS_WRITTEN.into();
        }
    }

    Ok(report)
}

/// Checks the file at `path`, which consists of `bytes` and `rest`.
fn check<P: Proofs>(path: &Path, bytes: &[u8], rest: impl BufRead, genesis: &Genesis) -> Report {
    let file = ProofFile::read(bytes.chain(rest), genesis);
    let mut report = Report {
        finality: "certificate".into(),
        ..Report::default()
    };

    let checked = if let Some(checked) = P::check_own(&mut report, bytes, &file, genesis) {
        checked
    } else {
        match file.and_then(|file| Ok((file.check()?, file))) {
            Ok(((proof, shown), file)) => {
                report.members = Some(proof.members_count(genesis));
                P::fill(&mut report, &file, &proof, shown, genesis);
                Ok(())
            }
            Err(error) => {
                let (what, next) = diagnose_proof(bytes, genesis, error.to_string());
                report.faults.push(Found {
                    file: path.display().to_string(),
                    height: None,
                    what,
                    next: next.into(),
                });
                return report;
            }
        }
    };

    if let Err(error) = checked {
        report.faults.push(Found::invalid_proof(path, &error));
    }
    report.note_predecessor(genesis);
    report
}

const ZIP_SIGNATURE: &[u8] = b"PK\x03\x04";

/// The advice for a proof that is invalid.
pub const DISTRUST: &str = "do not trust this file; get a new proof from a member";
const AS_WRITTEN: &str = "get an unmodified copy of the file, for example as an attachment, and do \
                          not save it from an editor";

const REWRITTEN: &str = "another program rewrote the file: its content is valid, but its white \
                         space, line ends, encoding or field order changed";

/// Recognizes a proof of any kind that is invalid because it was truncated, or because its encoding
/// or line ends were changed. Returns the reason.
fn damage_in_transit<P: Proofs>(
    path: &Path,
    bytes: &[u8],
    genesis: &Genesis,
) -> Option<&'static str> {
    // Of a longer file, `bytes` is only the start.
    if bytes.len() > PROOF_BYTES_MAX {
        return None;
    }

    let text = saved_text(bytes).ok()?.replace("\r\n", "\n");
    if !text.starts_with("{\n  \"proof\":") {
        return None;
    }
    if serde_json::from_str::<IgnoredAny>(&text).is_err_and(|error| error.is_eof()) {
        return Some("the file is truncated: it ends in the middle of the proof");
    }

    // A proof ends with exactly one line break, which editors and shells add or remove.
    let text = format!("{}\n", text.trim_end());
    let restored = text.as_bytes();
    (restored != bytes && check::<P>(path, restored, io::empty(), genesis).ok).then_some(REWRITTEN)
}

/// Diagnoses an invalid proof file, and returns the reason and advice. It recognizes three harmless
/// causes: an editor rewrote the file, it is another kind of file, or it belongs to another ledger.
/// In any other case the reason is the original error, `what`.
fn diagnose_proof(bytes: &[u8], genesis: &Genesis, what: String) -> (String, &'static str) {
    let text = saved_text(bytes);
    let text = match &text {
        Ok(text) => text,
        Err(error) => return (error.to_string(), AS_WRITTEN),
    };
    let Ok(proof) = serde_json::from_str::<Proof>(text) else {
        let next = match kind_of(text) {
            Some(Document::Proof) | None => DISTRUST,
            Some(_) => "create a proof with the --proof option of 'submit' or 'get'",
        };
        return (documents::explain(Document::Proof, text, what), next);
    };

    let header = proof.header();
    if header.chain != genesis.chain() {
        let of = header.chain;
        let ours = genesis.chain();
        let what = format!(
            "this is a proof of another ledger (chain {of}), but --genesis is for chain {ours}"
        );
        return (what, "verify it with the genesis file of its own ledger");
    }

    let is_as_written = str::from_utf8(bytes).is_ok_and(|text| Proof::from_json(text).is_ok());
    if is_as_written || check_proof(&proof, genesis).is_err() {
        return (what, DISTRUST);
    }
    (REWRITTEN.into(), AS_WRITTEN)
}

impl Report {
    /// Sets the `facts` that a proof of the application shows. `rows` are added to the report's
    /// table, and `table` follows it.
    pub fn set_proof(
        &mut self,
        facts: &impl Serialize,
        rows: Vec<(&'static str, String)>,
        table: String,
    ) {
        // A `Value` would sort the fields. The text is indented like a field of the report.
        let json = serde_json::to_string_pretty(facts).expect("a report should serialize to JSON");
        let json = RawValue::from_string(json.replace('\n', "\n  ")).expect("it is still JSON");
        self.proof = Some(ProofReport::Application(ApplicationProof {
            json,
            rows,
            table,
        }));
    }

    /// Marks a proof as invalid because of `fault`, and leaves out what it claims to show.
    pub fn reject(&mut self, fault: Found) {
        self.ok = false;
        self.statement = None;
        self.proof = None;
        self.faults.push(fault);
    }

    /// Adds to the statement that a successor ledger did not itself certify who wrote what it
    /// inherited.
    fn note_predecessor(&mut self, genesis: &Genesis) {
        let has_signers = matches!(self.proof, Some(ProofReport::Application(_)));
        if let Some(statement) = &mut self.statement
            && has_signers
            && genesis.successor_of.is_some()
        {
            *statement += " This ledger continues an earlier one. What it inherited has that \
                           ledger's block numbers and names, and is as its founders recorded it.";
        }
    }

    /// Reports the valid `proof` in `file`, which shows a transaction or a value.
    pub fn fill(&mut self, file: &ProofFile, proof: &Proof, shown: Shown, genesis: &Genesis) {
        let (header, certificate, steps) = match proof {
            Proof::Transaction(proof) => (&proof.header, &proof.certificate, &proof.views),
            Proof::State(proof) => (&proof.header, &proof.certificate, &proof.views),
        };

        self.ok = true;
        self.height = header.height;
        self.digest = header.digest();
        self.time = Some(time::write(header.timestamp_us));
        self.blocks = 1;
        self.views = header.view.0 + 1;
        self.signatures = certificate.signatures.len() as u64 + file.signatures();

        let is_map_absence = consortium_engine_client::is_map_absence(proof, &shown, genesis);
        self.proof = Some(match shown {
            Shown::Transaction(proved) => {
                self.signatures += 1;
                let explainer =
                    Explainer::new(genesis.parameters.application_name(), Some(genesis));
                let decoded = explainer.json(&proved.transaction.operation);
                let result = Outcome::new(proved.outcome.code, &proved.outcome.bytes);
                let [_, outcome] = describe_ordered(&decoded, Some(&result));
                let operation = explainer.words(&decoded, statement::CHARS_MAX);
                let words = [operation.as_str(), &outcome];

                if proved.outcome.code == 0 {
                    self.values = ProvedValue::of_transaction(&explainer.keys(&decoded));
                }
                let listed_as = file.name_of(&proved.client);
                self.statement = Some(statement::transaction(
                    &proved, header, genesis, steps, listed_as, words,
                ));

                ProofReport::Transaction {
                    client: proved.client.to_string(),
                    signer: statement::founder_of(&proved.client, genesis, steps),
                    sequence: proved.transaction.sequence,
                    height: proved.height,
                    time: if proved.height == header.height {
                        self.time.clone()
                    } else {
                        None
                    },
                    ledger_sequence: proved.sequence,
                    operation: hex::encode(&proved.transaction.operation),
                    keys: key_rows(&explainer, &decoded),
                    decoded,
                    result,
                }
            }
            Shown::State {
                key, value, root, ..
            } => {
                let mut statement = statement::value(&key, value.as_deref(), header);
                if is_map_absence {
                    statement += " This kind of proof does not exclude that the key was closed \
                                  after an upgrade to format 4. A proof from `history` does.";
                }
                self.statement = Some(statement);
                let proved = value
                    .as_ref()
                    .map(|value| ProvedValue::new(&key, value, None));
                self.values = Vec::from_iter(proved);

                let (key, key_encoding) = Encoding::write(&key);
                let (value, encoding) = value.map(|bytes| Encoding::write(&bytes)).unzip();
                ProofReport::State {
                    key,
                    key_encoding,
                    value,
                    encoding: encoding.unwrap_or_default(),
                    state_root: root,
                }
            }
        });
    }
}

impl ProofReport {
    /// Returns the lines of the table. `certified` is the time of the certified block.
    pub(crate) fn rows(&self, certified: &str) -> Vec<(&'static str, String)> {
        let mut rows = Vec::new();
        match self {
            Self::Transaction {
                client,
                signer,
                sequence,
                height,
                time,
                ledger_sequence,
                decoded,
                result,
                keys,
                ..
            } => {
                rows.push(("client", client.clone()));
                rows.extend(signer.clone().map(|name| ("signer", name)));
                let when = if time.is_some() { "at" } else { "before" };
                rows.push(("executed", format!("in block {height}, {when} {certified}")));
                rows.push(("sequence", sequence.to_string()));
                rows.push(("ledger_sequence", ledger_sequence.to_string()));
                rows.push(("operation", Explainer::name(decoded).to_owned()));
                rows.extend(keys.iter().cloned());
                let [_, result] = describe_ordered(decoded, Some(result));
                rows.push(("result", result));
            }
            Self::State {
                key,
                key_encoding,
                value,
                encoding,
                ..
            } => {
                let bytes =
                    |encoding: &Encoding, text: &str| encoding.read(text).unwrap_or_default();
                let value = value
                    .as_ref()
                    .map(|text| terminal::value(&bytes(encoding, text)));
                rows.push(("key", terminal::bytes(&bytes(key_encoding, key))));
                rows.push(("value", value.unwrap_or_else(|| "(absent)".into())));
            }
            Self::Application(proof) => rows.extend(proof.rows.iter().cloned()),
        }
        rows
    }
}

/// Returns the lines of the table that show the keys and values of an operation in full.
fn key_rows(explainer: &Explainer, operation: &serde_json::Value) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    for used in explainer.keys(operation) {
        rows.push(("key", terminal::bytes(&used.key)));
        if let Some(value) = &used.value {
            rows.push(("value", terminal::value(value)));
        } else if used.action.ends_with("del") {
            rows.push(("value", "(none: a deletion)".to_owned()));
        }
    }
    rows
}

/// A value that a proof shows to have been written.
#[derive(Clone, Debug)]
pub struct ProvedValue {
    /// The key.
    pub key: Bytes,
    /// Its value.
    pub value: Bytes,
    /// The number of that version, if the proof shows it.
    pub version: Option<u64>,
}

impl ProvedValue {
    /// Copies `key` and `value`.
    pub fn new(key: &[u8], value: &[u8], version: Option<u64>) -> Self {
        Self {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            version,
        }
    }

    /// Returns the writes of a successful transaction. Those of a proposal may never have executed.
    pub(crate) fn of_transaction(keys: &[KeyUse]) -> Vec<Self> {
        let writes = keys
            .iter()
            .filter(|used| matches!(&*used.action, "put" | "cas" | "set"));
        let proved = |used: &KeyUse| Some(Self::new(&used.key, used.value.as_ref()?, None));
        writes.filter_map(proved).collect()
    }
}
