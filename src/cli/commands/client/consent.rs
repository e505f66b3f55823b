//! The `client consent` command, and the use of its line in the commands that name a key.

use clap::Args;
use consortium_blocks::Genesis;
use consortium_committee::Height;
use consortium_crypto::{Digest, PublicKey, SecretKey};
use consortium_datadir::shell_quoting::word;
use consortium_engine_client::{Api, Keystore};
use consortium_membership::register::NameRequest;
use consortium_procedures::name_request;
use consortium_procedures::name_request::ParseError::{NoKey, NoSignature};
use serde::Serialize;

use crate::commands::client::{Member, check_name};
use crate::shared::keys::NameRequestLine;
use crate::shell::failure::{ErrorName, Failure};
use crate::shell::next_step::NextStep;
use crate::shell::options::Common;
use crate::shell::output::{Output, say};
use crate::shell::signing::client_key;
use crate::shell::target::{QUICK, Targets};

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
struct ConsentOutput {
    name: String,
    key: PublicKey,
    /// The name request without the application's part.
    consent: String,
    line: String,
}

impl ConsentArgs {
    pub(super) fn run_offline<L: NameRequestLine>(
        &self,
        common: &Common,
        genesis: &Genesis,
    ) -> Result<(), Failure> {
        self.print::<L>(common, &genesis.chain(), Some(genesis), Height(0))
    }

    pub(super) async fn run<L: NameRequestLine>(
        &self,
        common: &Common,
        targets: &Targets,
    ) -> Result<(), Failure> {
        let chain = targets.chain().await?;

        // The name request itself is valid at any height, so no member has to respond.
        let statuses = targets.every(async |api: Api, _| api.status(QUICK).await);
        let statuses = statuses.await.into_iter().flatten();
        let mut heights = Vec::from_iter(statuses.map(|status| status.tip.height));
        heights.sort_unstable();
        let median = heights.get(heights.len() / 2).copied().unwrap_or(Height(0));

        self.print::<L>(common, &chain, targets.genesis.as_ref(), median)
    }

    fn print<L: NameRequestLine>(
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
        let name_request = NameRequest::make(chain, member, name, &secret);
        let height = self.height.map_or(known, Height);
        let line = L::new(name_request, &secret, chain, genesis, height);
        let output = ConsentOutput {
            name: signer.clone(),
            key: name_request.key,
            consent: name_request::line(&name_request),
            line: line.text(),
        };

        Output::new(common).document(&output, |output| output.line.clone())?;
        if let Some(note) = line.note() {
            say(note);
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

/// Signs the request of the local key `file` to be the client `name` of `member`.
pub(super) async fn of_local<L: NameRequestLine>(
    targets: &Targets,
    file: &str,
    member: &Member,
    name: &str,
) -> Result<L, Failure> {
    let chain = targets.chain().await?;
    let secret = local_key(file, name)?;
    Ok(L::new(
        NameRequest::make(&chain, &member.name, name, &secret),
        &secret,
        &chain,
        targets.genesis.as_ref(),
        member.named.height,
    ))
}

/// Parses the output of `client consent`. Returns `None` if `text` is the name of a local key.
pub(super) fn parse<L: NameRequestLine>(
    text: &str,
    member: &str,
    name: &str,
) -> Result<Option<L>, Failure> {
    let what = match name_request::parse(text) {
        Ok((name_request, _)) => match L::parse(name_request, text) {
            Ok(line) => return Ok(Some(line)),
            Err(what) => what,
        },
        Err(NoKey) => return Ok(None),
        Err(NoSignature) => {
            "a key can be added only with its holder's request. Expected the key and the holder's \
             signature in the form KEY:SIGNATURE"
                .to_owned()
        }
    };
    let next = ask_for_name_request(&format!("{member}/{name}"));
    Err(Failure::usage(ErrorName::NoConsent, what, next))
}

pub(super) fn ask_for_name_request(signer: &str) -> NextStep {
    format!(
        "on the machine that has the key, run `consortium client consent {} --genesis FILE`, then \
         repeat this command and give the line that it prints as the KEY argument",
        word(signer.as_ref())
    )
    .into()
}
