//! Tests the cloud stores against a scripted server.

use super::*;

mod server;
mod stores;

#[test]
fn what_an_error_quotes_is_no_secret() {
    for (said, ours) in [
        ("GET http://me:secret@host/a in 1ms", "GET http://… in 1ms"),
        (
            "GET https://host/a?sig=secret in 1ms",
            "GET https://host/a in 1ms",
        ),
        ("<?xml?><Code>None</Code>", "<?xml?><Code>None</Code>"),
        (
            "invalid type: string \"a \"secret\" key\", expected struct Key at line 1",
            "invalid type: string …, expected struct Key at line 1",
        ),
    ] {
        assert_eq!(error_text(&std::io::Error::other(said)), ours);
    }
}
