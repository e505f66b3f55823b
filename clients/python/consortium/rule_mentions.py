"""Finds the signers and keys that a rule names, from its tokens.

Only the ledger compiles rules, so this accepts any text. It first reduces an expression to its
tokens with one space between them, and with `"N"` in the place of the Nth string. The patterns then
cannot match inside a string or a comment.
"""

import re
import sys
from typing import NamedTuple

QUOTES = "('{3}|\"{3}|'|\")"
TOKEN = re.compile(rf"//[^\n]*|[rR]{QUOTES}(.*?)\1|{QUOTES}((?:\\.|[^\\])*?)\3|\w+|\S", re.DOTALL)
ESCAPE = re.compile(r"\\([xX][0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|U[0-9a-fA-F]{8}|[0-3][0-7]{2}|.)")
CONTROLS = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))
SIGNER = re.compile(r'(?<=\bsigned \( )"\d+"(?= \))|(?<!\+ )"\d+"(?= in signers\b)')
LOOP = re.compile(r"\[([^\[\]]*)\] \. (?:all|exists|exists_one|filter|map) \( (\w+) ,")
READ = re.compile(r'\b(?:get|after) \( ("\d+"(?: \+ "\d+")*)')
CHANGES = re.compile(r"(?<!\. )\bchanges\b")
NOT_A_NAME = re.compile(r"\b(?:get|after) \( key \)|\. key\b")


class Mentions(NamedTuple):
    signers: list[str]
    """The names in `signed("a")`, `"a" in signers` and `["a", "b"].all(name, signed(name))`."""
    reads: list[str]
    """The literal starts of the keys that `get` and `after` read."""
    uses_key_name: bool
    """Whether the rule does more with `key` than pass it to `get` or `after`."""


def mentions(expression: str) -> Mentions:
    strings: list[str] = []
    tokens = []
    for token in TOKEN.finditer(expression):
        if token[1] or token[3]:
            tokens.append(f'"{len(strings)}"')
            strings.append(token[2] if token[1] else ESCAPE.sub(unescape, token[4]))
        elif not token[0].startswith("//"):
            tokens.append(token[0])
    shape = " ".join(tokens)

    def literals(items: list[str]) -> list[str]:
        return [strings[int(it.strip(' "'))] for it in items if re.fullmatch(r' ?"\d+" ?', it)]

    signers = SIGNER.findall(shape)
    for loop in LOOP.finditer(shape):
        body = until_closed(shape[loop.end() :])
        if f"signed ( {loop[2]} )" in body or f" {loop[2]} in signers " in body:
            signers += loop[1].split(",")
    reads = ["".join(literals(it.split("+"))) for it in READ.findall(shape)]
    uses_key_name = "key" in NOT_A_NAME.sub("", shape).split()
    uses_key_name |= bool(CHANGES.search(shape)) and ". key " in f"{shape} "
    return Mentions(sorted(set(literals(signers))), reads, uses_key_name)


def until_closed(shape: str) -> str:
    """Returns `shape` up to the first parenthesis that it closes without having opened it."""
    depth = 0
    for at, character in enumerate(shape):
        depth += (character == "(") - (character == ")")
        if depth < 0:
            return shape[:at]
    return shape


def unescape(found: re.Match[str]) -> str:
    escape = found[1]
    if len(escape) == 1:
        return CONTROLS.get(escape, escape)
    return chr(min(int(escape, 8) if escape.isdigit() else int(escape[1:], 16), sys.maxunicode))
