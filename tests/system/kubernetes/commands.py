"""Follows docs/operate/kubernetes.md with the manifests and the program, but without Kubernetes.

Usage, in an empty directory: commands.py PROGRAM

Alice runs the manifests, and her three partners run plain members.
"""

import json
import os
import re
import shlex
import ssl
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path

from common import create_certificate, documented, enter_namespaces, print_logs, run, until
from pods import OBJECTS, Container, Pod, claim_path

# The partners' ports for members. The port of an API is the next one.
PARTNERS = {"bob": 7110, "carol": 7120, "dave": 7130}
HOSTS = """
127.0.0.1 localhost ledger.bob.example ledger.carol.example ledger.dave.example
127.0.0.1 ledger.erin.example
127.0.0.2 ledger.alice.example member desk
"""
RULEBOOK = """
edition = 2

[spaces.invoices]
owner = "alice"
writers = ["alice/desk"]
fields = { cents = "integer" }
"""

member = Pod("member")
desk = Pod("desk")
PODS = {"member-0": member, "desk-0": desk}


def follow(words: str) -> None:
    """Does what the manual's `kubectl` command with these words does."""
    # All members share one network here, so Bob cannot have the usual port.
    line = documented(words).replace("bob.example:7200", f"bob.example:{PARTNERS['bob'] + 1}")
    match line.split()[1:]:
        case ["exec", *_]:
            found = re.fullmatch(r"kubectl exec (-i )?(\S+) -c (\S+) -- (.*)", line)
            assert found, line
            has_input, pod, container, command = found.groups()
            assert has_input or "<" not in command
            run("sh", "-c", f"{shlex.join(PODS[pod][container].command([]))} {command}")
        case ["cp", source, target, "-c", container]:
            pod, path = target.split(":")
            run(*PODS[pod][container].command(["tee", path]), input=Path(source).read_text())
        case ["delete", "pod", pod]:
            PODS[pod].replace()
        case ["create", "secret", "tls", name, "--cert", certificate, "--key", key]:
            data = {"tls.crt": Path(certificate).read_text(), "tls.key": Path(key).read_text()}
            OBJECTS["Secret", name] = {"data": data}
        case ["create", "configmap", name, "--from-literal", entry]:
            key, value = entry.split("=")
            OBJECTS["ConfigMap", name] = {"data": {key: value}}
        case ["delete", "configmap", name]:
            del OBJECTS["ConfigMap", name]
        case _:
            raise AssertionError(f"this test cannot follow: {line}")


def consortium(container: Container, arguments: str) -> str:
    return run(*container.command(["consortium", *arguments.split()]))


def succeeds(*command: str | Path) -> bool:
    return subprocess.run(command, capture_output=True).returncode == 0


def wait_for_probes(container: Container) -> None:
    for kind in ["startupProbe", "livenessProbe", "readinessProbe"]:
        until(f"{container.log.stem} passes its {kind}", lambda kind=kind: container.probe(kind))


def service_port(pod: Pod, name: str) -> int:
    """Returns the container's port behind a port of the pod's service."""
    service = OBJECTS["Service", pod.name]["spec"]
    assert service["selector"].items() <= pod.template["metadata"]["labels"].items()
    (port,) = (port for port in service["ports"] if port["name"] == name)
    return pod.port(port["targetPort"])


def check_volumes() -> None:
    for pod in PODS.values():
        annotations = pod.template["metadata"]["annotations"]
        excluded = annotations["backup.velero.io/backup-volumes-excludes"].split(",")
        for volume in pod.spec["volumes"]:
            if "emptyDir" in volume:
                assert volume["name"] in excluded
                assert "sizeLimit" in volume["emptyDir"]
            elif "persistentVolumeClaim" in volume and volume["name"] != "archive":
                assert volume["name"] in excluded
                name = volume["persistentVolumeClaim"]["claimName"]
                labels = OBJECTS["PersistentVolumeClaim", name]["metadata"]["labels"]
                assert labels["velero.io/exclude-from-backup"] == "true"


def prepare_machine(program: str) -> None:
    os.umask(0o022)
    Path("bin").mkdir()
    Path("etc").mkdir()
    Path("etc/hosts").write_text(HOSTS)
    Path("etc/nsswitch.conf").write_text("hosts: files\n")
    run("mount", "--bind", "etc/hosts", "/etc/hosts")
    Path("bin/consortium").touch()
    run("mount", "--bind", program, "bin/consortium")
    os.environ["HOME"] = os.getcwd()


def found_ledger() -> None:
    member.start()
    follow("key generate")
    for name, port in PARTNERS.items():
        addresses = ["--address", f"ledger.{name}.example:{port}", "--api-port", str(port + 1)]
        public = run("bin/consortium", "key", "generate", "--dir", name, *addresses)
        Path(f"{name}.json").write_text(public)
    founders = [f"{name}.json" for name in ["alice", *PARTNERS]]
    run("bin/consortium", "init", "--founder", *founders)

    for words in ["cp genesis.json member-0", "member join", ">backup.tar", "delete pod member-0"]:
        follow(words)


def check_member_alone() -> None:
    # The member is not ready without partners, so its service must not wait for that.
    until("the member has started", lambda: member["member"].probe("startupProbe"))
    assert member["member"].probe("livenessProbe")
    assert not member["member"].probe("readinessProbe")
    service = OBJECTS["Service", "member"]["spec"]
    assert service["publishNotReadyAddresses"]
    for port in service["ports"]:
        assert service_port(member, port["name"]) == port["port"]


def start_partner(name: str) -> subprocess.Popen[bytes]:
    run("bin/consortium", "member", "join", "--dir", name, "--genesis", "genesis.json")
    with Path(f"{name}.log").open("w") as log:
        return subprocess.Popen(["bin/consortium", "start", "--dir", name], stdout=log, stderr=log)


def start_desk() -> str:
    """Returns a token for the desk."""
    desk.start()
    create_certificate("desk", "desk")
    for words in ["create secret", "cp genesis.json desk-0", "consent alice", "desk setup"]:
        follow(words)

    run(*member["member"].command(["tee", "/tmp/rulebook.toml"]), input=RULEBOOK)
    consortium(member["member"], "rulebook propose /tmp/rulebook.toml")
    Path("rulebook.toml").write_text(RULEBOOK)
    # The first rulebook needs the vote of three of the four members.
    approve = ["bin/consortium", "rulebook", "approve", "rulebook.toml", "--dir"]
    until("Bob has approved the rulebook", lambda: succeeds(*approve, "bob"))
    until("Carol has approved the rulebook", lambda: succeeds(*approve, "carol"))

    follow("delete pod desk-0")
    wait_for_probes(desk["desk"])
    return consortium(desk["desk"], "desk token add erp --write invoices").strip()


def write_invoice(token: str, key: str) -> None:
    """Writes through the desk, and waits for the archive to have the record."""
    change = {"action": "put", "space": "invoices", "key": key, "version": 0}
    request = urllib.request.Request(
        f"https://desk:{service_port(desk, 'https')}/v1/writes",
        json.dumps({"changes": [{**change, "fields": {"cents": 120}}]}).encode(),
        {
            "Authorization": f"Bearer {token}",
            "Content-Type": "application/json",
            "Idempotency-Key": key,
        },
    )

    def is_written() -> bool:
        try:
            urllib.request.urlopen(request, context=ssl.create_default_context(cafile="desk.crt"))
        except urllib.error.HTTPError as error:
            # The desk's manual tells callers to repeat these.
            assert error.code in (429, 500, 503), error.read()
            return False
        return True

    until(f"the desk has written invoice {key}", is_written)
    offline = ["--genesis", "genesis.json", "--archive", claim_path("archive")]
    read = ["bin/consortium", "get", f"invoices/{key}", *offline]
    until("the archive has it", lambda: succeeds(*read))

    # The member serves closed books from the directory that its job has noted.
    mount = member["archive"].spec["args"][1]
    consortium(member["member"], f"verify --genesis /volume/member/genesis.json --archive {mount}")


def check_archive_reports() -> None:
    token = consortium(member["member"], "token add prometheus --may monitor").strip()
    certificate = claim_path("member") / "member/api-auto.crt"
    curl = ["curl", "-sS", "--cacert", certificate, "-H", f"Authorization: Bearer {token}"]
    url = f"https://ledger.alice.example:{service_port(member, 'api')}/metrics"
    healthy = re.compile(r"^consortium_job_healthy\{.*archive.*\} 1", re.MULTILINE)
    until("the member knows that its archive is healthy", lambda: healthy.search(run(*curl, url)))


def replace_pods() -> None:
    """Starts both pods again, after fsGroup has changed the modes of their keys."""
    member.replace()
    assert (claim_path("member") / "member/identity.key").stat().st_mode & 0o777 == 0o660
    wait_for_probes(member["member"])
    desk.replace()
    wait_for_probes(desk["desk"])


def restore_lost_volume() -> None:
    follow("create configmap hold")
    follow("delete pod member-0")
    assert list(member.containers) == ["setup"]

    member.stop()
    claim_path("member").rename("lost")
    member.start()
    for words in ["<backup.tar", "consortium rejoin", "delete configmap", "delete pod member-0"]:
        follow(words)
    wait_for_probes(member["member"])


def main() -> None:
    check_volumes()
    prepare_machine(sys.argv[1])
    found_ledger()
    check_member_alone()
    partners = [start_partner(name) for name in PARTNERS]
    wait_for_probes(member["member"])
    follow("consortium status")

    token = start_desk()
    write_invoice(token, "1")
    check_archive_reports()

    replace_pods()
    write_invoice(token, "2")

    restore_lost_volume()
    write_invoice(token, "3")

    desk.stop()
    member.stop()
    for partner in partners:
        partner.kill()
        partner.wait()


if __name__ == "__main__":
    enter_namespaces()
    try:
        main()
    except BaseException:
        print_logs()
        raise
