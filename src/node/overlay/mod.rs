//! The overlay in the process: its settings and files, and what others may see of it.
//!
//! In: a member's folder, the replica's overlay. Out: what the network and the threads start with.
//! Holds: an overlay that only broadcasts reads no file, has no thread and no socket of its own.
//! Elsewhere: its host (`consortium`), datagrams (`net`), HTTP and metrics (`http::overlay`).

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

/// What a member's folder says of its overlay.
#[derive(Default)]
pub(crate) struct Prepared {
    /// For the network.
    pub(crate) network: OverlayOptions,
    /// For the overlay, before it starts.
    pub(crate) notices: Vec<Notice>,
    /// The work of its thread, where it has one.
    pub(crate) keeper: Option<Keeper>,
}

/// Reads what `overlay` needs of the member in `dir`.
///
/// Errors: [`NodeError`]; a file is wrong.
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
            "datagram_loss_percent is set: datagrams are lost on purpose"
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
