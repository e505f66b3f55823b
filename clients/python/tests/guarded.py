"""Members that require TLS and tokens, and a proxy that can respond in a member's place."""

import json
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, ClassVar

from consortium import Client, Credentials, Genesis, Key, Unreachable

from .ledger import TIMEOUT, Ledger

Reply = tuple[int, dict[str, str], bytes]
Meddle = Callable[[BaseHTTPRequestHandler, Callable[[], Reply]], Reply]
"""Returns the response to a request. The second argument asks the real member."""

NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"


def problem(status: int, code: str, message: str = "no", **more: object) -> Reply:
    fields = {"status": status, "code": code, "message": message, "help": ""}
    return status, {}, json.dumps(fields | more).encode()


@dataclass
class Front:
    url: str
    seen: list[tuple[str, str, str | None]] = field(default_factory=list)
    """The method, the path and the `Authorization` header of each request."""


def wait_until_up(client: Client) -> None:
    deadline = time.monotonic() + TIMEOUT
    while time.monotonic() < deadline:
        with suppress(Unreachable):
            client.get("any")
            return
        time.sleep(0.1)
    client.get("any")


class Guarded(Ledger):
    """Tests that share four members, each with its own certificate and tokens."""

    tokens: ClassVar[dict[str, list[str]]]

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.dev.terminate()
        cls.dev.wait(TIMEOUT)
        cls.urls = [url.replace("http:", "https:") for url in cls.urls]
        for name in ("ca", "foreign"):
            cls.openssl(f"req -x509 {NEW_KEY} -subj /CN={name} -keyout {name}.key -out {name}.crt")
        cls.issue("erp", "DNS:erp", days=1)
        cls.issue("expired", "IP:127.0.0.1", days=0)
        for member in cls.members:
            cls.command("certificate", "create", "--host", "127.0.0.1", "--dir", member["dir"])
        settings = Path(cls.members[0]["dir"], "member.toml")
        settings.write_text(f'api_client_ca = "{cls.folder}/ca.crt"\n{settings.read_text()}')
        erp = ("erp", "--may", "read,submit", "--client-certificate", "erp")
        cls.command("token", "add", *erp, "--dir", cls.members[0]["dir"])
        cls.tokens = {}
        cls.add_tokens("full", "read,submit")
        cls.add_tokens("narrow", "read:mine/,submit")
        for member in cls.members:
            cls.start("start", "--dir", member["dir"])
        genesis = Genesis.load(cls.folder / "ledger/genesis.json")
        for entry in cls.credentials():
            # Each member must be up, or a test that expects a rejection would find it down.
            wait_until_up(Client(None, genesis, credentials=entry, timeout=TIMEOUT))

    @classmethod
    def command(cls, *words: str) -> str:
        process = cls.start(*words)
        said, _ = process.communicate(timeout=TIMEOUT)
        assert process.returncode == 0, (cls.folder / "talk").read_text()[-2000:]
        return said.strip()

    @classmethod
    def openssl(cls, words: str) -> None:
        subprocess.run(["openssl", *words.split()], cwd=cls.folder, check=True, capture_output=True)

    @classmethod
    def issue(cls, name: str, subject: str, days: int) -> None:
        (cls.folder / "extensions").write_text(f"subjectAltName={subject}\n")
        cls.openssl(f"req {NEW_KEY} -subj /CN={name} -keyout {name}.key -out request")
        signer = "-CA ca.crt -CAkey ca.key -extfile extensions"
        cls.openssl(f"x509 -req -in request {signer} -days {days} -out {name}.crt")

    @classmethod
    def add_tokens(cls, name: str, scopes: str) -> None:
        words = ("token", "add", name, "--may", scopes, "--for", "1days", "--dir")
        cls.tokens[name] = [cls.command(*words, member["dir"]) for member in cls.members]

    @classmethod
    def ca(cls, number: int) -> Path:
        return Path(cls.members[number]["dir"], "api.crt")

    @classmethod
    def credentials(cls, name: str = "full") -> list[Credentials]:
        tokens = cls.tokens.get(name) or [name] * len(cls.urls)
        return [Credentials(url, token=tokens[i], ca=cls.ca(i)) for i, url in enumerate(cls.urls)]

    def key(self) -> Key:
        return Key.named("python", self.folder / "home")

    def alice(self) -> Client:
        key = Key.load(Path(self.members[0]["dir"], "identity.key"), self.folder / "home")
        return self.connect(self.credentials(), key=key)

    def connect(self, credentials: list[Credentials] | Path, **options: Any) -> Client:
        options = {"urls": None, "genesis": self.genesis(), "key": self.key()} | options
        options.setdefault("timeout", TIMEOUT)
        return self.enterContext(Client(credentials=credentials, **options))

    def front(self, meddle: Meddle, certificate: str | None = None) -> Front:
        """Starts a proxy for the first member, with TLS if it is given a `certificate`."""
        front, trust = Front(""), ssl.create_default_context(cafile=self.ca(0))
        honest = self.urls[0].removeprefix("https://")

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                front.seen.append((self.command, self.path, self.headers["authorization"]))
                sent = self.rfile.read(int(self.headers.get("content-length", 0)))

                def forward() -> Reply:
                    line = HTTPSConnection(honest, timeout=TIMEOUT, context=trust)
                    line.request(self.command, self.path, sent, dict(self.headers))
                    with line.getresponse() as response:
                        reply: Reply = response.status, {}, response.read()
                    line.close()
                    return reply

                status, headers, body = meddle(self, forward)
                with suppress(OSError):
                    self.send_response(status)
                    for name, value in headers.items():
                        self.send_header(name, value)
                    self.send_header("content-length", str(len(body)))
                    self.end_headers()
                    self.wfile.write(body)

            do_POST = do_PUT = do_GET

            def log_message(self, *_: Any) -> None:
                pass

        class Server(ThreadingHTTPServer):
            request_queue_size = 64

        server = self.enterContext(Server(("127.0.0.1", 0), Handler))
        if certificate:
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            tls.load_cert_chain(
                f"{self.folder}/{certificate}.crt", f"{self.folder}/{certificate}.key"
            )
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        self.addCleanup(server.shutdown)
        front.url = f"{'https' if certificate else 'http'}://127.0.0.1:{server.server_port}"
        return front

    def through(self, front: Front, name: str = "full") -> list[Credentials]:
        """Returns credentials for all members, with `front` in the place of the first."""
        return [Credentials(front.url, token=self.tokens[name][0]), *self.credentials(name)[1:]]
