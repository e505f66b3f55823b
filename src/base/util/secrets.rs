//! Removes credentials from addresses before they are displayed.

/// Returns `address` without the parts that may contain a secret. The query string is removed. If
/// there appears to be a `user:password@` part, only the scheme is kept, because the password may
/// itself contain `/`.
pub fn without_secrets(address: &str) -> String {
    let plain = address.split_once('?').map_or(address, |(plain, _)| plain);
    let Some((scheme, rest)) = address.split_once("://") else {
        return plain.to_owned();
    };

    let user = rest.split('/').next().unwrap_or(rest);
    if user.contains(':') && rest.contains('@') {
        format!("{scheme}://…")
    } else {
        plain.to_owned()
    }
}
