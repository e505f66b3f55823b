//! Asynchronous distributed key generation for the common coin, without a trusted dealer.
//!
//! It uses bivariate polynomials, as in Cachin et al., "Asynchronous Verifiable Secret Sharing and
//! Proactive Cryptosystems" (2002). Every participant is a dealer. It sends a *row* of its
//! polynomial to each participant that asks, and gets back a signed *receipt* once that row is
//! durable. A *dealing* consists of the dealer's commitment to its polynomial and 2f + 1 receipts.
//!
//! The key is the sum of f + 1 agreed dealings, so at least one comes from a correct dealer. Any
//! two rows of a polynomial intersect in a *point*. If a participant never received its row, it
//! asks the others for these points and interpolates the row. It gets enough points, because at
//! least f + 1 correct participants signed receipts for their rows.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use consortium_blocks::codec;
use consortium_crypto::{SignBytes, Signature};
use hbbft::NetworkInfo;
use hbbft::crypto::poly::{BivarCommitment, BivarPoly, Commitment, Poly};
use hbbft::crypto::serde_impl::FieldWrap;
use hbbft::crypto::{Fr, G1Affine, IntoFr, PublicKey, SecretKey, SecretKeyShare};
use hbbft::pairing::{CurveAffine, Field};
use hbbft_rand::rngs::StdRng;
use hbbft_rand::{Rng, SeedableRng};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::epoch::Node;
use super::group::{Group, Index};
use super::journal::{Entry, Journal};
use super::outcome::{Parts, name_of};
use super::wire::{self, Body, Slot};
use crate::{EngineFaultKind, EngineOutput};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum KeyMessage {
    /// Asks the receiver for our secret share (our row of the receiver's bivariate polynomial),
    /// encrypted to the enclosed key. Also asks the receiver to sign a receipt for the share that
    /// we sent it.
    WantRow(Bytes),
    Row(Sealed),
    Receipt(Signature),
    /// Requests the points at which our polynomial rows intersect the receiver's, so that we can
    /// recover missing rows. The response is encrypted to this key.
    WantPoints(Bytes),
    Points(Bytes),
}

/// A commitment and the encrypted secret that it commits to.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Sealed {
    commitment: Bytes,
    secret: Bytes,
}

#[derive(Serialize, Deserialize)]
struct Dealing {
    commitment: Bytes,
    receipts: BTreeMap<Index, Signature>,
}

/// Cached work for one peer, so that it cannot make us repeat expensive operations.
#[derive(Default)]
struct Peer {
    row: Option<Sealed>,
    points: Option<Bytes>,
    gave_row: bool,
}

/// The state of recovering a polynomial row that a dealer never sent us. We interpolate the row
/// from points that other participants send.
struct RowRecovery {
    row: Commitment,
    points: BTreeMap<u64, Fr>,
}

/// The threshold key while it is being computed, as the sum of the agreed dealers' contributions so
/// far.
struct Sum {
    key: Commitment,
    share: Fr,
    lacking: BTreeMap<Index, RowRecovery>,
    answered: BTreeSet<Index>,
}

/// The state of key generation at one participant.
#[derive(Default)]
pub(super) struct Keys {
    own: Option<(BivarPoly, Dealing)>,
    /// Our secret share (polynomial row) from each dealer, still encrypted. We have signed a
    /// receipt for each of them.
    dealt: BTreeMap<Index, Sealed>,
    rows: BTreeMap<Index, Poly>,
    peers: BTreeMap<Index, Peer>,
    sum: Option<Sum>,
    saved: Option<Sealed>,
    pub(super) made: Option<NetworkInfo<Node>>,
}

impl Keys {
    pub(super) fn new(dealt: BTreeMap<Index, Sealed>, saved: Option<Sealed>) -> Self {
        Self {
            dealt,
            saved,
            ..Self::default()
        }
    }

    /// Returns keys that anyone can derive, which makes every coin predictable.
    pub(super) fn public(group: &Group) -> NetworkInfo<Node> {
        let constant = Poly::random(0, &mut StdRng::from_seed(group.chain.0));
        network(group, constant.commitment(), constant.evaluate(0))
    }

    /// Asks all participants for the rows or points that we are missing.
    pub(super) fn ask(&self, group: &Group, out: &mut Vec<EngineOutput>) {
        let key = wire::bytes_of(&opener(group).public_key());
        let want = match self.sum {
            None => KeyMessage::WantRow(key),
            Some(_) => KeyMessage::WantPoints(key),
        };
        out.push(group.send(None, Slot::KEYS, &Body::Keys(want)));
    }

    pub(super) fn on_message(
        &mut self,
        group: &Group,
        from: Index,
        message: KeyMessage,
        out: &mut Vec<EngineOutput>,
    ) -> Result<(), EngineFaultKind> {
        let bad = EngineFaultKind::BadMessage;
        let mut answers = Vec::new();
        match message {
            KeyMessage::WantRow(key) => {
                answers.push(KeyMessage::Row(self.row_for(group, from, &key).ok_or(bad)?));
                answers.extend(self.receipt_for(group, from));
            }
            KeyMessage::Row(sealed) => {
                let peer = self.peers.entry(from).or_default();
                let is_first = !std::mem::replace(&mut peer.gave_row, true);
                if is_first && !self.dealt.contains_key(&from) {
                    self.rows.insert(from, row_of(group, &sealed).ok_or(bad)?);
                    self.dealt.insert(from, sealed.clone());
                    journal(group).save(Entry::Dealt(from, sealed), out);
                    answers.extend(self.receipt_for(group, from));
                }
            }
            KeyMessage::Receipt(signature) => {
                let (_, dealing) = self.own(group);
                let receipt = receipt(group, group.me, &dealing.commitment);
                if !group.has_signed(from, &receipt, &signature) {
                    return Err(bad);
                }
                dealing.receipts.insert(from, signature);
            }
            KeyMessage::WantPoints(key) => {
                let points = self.points_for(group, from, &key).ok_or(bad)?;
                answers.push(KeyMessage::Points(points));
            }
            KeyMessage::Points(points) => {
                if let Some(sum) = &mut self.sum
                    && sum.answered.insert(from)
                {
                    sum.add(group.f(), from, open(group, &points).ok_or(bad)?);
                    self.finish(group, out);
                }
            }
        }

        let send = |answer| group.send(Some(from), Slot::KEYS, &Body::Keys(answer));
        out.extend(answers.into_iter().map(send));
        Ok(())
    }

    /// Returns our dealing (our polynomial commitment with the receipts for it), once 2f + 1
    /// participants have signed a receipt.
    pub(super) fn dealing(&mut self, group: &Group) -> Option<Bytes> {
        let (_, dealing) = self.own(group);
        (dealing.receipts.len() > 2 * group.f()).then(|| wire::bytes_of(dealing))
    }

    /// Selects f + 1 valid dealings (contributions to the key generation) from the agreed batch, so
    /// that at least one is from a correct dealer.
    pub(super) fn select(group: &Group, batch: Parts) -> Parts {
        let is_valid = |(dealer, bytes): &(Index, Bytes)| {
            let Some(dealing) = wire::decode::<Dealing>(bytes) else {
                return false;
            };
            let receipt = receipt(group, *dealer, &dealing.commitment);
            let mut receipts = dealing.receipts.iter();
            receipts.len() > 2 * group.f()
                && receipts.all(|(by, signature)| group.has_signed(*by, &receipt, signature))
        };

        Vec::from_iter(batch.into_iter().filter(is_valid).take(group.f() + 1))
    }

    /// Derives the threshold keys from `dealings`, the agreed contributions to the key generation.
    /// If we lack our share from some dealer, asks the other participants for the points from which
    /// to interpolate it.
    pub(super) fn agree(&mut self, group: &Group, dealings: &Parts, out: &mut Vec<EngineOutput>) {
        if let Some(saved) = self.saved.take()
            && let Some(key) = wire::decode(&saved.commitment)
            && let Some(FieldWrap(share)) = open(group, &saved.secret)
        {
            self.made = Some(network(group, key, share));
            return;
        }

        let mut sum = Sum {
            key: Poly::zero().commitment(),
            share: Fr::zero(),
            lacking: BTreeMap::new(),
            answered: BTreeSet::new(),
        };
        let read = |(dealer, bytes): &(Index, Bytes)| {
            let dealing: Dealing = wire::decode(bytes)?;
            Some((*dealer, commitment_of(group, &dealing.commitment)?))
        };
        for (dealer, commitment) in dealings.iter().filter_map(read) {
            sum.key += commitment.row(0);
            let row = commitment.row(x(group.me));

            // A faulty dealer may have sent us a row of a different polynomial.
            match self.rows(group).get(&dealer) {
                Some(held) if held.commitment() == row => sum.share.add_assign(&held.evaluate(0)),
                _ => {
                    let points = BTreeMap::new();
                    sum.lacking.insert(dealer, RowRecovery { row, points });
                }
            }
        }

        self.sum = Some(sum);
        self.finish(group, out);
        if self.made.is_none() {
            self.ask(group, out);
        }
    }

    fn finish(&mut self, group: &Group, out: &mut Vec<EngineOutput>) {
        let Some(sum) = self.sum.take_if(|sum| sum.lacking.is_empty()) else {
            return;
        };

        let share = sum.share;
        let sealed = Sealed {
            commitment: wire::bytes_of(&sum.key),
            secret: seal(group, &opener(group).public_key(), &FieldWrap(share)),
        };
        journal(group).save(Entry::Share(sealed), out);
        self.made = Some(network(group, sum.key, share));
    }

    fn own(&mut self, group: &Group) -> &mut (BivarPoly, Dealing) {
        self.own.get_or_insert_with(|| {
            let polynomial = BivarPoly::random(group.f(), &mut group.rng("deal", &[]));
            let commitment = wire::bytes_of(&polynomial.commitment());
            let signature = group.secret.sign(&receipt(group, group.me, &commitment));
            let dealing = Dealing {
                commitment,
                receipts: BTreeMap::from([(group.me, signature)]),
            };
            (polynomial, dealing)
        })
    }

    fn rows(&mut self, group: &Group) -> &BTreeMap<Index, Poly> {
        let own = self.own(group).0.row(x(group.me));
        self.rows.insert(group.me, own);

        for (dealer, sealed) in &self.dealt {
            if !self.rows.contains_key(dealer)
                && let Some(row) = open(group, &sealed.secret)
            {
                self.rows.insert(*dealer, row);
            }
        }

        &self.rows
    }

    fn row_for(&mut self, group: &Group, peer: Index, key: &[u8]) -> Option<Sealed> {
        if self.peers.entry(peer).or_default().row.is_none() {
            let (polynomial, dealing) = self.own(group);
            let sealed = Sealed {
                commitment: dealing.commitment.clone(),
                secret: seal(group, &wire::decode(key)?, &polynomial.row(x(peer))),
            };
            self.peers.get_mut(&peer)?.row = Some(sealed);
        }

        self.peers.get(&peer)?.row.clone()
    }

    fn receipt_for(&self, group: &Group, dealer: Index) -> Option<KeyMessage> {
        let receipt = receipt(group, dealer, &self.dealt.get(&dealer)?.commitment);
        Some(KeyMessage::Receipt(group.secret.sign(&receipt)))
    }

    /// Helps `peer` to recover secret shares (polynomial rows) that dealers never sent it. Returns
    /// one encrypted point for each row that we hold, and `peer` interpolates its own rows from
    /// such points.
    ///
    /// The response is computed once per peer and then cached. This is safe because a correct peer
    /// asks only after the dealers have been agreed. Each agreed dealer had collected its receipts
    /// before then, so we already hold every row that the peer needs from us.
    fn points_for(&mut self, group: &Group, peer: Index, key: &[u8]) -> Option<Bytes> {
        if self.peers.entry(peer).or_default().points.is_none() {
            let key = wire::decode(key)?;
            let rows = self.rows(group).iter();
            let points = rows.map(|(dealer, row)| (*dealer, FieldWrap(row.evaluate(x(peer)))));
            let sealed = seal(group, &key, &BTreeMap::from_iter(points));
            self.peers.get_mut(&peer)?.points = Some(sealed);
        }

        self.peers.get(&peer)?.points.clone()
    }
}

impl Sum {
    /// Adds the valid polynomial points that the participant `from` sent. An invalid point does not
    /// prove that the sender is faulty, because the dealer may have dealt two polynomials.
    fn add(&mut self, f: usize, from: Index, points: BTreeMap<Index, FieldWrap<Fr>>) {
        for (dealer, FieldWrap(point)) in points {
            if let Some(lacking) = self.lacking.get_mut(&dealer)
                && lacking.row.evaluate(x(from)) == G1Affine::one().mul(point)
            {
                lacking.points.insert(x(from), point);
                if lacking.points.len() > f {
                    self.share.add_assign(&at_zero(&lacking.points));
                    self.lacking.remove(&dealer);
                }
            }
        }
    }
}

/// Evaluates the polynomial through `points` at 0 by Lagrange interpolation. `Poly::interpolate`
/// panics if the first points fit a lower degree, which a faulty dealer can arrange.
fn at_zero(points: &BTreeMap<u64, Fr>) -> Fr {
    let mut sum = Fr::zero();
    for (at, value) in points {
        let mut term = *value;
        let mut divisor = Fr::one();
        for other in points.keys().filter(|other| *other != at) {
            let mut factor = (*other).into_fr();
            term.mul_assign(&factor);
            factor.sub_assign(&(*at).into_fr());
            divisor.mul_assign(&factor);
        }

        let inverse = divisor
            .inverse()
            .expect("the interpolation points must be distinct");
        term.mul_assign(&inverse);
        sum.add_assign(&term);
    }
    sum
}

/// Returns a participant's evaluation point. The secret is at 0.
fn x(index: Index) -> u64 {
    u64::from(index) + 1
}

fn journal(group: &Group) -> Journal {
    Journal::new(group.chain, Slot::KEYS, u64::MAX)
}

fn network(group: &Group, key: Commitment, mut share: Fr) -> NetworkInfo<Node> {
    // The hbbft crate requires keys for membership votes. They are never used, because we reject
    // such votes when decoding (see `Node`).
    let unused = SecretKey::from_mut(&mut Fr::one());
    let public = unused.public_key();
    let voters = group.all().map(|index| (Node(index), public)).collect();

    let share = SecretKeyShare::from_mut(&mut share);
    NetworkInfo::new(Node(group.me), share, key.into(), unused, voters)
}

fn receipt(group: &Group, dealer: Index, commitment: &[u8]) -> SignBytes {
    let statement = group.statement("receipt");
    statement.u32(dealer.into()).digest(&name_of(commitment))
}

/// Decodes a commitment of degree f. The size is checked first, because decoding curve points is
/// slow.
fn commitment_of(group: &Group, bytes: &[u8]) -> Option<BivarCommitment> {
    if !bytes.starts_with(&codec::encode(&group.f())) {
        return None;
    }

    let points = (group.f() + 1) * (group.f() + 2) / 2;
    let bytes_max = 2 * size_of::<u64>() + points * hbbft::crypto::PK_SIZE;
    codec::decode(bytes, bytes_max).ok()
}

/// Decrypts our row and returns it if it matches the dealer's commitment.
fn row_of(group: &Group, sealed: &Sealed) -> Option<Poly> {
    let promised = commitment_of(group, &sealed.commitment)?.row(x(group.me));
    let row: Poly = open(group, &sealed.secret)?;
    (row.degree() == group.f() && row.commitment() == promised).then_some(row)
}

/// Returns the key that decrypts the secrets sent to us.
fn opener(group: &Group) -> SecretKey {
    group.rng("open", &[]).r#gen()
}

fn seal(group: &Group, to: &PublicKey, secret: &impl Serialize) -> Bytes {
    let plain = Zeroizing::new(codec::encode(secret));
    let mut rng = group.rng("seal", &codec::encode(&(to, name_of(&plain))));
    wire::bytes_of(&to.encrypt_with_rng(&mut rng, &*plain))
}

fn open<T: Serialize + DeserializeOwned>(group: &Group, sealed: &[u8]) -> Option<T> {
    let plain = Zeroizing::new(opener(group).decrypt(&wire::decode(sealed)?)?);
    wire::decode(&plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_worked_out_of_a_row_of_any_degree() {
        for coefficients in [[5u64, 6, 7], [5, 6, 0], [5, 0, 0], [0, 0, 0]] {
            let dealt = Poly::from(coefficients.map(IntoFr::into_fr).to_vec());
            let (row, points) = (dealt.commitment(), BTreeMap::new());
            let mut sum = Sum {
                key: Poly::zero().commitment(),
                share: Fr::zero(),
                lacking: BTreeMap::from([(0, RowRecovery { row, points })]),
                answered: BTreeSet::new(),
            };
            for from in [6, 1, 3] {
                sum.add(2, from, [(0, FieldWrap(dealt.evaluate(x(from))))].into());
            }
            assert_eq!((sum.lacking.len(), sum.share), (0, dealt.evaluate(0)));
        }
    }
}
