//! The first founder's confidential space. Members check only the form of grants and envelopes, so
//! these contain no real encryption.

use bytes::Bytes;
use consortium_blocks::Genesis;
use consortium_confidential::{GRANT_BYTES, Names, READING_KEY_BYTES, ReadingKey, Space};
use consortium_crypto::PublicKey;
use consortium_records::{Grant, NewConfidential, NewSpace, Operation, ReaderChange, Rules, Who};
use consortium_sim::Rng;

use super::{Intent, KEYS, put};
use crate::spaces::bytes_of;

/// The size of the shortest envelope, after its first byte and its epoch.
const SEALED_BYTES: usize = 144;

/// What the generator knows about the space.
pub(super) struct PrivateSpace {
    origin: [u8; 32],
    owner: Who,
    key: PublicKey,
    /// 0 at first, 1 once the owner has a reading key, and then one more than the space's epoch.
    stage: u32,
}

impl PrivateSpace {
    pub(super) fn new(genesis: &Genesis) -> Self {
        let founder = &genesis.founders[0];
        Self {
            origin: genesis.chain().0,
            owner: Who::Member(founder.name.clone()),
            key: founder.identity,
            stage: 0,
        }
    }

    pub(super) fn reach(&mut self, stage: u32) {
        self.stage = self.stage.max(stage);
    }

    /// Returns an operation that the first founder signs.
    pub(super) fn operation(&self, rng: &mut Rng) -> (Bytes, Intent) {
        let prefix = format!("_private/{}/", self.owner);
        let grants = |epoch| vec![Grant::new(self.key, 0, epoch, [7; GRANT_BYTES])];

        let operation = match self.stage {
            0 => {
                let mut bytes = [0; READING_KEY_BYTES];
                // The first suite, generation 0, and the base point of X25519.
                bytes[0] = 1;
                bytes[5] = 9;
                let key = ReadingKey::from_bytes(&bytes).expect("the key must be valid");
                Operation::AnnounceReadingKey(key)
            }
            1 => {
                let space = Space::new(self.origin, prefix.as_bytes(), Names::Visible, [1; 32]);
                let space = space.expect("the prefix must be valid");
                let mut confidential = NewConfidential::new(&space, [1; 32]);
                confidential.readers.insert(self.key, self.owner.clone());
                confidential.grants = grants(1);

                let access = Rules {
                    writers: [self.owner.clone()].into(),
                    ..Rules::default()
                };
                let mut new = NewSpace::new(prefix, access);
                new.confidential = Some(confidential);
                Operation::CreateSpaceWith(Box::new(new))
            }
            stage if rng.per_mille(200) => {
                let mut change = ReaderChange::new(stage - 2);
                change.check = Some([stage as u8; 32]);
                change.grants = grants(stage);
                Operation::ChangeReaders(prefix.into(), change)
            }
            stage => {
                let epoch = stage - 1 - u32::from(rng.per_mille(400));
                let sealed = [rng.next_u64() as u8; SEALED_BYTES];
                let envelope = [&[Names::Visible as u8][..], &epoch.to_le_bytes(), &sealed];
                let key = format!("{prefix}{}", rng.below(KEYS));
                let operation = put(key.as_bytes(), &envelope.concat());
                return (operation, Intent::WritePrivate);
            }
        };

        (bytes_of(&operation), Intent::Private(self.stage + 1))
    }
}
