"""Checks that programs can still use a module under its former name."""

import subprocess
import sys
import unittest

from consortium import format3, terms

FORMAT3_NAMES = """
    HIDDEN PRIVATE VISIBLE sealed_epoch Reader Text part raw u ProofError need CAS PUT TRANSACT
    Operation read_names read_new_space read_operation CREATE_SPACE SET_RULES ANNOUNCE
    CHANGE_READERS PROPOSE ACCEPT REJECT SIGNED SIGNATURE_BYTES LANGUAGE RULES_MAX
    MESSAGE_BYTES_MAX RULE_SET_BYTES_MAX PARTIES_MAX SECONDS_MAX AGREED_BYTES_MAX
    AGREED_KEYS_MAX READERS_MAX GRANTS_MAX GRANT_BYTES READING_KEY_BYTES Readers Step
    Transaction Grant agreement_id rule_set read_rule_set readers_and_grants change_readers
    signed propose read_hides_names describe agreed decode transaction_of
    has_plain_private_value
"""


class OldNames(unittest.TestCase):
    def test_format3_offers_everything_that_it_offered_before(self) -> None:
        for name in FORMAT3_NAMES.split():
            with self.subTest(name):
                self.assertIs(getattr(format3, name), getattr(terms, name))

    def test_format3_needs_no_import_of_its_own(self) -> None:
        # This process has imported the module by name, so only a new one can tell.
        program = "import consortium; consortium.format3.Step"
        subprocess.run([sys.executable, "-c", program], check=True)
