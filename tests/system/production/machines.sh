# shellcheck shell=bash
# Builds the machines of the production guide, and runs the guide's blocks on them.
#
# A machine is a network namespace on a common bridge, with its own /etc, /var and home directories.
# All of this is kept in a private /run, so it disappears when the scenario ends.

guide=/run/guide.md
machines=()
founders='@(alice|bob|carol|dave)'
# The numbers of commands that each company has run, and of files that it has sent to others.
declare -A commands=() files=()

# Restarts the calling script in new namespaces, unless it is already in them. Root keeps its
# privileges, so that the member can run as another user. Anyone else gets a user namespace, which
# has only one user.
enter_namespaces() {
    local namespaces=(--net --mount --pid --fork --kill-child --mount-proc)
    [ "${IN_NAMESPACES-}" != yes ] || [ "$$" -ne 1 ] || return 0
    [ "$(id -u)" -eq 0 ] || namespaces+=(--map-root-user)
    PATH=$PATH:/usr/sbin:/sbin
    if ! unshare "${namespaces[@]}" sh -c 'ip link add type bridge && nft add table inet probe'; then
        echo "it needs iproute2, nftables and permission to create namespaces" >&2
        exit 77
    fi
    exec unshare "${namespaces[@]}" env -i IN_NAMESPACES=yes PATH="$PATH" bash "$0" "$@"
}

# Creates the machines in the guide's table, and a stranger's: create_machines PROGRAM
create_machines() {
    local name address
    umask 022
    mount -t tmpfs -o mode=755 tmpfs /run
    mkdir /run/{bin,units,machines} /run/sent
    touch /run/bin/consortium
    mount --bind "$1" /run/bin/consortium
    install tests/system/production/{sudo,systemctl} /run/bin/
    cp deploy/systemd/*.service /run/units/
    cp docs/operate/production.md "$guide"

    {
        echo "127.0.0.1 localhost"
        echo "192.0.2.99 stranger.example"
        # shellcheck disable=SC2016 # The backticks are Markdown.
        grep -oE '`[a-z.]+\.example`, [0-9.]+' "$guide" | tr -d '`,' | awk '{ print $2, $1 }'
    } >/run/hosts
    ip link add name internet up type bridge
    while read -r address name; do
        machines+=("$name")
        ip netns add "$name"
        ip link add "port${#machines[@]}" master internet up type veth peer eth0 netns "$name"
        nsenter --net="/run/netns/$name" sh -ec \
            "ip address add $address/24 dev eth0; ip link set eth0 up; ip link set lo up"
        install_system "$name"
    done < <(sed 1d /run/hosts)
}

# Gives a machine the files that it has after the Debian package was installed, and no others.
install_system() {
    local root=/run/machines/$1 user=999 file
    # Only the first user namespace maps all user ids.
    grep -q 4294967295 /proc/self/uid_map || user=0
    rm -rf "$root"
    mkdir -p "$root"/{etc/default,var/{backups,lib,log}}
    install -d -m 700 "$root"/{home,root}
    install -d -m 700 -o "$user" -g "$user" "$root"/var/{lib,backups}/consortium \
        "$root/var/lib/consortium-desk"
    for file in alternatives ld.so.cache protocols; do
        [ ! -e "/etc/$file" ] || cp -r "/etc/$file" "$root/etc/"
    done
    cp /run/hosts "$root/etc/"
    echo "hosts: files" >"$root/etc/nsswitch.conf"
    printf '%s\n' root:x:0:0::/root:/bin/sh "consortium:x:$user:$user::/var/lib/consortium:/bin/false" \
        "consortium-desk:x:$user:$user::/var/lib/consortium-desk:/bin/false" >"$root/etc/passwd"
    printf '%s\n' root:x:0: "consortium:x:$user:" >"$root/etc/group"
    echo "flush ruleset" >"$root/etc/nftables.conf"
    nsenter --net="/run/netns/$1" nft flush ruleset
}

# Runs commands in a new shell of a machine's administrator: on MACHINE COMMANDS
on() {
    local root=/run/machines/$1
    # shellcheck disable=SC2016 # The inner shell expands these.
    env -i PATH=/run/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME="$root/home" \
        nsenter --net="/run/netns/$1" unshare --mount bash -euo pipefail -c '
            mount --bind "$0/etc" /etc
            mount --bind "$0/var" /var
            mount --bind "$0/root" /root
            cd
            eval "$1"' "$root" "$2" </dev/null
}

company_of() { cut -d . -f 2 <<<"$1"; }

# Copies the files that a block's comments tell its reader to send: deliver MACHINE BLOCK
deliver() {
    local company file recipient pattern name
    company=$(company_of "$1")
    while read -r _ _ file _ recipient; do
        case $recipient in
        "every machine.") pattern='*' ;;
        "every member's machine.") pattern='ledger.*' ;;
        "the company that creates the genesis file.") pattern=ledger.alice.example ;;
        "your member's machine.") pattern=ledger.$company.example ;;
        *) fail "unknown recipient: $recipient" ;;
        esac
        [[ $recipient == your* ]] || files[$company]=$((${files[$company]-0} + 1))
        cp "/run/machines/$1/home/$file" "/run/sent/$1-$file"
        for name in "${machines[@]}"; do
            # shellcheck disable=SC2053 # This is a pattern.
            [[ $name != $pattern ]] || cp "/run/sent/$1-$file" "/run/machines/$name/home/$file"
        done
    done < <(grep '^# Send ' <<<"$2")
}

# Runs a block at the same time on all machines that its first line names and that match a pattern:
# run_block BLOCK PATTERN
run_block() {
    local place=${1%%$'\n'*} pattern name company count
    local -A shells=() typed=()
    case $place in
    "# On each member's machine") pattern="ledger.$founders.*" ;;
    "# On each application server") pattern='app.*' ;;
    "# On "*.example) pattern=${place#"# On "} ;;
    *) fail "the first line of this block does not say where to run it: $1" ;;
    esac
    ! grep -E '[;|&]' <<<"$1" || fail "a line with several commands would be counted as one"
    count=$(sed "/<<'END'/,/^END/{/^END/!d}" <<<"$1" | grep -cvE '^#|^$|\\$')
    for name in "${machines[@]}"; do
        # shellcheck disable=SC2053 # These are patterns.
        [[ $name == $pattern && $name == $2 ]] || continue
        company=$(company_of "$name")
        commands[$company]=$((${commands[$company]-0} + count))
        typed[$name]=$1
        [[ $place != "# On each"* ]] || typed[$name]=${1//alice/$company}
        on "$name" "set -x; ${typed[$name]}" >"/run/machines/$name/output" 2>&1 &
        shells[$name]=$!
    done
    for name in "${!shells[@]}"; do
        wait "${shells[$name]}" || fail "a block failed on $name: $(<"/run/machines/$name/output")"
        deliver "$name" "${typed[$name]}"
    done
}

# Runs the blocks under one of the guide's headings: follow HEADING [PATTERN OF MACHINES]
follow() {
    local block
    echo "$SECONDS s: $1"
    grep -qxF "## $1" "$guide" || fail "the guide has no section '$1'"
    while IFS= read -r -d '' block; do
        run_block "$block" "${2:-*}"
    done < <(blocks "$1")
    echo "## $1" >>/run/followed
}

# Prints the shell blocks under a heading, each followed by a zero byte.
blocks() {
    awk -v heading="## $1" '
        /^## / { is_wanted = $0 == heading }
        /^```$/ && is_open { printf "%s", "\036"; is_open = 0 }
        is_open { print }
        /^```sh/ && is_wanted { is_open = 1 }' "$guide" | tr '\036' '\0'
}

fail() {
    echo "$1" >&2
    tail -n 8 /run/machines/*/var/log/*.log >&2 || true
    exit 1
}
