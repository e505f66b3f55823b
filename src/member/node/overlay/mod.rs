//! The overlay's files and thread, and the copy of its state that other threads read.
//!
//! An overlay that only broadcasts needs no file, thread or UDP socket.

pub(crate) mod board;
pub mod files;
pub(crate) mod keeper;

use std::path::Path;

use consortium_committee::MemberId;
use consortium_datadir::config::Config;
use consortium_datadir::error::NodeError;
use consortium_datadir::keys::keyring_file;
use consortium_host::links::SPARSE_OVERLAYS;
use consortium_net::OverlayOptions;
use consortium_overlays::{Notice, Overlay};

use self::keeper::Keeper;

/// The overlay's configuration, as read from a member's directory.
#[derive(Default)]
pub struct Prepared {
    /// The options for the network.
    pub(crate) network: OverlayOptions,
    /// The initial data for the overlay: its saved state, its tags and the observers.
    pub(crate) notices: Vec<Notice>,
    /// The setting `links_target`, if the overlay works with links to only some of the members.
    pub(crate) links_target: Option<usize>,
    /// The state of the `overlay` thread, if one is needed.
    pub(crate) keeper: Option<Keeper>,
}

/// Reads the settings and files that `overlay` needs from `dir`. Fails if one of them is invalid.
pub fn prepare(dir: &Path, config: &Config, overlay: &dyn Overlay) -> Result<Prepared, NodeError> {
    if overlay.offers().is_plain() {
        return Ok(Prepared::default());
    }

    let keyring = keyring_file::read(dir)?;
    let tags = files::read_tags(dir)?;

    let has_datagrams = config.datagrams && overlay.offers().datagrams;
    let percent = config.datagram_loss_percent;
    if has_datagrams && percent > 0 {
        tracing::warn!(
            percent,
            "datagram_loss_percent is set, so datagrams are dropped deliberately"
        );
    }

    let observers = config.neighbours.observers.iter();
    let observers = observers.map(|observer| (MemberId::of(&observer.key), observer.key));
    let mut notices = Vec::from_iter(files::read_kept(dir).map(Notice::Kept));
    notices.push(Notice::Tags(tags.clone()));
    notices.push(Notice::Observers(observers.collect()));

    let is_sparse = SPARSE_OVERLAYS.contains(&overlay.name());
    Ok(Prepared {
        network: OverlayOptions {
            name: Some(overlay.name()),
            keyring: has_datagrams.then(|| keyring.clone()),
            loss_percent: percent,
            is_on_demand: false,
        },
        notices,
        links_target: is_sparse.then_some(config.links_target.into()),
        keeper: Some(Keeper::new(dir, config, keyring, tags)),
    })
}
