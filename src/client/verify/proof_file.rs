//! Verifies a whole proof file, including the error probability that it states.
//!
//! The fields `finality` and `chance` are not signed, so they are recomputed from the genesis
//! file and the view chain. Otherwise a file could claim more certainty than its ledger gives.
//!
//! The view chain grows with the ledger's age. The canonical layout has one step on each line, so
//! [`ProofFile`] verifies the steps while it reads them, and keeps only the last.

use std::collections::BTreeMap;
use std::io::{BufRead, Read};

use consortium_application::map::MapProof;
use consortium_application::{Service, offers};
use consortium_blocks::proof::{PROOF_BYTES_MAX, Proof, ProofError};
use consortium_blocks::{Chance, Feature, Genesis, Step, ViewChain};
use consortium_consensus::{ChoiceError, EngineChoice};
use consortium_crypto::{PublicKey, Verifier};

use crate::error::unproved;
use crate::{ClientError, Shown, TrustRoot};

/// The line before the first step, without its indentation.
const VIEWS_LINE: &[u8] = b"\"views\": [\n";
/// The size of the lines whose signatures are verified as one batch.
const BATCH_BYTES: usize = 1 << 20;

/// Parses and verifies the text of a proof file, as `consortium verify` does. Returns the proof and
/// what it shows. The text may have at most [`PROOF_BYTES_MAX`] bytes, but [`ProofFile`] reads
/// longer files.
///
/// # Errors
///
/// Returns [`ClientError::Unproved`] if the proof is invalid or the file has been edited.
pub fn check_proof_file(text: &str, genesis: &Genesis) -> Result<(Proof, Shown), ClientError> {
    check_text(text, genesis, &TrustRoot::of(genesis)?)
}

/// A proof file or disclosure with any number of committee changes, which have been verified.
#[derive(Debug)]
pub struct ProofFile {
    text: String,
    genesis: Genesis,
    rules: TrustRoot,
    signatures: u64,
    /// The last name under which each identity key was a member.
    names: BTreeMap<PublicKey, String>,
}

impl ProofFile {
    /// Reads a file and verifies its committee changes. [`ProofFile::check`] verifies the rest.
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] if a committee change is invalid or reading fails.
    pub fn read(mut reader: impl BufRead, genesis: &Genesis) -> Result<Self, ClientError> {
        let founders = genesis.founders.iter();
        let mut file = Self {
            text: String::new(),
            genesis: genesis.clone(),
            rules: TrustRoot::of(genesis)?.with_short_proofs(),
            signatures: 0,
            names: founders
                .map(|founder| (founder.identity, founder.name.clone()))
                .collect(),
        };

        let mut text = Vec::new();
        let mut has_steps = false;
        while let line @ [_, ..] = append_line(&mut reader, &mut text)? {
            if !has_steps && line.trim_ascii_start() == VIEWS_LINE {
                let indent = line.len() - VIEWS_LINE.len() + 2;
                text.extend(file.read_steps(&mut reader, indent)?);
                has_steps = true;
            }
        }

        // The parser reports invalid UTF-8 like any other malformed proof.
        file.text = String::from_utf8_lossy(&text).into_owned();
        Ok(file)
    }

    /// Verifies the lines that contain steps, and returns the last of them.
    fn read_steps(
        &mut self,
        reader: &mut impl BufRead,
        indent: usize,
    ) -> Result<Vec<u8>, ClientError> {
        let mut chain = ViewChain::of(&self.genesis).map_err(unproved)?;
        let mut steps = Vec::new();
        let mut bytes = 0;
        loop {
            let mut line = Vec::new();
            bytes += append_line(reader, &mut line)?.len();
            let is_last = !line.ends_with(b",\n");
            let step = parse_step(&line, indent, if is_last { "\n" } else { ",\n" })?;

            for listed in &step.body.members {
                self.names.insert(listed.identity, listed.name.clone());
            }
            steps.push(step);
            if !is_last && bytes < BATCH_BYTES {
                continue;
            }

            chain.walk(&steps, &Verifier::ed25519()).map_err(unproved)?;
            self.signatures += chain.signatures();
            let newest = steps.split_off(steps.len() - 1);
            if is_last {
                self.rules.resume(newest);
                return Ok(line);
            }

            chain =
                ViewChain::resume(&self.genesis, &newest[0]).expect("a verified step is intact");
            steps = Vec::new();
            bytes = 0;
        }
    }

    /// Verifies the file like [`check_proof_file`]. The proof that it returns is
    /// [short](TrustRoot::with_short_proofs).
    ///
    /// # Errors
    ///
    /// Returns [`ClientError::Unproved`] if the proof is invalid or the file has been edited.
    pub fn check(&self) -> Result<(Proof, Shown), ClientError> {
        check_text(&self.text, &self.genesis, &self.rules)
    }

    /// Returns the text of the file with only its last committee change. To verify a disclosure,
    /// parse this text and use [`ProofFile::rules`].
    pub fn short_text(&self) -> &str {
        &self.text
    }

    /// Returns a root of trust that has verified the file's committee changes.
    pub fn rules(&self) -> &TrustRoot {
        &self.rules
    }

    /// Returns the number of signatures in the committee changes.
    pub fn signatures(&self) -> u64 {
        self.signatures
    }

    /// Returns the last name under which the genesis file or a committee change lists `identity`.
    pub fn name_of(&self, identity: &PublicKey) -> Option<&str> {
        self.names.get(identity).map(String::as_str)
    }
}

/// Appends the next line to `text`, and returns that line. Appends nothing once `text` is too long
/// for a proof, which the parser then reports.
fn append_line<'a>(
    reader: &mut impl BufRead,
    text: &'a mut Vec<u8>,
) -> Result<&'a [u8], ClientError> {
    let start = text.len();
    let room = (PROOF_BYTES_MAX + 1).saturating_sub(start);
    reader
        .take(room as u64)
        .read_until(b'\n', text)
        .map_err(unproved)?;
    Ok(&text[start..])
}

/// Parses a line that must be exactly `indent` spaces, a step and `end`.
fn parse_step(line: &[u8], indent: usize, end: &str) -> Result<Step, ClientError> {
    let json = line.strip_suffix(end.as_bytes()).unwrap_or(line);
    let step: Step = serde_json::from_slice(json).map_err(|error| {
        let reason = format!("a committee change: {error}");
        unproved(ProofError::Json { reason })
    })?;

    let canonical = format!(
        "{}\"{}\"{end}",
        " ".repeat(indent),
        const_hex::encode(step.to_bytes())
    );
    if line != canonical.as_bytes() {
        return Err(unproved(ProofError::NotCanonical));
    }
    Ok(step)
}

fn check_text(
    text: &str,
    genesis: &Genesis,
    rules: &TrustRoot,
) -> Result<(Proof, Shown), ClientError> {
    let (proof, stated) = Proof::from_json_with_chance(text).map_err(unproved)?;
    let shown = rules.check_proof(&proof)?;

    if stated.is_some_and(|chance| !is_guaranteed(chance, genesis, proof.members_count(genesis))) {
        return Err(unproved(
            "the error probability stated in the proof differs from the one that the ledger's \
             consensus engine guarantees",
        ));
    }
    if genesis.rules().has(Feature::Closings) && is_map_absence(&proof, &shown, genesis) {
        return Err(unproved(
            "the proof does not show that the key is absent, because the key may be closed",
        ));
    }

    Ok((proof, shown))
}

/// Returns whether `proof` shows only that a key is not in the Merkle map. That is also true of a
/// closed key.
pub fn is_map_absence(proof: &Proof, shown: &Shown, genesis: &Genesis) -> bool {
    is_of_map(proof)
        && matches!(shown, Shown::State { value: None, .. })
        && offers(genesis.parameters.application_name(), Service::Queries)
}

/// Returns whether `proof` comes from a Merkle map, and not from a query.
pub(crate) fn is_of_map(proof: &Proof) -> bool {
    matches!(proof, Proof::State(state) if MapProof::from_bytes(&state.map).is_ok())
}

fn is_guaranteed(stated: Chance, genesis: &Genesis, members: usize) -> bool {
    let engine = EngineChoice::parse(&genesis.parameters.group_engine);
    match engine.and_then(|engine| engine.finality(members)) {
        Ok(finality) => finality.chance(members) == Some(stated),
        // Only a program that contains a plug-in engine can compute its bound.
        Err(ChoiceError::Registry(_)) => stated.members == members,
        Err(_) => false,
    }
}
