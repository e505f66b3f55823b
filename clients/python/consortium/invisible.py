"""Defines the characters that a reader cannot see, or cannot tell from an ordinary space.

They are the Unicode categories Cc, Cf, Zl, Zp and Zs (except U+0020), the default ignorable code
points, and four characters that fonts draw as a blank. The other clients use the same set.
"""

import re

INVISIBLE = re.compile(
    r"[\x00-\x1f\x7f-\xa0\xad\u034f\u0600-\u0605\u061c\u06dd\u070f\u0890\u0891\u08e2\u115f\u1160"
    r"\u1680\u17b4\u17b5\u180b-\u180f\u2000-\u200f\u2028-\u202f\u205f-\u206f\u2800\u3000\u3164"
    r"\ufe00-\ufe0f\ufeff\uffa0\ufff0-\ufffc\U000110bd\U000110cd\U00013430-\U0001343f\U00016fe4"
    r"\U0001bca0-\U0001bca3\U0001d159\U0001d173-\U0001d17a\U000e0000-\U000e0fff]"
)


def printable(text: str | bytes) -> str:
    """Returns `text` with escapes for control characters, invisible characters and invalid UTF-8.

    Use it to show a key, a name or the terms of an agreement that somebody else wrote.
    """
    data = text.encode(errors="backslashreplace") if isinstance(text, str) else text
    return INVISIBLE.sub(lambda it: ascii(it[0])[1:-1], data.decode(errors="backslashreplace"))
