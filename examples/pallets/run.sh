#!/usr/bin/env bash
# A year of a pallet pool on a test ledger. It only types what people would type, and the rulebook
# computes every figure. See README.md.
set -euo pipefail
example=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=examples/supply-chain/test-ledger.sh
. "$example/../supply-chain/test-ledger.sh"

# Runs a command with the directory and the key of a company: as COMPANY ARGUMENT...
as() {
    consortium "${@:2}" --dir "$1" --as "$1" </dev/null
}

# Admits a company that runs no member: admit PARTNER SPONSOR
admit() {
    local api key
    api=$(sed -n 's|^listen_api *= *"\(.*\)"|http://\1|p' {nordpool,ringpal,freshco,markt}/member.toml | paste -sd, -)
    key=$(consortium member join --partner --name "$1" --dir "$1" --genesis genesis.json --api "$api" -o json |
        sed -n 's/.*"key": *"\([0-9a-f]*\)".*/\1/p')
    consortium member invite "$key" --name "$1" --partner --dir "$2" </dev/null
    consortium member join --partner --dir "$1" </dev/null
}

# Has two companies sign one change: agree PROPOSER OTHER CHANGE...
agree() {
    local id
    id=$(as "$1" agreement propose --with "$2" "${@:3}")
    as "$2" agreement accept "$id" >/dev/null
}

# Prints the lines of a handover: items EUR HALF CRATE CAGE
items() {
    printf '[{"kind": "eur", "quantity": %s}, {"kind": "half", "quantity": %s},' "$1" "$2"
    printf ' {"kind": "crate", "quantity": %s}, {"kind": "cage", "quantity": %s}]' "$3" "$4"
}

# Declares a handover, whose delivery note is named after its day: declare_handover DAY FROM TO ITEMS
declare_handover() {
    as "$2" submit put handovers/ \
        "{\"day\": \"$1\", \"from\": \"$2\", \"to\": \"$3\", \"note\": \"$1\", \"items\": $4}" >/dev/null
}

# Declares a handover, and has its receiver sign for it: hand_over DAY FROM TO ITEMS
hand_over() {
    declare_handover "$@"
    as "$3" submit set "handovers/${1%%-*}/$2/$1" status=confirmed >/dev/null
}

# Issues and accepts the haulier's statement for the month that ends on DAY: statement DAY
statement() {
    as nordpool submit put statements/ "{\"price\": \"nordpool/swift/2025-01-01\", \"day\": \"$1\"}" >/dev/null
    as swift submit set "statements/${1%%-*}/swift/$1" status=accepted >/dev/null
}

step "The four founders approve the rulebook"
start_ledger "$example/rulebook.toml" nordpool ringpal freshco markt

step "A haulier and a shop join as partners, with keys of their own but no servers"
admit swift nordpool
admit corner freshco

step "The sponsors open the accounts, and the haulier agrees on a private price"
as nordpool submit put accounts/ '{"company": "nordpool", "name": "Nordpool GmbH", "role": "operator", "sponsor": "nordpool"}'
as nordpool submit put accounts/ '{"company": "swift", "name": "Swift Haulage", "role": "haulier", "sponsor": "nordpool"}'
as freshco submit put accounts/ '{"company": "corner", "name": "Corner Shop", "role": "shop", "sponsor": "freshco"}'
as nordpool submit put openings/ "{\"account\": \"nordpool\", \"day\": \"2025-01-01\", \"items\": $(items 5000 500 9000 200)}"
as nordpool submit put openings/ '{"account": "swift", "day": "2025-01-01", "items": [{"kind": "eur", "quantity": 5}]}'
agree nordpool swift put prices/ '{"operator": "nordpool", "account": "swift", "valid_from": "2025-01-01", "per_day": 0.02}'

step "Each month, the haulier collects equipment and delivers most of it"
for last_day in 2025-{01-31,02-28,03-31,04-30,05-31,06-30,07-31,08-31,09-30,10-31,11-30,12-31}; do
    month=${last_day%-*}
    hand_over "$month-10" nordpool swift "$(items 50 6 90 3)"
    hand_over "$month-20" swift corner "$(items 40 4 60 2)"

    if [[ $month == 2025-03 ]]; then
        step "In March, the shop counts 10 pallets instead of 12, and both sign the correction"
        note=handovers/2025/swift/2025-03-25
        declare_handover 2025-03-25 swift corner '[{"kind": "eur", "quantity": 12}]'
        rejected "the receiver answers" as swift submit set $note status=confirmed
        as corner submit set $note status=disputed "objection=Only 10 have arrived" >/dev/null
        rejected "no handover up to that month is open" as nordpool submit put statements/ \
            '{"price": "nordpool/swift/2025-01-01", "day": "2025-03-31"}'
        rejected "both sides sign" as corner submit set $note status=confirmed 'items:=[{"kind": "eur", "quantity": 1}]'
        agree swift corner set $note status=confirmed 'items:=[{"kind": "eur", "quantity": 10}]'
    fi
    statement "$last_day"
done

step "Only the operator and the haulier see the rent in the first statement"
as swift get statements/2025/swift/2025-01-31
as ringpal get statements/2025/swift/2025-01-31

step "Nobody can change a month after its statement, or hand over more than it has"
rejected "neither account has a statement" declare_handover 2025-12-30 swift corner "$(items 1 1 1 1)"
declare_handover 2026-01-02 swift corner '[{"kind": "cage", "quantity": 13}]'
rejected "within its overdraft" as corner submit set handovers/2026/swift/2026-01-02 status=confirmed
as swift submit set handovers/2026/swift/2026-01-02 status=void >/dev/null

step "The companies close the year"
as nordpool space close statements/2025/
as swift space close statements/2025/
as nordpool space close handovers/2025/
as swift space close handovers/2025/
as corner space close handovers/2025/
for prefix in statements/2025/ handovers/2025/; do
    consortium space close $prefix --archive "$work/books" --as nordpool </dev/null
done

step "January continues from the closed year"
hand_over 2026-01-15 swift corner '[{"kind": "eur", "quantity": 20}]'
statement 2026-01-31
as swift get statements/2026/swift/2026-01-31
as corner get accounts/corner --totals | grep balance

step "An auditor verifies the haulier's balance on 31 December, with one file and no access to the ledger"
mkdir "$work/audit"
cp genesis.json "$work/audit"
as swift get accounts/swift --totals --month 2025-12 --proof "$work/audit/swift.proof" >/dev/null
cd "$work/audit"
consortium verify --genesis genesis.json --proof swift.proof
