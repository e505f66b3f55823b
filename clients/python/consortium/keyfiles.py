"""Reads certificates, keys and tokens as common tools save them, and again when they are renewed.

No message in this module quotes a file, because any of them may contain a secret.
"""

import json
import os
import re
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Self

from .errors import Error

File = str | os.PathLike[str]

COMMAND_VARIABLE = "CONSORTIUM_KEY_COMMAND"
COMMAND_SECONDS = 30


def decode(data: bytes) -> str:
    """Decodes UTF-8 or UTF-16, and removes byte order marks and the white space around lines."""
    text = data.decode(json.detect_encoding(data), "replace")
    return "\n".join(line.strip() for line in re.split("\r\n?|[\n\ufeff]", text)).strip()


def read_text(file: File) -> str:
    return decode(Path(file).read_bytes())


def run_key_command(action: str, data: bytes) -> bytes:
    """Has the operator's program encrypt or decrypt a secret, as `consortium key protect` does."""
    if not (program := os.environ.get(COMMAND_VARIABLE)):
        raise Error(f"cannot {action} the key, because {COMMAND_VARIABLE} is not set")
    try:
        return subprocess.check_output([program, action], input=data, timeout=COMMAND_SECONDS)
    except (OSError, subprocess.SubprocessError) as error:
        why = str(error)
    # Raised outside the handler, because the original error keeps the program's output.
    raise Error(f"cannot {action} the key, because {COMMAND_VARIABLE} failed: {why}")


class RenewedContext(ssl.SSLContext):
    """Opens each connection with the latest usable contents of a CA, a certificate and its key."""

    _files: tuple[File | None, File | None, File | None]
    _loaded: tuple[object, ssl.SSLContext]

    @classmethod
    def of(cls, ca: File | None, certificate: File | None, key: File | None) -> Self:
        context = cls(ssl.PROTOCOL_TLS_CLIENT)
        # The program may change its working directory later.
        ca, certificate, key = (it and Path(it).absolute() for it in (ca, certificate, key))
        context._files = ca, certificate, key
        context._loaded = context._stamps(), context_of(ca, certificate, key)
        return context

    def _stamps(self) -> object:
        found = (os.stat(file) for file in self._files if file)
        return [(it.st_ino, it.st_size, it.st_mtime_ns, it.st_ctime_ns) for it in found]

    def wrap_socket(self, *args: Any, **options: Any) -> ssl.SSLSocket:
        # A certificate and its key are replaced one after the other, so a failure may be temporary.
        with suppress(OSError, ValueError):
            if (stamps := self._stamps()) != self._loaded[0]:
                self._loaded = stamps, context_of(*self._files)
        return self._loaded[1].wrap_socket(*args, **options)


@contextmanager
def as_pem(file: File) -> Iterator[File]:
    """Yields a file that OpenSSL can read. That is a private copy if `file` must be converted."""
    data = Path(file).read_bytes()
    if not re.search(b"\0|\xef\xbb\xbf|[ \t]-----BEGIN|^0\x82", data):
        yield file
        return
    with tempfile.TemporaryDirectory() as folder:
        text = ssl.DER_cert_to_PEM_cert(data) if data.startswith(b"0\x82") else decode(data)
        (copy := Path(folder, "pem")).write_text(text + "\n", "utf-8")
        yield copy


def context_of(ca: File | None, certificate: File | None, key: File | None) -> ssl.SSLContext:
    """Returns a context for TLS 1.2 and 1.3. Unlike those of `ssl`, its errors name the file."""
    try:
        if ca:
            with as_pem(ca) as trusted:
                context = ssl.create_default_context(cafile=os.fspath(trusted))
        else:
            context = ssl.create_default_context()
    except ssl.SSLError:
        raise ValueError(f"{ca} contains no certificate in PEM format") from None
    # Like our other clients, trust an intermediate CA, and do not demand optional extensions.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    try:
        if certificate and key:
            with as_pem(certificate) as chain, as_pem(key) as secret:
                # Without a password, OpenSSL would prompt on the terminal for an encrypted key.
                context.load_cert_chain(chain, secret, password="")
    except ssl.SSLError as error:
        if error.reason in ("KEY_VALUES_MISMATCH", "NO_CERTIFICATE_ASSIGNED"):
            raise ValueError(f"{key} is not the key of the certificate {certificate}") from None
        what = "a certificate and its unencrypted key in PEM format"
        raise ValueError(f"{certificate} and {key} must be {what}") from None
    return context
