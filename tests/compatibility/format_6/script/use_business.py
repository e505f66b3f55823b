"""Uses `../rulebook.toml` with the commands, whose output later releases must be able to open."""

import json
import shutil
from pathlib import Path
from typing import Any

from recorder import CREATED, DONE, RULE, Case, Recorder, put
from use_totals import SUM, shows

ORDER = (
    "Order of works\nTask;Price\nsecret-cables;£81,250.50\nsecret-sockets;£80\nTotal;£81,330.50\n"
)


def adopt(ledger: Recorder) -> None:
    for member in ledger.members:
        ledger.command(f"rulebook propose rulebook.toml --as {member}")


def reads_record(ledger: Recorder, line: str, fields: dict[str, Any]) -> None:
    """Records a command that prints a record with exactly these fields."""
    output = ledger.command(line).strip()
    assert json.loads(output) == fields, output
    ledger.reads(line, output)


def records(ledger: Recorder) -> None:
    shutil.copy(Path(__file__).parent.parent / "rulebook.toml", ledger.folder)
    adopt(ledger)
    no_credit = 'space transfers/ of alice: rule "an account stays within its credit" is not met'
    ledger.group(
        "alice",
        shows(SUM, "a", None),
        Case(put("accounts/a", '{"credit":10}'), DONE, CREATED),
        Case(put("transfers/1", '{"payer":"a","amount":11}'), RULE, no_credit),
        Case(put("transfers/1", '{"payer":"a","amount":7}'), DONE, CREATED),
    )

    (ledger.folder / "order.csv").write_text(ORDER, encoding="utf-8")
    ledger.command(
        "import order.csv --prefix orders/ --as alice --lines items --rename task=work "
        "--constant number=A --constant buyer=alice --constant seller=bob "
        "--constant placed=2024-01-31 --locale en-GB --totals skip --save-layout layout.toml"
    )
    order = {"number": "A", "buyer": "alice", "seller": "bob", "placed": "2024-01-31"}
    public = order | {"tax_percent": 20, "item_count": 2}
    items = [{"work": "secret-cables", "price": 81250.5}, {"work": "secret-sockets", "price": 80}]
    reads_record(ledger, "get orders/A --as carol", public)
    reads_record(ledger, "get orders/A --as bob", public | {"items": items, "sum": 81330.5})

    (ledger.folder / "scan.txt").write_text("secret-scan\n")
    bill = 'submit --as bob put bills/ {"order":"A","net":%s,"contact":"secret-contact"}'
    ledger.command(bill.replace("bills/", "bills/A/1") % "50000.99" + " --attach scan=scan.txt")
    ledger.command(bill % "30000.02")
    ledger.command("submit --as alice set bills/A/1 status=paid")
    ledger.command("forget bills/A/2 --as alice")
    ledger.confidential += ["secret-", "81330.5", "50000.99", "30000.02"]

    second = {"order": "A", "number": 2, "status": "due", "buyer": "alice", "seller": "bob"}
    private = {"net": 30000.02, "tax": 6000, "to_date": 80001.01}
    reads_record(ledger, "get bills/A/2 --as carol", second)
    reads_record(ledger, "get bills/A/2 --as alice", second | private)
    totals = json.loads(ledger.command("get orders/A --totals --as alice -o json"))
    assert totals["totals"] == {"billed": "80001.01", "unpaid": "1"}, totals


def disclosures(ledger: Recorder) -> None:
    ledger.command("disclose bills/A/1 --proof record.proof --as bob")
    ledger.proof("record.proof", "50000.99", "secret-contact")
    ledger.command("disclose bills/A/2 --with-inputs --proof inputs.proof --as bob")
    ledger.proof("inputs.proof", "30000.02", "50000.99", "81330.5")
