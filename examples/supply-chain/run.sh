#!/usr/bin/env bash
# Four companies trade on a test ledger: they agree on a price and an order, ship the goods, and
# issue and pay an invoice. Along the way, three of them try to cheat. See README.md.
set -euo pipefail
rules=$(cd "$(dirname "$0")" && pwd)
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

# Prints the invoice for order $1 with the status $2.
invoice() { printf '{"order": "%s", "status": "%s", "cents": 120000}' "$1" "$2"; }

step "Test the rules, and start a ledger"
consortium rules test "$rules/invoices.toml" "$rules/invoices.cases.toml"
: >"$work/log"
consortium dev --names buyer,maker,carrier,bank --dir "$work/ledger" >>"$work/log" 2>&1 &
ledger=$!
trap 'kill $ledger; wait $ledger || true; rm -rf "$work"' EXIT
until grep -q CONSORTIUM_READY=1 "$work/log"; do
    kill -0 $ledger || { cat "$work/log" >&2 && exit 1; }
    sleep 0.1
done
cd "$work/ledger"

step "Create the spaces"
consortium space create orders/ --writers buyer,maker --rules "$rules/orders.toml" --as buyer
consortium space create shipments/ --writers carrier,buyer --rules "$rules/shipments.toml" \
    --as carrier
consortium space create invoices/ --writers maker,bank --rules "$rules/invoices.toml" --as maker
consortium space create _private/maker/prices/ --writers maker,buyer --readers maker,buyer \
    --rules "$rules/prices.toml" --as maker

step "The maker and the buyer agree on a price that the others cannot read"
price='{"cents_each": 300, "discount_percent": 20}'
id=$(consortium agreement propose --as maker --with buyer --for 7days put _private/maker/prices/gears "$price")
consortium agreement accept "$id" --as buyer
test "$(consortium get _private/maker/prices/gears --as buyer)" = "$price"
rejected "reader" consortium get _private/maker/prices/gears --as carrier

step "The buyer cannot sign an order for both parties"
order='{"buyer": "buyer", "seller": "maker", "item": "gears"}'
rejected "both parties sign an order" consortium submit --as buyer put orders/17 "$order"

step "The buyer proposes the order, and the maker accepts it"
id=$(consortium agreement propose --as buyer --with maker --for 7days put orders/17 "$order")
consortium agreement accept "$id" --as maker
consortium history orders/17

step "The carrier ships the goods, and the buyer confirms their receipt"
consortium submit --as carrier put shipments/1 '{"order": "17", "status": "shipped"}' >/dev/null
consortium submit --as buyer put shipments/1 '{"order": "17", "status": "received"}' >/dev/null
consortium history shipments/1

step "The maker issues the invoice, but cannot mark it paid"
consortium submit --as maker put invoices/1 "$(invoice 17 due)" >/dev/null
rejected "only the bank marks an invoice paid" \
    consortium submit --as maker put invoices/1 "$(invoice 17 paid)"

step "The bank cannot pay an invoice that does not exist"
rejected "a new invoice is due and names an order" \
    consortium submit --as bank put invoices/2 "$(invoice 99 paid)"

step "The bank pays the real invoice"
consortium submit --as bank put invoices/1 "$(invoice 17 paid)" >/dev/null
consortium history invoices/1

step "An auditor verifies who signed the order, and under which rules"
consortium space show orders/17 --for-version 1 --proof order.proof >/dev/null
consortium verify --genesis genesis.json --proof order.proof
