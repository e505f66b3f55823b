//! The name of this machine, which is part of the location of a local store.

use consortium_util::text_file;

/// Returns this machine's name, with its domain if the machine knows that. It asks no name server,
/// because the result must not change during an outage.
pub(super) fn name() -> String {
    let read =
        |path: &str| text_file::read(path.as_ref(), text_file::BYTES_MAX).unwrap_or_default();
    let name = read("/proc/sys/kernel/hostname");
    if name.trim().is_empty() {
        return "localhost".into();
    }
    with_domain(name.trim(), &read("/etc/hosts")).to_owned()
}

/// Looks for the full form of the host name `name` in the contents of `/etc/hosts`.
fn with_domain<'a>(name: &'a str, hosts: &'a str) -> &'a str {
    let start = format!("{name}.");
    for line in hosts.lines() {
        let entry = line.split('#').next().unwrap_or_default();
        let mut names = entry.split_whitespace().skip(1);

        // Without the short name beside it, the line may be about a partner's machine.
        if names.clone().any(|alias| alias == name)
            && let Some(full) = names.find(|alias| alias.starts_with(&start))
        {
            return full;
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_host_name_gets_the_domain_from_its_own_line() {
        let partner = "10.0.0.2 ledger.haulier.example # ledger\n";
        let hosts = format!("{partner}127.0.1.1 ledger.maker.example ledger\n");
        assert_eq!(with_domain("ledger", &hosts), "ledger.maker.example");
        assert_eq!(with_domain("ledger", partner), "ledger");
    }
}
