# Functions that install missing tools. Source this file in the repository's root.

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

# Test servers and linters are installed here, so that they do not affect the rest of the machine.
servers=$PWD/target/servers

# Unpacks a Debian package if a program is missing: unpack DIRECTORY PROGRAM PACKAGE
# Installing the package would start a service.
unpack() {
    need "$2" && return
    as_root apt-get update
    mkdir -p "$servers/$1"
    (cd "$servers/$1" && rm -f "$3"_*.deb && apt-get download "$3" && dpkg -x "$3"_*.deb .)
}

# Creates the virtual environment $1 with the listed packages, unless it has the program $2.
python_with() {
    [ -x "$servers/$1/bin/$2" ] && return
    python3 -c 'import ensurepip' 2>/dev/null ||
        { as_root apt-get update && as_root apt-get install -y python3-venv; }
    python3 -m venv "$servers/$1"
    "$servers/$1/bin/pip" install --quiet --disable-pip-version-check "${@:3}"
}

# Installs the dependencies of the Python client, its linter and its type checker.
install_python_tools() {
    install python3 python3
    python_with python mypy blake3==1.0.12 cryptography==51.0.1 ruff==0.17.8 mypy==2.5.0 \
        build==1.6.1 'setuptools>=77'
}

# Installs ESLint and the TypeScript compiler.
install_javascript_tools() {
    install npm npm
    local tools=$servers/lint
    cmp -s .ci/scripts/package.json "$tools/package.json" && return
    rm -rf "$tools" && mkdir -p "$tools.new"
    cp .ci/scripts/package.json "$tools.new"
    npm install --silent --no-fund --no-audit --prefix "$tools.new"
    mv "$tools.new" "$tools"
}
