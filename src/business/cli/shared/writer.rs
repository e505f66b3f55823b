//! Writes entries with the key that a command signs with, and explains the errors.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use clap::Args;
use consortium_api::Wait;
use consortium_application::Application;
use consortium_business_procedures::ledger::Clients;
use consortium_cli::commands::submit::Answer;
use consortium_cli::shell::failure::{ErrorName, Exit, Failure};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::packaged;
use consortium_cli::shell::target::Targets;
use consortium_client::entries::{Checked, Entries, Error};
use consortium_client::{Client, Keystore};
use consortium_crypto::SecretKey;
use consortium_records::{Records, Update};

use crate::shared::entry_advice;
use crate::shared::reads::source::open_archive;

/// The option that lets a write follow an erasure.
#[derive(Clone, Copy, Debug, Default, Args)]
pub(crate) struct Rewrite {
    /// Write erasable values although the record has been erased.
    #[arg(long)]
    rewrite_erased: bool,
}

/// The entries of a client, with what is needed to explain their errors.
pub(crate) struct Writer {
    pub(crate) entries: Entries,
    pub(crate) client: Client,
    pub(crate) targets: Targets,
    /// The name of the signing key.
    signer: String,
}

impl Writer {
    /// Connects with `secret`, which `signing` has chosen.
    pub(crate) async fn connect(
        targets: &Targets,
        secret: SecretKey,
        signing: &Signing,
    ) -> Result<Self, Failure> {
        Ok(Self::new(
            targets,
            &targets.records_client(secret).await?,
            signing,
        ))
    }

    pub(crate) fn explain<T>(&self, result: Result<T, Error>) -> Result<T, Failure> {
        result.map_err(|error| self.failure(error))
    }

    /// Returns `terms` in a form that the members can try, which has no set of a secret record.
    pub(crate) async fn for_trial(&self, terms: Update) -> Result<Update, Failure> {
        if terms.sets.is_empty() {
            return Ok(terms);
        }
        self.explain(self.entries.without_secret_sets(terms).await)
    }

    pub(crate) fn new(targets: &Targets, client: &Client, signing: &Signing) -> Self {
        // A missing home directory is reported only when an operation needs it.
        let entries = match packaged::keystore() {
            Ok(keystore) => client.entries().with_keystore(keystore),
            Err(_) => client.entries(),
        };

        Self {
            entries,
            client: client.clone(),
            targets: targets.clone(),
            signer: signing.name().unwrap_or("the default key").to_owned(),
        }
    }

    /// Applies the option `--rewrite-erased`.
    pub(crate) fn with(mut self, rewrite: Rewrite) -> Self {
        if rewrite.rewrite_erased {
            self.entries = self.entries.rewriting_erased();
        }
        self
    }

    /// Makes the entries read closed keys from the archive at `url`.
    pub(crate) fn read_books(&mut self, common: &Common, url: &str) -> Result<(), Failure> {
        let archive = Arc::new(open_archive(common, url)?);
        self.entries = self.entries.with_books(archive);
        Ok(())
    }

    /// Fails if `operation` would publish a secret.
    pub(crate) async fn check(&self, operation: Bytes) -> Result<Checked, Failure> {
        self.explain(self.entries.check(operation).await)
    }

    /// Returns the result of a step with which the command builds the write with `id`. The library
    /// decides whether that step's refusal would deny an earlier attempt.
    pub(crate) async fn unless_executed<T>(
        &self,
        id: Option<&str>,
        prepared: Result<T, Failure>,
    ) -> Result<T, Failure> {
        // A field that takes no attachment is a usage error, but a rulebook may have changed it.
        if let (Err(failure), Some(id)) = (&prepared, id)
            && (failure.exit == Exit::Refused || *failure.name == ErrorName::CannotAttach)
        {
            self.explain(Box::pin(self.entries.require_no_effect(id)).await)?;
        }
        prepared
    }

    /// Submits `operation`, with the idempotency id in `id` if there is one. The answer has the
    /// keys that the rulebook has given to new records.
    pub(crate) async fn submit(
        &self,
        operation: &Bytes,
        id: Option<(&Keystore, &str)>,
        wait: Wait,
    ) -> Result<Answer, Failure> {
        let (submitted, keys) =
            self.explain(self.entries.submit(operation.clone(), id, wait).await)?;

        let mut answer = Answer::from(submitted);
        let result = answer.submitted.result.as_ref();
        if result.is_some_and(|result| result.code == 0) {
            let given = BTreeSet::from_iter(Records::new().keys(operation));
            let new = keys.iter().filter(|key| !given.contains(*key));
            answer.new_keys = new.map(|key| String::from_utf8_lossy(key).into()).collect();
        }
        Ok(answer)
    }

    /// Returns `operation` with its confidential keys and values encrypted, for a dry run.
    pub(crate) async fn seal_for_dry_run(&self, operation: Bytes) -> Result<Bytes, Failure> {
        self.explain(self.entries.seal_for_dry_run(operation).await)
    }

    pub(crate) fn failure(&self, error: Error) -> Failure {
        if matches!(error, Error::NeedsGenesis) {
            let what = "keys under _private/ can be confidential, and writing them needs the \
                        genesis file, so nothing was sent";
            return Failure::usage(ErrorName::NeedsGenesis, what, "add --genesis FILE");
        }
        entry_advice::of_entries(error, Some(&self.targets), Some(&self.signer))
    }
}
