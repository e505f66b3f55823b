//! Splits the ordered tree into the pieces of a snapshot.
//!
//! A piece of rows consists of whole subtrees, whose digests identify it. A member can therefore
//! recognize a piece of its previous snapshot without reading or hashing the rows.

use bytes::Bytes;
use consortium_application::Piece;
use consortium_crypto::{Domain, Hasher};

use super::node::Node;
use super::page::{row_bytes, write_row};
use super::{Tree, leaves};

/// Returns the piece with the rows of these subtrees.
fn piece_of(nodes: Vec<Node>) -> Piece {
    let mut hasher = Hasher::new(Domain::Map);
    for node in &nodes {
        // Dropping rows changes only the size of a subtree, and not its digest.
        hasher.update(node.hash().as_bytes());
        hasher.update(&node.bytes().to_le_bytes());
    }

    Piece::deferred(hasher.finish(), move || {
        let mut bytes = Vec::with_capacity(bytes_of(&nodes) as usize);
        for page in leaves(nodes) {
            bytes.extend_from_slice(page.row_bytes());
        }
        bytes.into()
    })
}

impl Tree {
    /// Encodes [`Tree::entries`] with [`write_row`] and splits the output into pieces of at most
    /// `most` bytes. A leaf that alone exceeds `most` forms its own piece. Pieces end at page
    /// boundaries, so a change to the tree affects only a few pieces.
    ///
    /// All work is left to the thread that iterates.
    pub(crate) fn pieces(&self, most: usize) -> impl Iterator<Item = Piece> + Send + use<> {
        std::iter::once(self.clone()).flat_map(move |tree| {
            let mut groups = Vec::new();
            group(std::slice::from_ref(&tree.root), most as u64, &mut groups);
            groups.retain(|nodes| bytes_of(nodes) > 0);

            let fences = tree.fence_pieces(most);
            let fences = fences.map(|piece| Piece::from(Bytes::from(piece)));
            fences.chain(groups.into_iter().map(piece_of))
        })
    }

    fn fence_pieces(&self, most: usize) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        let mut fences = self.fences().peekable();
        std::iter::from_fn(move || {
            let mut piece = Vec::new();
            while let Some((key, mark)) = fences.next_if(|(key, mark)| {
                piece.is_empty() || piece.len() + row_bytes((key, mark)) <= most
            }) {
                write_row(&key, &mark, &mut piece);
            }
            (!piece.is_empty()).then_some(piece)
        })
    }
}

fn bytes_of(nodes: &[Node]) -> u64 {
    nodes.iter().map(Node::bytes).sum()
}

/// Groups adjacent `siblings` into runs of at most `most` bytes. A node that alone exceeds `most`
/// is split into its children.
fn group(siblings: &[Node], most: u64, groups: &mut Vec<Vec<Node>>) {
    let mut room = None;
    for node in siblings {
        if node.bytes() > most && node.level() > 0 {
            group(node.below(), most, groups);
            room = None;
            continue;
        }

        room = room.and_then(|room: u64| room.checked_sub(node.bytes()));
        if room.is_none() {
            groups.push(Vec::new());
            room = most.checked_sub(node.bytes());
        }
        groups
            .last_mut()
            .expect("the list must not be empty")
            .push(node.clone());
    }
}
