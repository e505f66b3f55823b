//! The `client consent` command, and the use of its line in the commands that name a key.

use clap::Args;
use consortium_business_procedures::consent::{AnnounceError, ClientConsent, ParseError};
use consortium_datadir::shell_quoting::word;
use consortium_procedures::consent::ParseError::{NoKey, NoSignature};
use serde::Serialize;

use crate::blocks::Genesis;
use crate::cli::commands::client::{Member, check_name};
use crate::cli::shell::failure::{ErrorName, Failure};
use crate::cli::shell::next_step::NextStep;
use crate::cli::shell::options::Common;
use crate::cli::shell::output::{Output, say};
use crate::cli::shell::signing::client_key;
use crate::cli::shell::target::{QUICK, Targets};
use crate::cli::shell::terminal;
use crate::client::{Api, Keystore};
use crate::committee::Height;
use crate::crypto::{Digest, PublicKey, SecretKey};
use crate::membership::register::Consent;

#[derive(Debug, Args)]
pub(crate) struct ConsentArgs {
    /// The member, and the name that it will give the key.
    #[arg(value_name = "MEMBER/NAME")]
    signer: String,
    /// A key in $CONSORTIUM_HOME, which is created on first use [default: NAME].
    key: Option<String>,
    /// A recent height of the ledger. With --genesis, it is needed after a million blocks.
    #[arg(long, value_name = "N")]
    height: Option<u64>,
}

/// The output of `client consent`.
#[derive(Serialize)]
struct Consented {
    name: String,
    key: PublicKey,
    /// The consent without the reading key.
    consent: String,
    line: String,
}

impl ConsentArgs {
    pub(super) fn run_offline(&self, common: &Common, genesis: &Genesis) -> Result<(), Failure> {
        self.print(common, &genesis.chain(), Some(genesis), Height(0))
    }

    pub(super) async fn run(&self, common: &Common, targets: &Targets) -> Result<(), Failure> {
        let chain = targets.chain().await?;

        // The consent itself is valid at any height, so no member has to respond.
        let statuses = targets.every(async |api: Api, _| api.status(QUICK).await);
        let statuses = statuses.await.into_iter().flatten();
        let mut heights = Vec::from_iter(statuses.map(|status| status.tip.height));
        heights.sort_unstable();
        let median = heights.get(heights.len() / 2).copied().unwrap_or(Height(0));

        self.print(common, &chain, targets.genesis.as_ref(), median)
    }

    fn print(
        &self,
        common: &Common,
        chain: &Digest,
        genesis: Option<&Genesis>,
        known: Height,
    ) -> Result<(), Failure> {
        let signer = &self.signer;
        let Some((member, name)) = signer.split_once('/') else {
            let what = format!("{signer:?} is not of the form MEMBER/NAME");
            return Err(Failure::usage(
                ErrorName::InvalidName,
                what,
                "write for example alice/billing",
            ));
        };
        check_name(name)?;

        let secret = local_key(self.key.as_deref().unwrap_or(name), name)?;
        let consent = Consent::make(chain, member, name, &secret);
        let height = self.height.map_or(known, Height);
        let line = ClientConsent::with_reading_key(consent, &secret, chain, genesis, height);
        let consented = Consented {
            name: signer.clone(),
            key: consent.key,
            consent: ClientConsent::alone(consent).to_string(),
            line: line.to_string(),
        };

        Output::new(common).document(&consented, |consented| consented.line.clone())?;
        if let Some(last) = line.last_height() {
            say(format!(
                "note: the line also announces the reading key, up to the ledger's height {last} \
                 (see --height)"
            ));
        }
        say(format!(
            "next: send the line above to that member's operator, who runs `consortium client add \
             {} LINE --reads PREFIXES --writes PREFIXES --dir MEMBER_DIR`, or for a desk \
             `consortium desk setup LINE`",
            word(name.as_ref())
        ));
        Ok(())
    }
}

/// Returns the local key `file` for the client `name`, and creates it if it does not exist.
fn local_key(file: &str, name: &str) -> Result<SecretKey, Failure> {
    // A missing key is expected if it has the client's name. With any other name it may be a typo,
    // so `client_key` prints a note.
    if file == name {
        Ok(Keystore::from_environment()?.key(file)?)
    } else {
        client_key(file)
    }
}

/// Signs the consent of the local key `file` to be the client `name` of `member`.
pub(super) async fn of_local(
    targets: &Targets,
    file: &str,
    member: &Member,
    name: &str,
) -> Result<ClientConsent, Failure> {
    let chain = targets.chain().await?;
    let secret = local_key(file, name)?;
    Ok(ClientConsent::with_reading_key(
        Consent::make(&chain, &member.name, name, &secret),
        &secret,
        &chain,
        targets.genesis.as_ref(),
        member.named.height,
    ))
}

/// Parses the output of `client consent`. Returns `None` if `text` is the name of a local key.
pub(super) fn parse(
    text: &str,
    member: &str,
    name: &str,
) -> Result<Option<ClientConsent>, Failure> {
    let what = match ClientConsent::parse(text) {
        Ok(line) => return Ok(Some(line)),
        Err(ParseError::Consent(NoKey)) => return Ok(None),
        Err(ParseError::Consent(NoSignature)) => {
            "a key can be added only with its holder's consent. Expected the key and the holder's \
             signature in the form KEY:SIGNATURE"
                .to_owned()
        }
        Err(error @ ParseError::Announcement) => error.to_string(),
    };
    let next = ask_for_consent(&format!("{member}/{name}"));
    Err(Failure::usage(ErrorName::NoConsent, what, next))
}

pub(super) fn ask_for_consent(signer: &str) -> NextStep {
    format!(
        "on the machine that has the key, run `consortium client consent {} --genesis FILE`, then \
         repeat this command and give the line that it prints as the KEY argument",
        word(signer.as_ref())
    )
    .into()
}

/// Announces the reading key of the client `signer`, which has just been named. If that fails, it
/// returns the step that remains. `is_repeatable` says whether the command can be run again, which
/// also works for a client that may not submit.
pub(super) async fn announce(
    targets: &Targets,
    line: &ClientConsent,
    signer: &str,
    is_repeatable: bool,
) -> Option<String> {
    let error = line.announce_reading_key(targets).await.err()?;
    let with_line = |option: String| {
        format!(
            "repeat this command with the line from `consortium client consent {}{option}`",
            word(signer.as_ref())
        )
    };
    let remedy = match &error {
        _ if !is_repeatable => {
            "run `consortium reading-key announce --key NAME` on its machine".to_owned()
        }
        AnnounceError::OtherHeight { height } => with_line(format!(" --height {height}")),
        AnnounceError::NotCarried | AnnounceError::NotSigned => with_line(String::new()),
        AnnounceError::Rejected { .. } => {
            "let it submit, and run `consortium reading-key announce --key NAME` on its machine"
                .to_owned()
        }
        AnnounceError::NotShown | AnnounceError::Request(_) => "repeat this command".to_owned(),
    };
    let step = format!(
        "the reading key is not announced, because {}. If {signer} is to read confidential \
         spaces, {remedy}",
        terminal::line(&error.to_string())
    );

    // Nothing has failed if the holder did not ask for an announcement.
    if matches!(error, AnnounceError::NotCarried) {
        say(format!("note: {step}"));
        return None;
    }
    Some(step)
}
