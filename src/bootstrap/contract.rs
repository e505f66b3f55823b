//! The interface between the bootstrap machine and its driver: options, commands, records and
//! events.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use consortium_blocks::body::{Checkpoint, Reconfiguration};
use consortium_blocks::{BlockRef, Genesis, Header, Step, ViewChainError};
use consortium_checkpoint::{Leaf, Lie, Manifest, ManifestError, Page};
use consortium_committee::{Certificate, Height, MemberId, Taken, ViewId};
use consortium_crypto::{Digest, PublicKey, Verifier};
use serde::{Deserialize, Serialize};

use super::message::Ask;

/// A view (epoch) that the operator trusts in place of genesis, identified by the block that
/// started it. Its text form is `VIEW:DIGEST`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The pinned view, which must be 1 or higher.
    pub view: ViewId,
    /// The header digest of the reconfiguration block that started the view.
    pub digest: Digest,
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.view, self.digest)
    }
}

/// The error for parsing text that is not a valid [`Pin`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "'{text}' is not a valid pin: use VIEW:DIGEST, with a view number of at least 1 and the 64 hex \
     digits of the block that started that view"
)]
pub struct PinError {
    text: String,
}

impl FromStr for Pin {
    type Err = PinError;

    fn from_str(text: &str) -> Result<Self, PinError> {
        let invalid = || PinError {
            text: text.chars().take(80).collect(),
        };
        let (view, digest) = text.split_once(':').ok_or_else(invalid)?;
        let view = ViewId(view.parse().map_err(|_| invalid())?);
        let digest = digest.parse().map_err(|_| invalid())?;

        // View 0 cannot be pinned, because the genesis document defines it.
        if view == ViewId(0) {
            return Err(invalid());
        }
        Ok(Self { view, digest })
    }
}

/// The configuration of a bootstrap.
#[derive(Clone, Debug)]
pub struct Options {
    /// The ID of this member.
    pub me: MemberId,
    /// The genesis document, which is the root of trust.
    pub genesis: Genesis,
    /// A view (epoch) that the operator has pinned as trusted, if any. An earlier view is accepted
    /// only if it is on the chain that leads to the pinned view.
    pub pin: Option<Pin>,
    /// The signature verifier.
    pub verifier: Verifier,
    /// The seed for all random choices, including nonces. It must be unpredictable.
    pub seed: [u8; 32],
    /// The height up to which the local ledger is certified, or 0 if there is none.
    pub local: Height,
    /// The consensus keys that this member can still vote with, because it has both the secret key
    /// and the record of its votes.
    ///
    /// If one of these keys is on the newest verified committee, this member counts itself towards
    /// the quorum that reports a recent block. This is safe, because attackers cannot hold a quorum
    /// of that committee's keys as long as this member has not erased its own. The reported block
    /// may be old, but it cannot be forged.
    pub own: BTreeSet<PublicKey>,
}

/// The state saved by an earlier, interrupted bootstrap.
#[derive(Debug, Default)]
pub struct Held {
    /// The saved reconfiguration blocks, in order, beginning with the one that started view 1.
    pub steps: Vec<Step>,
    /// The snapshot that was being downloaded, if one had been chosen.
    pub target: Option<Box<Target>>,
    /// The saved pages of that snapshot's manifest.
    pub pages: Vec<Page>,
    /// The digests of the segments on disk, from an earlier attempt or a local snapshot.
    pub segments: BTreeSet<Digest>,
}

/// The reason why the saved state cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeldError {
    /// The founders in the genesis document do not form a valid committee.
    #[error("the genesis document: {0}")]
    Genesis(#[from] consortium_committee::ViewError),
    /// The saved reconfiguration blocks are invalid. They have been modified or belong to another
    /// ledger.
    #[error("the view chain on disk (the saved committee changes) is invalid: {0}")]
    Steps(#[from] ViewChainError),
    /// The saved reconfiguration blocks contradict the view that the operator pinned. The caller
    /// should discard them and start again.
    #[error("the saved block that starts view {view} does not match the pin set by the operator")]
    OtherRoot {
        /// The pinned view.
        view: ViewId,
    },
}

/// The goal of a download: a recent certified block, and the checkpoint to which its header refers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// The recent certified block.
    pub anchor: Fresh,
    /// The header of the checkpoint block.
    pub checkpoint: Header,
    /// The body of the checkpoint block.
    pub body: Checkpoint,
}

impl Target {
    /// Returns the description of the snapshot to download.
    pub fn taken(&self) -> Taken {
        self.body.taken()
    }
}

/// A certified block that is known to be recent, called the anchor. Each member of a quorum of the
/// newest committee signed its latest block together with our nonce. The anchor is the highest of
/// those blocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fresh {
    /// The view whose committee responded.
    pub view: ViewId,
    /// The header of the block.
    pub header: Header,
    /// The block's certificate, or `None` if it is the block that started the view.
    pub certificate: Option<Certificate>,
}

/// An input from the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Start or resume the bootstrap.
    Start,
    /// The connection to this member went up.
    Connected(MemberId),
    /// The connection to this member went down.
    Disconnected(MemberId),
    /// A member claims to have a certified block at this height. The claim is not verified and only
    /// affects [`Bootstrap::ahead`](super::Bootstrap::ahead).
    Seen(MemberId, Height),
}

/// Progress that is saved so that it need not be fetched again after a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// The next verified reconfiguration block, to be stored. If the driver has already stored a
    /// different block for the same view, the stored block is not on the chain to the view that the
    /// operator pinned as trusted. The driver must then discard the stored block and all blocks
    /// after it.
    Step(Bytes),
    /// The snapshot to download, replacing any earlier target.
    Target(Box<Target>),
    /// A verified page of that snapshot's manifest.
    Page(Box<Page>),
}

/// The periodic timer of a stage. The number increases with each new stage, so that stale timers
/// are ignored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The timer of the stage that fetches the view chain.
    Walk(u64),
    /// The timer of the stage that asks the committee for a recent block.
    Anchor(u64),
    /// The timer of the checkpoint stage.
    Checkpoint(u64),
    /// The timer of the stage that downloads the snapshot.
    Gather(u64),
}

/// The current stage of a bootstrap.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Not started.
    Idle,
    /// Fetching and verifying the view chain.
    Walk,
    /// Asking the newest committee for a recent block.
    Anchor,
    /// Fetching the checkpoint block.
    Checkpoint,
    /// Downloading the snapshot.
    Gather,
    /// Finished. The driver restores the snapshot or replays blocks.
    Done,
    /// Unable to continue. See [`Event::Forked`] and [`Event::Void`].
    Stuck,
}

impl Stage {
    /// Returns the name of the stage in lower case.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Idle => "idle",
            Stage::Walk => "walk",
            Stage::Anchor => "anchor",
            Stage::Checkpoint => "checkpoint",
            Stage::Gather => "gather",
            Stage::Done => "done",
            Stage::Stuck => "stuck",
        }
    }
}

/// A member's identity and address as recorded in the chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The member's identity key.
    pub identity: PublicKey,
    /// The member's human-readable name.
    pub name: String,
    /// The address at which to connect to it.
    pub address: String,
}

impl Contact {
    /// Returns the member's ID.
    pub fn member(&self) -> MemberId {
        MemberId::of(&self.identity)
    }

    /// Returns the contacts of the founders.
    pub(super) fn founders(genesis: &Genesis) -> Vec<Self> {
        let founders = genesis.founders.iter();
        let contact = |founder: &consortium_blocks::Founder| Self {
            identity: founder.identity,
            name: founder.name.clone(),
            address: founder.address.clone(),
        };
        founders.map(contact).collect()
    }

    /// Returns the contacts of the members in a reconfiguration block.
    pub(super) fn listed(body: &Reconfiguration) -> Vec<Self> {
        let members = body.members.iter();
        let contact = |listed: &consortium_blocks::body::Listed| Self {
            identity: listed.identity,
            name: listed.name.clone(),
            address: listed.address.clone(),
        };
        members.map(contact).collect()
    }
}

/// An output for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// Connect to these members of the newest verified view.
    Members(Vec<Contact>),
    /// A new stage has started.
    Stage(Stage),
    /// Store this verified snapshot segment under its own digest. The first field identifies the
    /// snapshot's manifest. The segment must be durable before the driver acts on
    /// [`Event::Assembled`].
    Segment(Digest, Leaf, Bytes),
    /// A member misbehaved, and its messages are ignored from now on.
    Banned(MemberId, Misdeed),
    /// Another member sent a request, which the driver may answer with [`super::snapshot_source`].
    Serve(MemberId, Ask),
    /// Too few committee members of the newest verified view reported their latest block. Either a
    /// newer view exists or too many members are unreachable, so the bootstrap looks for newer
    /// views again.
    NotFresh {
        /// The view that was asked.
        view: ViewId,
        /// The number of committee members that responded.
        have: usize,
        /// The number of responses required.
        need: usize,
    },
    /// The snapshot is no longer available, so the bootstrap looks for a newer one. Downloaded
    /// segments are kept.
    Gone(Taken),
    /// One committee certified two different reconfigurations, because more than f committee
    /// members were faulty or old keys were not erased. An operator must pin the correct view and
    /// restart.
    Forked {
        /// The view that both blocks start.
        view: ViewId,
        /// The digest of the block that we accepted first.
        ours: Digest,
        /// The digest of the conflicting block.
        theirs: Digest,
        /// The member that sent the conflicting block.
        from: MemberId,
    },
    /// A quorum certified a checkpoint with an invalid manifest, so its snapshot cannot be
    /// downloaded.
    Void(Taken, ManifestError),
    /// No snapshot is needed, because none is newer than the local ledger. Fetch and replay blocks
    /// at least up to this recent certified block.
    Replay(Box<Fresh>),
    /// All segments have been delivered or were already held. Make them durable, restore the
    /// snapshot, and replay blocks at least up to the recent certified block in the target.
    Assembled(Box<Assembled>),
}

/// A completely downloaded snapshot and the blocks that authenticate it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assembled {
    /// The recent certified block and the checkpoint block to which it refers.
    pub target: Target,
    /// The ordered list of segments, whose contents are stored on disk by digest.
    pub manifest: Arc<Manifest>,
}

/// Behaviour that gets a peer banned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Misdeed {
    /// A message exceeds a limit or cannot be decoded.
    #[error("a malformed or oversized message")]
    Malformed,
    /// A reconfiguration block in the view chain is invalid.
    #[error("an invalid view chain: {0}")]
    Step(#[from] ViewChainError),
    /// The peer sent a reconfiguration block that contradicts the view (epoch) that the operator
    /// pinned as trusted. The block starts the pinned view or an earlier one, but is not on the
    /// chain that leads to the pinned view.
    #[error(
        "for view {view}, a block that contradicts the pin (the block digest that \
         the operator trusts)"
    )]
    OtherRoot {
        /// The view that the block starts.
        view: ViewId,
    },
    /// A committee member's report of its latest block is invalid.
    #[error("a latest-block report {0}")]
    Anchor(&'static str),
    /// A block is not the requested checkpoint.
    #[error("a block that is not the checkpoint at height {}", .0.height)]
    Checkpoint(BlockRef),
    /// The peer sent an invalid manifest page, an invalid snapshot segment, or an invalid bitmap of
    /// the segments that it has.
    #[error("{0}")]
    Segments(#[from] Lie),
    /// The peer has sent too many unsolicited responses.
    #[error("more than {} unsolicited responses", super::STRAYS_MAX)]
    Flood,
}
