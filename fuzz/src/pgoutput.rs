//! Fuzzes the parser of PostgreSQL's logical replication stream. The input is one CopyData message.

use crate::budget::Budget;
use crate::{Run, Target};

// The parser is private to `consortium-postgres`, so its source file is included directly. This
// works because it uses nothing else from that crate.
#[path = "../../src/business/postgres/pgoutput.rs"]
#[allow(dead_code, reason = "only the parser is fuzzed")]
mod parser;

/// The fuzz target that parses messages of PostgreSQL's logical replication stream.
pub const PGOUTPUT: Target = Target {
    name: "pgoutput",
    budget: Budget::PARSER,
    seeds,
    body: |input| Run::accepted_if(parser::Message::read(input).is_ok()),
};

/// Returns one message of each kind, written by hand because we have no encoder for this format.
fn seeds() -> Vec<Vec<u8>> {
    let messages: [&[u8]; 8] = [
        b"B\0\0\0\0\0\0\0\x09\0\0\0\0\0\x0f\x42\x40\0\0\0\x05",
        b"C\0\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0\x0a",
        b"R\0\0\0\x07public\0t\0d\0\x01\x01id\0\0\0\0\x17\xff\xff\xff\xff",
        b"I\0\0\0\x07N\0\x01t\0\0\0\0",
        b"U\0\0\0\x07K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x02\xc3\xa9u",
        b"D\0\0\0\x07O\0\x01n",
        b"T\0\0\0\x02\x01\0\0\0\x07\0\0\0\x08",
        b"O",
    ];
    let data = messages.map(|message| [b"w", &[0; 24][..], message].concat());
    let keepalive = [b"k", &[0; 16][..], &[1]].concat();
    data.into_iter().chain([keepalive]).collect()
}
