"""Prints the entries that a key reads with the Python client, as one JSON object.

Usage: read_entries.py URL GENESIS_FILE KEY_FILE KEY...

It is a separate program, so that it runs on the simulated date like every other client.
"""

import json
import sys

from consortium import Client, Genesis, Key


def main() -> None:
    url, genesis_file, key_file, *keys = sys.argv[1:]
    genesis, signer = Genesis.load(genesis_file), Key.load(key_file)
    with Client.connect(url, genesis, signer, discover=False) as client:
        entries = client.entries()
        print(json.dumps({key: entries.read(key).text() for key in keys}))


if __name__ == "__main__":
    main()
