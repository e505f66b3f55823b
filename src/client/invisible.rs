//! Defines the characters that a reader cannot see, or cannot tell from an ordinary space.
//!
//! They are the Unicode categories Cc, Cf, Zl, Zp and Zs (except U+0020), the default ignorable
//! code points, and four characters that fonts draw as a blank: U+2800, U+FFFC, U+16FE4 and
//! U+1D159. The table is that of Unicode 17. The Python and JavaScript clients use the same set.

/// Returns whether `character` has no visible form of its own, so that two texts which differ in
/// it can look the same.
pub fn is_invisible(character: char) -> bool {
    matches!(
        u32::from(character),
        0..=0x1f
            | 0x7f..=0xa0
            | 0xad
            | 0x34f
            | 0x600..=0x605
            | 0x61c
            | 0x6dd
            | 0x70f
            | 0x890..=0x891
            | 0x8e2
            | 0x115f..=0x1160
            | 0x1680
            | 0x17b4..=0x17b5
            | 0x180b..=0x180f
            | 0x2000..=0x200f
            | 0x2028..=0x202f
            | 0x205f..=0x206f
            | 0x2800
            | 0x3000
            | 0x3164
            | 0xfe00..=0xfe0f
            | 0xfeff
            | 0xffa0
            | 0xfff0..=0xfffc
            | 0x110bd
            | 0x110cd
            | 0x13430..=0x1343f
            | 0x16fe4
            | 0x1bca0..=0x1bca3
            | 0x1d159
            | 0x1d173..=0x1d17a
            | 0xe0000..=0xe0fff
    )
}

/// Returns `text` with every control character and invisible character written as `\u{…}`. Use it
/// to show a key, a name or the terms of an agreement that somebody else wrote.
///
/// ```
/// use consortium_engine_client::printable;
///
/// assert_eq!(printable("paid/17\u{200d}"), r"paid/17\u{200d}");
/// ```
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_invisible(character) {
            shown.extend(character.escape_unicode());
        } else {
            shown.push(character);
        }
    }
    shown
}
