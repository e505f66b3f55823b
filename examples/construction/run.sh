#!/usr/bin/env bash
# Two months of an electrical subcontract on a test ledger. See README.md.
set -euo pipefail
example=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=examples/supply-chain/test-ledger.sh
. "$example/../supply-chain/test-ledger.sh"

step "Each company approves the rulebook"
start_ledger "$example/rulebook.toml" mason harbour sparks volt

step "Mason orders the wiring from Sparks"
order=$(consortium agreement propose --as mason --with sparks put orders/ '{
    "number": "E1", "title": "Wiring", "payer": "mason", "payee": "sparks", "items": [
        {"ref": "1", "description": "Cable", "quantity": 420.125, "unit": "m", "rate": 18.75},
        {"ref": "2", "description": "Boards", "quantity": 2, "unit": "nr", "rate": 1061.33}]}')
consortium agreement accept "$order" --as sparks >/dev/null
consortium get orders/E1 --as sparks

step "Sparks applies for payment, and Mason certifies a little less"
consortium submit --as sparks put applications/ '{"order": "E1", "gross": 8000}'
consortium submit --as mason put certificates/ '{"application": "E1/1", "gross": 7777.77}'
consortium get certificates/E1/1 --as sparks
consortium submit --as mason set certificates/E1/1 status=paid >/dev/null

step "Each party proposes a variation, and Mason accepts the addition"
omission=$(consortium agreement propose --as mason --with sparks \
    put variations/ '{"order": "E1", "description": "Omit the boards", "amount": -2122.66}')
addition=$(consortium agreement propose --as sparks --with mason \
    put variations/ '{"order": "E1", "description": "Outside lights", "amount": 1500}')
consortium agreement accept "$addition" --as mason >/dev/null

step "The second certificate pays the increase, after which the omission no longer fits"
consortium submit --as sparks put applications/ '{"order": "E1", "gross": 11000}'
consortium submit --as mason put certificates/ '{"application": "E1/2", "gross": 11000}'
consortium get certificates/E1/2 --as sparks
rejected "no more is certified than was ordered" consortium agreement accept "$omission" --as sparks

step "Mason raises a defect, which only the two parties can change"
consortium submit --as mason put defects/ \
    '{"order": "E1", "raised": "2027-06-14", "location": "Flat 3", "description": "No earth", "fix_by": "2027-06-21"}'
rejected "can write a record" consortium submit --as volt set defects/2027/1 location=Nowhere

step "The order's account"
consortium get orders/E1 --totals --as sparks
