#!/usr/bin/env bash
# A pallet of medicine goes from its maker to a hospital on a test ledger, and is then recalled.
# See README.md.
set -euo pipefail
example=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=examples/supply-chain/test-ledger.sh
. "$example/../supply-chain/test-ledger.sh"

# Hands the packs under a prefix from one company to another: hand_over FROM TO PREFIX
hand_over() {
    local id
    id=$(consortium agreement propose --as "$1" --with "$2" --title "Delivery to the $2" \
        set --under "$3" --if "holder=$1" "holder=$2")
    consortium agreement accept "$id" --as "$2"
}

step "Each company approves the rulebook"
start_ledger "$example/rulebook.toml" maker haulier wholesaler hospital

step "The maker records a batch, and imports its 600 packs from a spreadsheet"
consortium submit --as maker put batches/B1 \
    '{"number": "B1", "product": "Amoxicillin 500 mg", "expires": "2029-01-31", "recalled": false}' >/dev/null
{
    echo "batch,serial,holder,state"
    seq -f 'B1,%04g,maker,active' 0 599
} >packs.csv
consortium import packs.csv --prefix packs/ --as maker

step "The haulier cannot take a pack without the maker"
rejected "only its holder can write a record" \
    consortium submit --as haulier set packs/B1/0000 holder=haulier

step "The pallet goes to the wholesaler, and one carton of 100 packs on to the hospital"
hand_over maker haulier packs/B1/
hand_over haulier wholesaler packs/B1/
hand_over wholesaler hospital packs/B1/00

step "The hospital dispenses a pack"
consortium submit --as hospital set packs/B1/0000 state=dispensed >/dev/null

step "The maker recalls the batch, and the hospital can dispense no more of it"
consortium submit --as maker set batches/B1 recalled:=true >/dev/null
rejected "a recalled pack is not dispensed" \
    consortium submit --as hospital set packs/B1/0001 state=dispensed

step "Where are the packs now?"
consortium list packs/B1/ | grep -oE '"holder": ?"[a-z]+"' | sort | uniq -c

step "The hospital destroys its stock"
seq -f 'packs/B1/%04g' 1 99 | consortium submit --as hospital set --keys-file - state=destroyed >/dev/null

step "A regulator verifies who had every pack, with one file and no access to the ledger"
consortium history --prefix packs/B1/ --proof recall.proof >/dev/null
consortium verify --genesis genesis.json --proof recall.proof | grep -E '^(ok|proved) '
