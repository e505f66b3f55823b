"""The token, the trusted CA and the client certificate for each member.

Members belong to different organisations, so a secret for one must never reach another. Credentials
therefore apply to exactly one address, including its path, because a proxy may serve several
members under one host name. No message in this module quotes a secret or an address that has one.
"""

import ipaddress
import os
import re
from pathlib import Path
from typing import NamedTuple, Self
from urllib.parse import urlsplit

from .encoding import parse_json
from .keyfiles import File as File
from .keyfiles import RenewedContext, read_text

DEFAULT_PORTS = {"http": 80, "https": 443}
FILE_FIELDS = ("token_file", "ca", "certificate", "key")
FIELDS = ("url", "token", *FILE_FIELDS)


class Address(NamedTuple):
    """A member's URL without its password, in a form in which equivalent spellings are equal."""

    scheme: str
    host: str
    port: int
    path: str

    @classmethod
    def parse(cls, url: str) -> Self:
        try:
            parts = urlsplit(url)
            port = DEFAULT_PORTS[parts.scheme]
            if parts.hostname:
                port = port if parts.port is None else parts.port
                return cls(parts.scheme, parts.hostname, port, parts.path.rstrip("/"))
        except (KeyError, ValueError):
            # The original message may quote a part of a password.
            pass
        raise ValueError("a member's address must be http://HOST:PORT or https://HOST/PATH")

    def __str__(self) -> str:
        host = f"[{self.host}]" if ":" in self.host else self.host
        port = "" if self.port == DEFAULT_PORTS[self.scheme] else f":{self.port}"
        return f"{self.scheme}://{host}{port}{self.path}"

    @property
    def is_private(self) -> bool:
        """Whether nobody on the network can read a request to this address."""
        if self.scheme == "https" or self.host == "localhost":
            return True
        try:
            return ipaddress.ip_address(self.host).is_loopback
        except ValueError:
            return False


class Credentials:
    """How to authenticate the member at `url`, and how to authenticate to it.

    `token` is a secret from `consortium token add`, and `token_file` is a file that contains one.
    `ca` is a PEM file of the certificates to trust for this member, in place of the system's.
    `certificate` and `key` are the PEM files of a client certificate. Files are read at once,
    and the PEM files are read again when they change.
    """

    def __init__(
        self,
        url: str,
        *,
        token: str | None = None,
        token_file: File | None = None,
        ca: File | None = None,
        certificate: File | None = None,
        key: File | None = None,
    ) -> None:
        self._url, self._address = url, Address.parse(url)
        self.url = str(self._address)
        if token is not None and token_file is not None:
            raise ValueError(f"give either token or token_file for {self.url}, not both")
        if token_file is not None:
            token = read_text(token_file)
        if token is not None and not re.fullmatch("[!-~]+", token):
            source = token_file or f"the token for {self.url}"
            raise ValueError(f"{source} must consist of the secret from `consortium token add`")
        if token and not self._address.is_private:
            raise ValueError(f"a token would travel unencrypted to {self.url}; use https://")
        if "" in (ca, certificate, key):
            raise ValueError(f"a file name in the credentials for {self.url} is empty")
        if (certificate is None) != (key is None):
            raise ValueError(f"give both certificate and key for {self.url}, or neither")
        if (ca or certificate) and self._address.scheme != "https":
            raise ValueError(f"ca and certificate need an https:// address, not {self.url}")
        self._token, self._has_ca = token, ca is not None
        self._tls = RenewedContext.of(ca, certificate, key) if ca or certificate else None

    def __repr__(self) -> str:
        return f"<Credentials for {self.url}>"

    @classmethod
    def load(cls, path: File | None = None) -> list[Self]:
        """Reads a credentials file, by default the one that $CONSORTIUM_CREDENTIALS names."""
        if not (path := path or os.environ.get("CONSORTIUM_CREDENTIALS")):
            raise ValueError("name a credentials file, or set CONSORTIUM_CREDENTIALS")
        file = Path(path)
        try:
            entries = entries_of(read_text(file))
            for entry in entries:
                entry |= {it: str(file.parent / entry[it]) for it in FILE_FIELDS if it in entry}
            return [cls(**entry) for entry in entries]
        except ValueError as error:
            why = str(error)
        # Raised outside the handler, because a JSON error keeps the whole text with its secrets.
        raise ValueError(f"cannot use the credentials file {file}: {why}")


def entries_of(text: str) -> list[dict[str, str]]:
    """Parses a credentials file and checks its form."""
    match parse_json(text):
        case {"members": list(entries), **rest} if not rest:
            pass
        case _:
            raise ValueError('it must have the form {"members": [{"url": ...}, ...]}')
    for number, entry in enumerate(entries, 1):
        if not isinstance(entry, dict) or "url" not in entry:
            raise ValueError(f"entry {number} has no url")
        for name, value in entry.items():
            if name not in FIELDS:
                known = ", ".join(FIELDS)
                raise ValueError(f"entry {number} has the unknown field {name!r}; use {known}")
            if not isinstance(value, str):
                raise ValueError(f"the field {name} of entry {number} must be a string")
    return entries
