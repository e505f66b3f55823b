"""The token, the trusted CA and the client certificate for each member."""

import ssl
from collections.abc import Iterable
from dataclasses import KW_ONLY, dataclass
from os import PathLike

from .errors import InvalidArgument
from .keys import File, path_of
from .native import Fields


@dataclass(frozen=True, repr=False)
class Credentials:
    """How to authenticate the member at `url`, and how to authenticate to it.

    `token` is a secret from `consortium token add`, and `token_file` is a file that contains one.
    `ca` is a PEM file of the certificates to trust for this member, in place of the system's.
    `certificate` and `key` are the PEM files of a client certificate.
    """

    url: str
    _: KW_ONLY
    token: str | None = None
    token_file: File | None = None
    ca: File | None = None
    certificate: File | None = None
    key: File | None = None


def settings_for(given: Credentials | Iterable[Credentials] | File | None) -> Fields:
    if given is None or isinstance(given, str | PathLike):
        return {"credentials_file": path_of(given)}
    members = [given] if isinstance(given, Credentials) else given
    fields = [{name: path_of(value) for name, value in vars(each).items()} for each in members]
    return {"credentials": fields}


def authorities_of(tls: ssl.SSLContext) -> Fields:
    """Returns the CAs that `tls` trusts. Python gives no access to its keys or revocation lists."""
    certificates = tls.get_ca_certs(binary_form=True)
    if not certificates or tls.verify_flags & ssl.VERIFY_CRL_CHECK_LEAF:
        advice = "name the member's certificate with Credentials(url, ca=FILE)"
        raise InvalidArgument(f"tls must have a CA from a file, and no revocation check; {advice}")
    return {"ca_pem": "".join(map(ssl.DER_cert_to_PEM_cert, certificates))}
