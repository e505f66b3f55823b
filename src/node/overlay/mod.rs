//! The overlay's settings, files and thread, and the copy of its state that other threads read.
//!
//! An overlay that only broadcasts needs no file, thread or UDP socket.

pub(crate) mod board;
pub(crate) mod files;
pub(crate) mod keeper;
pub(crate) mod settings;

use std::path::Path;

use self::keeper::Keeper;
use self::settings::OverlaySettings;
use super::config::Config;
use super::error::NodeError;
use super::keys::keyring_file;
use crate::committee::MemberId;
use crate::membership::{Notice, Overlay};
use crate::net::OverlayOptions;

/// The overlay's configuration, as read from a member's directory.
#[derive(Default)]
pub(crate) struct Prepared {
    /// The options for the network.
    pub(crate) network: OverlayOptions,
    /// The initial data for the overlay: its saved state, its tags and the observers.
    pub(crate) notices: Vec<Notice>,
    /// The state of the `overlay` thread, if one is needed.
    pub(crate) keeper: Option<Keeper>,
}

/// Reads the settings and files that `overlay` needs from `dir`. Fails if one of them is invalid.
pub(crate) fn prepare(
    dir: &Path,
    config: &Config,
    overlay: &dyn Overlay,
) -> Result<Prepared, NodeError> {
    if overlay.offers().is_plain() {
        return Ok(Prepared::default());
    }
    let settings = OverlaySettings::load(dir)?;
    let (keyring, tags) = (keyring_file::read(dir)?, files::read_tags(dir)?);
    let has_datagrams = settings.datagrams && overlay.offers().datagrams;
    let percent = settings.datagram_loss_percent;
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
    Ok(Prepared {
        network: OverlayOptions {
            name: Some(overlay.name()),
            keyring: has_datagrams.then(|| keyring.clone()),
            loss_percent: percent,
        },
        notices,
        keeper: Some(Keeper::new(dir, &settings, keyring, tags)),
    })
}
