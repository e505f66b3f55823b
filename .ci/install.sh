# Functions that ./quickstart and ./test use to install missing tools. Source this file.

need() { command -v "$1" >/dev/null 2>&1; }

as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo "$@"; fi
}

# Installs Debian packages if a program is missing: install PROGRAM PACKAGE...
install() {
    need "$1" || { as_root apt-get update && as_root apt-get install -y "${@:2}"; }
}

# Installs Cargo and a C compiler if they are missing.
install_toolchain() {
    install cc gcc libc6-dev
    # shellcheck disable=SC1091
    need cargo || [ ! -f "$HOME/.cargo/env" ] || . "$HOME/.cargo/env"
    if ! need cargo; then
        install curl curl ca-certificates
        curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y --profile minimal
        # shellcheck disable=SC1091
        . "$HOME/.cargo/env"
    fi
    cargo --version
}
