//! The options and subcommands of `space` that concern the readers of confidential spaces.

use bytes::Bytes;
use clap::{Args, Subcommand};
use consortium_api::Submitted;
use consortium_cli::shell::failure::{ErrorName, Failure};
use consortium_cli::shell::next_step::{next, on_ledger};
use consortium_cli::shell::options::{Common, Signing};
use consortium_cli::shell::output::{Output, pairs, say, table};
use consortium_cli::shell::values::key_of;
use consortium_cli::shell::{lists, terminal};
use consortium_client::confidential::{Change, Keyring, Names, PRIVATE, fingerprint};
use consortium_crypto::PublicKey;
use consortium_records::{ConfidentialSpace, NewSpace, Query, Who};
use serde_json::json;

use crate::shared::confidential::advice::{self, explain};
use crate::shared::confidential::{announce_local, keyring_of, repair};
use crate::shared::explain::Explained;
use crate::shared::reads::reader::Reader;
use crate::shared::rejection::judge;

/// The options of `space create` that make the space confidential.
#[derive(Debug, Args)]
pub(crate) struct NewReaders {
    /// Encrypt the values, so that only the signer and these members or clients can read them.
    /// PREFIX must begin with _private/MEMBER/.
    #[arg(
        long,
        value_name = "WHO",
        value_delimiter = ',',
        conflicts_with_all = ["evict", "grow"]
    )]
    #[arg(value_parser = lists::item::<Who>)]
    readers: Vec<Who>,
    /// Also hide the part of each key that follows PREFIX.
    #[arg(long, requires = "readers")]
    pub(crate) hide_keys: bool,
}

/// The options of `space change` that change the readers.
#[derive(Debug, Args)]
pub(crate) struct ReaderChanges {
    /// Readers to add to a confidential space, separated by commas. They can read its past too.
    #[arg(
        long,
        value_name = "WHO",
        value_delimiter = ',',
        conflicts_with = "vote"
    )]
    #[arg(value_parser = lists::item::<Who>)]
    add_readers: Vec<Who>,
    /// Let the added readers read only what is written from now on.
    #[arg(long, requires = "add_readers")]
    from_now: bool,
    /// Readers to remove, separated by commas. They can still read what was written before.
    #[arg(
        long,
        value_name = "WHO",
        value_delimiter = ',',
        conflicts_with = "vote"
    )]
    #[arg(value_parser = lists::item::<Who>)]
    remove_readers: Vec<Who>,
    /// Encrypt with a new secret from now on, for example after a reader has replaced its key.
    #[arg(long, conflicts_with = "vote")]
    new_epoch: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ReadersCommand {
    /// Show who can read a confidential space.
    #[command(after_help = "Example:  consortium space readers _private/alice/deals/")]
    Readers {
        /// The prefix of the space.
        prefix: String,
        /// Read PREFIX as hexadecimal.
        #[arg(long)]
        hex: bool,
    },
    /// Unblock your confidential spaces after a reader has left or was revoked.
    #[command(after_help = "Example:  consortium space repair --dir alice")]
    Repair {
        /// The readers' new public keys that you have checked, separated by commas.
        #[arg(long, value_name = "KEY", value_delimiter = ',')]
        #[arg(value_parser = lists::item::<PublicKey>)]
        trust: Vec<PublicKey>,
        #[command(flatten)]
        signing: Signing,
    },
    /// Accept a confidential space and its readers as they are now, and print them.
    #[command(after_help = "Example:  consortium space trust _private/alice/deals/")]
    Trust {
        /// The prefix of the space.
        prefix: String,
        /// Read PREFIX as hexadecimal.
        #[arg(long)]
        hex: bool,
        #[command(flatten)]
        signing: Signing,
    },
}

pub(crate) async fn run(common: &Common, command: &ReadersCommand) -> Result<(), Failure> {
    let reader = Reader::find(common, false).await?;
    match command {
        ReadersCommand::Readers { prefix, hex } => {
            print(common, &reader, key_of(prefix, *hex)?).await
        }
        ReadersCommand::Repair { trust, signing } => {
            repair::run(common, &reader.targets, signing, trust).await
        }
        ReadersCommand::Trust {
            prefix,
            hex,
            signing,
        } => {
            let prefix = key_of(prefix, *hex)?;
            let keyring = keyring_of(&reader.targets, signing.secret(common)?).await?;
            // Another request could get another answer, so this shows exactly what was accepted.
            print_space(common, &keyring.trust(&prefix).await.explained()?)
        }
    }
}

impl NewReaders {
    pub(crate) fn is_given(&self) -> bool {
        !self.readers.is_empty()
    }

    /// Creates `space` as a confidential one, and prints its readers.
    pub(crate) async fn create(
        &self,
        common: &Common,
        space: NewSpace,
        signing: &Signing,
    ) -> Result<(), Failure> {
        let prefix = space.prefix.clone();
        let is_forgettable = space.rules.is_forgettable;
        let name = prefix.strip_prefix(PRIVATE.as_bytes());
        let end = name.and_then(|name| name.iter().position(|byte| *byte == b'/'));
        let Some(owner) = name.zip(end).map(|(name, end)| &name[..end]) else {
            return Err(Failure::usage(
                ErrorName::CannotBeConfidential,
                format!(
                    "{} cannot be a confidential space",
                    terminal::bytes(&prefix)
                ),
                "choose a prefix that begins with _private/MEMBER/, with the name of your member",
            ));
        };

        let reader = Reader::find(common, true).await?;
        let secret = signing.or_member(common, str::from_utf8(owner).ok())?;
        let keyring = keyring_of(&reader.targets, secret).await?;
        announce_local(common, &reader.targets, &self.readers).await?;

        let names = if self.hide_keys {
            Names::Hidden
        } else {
            Names::Visible
        };
        let submitted = keyring
            .create_space(space, &self.readers, names)
            .await
            .explained()?;
        check(&keyring, &submitted).await?;
        print(common, &reader, prefix).await?;

        let risk = if is_forgettable {
            "A reader's stolen key opens the encrypted values until they are forgotten"
        } else {
            "The encrypted values cannot be erased, and a reader's stolen key opens them"
        };
        say(format!(
            "note: every member can see who writes here, when and roughly how much. {risk}"
        ));
        Ok(())
    }
}

impl ReaderChanges {
    pub(crate) fn is_given(&self) -> bool {
        self.new_epoch || self.changes_names()
    }

    pub(crate) fn changes_names(&self) -> bool {
        !self.add_readers.is_empty() || !self.remove_readers.is_empty()
    }

    /// Changes the readers of the space at `prefix`. Unless `is_last` is false because other
    /// changes follow, it then prints them.
    pub(crate) async fn apply(
        &self,
        common: &Common,
        prefix: Bytes,
        signing: &Signing,
        is_last: bool,
    ) -> Result<(), Failure> {
        let reader = Reader::find(common, true).await?;
        let spaces = reader.spaces(&prefix).await?;
        let owner = spaces.first().map(|space| &space.owner);
        // The ledger remembers only one request of each joint owner.
        if !is_last && owner.is_some_and(Who::is_joint) {
            let what = "joint owners cannot change the readers together with anything else";
            return Err(Failure::usage(
                ErrorName::ConflictingOptions,
                what,
                "run one command for each",
            ));
        }

        let secret = signing.or_member(common, owner.and_then(|owner| owner.accounts().next()))?;
        let keyring = keyring_of(&reader.targets, secret).await?;
        announce_local(common, &reader.targets, &self.add_readers).await?;

        let added = self.add_readers.iter().cloned();
        let mut change = added.fold(Change::default(), Change::add);
        change = self
            .remove_readers
            .iter()
            .cloned()
            .fold(change, Change::remove);
        if self.from_now {
            change = change.from_now();
        }
        if self.new_epoch {
            change = change.new_epoch();
        }

        let submitted = keyring.change_readers(&prefix, &change).await;
        let submitted = submitted.map_err(|error| explain(error, signing.name()))?;
        check(&keyring, &submitted).await?;
        if is_last {
            print(common, &reader, prefix).await?;
        }
        Ok(())
    }
}

async fn check(keyring: &Keyring, submitted: &Submitted) -> Result<(), Failure> {
    judge(keyring.client(), &[], submitted).await?;
    if let Some(waiting) = awaited_owners(submitted) {
        say(format!(
            "note: the space is owned jointly and its readers are unchanged so far. It is \
             {waiting} to run the same command"
        ));
    }
    Ok(())
}

async fn print(common: &Common, reader: &Reader, prefix: Bytes) -> Result<(), Failure> {
    let query = Query::confidential(prefix.clone());
    let Some(space) = reader.first(query).await?.answer.confidential else {
        return Err(Failure::refused(
            ErrorName::NoConfidentialSpace,
            format!(
                "no confidential space contains {}",
                terminal::bytes(&prefix)
            ),
            next!["list the spaces with ", on_ledger("space show _private/")],
        ));
    };

    print_space(common, &space)
}

fn print_space(common: &Common, space: &ConfidentialSpace) -> Result<(), Failure> {
    let mut readers = Vec::from_iter(&space.readers);
    readers.sort_by_key(|(_, reader)| reader.who.to_string());

    for (_, reader) in readers.iter().filter(|(_, reader)| reader.first_epoch == 0) {
        let who = &reader.who;
        let prefix = advice::word(&space.prefix);
        say(format!(
            "note: {who} cannot read anything yet. Unless a restore has undone its removal, the \
             owner must repeat `consortium space change {prefix} --add-readers WHO`, with \
             --from-now if {who} must not read the past"
        ));
    }

    let id = hex::encode(space.id);
    let hides_keys = space.names == Names::Hidden;
    let all = readers.iter().map(
        |(key, reader)| json!({"name": reader.who, "key": key, "first_epoch": reader.first_epoch}),
    );
    let (text, encoding) = consortium_api::Encoding::write(&space.prefix);
    let document = json!({
        "prefix": text,
        "encoding": encoding,
        "id": id,
        "hides_keys": hides_keys,
        "removed": space.is_removed,
        "epoch": space.epoch,
        "fingerprint": fingerprint(space),
        "readers": Vec::from_iter(all),
    });

    Output::new(common).document(&document, |_| {
        let removed = if space.is_removed { " (removed)" } else { "" };
        let head = pairs(&[
            ("prefix", terminal::bytes(&space.prefix) + removed),
            ("id", id.clone()),
            ("keys", if hides_keys { "hidden" } else { "visible" }.into()),
            ("epoch", space.epoch.to_string()),
            ("fingerprint", fingerprint(space).to_string()),
        ]);

        let rows = readers.iter().map(|(key, reader)| {
            let name = terminal::bytes(reader.who.to_string().as_bytes());
            vec![name, reader.first_epoch.to_string(), key.to_string()]
        });
        let rows = table(&["reader", "from_epoch", "key"], &Vec::from_iter(rows));
        format!("{head}\n\n{rows}")
    })
}

/// Returns the words that name the joint owners who have yet to ask for the same change.
pub(super) fn awaited_owners(submitted: &Submitted) -> Option<&str> {
    let result = submitted.result.as_ref()?;
    (!result.value.is_empty()).then_some(&result.value)
}
