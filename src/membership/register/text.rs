//! Validates a member's on-chain tags. They must be sorted, so that each set has one encoding.

/// The maximum number of on-chain tags per member.
pub const TAGS_MAX: usize = 8;
/// The maximum length of one tag.
pub const TAG_BYTES_MAX: usize = 32;

/// Returns whether `tags` is valid. It must contain at most [`TAGS_MAX`] tags in strictly ascending
/// order, each made of 1 to [`TAG_BYTES_MAX`] lower-case letters, digits and `-._:=/`.
pub fn is_tags(tags: &[String]) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-._:=/".contains(c);
    let is_tag =
        |tag: &String| (1..=TAG_BYTES_MAX).contains(&tag.len()) && tag.chars().all(is_plain);
    tags.len() <= TAGS_MAX
        && tags.iter().all(is_tag)
        && tags.windows(2).all(|pair| pair[0] < pair[1])
}
