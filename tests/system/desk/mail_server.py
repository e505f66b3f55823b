"""A mail server that requires TLS and a password, and refuses some mailboxes.

It takes `starttls` or `implicit`, writes its port to the file `mail.port`, and appends
each message to `mail.jsonl` as a mail program would decode it. While a file
`refuse.RCPT` or `refuse.DATA` exists, it refuses that command.
"""

import asyncio
import email
import email.policy
import json
import ssl
import sys
from pathlib import Path

from aiosmtpd.smtp import SMTP, Envelope, Session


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


async def serve(is_implicit: bool) -> None:
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("mail.crt", "mail.key")

    def session() -> SMTP:
        return SMTP(
            Mailboxes(),
            hostname="localhost",
            tls_context=None if is_implicit else tls,
            require_starttls=True,
            auth_required=True,
            auth_require_tls=not is_implicit,
            auth_callback=lambda _, user, password: (user, password) == (b"desk", b"hush"),
        )

    loop = asyncio.get_running_loop()
    server = await loop.create_server(session, "127.0.0.1", 0, ssl=tls if is_implicit else None)
    Path("mail.port").write_text(str(server.sockets[0].getsockname()[1]))
    await server.serve_forever()


asyncio.run(serve(sys.argv[1] == "implicit"))
