"""The scanner of rules sees text that the ledger has not compiled yet."""

import random
import unittest

from consortium.rule_mentions import mentions

PIECES = [*"\"'\\()[],+.r0\n", '"""', "//", "signed(", "get(", "].all(x,", "x", "\\Uffffffff"]


class RuleMentions(unittest.TestCase):
    def test_a_signer_is_found_whatever_follows_it(self) -> None:
        draw = random.Random(1)
        for _ in range(3000):
            text = "signed('bank') " + "".join(draw.choices(PIECES, k=draw.randrange(30)))
            self.assertIn("bank", mentions(text).signers, text)
