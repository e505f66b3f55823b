//! Quotes paths for the commands that messages tell the operator to run.

use std::path::Path;

/// Returns `path` as one POSIX shell word, quoting it if it contains spaces or special characters.
pub fn word(path: &Path) -> String {
    let text = path.display().to_string();
    let quoted = shlex::try_quote(&text).map(|quoted| quoted.into_owned());
    // Only a NUL byte cannot be quoted, and a path cannot contain one.
    quoted.unwrap_or(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_one_word() {
        for path in ["ledger/member-0", "my ledger", "it's", "$HOME", "a;b", ""] {
            let command = format!("consortium start --dir {}", word(Path::new(path)));
            let words = shlex::split(&command).expect("a command");
            assert_eq!(words.last().map(String::as_str), Some(path));
        }
        assert_eq!(word(Path::new("ledger/member-0")), "ledger/member-0");
    }
}
