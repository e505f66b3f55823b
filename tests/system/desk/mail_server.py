"""A mail server that requires TLS and authentication, and refuses some mailboxes.

It takes `starttls` or `implicit`, writes its port to the file `mail.port`, and appends
each message to `mail.jsonl` as a mail program would decode it. While a file
`refuse.RCPT` or `refuse.DATA` exists, it refuses that command. If the address
of an OAuth provider follows, it accepts only that provider's tokens, and appends
them to `mail.tokens`.
"""

import asyncio
import base64
import email
import email.policy
import json
import ssl
import sys
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

from aiosmtpd.smtp import SMTP, AuthResult, Envelope, Session


class Mailboxes:
    async def handle_RCPT(
        self, _server: SMTP, _session: Session, envelope: Envelope, address: str, _options: object
    ) -> str:
        if Path("refuse.RCPT").exists():
            return "550 relay not permitted"
        if address.startswith(("typo@", "postmaster@branch.")):
            return "550 5.1.1 unknown mailbox"
        if address.startswith("gone@"):
            return "550 no such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, _server: SMTP, _session: Session, envelope: Envelope) -> str:
        if Path("refuse.DATA").exists():
            # Exchange Online says this if the mailbox of the sender is full.
            return "554 5.2.2 mailbox full"
        content = envelope.original_content or b""
        message = email.message_from_bytes(content, policy=email.policy.default)
        line = {"to": envelope.rcpt_tos, "headers": dict(message), "body": message.get_content()}
        with Path("mail.jsonl").open("a") as file:
            file.write(json.dumps(line) + "\n")
        return "250 OK"


class TokenMailboxes(Mailboxes):
    def __init__(self, issuer: str) -> None:
        self.introspection = f"{issuer}/token/introspection"

    async def auth_XOAUTH2(self, server: SMTP, arguments: list[str]) -> AuthResult:
        login = base64.b64decode(arguments[1]).decode()
        token = login.removeprefix("user=desk\1auth=Bearer ").removesuffix("\1\1")
        form = urlencode({"token": token, "client_id": "desk", "client_secret": "the secret"})
        with build_opener(ProxyHandler({})).open(self.introspection, form.encode()) as response:
            found = json.load(response)
        with Path("mail.tokens").open("a") as file:
            file.write(token + "\n")

        if found["active"] and found.get("scope") == "mail":
            return AuthResult(success=True)
        # Gmail waits for an empty line before it refuses a token.
        await server.challenge_auth('{"status":"401"}')
        quoted = f"535 5.7.8 credentials invalid: {token}"
        return AuthResult(success=False, handled=False, message=quoted)


async def serve(is_implicit: bool, issuer: str | None) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("mail.crt", "mail.key")

    def session() -> SMTP:
        return SMTP(
            TokenMailboxes(issuer) if issuer else Mailboxes(),
            hostname="localhost",
            tls_context=None if is_implicit else tls,
            require_starttls=True,
            auth_required=True,
            auth_require_tls=not is_implicit,
            auth_exclude_mechanism=["LOGIN", "PLAIN"] if issuer else [],
            auth_callback=lambda _, user, password: (user, password) == (b"desk", b"hush"),
        )

    loop = asyncio.get_running_loop()
    server = await loop.create_server(session, "127.0.0.1", 0, ssl=tls if is_implicit else None)
    Path("mail.port").write_text(str(server.sockets[0].getsockname()[1]))
    await server.serve_forever()


asyncio.run(serve(sys.argv[1] == "implicit", sys.argv[2] if sys.argv[2:] else None))
