# shellcheck shell=bash
# Settings and functions that the steps and checks of deploy/release share.

# shellcheck disable=SC2034 # The scripts that source this file use these.
{
    suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    architecture=$(dpkg --print-architecture)
    cache=/var/cache/consortium-release/$suite
}

# Runs tar so that the result does not depend on the order or the times of the files.
stable_tar() {
    tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --clamp-mtime --numeric-owner "$@"
}

# Runs a command in a Debian root, and ends every process that it leaves: in_root ROOT COMMAND...
in_root() {
    unshare --pid --fork --kill-child --root="$1" --mount-proc \
        env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive \
        http_proxy="${http_proxy-}" "${@:2}"
}

# Repeats a command until it succeeds, for up to a minute.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@"; do
        [ "$SECONDS" -lt "$deadline" ] || return 1
        sleep 0.5
    done
}
