//! Parses archive addresses and removes secrets from them for display.
//!
//! An address must not contain credentials, because it appears in logs and in the process list. The
//! syntax is described in `docs/operate/archive.md`, and `file:` addresses follow RFC 8089.

use std::path::PathBuf;

use consortium_util::without_secrets;
use url::Url;

/// The supported URL schemes.
const SCHEMES: [&str; 8] = ["file", "s3", "s3a", "gs", "az", "azure", "abfs", "abfss"];

/// The location to which an address refers.
pub(super) enum Location {
    /// A local directory.
    Folder(PathBuf),
    /// A bucket of a cloud store.
    Cloud,
}

/// Parses an address. The error is a message for the user.
pub(super) fn parse_address(address: &str) -> Result<Location, String> {
    let Some((scheme, rest)) = address.split_once(':') else {
        return Ok(Location::Folder(address.into()));
    };
    let scheme = scheme.to_ascii_lowercase();
    let is_supported = SCHEMES.contains(&scheme.as_str());

    // The name of a directory may contain a colon.
    if !is_supported && !rest.starts_with("//") {
        return Ok(Location::Folder(address.into()));
    }

    let advice = "use a directory, file:///…, s3://…, gs://… or az://…";
    if !is_supported {
        return Err(advice.into());
    }
    if scheme == "file" && rest.starts_with('/') {
        return folder(rest).map(Location::Folder).ok_or(advice.into());
    }

    let Some(rest) = rest.strip_prefix("//") else {
        let what = format!("'//' is missing after '{scheme}:'; for a directory use './{address}'");
        return Err(what);
    };
    if without_secrets(address) != address {
        let what = "credentials are read from the environment, never from the address";
        return Err(what.into());
    }

    let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if bucket.is_empty() {
        return Err(format!("the bucket is missing: {scheme}://BUCKET/PREFIX"));
    }
    check_name(prefix)?;
    Ok(Location::Cloud)
}

/// Checks that the name of an object, or a prefix of names, stays inside the archive and means the
/// same in every store. The error is a message for the user.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    let segments = name.strip_prefix('/').unwrap_or(name).split_terminator('/');
    for segment in segments {
        if matches!(segment, "" | "." | "..") || segment.contains(|c: char| c.is_ascii_control()) {
            return Err(format!("{segment:?} cannot be a part of an object's name"));
        }
    }
    Ok(())
}

/// Converts the part after `file:` to a path, or returns `None` if it names another host.
fn folder(rest: &str) -> Option<PathBuf> {
    // Escape these characters, so that the URL parser treats them as part of the path. They may
    // occur in directory names, and a `file:` address has no query or fragment.
    let escapes = [('?', "%3F"), ('#', "%23"), ('\\', "%5C")];
    let escaped = escapes
        .iter()
        .fold(rest.to_owned(), |rest, (character, code)| {
            rest.replace(*character, code)
        });
    let decoded = Url::parse(&format!("file:{escaped}"))
        .ok()?
        .to_file_path()
        .ok()?;

    // An existing archive may be in a directory with the undecoded name. Use that directory if it
    // exists and the decoded path does not.
    let literal = PathBuf::from(rest.strip_prefix("//").unwrap_or(rest));
    if literal.is_dir() && !decoded.exists() {
        Some(literal)
    } else {
        Some(decoded)
    }
}
