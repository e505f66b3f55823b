//! Reads and writes the partners at the start of a state file. A file below format 7 does not have
//! this part.

use std::io::{self, BufRead, Write};

use consortium_membership::register::Inheritance;

use super::file::require;
use super::ids::{read_bytes, read_number};

const HEAD: &[u8] = b"consortium partners 1\n";
/// The encoding is far shorter than this limit, which only protects against a damaged length.
const BYTES_MAX: u32 = 16 << 20;

/// Reads the partners, if `input` starts with them.
pub(super) fn read(input: &mut impl BufRead) -> io::Result<Option<Inheritance>> {
    if !input.fill_buf()?.starts_with(HEAD) {
        return Ok(None);
    }
    input.consume(HEAD.len());

    let length = read_number(input)?;
    require(length <= BYTES_MAX)?;

    let partners = Inheritance::from_bytes(&read_bytes(input, length)?);
    require(partners.is_some())?;
    Ok(partners)
}

/// Writes the partners, or nothing below format 7.
pub(super) fn write(out: &mut impl Write, partners: Option<&Inheritance>) -> io::Result<()> {
    let Some(partners) = partners else {
        return Ok(());
    };

    let bytes = partners.to_bytes();
    out.write_all(HEAD)?;
    out.write_all(&(bytes.len() as u32).to_le_bytes())?;
    out.write_all(&bytes)
}
