# shellcheck shell=bash
# The functions that the examples share. Their test ledger is removed when the script ends.
work=$(mktemp -d)
export CONSORTIUM_HOME=$work/home

step() { printf '\n== %s\n' "$1"; }

# Runs a command that the ledger must reject with a message that contains the first argument.
rejected() {
    local expected=$1 output
    shift
    if output=$("$@" 2>&1 >/dev/null) || [[ $output != *"$expected"* ]]; then
        echo "expected a rejection with '$expected', but got: ${output:-success}" >&2
        exit 1
    fi
    grep '^error' <<<"$output"
}

# Starts a ledger with a rulebook, and changes to its directory: start_ledger RULEBOOK COMPANY...
start_ledger() {
    local rulebook=$1 company
    shift
    consortium rulebook check "$rulebook"

    : >"$work/log"
    consortium dev --names "$(IFS=, && echo "$*")" --dir "$work/ledger" >>"$work/log" 2>&1 &
    ledger=$!
    trap 'kill $ledger; wait $ledger || true; rm -rf "$work"' EXIT
    until grep -q CONSORTIUM_READY=1 "$work/log"; do
        kill -0 $ledger || { cat "$work/log" >&2 && exit 1; }
        sleep 0.1
    done
    cd "$work/ledger" || exit

    # Each company sees the same plan, so only the first one's is shown.
    consortium rulebook propose "$rulebook" --as "$1" </dev/null
    for company in "${@:2}"; do
        consortium rulebook approve "$rulebook" --as "$company" </dev/null | tail -n 1
    done
}
