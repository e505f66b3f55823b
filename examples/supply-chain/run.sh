#!/usr/bin/env bash
# Four companies trade on a test ledger: they agree on a price and an order, ship the goods, and
# issue and pay an invoice. Along the way, three of them try to cheat. See README.md.
set -euo pipefail
example=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=examples/supply-chain/test-ledger.sh
. "$example/test-ledger.sh"

# Prints the invoice for order $1 with the status $2.
invoice() { printf '{"order": "%s", "status": "%s", "cents": 120000}' "$1" "$2"; }

step "Each company approves the rulebook"
start_ledger "$example/rulebook.toml" buyer maker carrier bank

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
rejected "order must exist in orders" \
    consortium submit --as bank put invoices/2 "$(invoice 99 paid)"

step "The bank pays the real invoice"
consortium submit --as bank put invoices/1 "$(invoice 17 paid)" >/dev/null
consortium history invoices/1

step "An auditor verifies who signed the order, and under which rulebook"
consortium rulebook prove orders/17 --proof order.proof >/dev/null
consortium verify --genesis genesis.json --proof order.proof | grep -E '^(ok|proved) '
