"""Follows the production guide and its procedures in the containers of Alice's member.

Usage, in an empty directory: procedures.py PROGRAM

The commands come from the manual, and are translated as docs/operate/kubernetes.md says.
"""

import re
import shlex
import subprocess
import sys
from pathlib import Path

from commands import (
    PARTNERS,
    consortium,
    follow,
    found_ledger,
    member,
    prepare_machine,
    start_partner,
    succeeds,
    wait_for_probes,
)
from common import ROOT, enter_namespaces, print_logs, run, until
from pods import claim_path

VARIABLES = {
    "ADDRESS": "member:7100",
    "ARCHIVE": "/archive",
    "DIR": "/volume/member",
    "FOUNDERS": "alice.json",
    "HOST": "ledger.alice.example",
    "NAME": "billing",
    "NEW": "prometheus",
    "OLD": "prometheus",
    "ORG": "erin",
    "PREFIX": "people/2026/",
}


def perform(heading: str, words: str = "", container: str = "member") -> None:
    """Runs those of the operator's commands under `heading` that contain `words`."""
    pages = [ROOT / f"docs/operate/{name}.md" for name in ["production", "procedures", "recover"]]
    sections = re.split(r"^##+ ", "".join(page.read_text() for page in pages), flags=re.MULTILINE)
    (section,) = (section for section in sections if section.startswith(f"{heading}\n"))
    lines = re.findall(r"^(?:sudo|\(umask) .*", section, re.MULTILINE)
    lines = [line for line in lines if words in line]
    assert lines, f"'{heading}' has no command with '{words}'"

    for line in lines:
        print(line)
        if line.startswith("sudo systemctl restart"):
            follow("delete pod member-0")
            wait_for_probes(member["member"])
            continue

        assert "sudo consortium" in line, f"this test cannot follow: {line}"
        inside = shlex.join(member[container].command(["consortium"]))
        variables = [f"{name}={value}" for name, value in VARIABLES.items()]
        run("env", *variables, "sh", "-euc", line.replace("sudo consortium", inside))


def outside(arguments: str) -> str:
    return run("bin/consortium", *arguments.split())


def copy_in(name: str, text: str, container: str = "member") -> None:
    run(*member[container].command(["tee", f"/tmp/{name}"]), input=text)


def wait_for_health() -> None:
    def is_healthy() -> bool:
        command = member["member"].command(["consortium", "status", "--check"])
        with Path("health.log").open("w") as log:
            return subprocess.run(command, stdout=log, stderr=log).returncode == 0

    until("the health check passes", is_healthy)


def close_books() -> None:
    alice = member["member"]
    consortium(alice, "space create people/ --writers alice --forgettable --as alice")
    for number, name in enumerate(["Lovelace", "Turing"]):
        consortium(alice, f"submit put people/2026/{number} {name} --as alice")

    perform("Close finished records")
    for name in PARTNERS:
        outside(f"archive {name}-books --dir {name}")
        outside(f"space close people/2026/ --archive {name}-books --dir {name}")
    show = "space show people/ -o json --dir bob"
    until("the members have dropped the keys", lambda: '"closed"' in outside(show))
    assert consortium(alice, "get people/2026/0").strip() == "Lovelace"

    consortium(alice, "forget people/2026/0 --as alice")
    until("it is erased", lambda: not succeeds("grep", "-r", "Lovelace", claim_path("archive")))


def change_keys() -> None:
    for heading in ["Add a key", "Replace a key"]:
        consent = outside("client consent alice/billing --genesis genesis.json")
        Path("billing.consent").write_text(consent)
        Path(".consortium/billing.key").unlink()
        perform(heading, ".consent")

    perform("Upgrade a member")
    perform("Revoke a key")
    perform("Renew a token")
    perform("Renew a certificate")
    perform("Replace an identity key", "member identity")


def restore_ledger() -> None:
    """Founds a successor from the archive, after the member's volume is lost."""
    follow("create configmap hold")
    follow("delete pod member-0")
    follow(">backup.tar")
    member.stop()
    claim_path("member").rename("lost")
    member.start()

    follow("<backup.tar")
    run(*member["setup"].command(["sh", "-c", "mkdir old && mv /volume/member/genesis.* old"]))
    follow("key generate")
    copy_in("alice.json", Path("alice.json").read_text(), "setup")
    perform("Restore the whole ledger", "consortium restore", "setup")
    consortium(member["setup"], "member join --genesis /volume/member/genesis.json")

    follow("delete configmap")
    follow("delete pod member-0")
    wait_for_probes(member["member"])
    read = member["member"].command(["consortium", "get", "people/2026/1"])
    until("the successor serves a closed key", lambda: succeeds(*read))


def main() -> None:
    prepare_machine(sys.argv[1])
    found_ledger()
    partners = [start_partner(name) for name in PARTNERS]
    wait_for_probes(member["member"])
    wait_for_health()
    perform("Check the connections")

    close_books()
    perform("Free disk space")
    change_keys()
    perform("Move a member", "member address")
    perform("Resume an archive")
    wait_for_health()

    copy_in("erin.json", outside("key generate --dir erin --address ledger.erin.example:7140"))
    perform("Add a company", "member invite")

    for partner in partners:
        partner.kill()
        partner.wait()
    restore_ledger()
    member.stop()


if __name__ == "__main__":
    enter_namespaces()
    try:
        main()
    except BaseException:
        print_logs()
        raise
