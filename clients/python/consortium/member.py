"""Sends HTTP requests to one member, with that member's credentials and within its rate limit.

Every response is limited in size and time. A rejected credential or a failed TLS handshake becomes
an `AccessError`, which tells the caller that asking this member again is pointless.
"""

import base64
import random
import ssl
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from email.utils import parsedate_to_datetime
from http.client import HTTPResponse
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

from .cancellation import sleep
from .connections import Connections
from .credentials import Address, Credentials
from .encoding import parse_json
from .errors import AccessError, Refused, Unreachable, need
from .proofs import MALFORMED, Json

ANSWER_BYTES_MAX = 64 << 20
WAIT_MS_MAX = 120_000
OCTETS = "application/octet-stream"
DENIALS = {401: "unauthenticated", 403: "forbidden"}
"""The code of an `AccessError` for each status that a proxy may respond with."""
ACCESS_CODES = (*DENIALS.values(), "proof_withheld")
PROXY_TOO_LARGE = "the request is too large for a proxy (HTTP 413), which must allow 4 MiB"
RETRY_AFTER_MIN, RETRY_AFTER_DEFAULT, RETRY_AFTER_MAX = 0.05, 1.0, 300.0
"""Seconds to wait after a 429. The bounds keep an absurd header from doing lasting harm."""


class Content(NamedTuple):
    """The method of a request, its body, and the body's media type."""

    method: str
    body: bytes | None
    media: str


GET = Content("GET", None, OCTETS)


class Member:
    """One member's address. It may include a path, and a user name and password for a proxy."""

    distrusted_until = 0.0
    """Until this time, the member gets a write only after the others, however near it is."""

    def __init__(
        self, url: str, tls: ssl.SSLContext | None, credentials: Credentials | None
    ) -> None:
        address, parts = Address.parse(url), urlsplit(url)
        self.url, self.host = str(address), parts.netloc.rpartition("@")[2]
        self._headers: dict[str, str] = {}
        # Only a client that has credentials can have a scope, and so do without some proofs.
        self.has_credentials = credentials is not None
        self._secret = credentials._token if credentials else None
        if credentials and parts.username is None:
            parts = urlsplit(credentials._url)
        if self._secret and parts.username is not None:
            raise ValueError(f"give either a token or a password for {self.url}, not both")
        if self._secret:
            self._headers["authorization"] = f"Bearer {self._secret}"
        elif parts.username is not None:
            login = unquote(f"{parts.username}:{parts.password or ''}").encode()
            self._secret = base64.b64encode(login).decode()
            self._headers["authorization"] = f"Basic {self._secret}"
        if credentials and credentials._tls:
            if tls and not credentials._has_ca:
                why = "because a client certificate cannot be added to the context in `tls`"
                raise ValueError(f"the credentials for {self.url} need a ca, {why}")
            tls = credentials._tls
        tls = (tls or ssl.create_default_context()) if address.scheme == "https" else None
        self.connections = Connections(address, tls)
        # The time before which the member's rate limit allows no request.
        self._limited_until = 0.0

    @contextmanager
    def open(self, path: str, seconds: float, content: Content = GET) -> Iterator[HTTPResponse]:
        """Yields the response to a request, unless its status is 401, 403 or 429.

        A rate limit is waited out here, for up to `seconds`. If the caller started again instead,
        a call that needs more requests than the limit allows at once could never finish.
        """
        method, body, media = content
        deadline, headers = time.monotonic() + seconds, {"content-type": media} | self._headers
        while True:
            self._wait_for_rate_limit(deadline)
            try:
                with self.connections.request(method, path, body, headers, seconds) as got:
                    if got.status == 413 and "json" not in got.getheader("content-type", ""):
                        raise AccessError("proxy_too_large", {self.url: PROXY_TOO_LARGE})
                    if got.status not in (*DENIALS, 429):
                        yield got
                        return
                    error = self._rejection(got, seconds)
            except ssl.SSLError as failure:
                if why := tls_cause(failure):
                    raise AccessError("tls", {self.url: why}) from None
                raise
            if not (isinstance(error, Refused) and error.code == "rate_limited"):
                raise error
            # Add jitter, so that calls that were rejected together do not retry together.
            self._limited_until = time.monotonic() + retry_after(got) * random.uniform(1, 1.2)

    def _wait_for_rate_limit(self, deadline: float) -> None:
        while (wait := self._limited_until - time.monotonic()) > 0:
            if self._limited_until > deadline:
                why = f"the member's rate limit allows the next request in {wait:.1f} s"
                refused = Refused(429, "rate_limited", why)
                refused.retry_after = min(wait, 5)
                raise refused
            sleep(wait)

    def _rejection(self, response: HTTPResponse, seconds: float) -> AccessError | Refused:
        """Interprets a 401, 403 or 429, which may also come from a proxy."""
        with suppress(Unreachable):
            return self.refusal(read(response, seconds))
        if response.status == 429:
            return Refused(429, "rate_limited", "too many requests")
        why = f"a proxy rejected the request with HTTP {response.status}; check the credentials"
        return AccessError(DENIALS[response.status], {self.url: why})

    def refusal(self, problem: Json) -> AccessError | Refused:
        """Returns the exception for one of the member's error responses."""
        status, code, message, advice = (
            problem.get(it) for it in ("status", "code", "message", "help")
        )
        if not (isinstance(status, int) and isinstance(code, str) and isinstance(message, str)):
            raise Unreachable("the error response is malformed")
        message = f"{message}. {advice}" if isinstance(advice, str) else message
        if self._secret:
            # Some proxies quote the header that they reject.
            message = message.replace(self._secret, "[secret]")
        is_excused = code != "proof_withheld" or self.has_credentials
        need(is_excused, "the member withholds a proof, although it was given no token")
        if code in ACCESS_CODES:
            return AccessError(code, {self.url: message})
        if code == "tls_required":
            return AccessError("tls", {self.url: message})
        refused = Refused(status, code, message)
        if isinstance(ms := problem.get("retry_after_ms"), int):
            refused.retry_after = min(max(ms, 0), 5000) / 1000
        return refused

    def ask(
        self,
        path: str,
        seconds: float,
        method: str = "GET",
        body: bytes | None = None,
        media: str = OCTETS,
    ) -> Json:
        """Returns the JSON response. Raises on an error status, unless it comes with a proof."""
        with self.open(path, seconds, Content(method, body, media)) as response:
            answer = read(response, seconds)
        if response.status != 200 and "proof" not in answer:
            raise self.refusal(answer)
        return answer

    def submit(self, signed: bytes, seconds: float) -> Json:
        """Sends a signed group, and returns the response once its results are durable."""
        timeout_ms = min(int(seconds * 1000) + 1, WAIT_MS_MAX)
        path = f"/v1/transactions?wait=durable&timeout_ms={timeout_ms}"
        return self.ask(path, seconds, "POST", signed)

    def status(self, chain: bytes, seconds: float) -> Json:
        """Returns the member's status, after checking that it serves the ledger `chain`."""
        status = self.ask("/v1/status", seconds)
        theirs = status["chain"]
        need(theirs == chain.hex(), f"the member serves another ledger, with chain id {theirs}")
        return status


def read(response: HTTPResponse, seconds: float) -> Json:
    until, data = time.monotonic() + seconds, bytearray()
    while piece := response.read1(1 << 16):
        data += piece
        if len(data) > ANSWER_BYTES_MAX or time.monotonic() > until:
            raise Unreachable("the response is too long or too slow")
    try:
        return dict(parse_json(data))
    except MALFORMED:
        raise Unreachable(f"the response (HTTP {response.status}) is not valid JSON") from None


def retry_after(response: HTTPResponse) -> float:
    """Returns the seconds in a `Retry-After` header, which has either a number or a date."""
    written, seconds = response.getheader("retry-after", "").strip(), RETRY_AFTER_DEFAULT
    with suppress(*MALFORMED):
        if written.isdigit():
            seconds = float(written)
        else:
            seconds = parsedate_to_datetime(written).timestamp() - time.time()
    return min(max(seconds, RETRY_AFTER_MIN), RETRY_AFTER_MAX)


def tls_cause(error: ssl.SSLError) -> str | None:
    """Explains a TLS failure that a retry cannot fix. Returns None for a lost connection."""
    if isinstance(error, ssl.SSLCertVerificationError):
        advice = "check the address, and give the member's certificate or its CA as `ca`"
        return f"its certificate is invalid ({error.verify_message.rstrip('.')}); {advice}"
    reason = getattr(error, "reason", None) or ""
    if reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"):
        return "it does not use TLS on this port; check the address"
    _, is_alert, alert = reason.partition("_ALERT_")
    if is_alert and alert not in ("INTERNAL_ERROR", "BAD_RECORD_MAC"):
        words = alert.lower().replace("_", " ")
        return f"it rejected the TLS handshake ({words}); check the client certificate"
    return None
