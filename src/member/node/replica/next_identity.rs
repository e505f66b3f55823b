//! Moves a running member to its next identity key (`datadir::keys::succession` has the files).
//!
//! The ledger treats the new identity as a member that joins the next committee, and the old one as
//! a member that leaves. A small committee needs both at once: the old one must vote until its view
//! ends, and that view cannot end until the new one has supplied a consensus key. One process
//! therefore plays both parts. Members accept a key only from its owner, so the process delivers it
//! over connections that it opens with the new identity. When the old identity has left, the member
//! restarts with the new one, on the same data and at the same address.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_blocks::NextKey;
use consortium_committee::MemberId;
use consortium_crypto::{Digest, SecretKey};
use consortium_datadir::contacts::{self, Contacts};
use consortium_datadir::error::NodeError;
use consortium_datadir::keys::{KeyError, succession};
use consortium_net::{self as net, Net, Peer};
use consortium_replica::Message;

use crate::peers::outbound::send;
use crate::peers::removal::{Cause, is_member, own};
use crate::status::SharedStatus;

/// How often the member looks for an offered key.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How often the consensus key is sent, because a member ignores it until it has the block that
/// asks for it.
const RESEND_EVERY: Duration = Duration::from_millis(100);

/// The state of a replacement of this member's identity.
pub(crate) struct NextIdentity {
    dir: PathBuf,
    me: MemberId,
    secret: Option<SecretKey>,
    delivery: Option<Delivery>,
}

/// The consensus key of the next identity, and the connections that carry it to the committee.
struct Delivery {
    net: Net,
    committee: Vec<MemberId>,
    message: Message,
}

impl NextIdentity {
    /// Loads the next identity of the member `me`, if a replacement was under way.
    pub(crate) fn open(dir: &Path, me: MemberId) -> Result<Self, KeyError> {
        Ok(Self {
            dir: dir.into(),
            me,
            secret: succession::next(dir)?,
            delivery: None,
        })
    }

    pub(crate) fn secret(&self) -> Option<&SecretKey> {
        self.secret.as_ref()
    }

    pub(crate) fn id(&self) -> Option<MemberId> {
        self.secret().map(|secret| MemberId::of(&secret.public()))
    }

    /// Starts sending `key` to the `committee`, until the next view begins.
    pub(crate) fn deliver(
        &mut self,
        chain: Digest,
        key: Box<NextKey>,
        committee: Vec<Peer>,
    ) -> Result<(), NodeError> {
        let Some(identity) = self.secret.clone() else {
            return Ok(());
        };

        let ids = committee.iter().map(|peer| MemberId(peer.id)).collect();
        // A second network would look like another process with the same identity.
        let net = match self.delivery.take() {
            Some(delivery) => delivery.net,
            None => {
                let options = net::Options {
                    identity,
                    chain,
                    listen: net::Listen::Address((Ipv4Addr::LOCALHOST, 0).into()),
                    peers: Vec::new(),
                    limits: net::Limits {
                        threads: 1,
                        ..net::Limits::default()
                    },
                    seed: 0,
                };
                Net::start(Default::default(), options, drop, |_| {})?
            }
        };

        net.set_peers(committee, Vec::new());
        self.delivery = Some(Delivery {
            net,
            committee: ids,
            message: Message::Key(key),
        });
        Ok(())
    }

    /// Returns the time until [`Self::tend`] is due again.
    pub(crate) fn pause(&self) -> Duration {
        if self.secret.is_some() {
            RESEND_EVERY
        } else {
            LOOK_EVERY
        }
    }

    pub(crate) fn on_view(&mut self) {
        self.delivery = None;
    }

    /// Accepts an offered key, repeats the delivery, and restarts the member when that is due.
    pub(crate) fn tend(&mut self, status: &SharedStatus) {
        match succession::accept(&self.dir) {
            Ok(None) => {}
            Ok(offered) => self.secret = offered,
            Err(error) => tracing::warn!(%error, "cannot load the new identity key"),
        }

        if let Some(Delivery {
            net,
            committee,
            message,
        }) = &self.delivery
        {
            send(net, committee, message, message.to_bytes());
        }

        if let Some(id) = self.id().filter(|id| self.is_due(id, status)) {
            self.secret = None;
            self.delivery = None;
            tracing::info!(%id, "restarting with the new identity key");
            match self.switch(status) {
                Ok(()) => status.restart(),
                Err(error) => status.fail(error),
            }
        }
    }

    fn is_due(&self, next: &MemberId, status: &SharedStatus) -> bool {
        let (height, register) = status.register();

        // The others may have changed the view, and pruned its blocks, while we were down.
        let removal = status.removal().filter(|removal| removal.height > height);
        let is_reported = removal.is_some_and(|removal| removal.cause == Cause::NewIdentity(*next));
        let is_replaced = is_member(&register, next) && !is_member(&register, &self.me);
        // The certificate that ends the view may still need our old identity's vote.
        let is_needed = status.view().seat_of(&self.me).is_some();

        is_reported && own::is_reported(&self.dir) || is_replaced && !is_needed
    }

    fn switch(&self, status: &SharedStatus) -> Result<(), NodeError> {
        let failed = |source| NodeError::System {
            what: format!("cannot prepare {} for the new identity", self.dir.display()),
            source,
        };

        let (height, register) = status.register();
        if !contacts::has_joined(&self.dir, register.chain()) {
            Contacts::of(&register, height)
                .save(&self.dir)
                .map_err(failed)?;
        }

        Ok(succession::switch(&self.dir)?)
    }
}
