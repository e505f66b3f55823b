"""Makes requests through psycopg, SQLAlchemy and Django, with the types that each of them sends.

The argument is the database's URL. Every request writes the value {"n": 1} under `t/`.
"""

import json
import sys
import uuid
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import django
import psycopg
import sqlalchemy

VALUE = {"n": 1}
TEXT = '{"n": 1}'


def ids(start: int) -> Iterator[Any]:
    """Yields one id of each type. psycopg sends an integer in the smallest type that holds it."""
    yield from [f"id-{start}", uuid.uuid4(), start, start + 2**20, start + 2**40]


def transaction(key: str) -> dict[str, Any]:
    return {"do": [{"put": {"key": key, "value": VALUE}}]}


def with_psycopg(url: str) -> None:
    wrappers = psycopg.types.json
    with psycopg.connect(url) as connection:
        values = [TEXT, TEXT.encode(), wrappers.Json(VALUE), wrappers.Jsonb(VALUE)]
        for number, value in enumerate(values):
            for name in ids(100 + number):
                connection.execute("select ledger.put(%s, %s, %s)", [name, f"t/{name}", value])

        for number, wrap in enumerate([json.dumps, wrappers.Json, wrappers.Jsonb]):
            for name in ids(110 + number):
                terms = wrap(transaction(f"t/{name}"))
                connection.execute("select ledger.transact(%s, %s)", [name, terms])

        for name in ids(120):
            cas = [name, f"t/{name}", None, wrappers.Json(VALUE)]
            connection.execute("select ledger.cas(%s, %s, %s, %s)", cas)
        for name in ids(121):
            # The ledger rejects equal proposals in one block, so each has its own key.
            terms = wrappers.Json(transaction(f"t/{name}"))
            proposal = [name, ["bob/shop"], terms, timedelta(hours=1)]
            connection.execute("select ledger.propose(%s, %s, %s, %s)", proposal)


def with_sqlalchemy(url: str) -> None:
    from sqlalchemy.dialects.postgresql import JSON, JSONB

    engine = sqlalchemy.create_engine(
        "postgresql+psycopg://",
        creator=lambda: psycopg.connect(url),
        isolation_level="SERIALIZABLE",
    )
    ledger = sqlalchemy.func.ledger
    with engine.begin() as connection:
        for number, kind in enumerate([JSON, JSONB]):
            for name in ids(200 + number):
                put = ledger.put(name, f"t/{name}", sqlalchemy.literal(VALUE, kind))
                connection.execute(sqlalchemy.select(put))
            for name in ids(210 + number):
                terms = sqlalchemy.literal(transaction(f"t/{name}"), kind)
                connection.execute(sqlalchemy.select(ledger.transact(name, terms)))
        for name in ids(220):
            connection.execute(sqlalchemy.select(ledger.put(name, f"t/{name}", TEXT)))


def with_django(url: str) -> None:
    from django import conf, db

    options = psycopg.conninfo.conninfo_to_dict(url)
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": options.pop("dbname")}
    conf.settings.configure(DATABASES={"default": {**database, "OPTIONS": options}})
    django.setup()

    # Django puts the parameters into the statement as literals.
    with db.transaction.atomic(), db.connection.cursor() as cursor:
        for number, value in enumerate([TEXT, db.connection.ops.adapt_json_value(VALUE, None)]):
            for name in ids(300 + number):
                cursor.execute("select ledger.put(%s, %s, %s)", [name, f"t/{name}", value])
        for name in ids(310):
            terms = json.dumps(transaction(f"t/{name}"))
            cursor.execute("select ledger.transact(%s, %s)", [name, terms])


if __name__ == "__main__":
    with_psycopg(sys.argv[1])
    with_sqlalchemy(sys.argv[1])
    with_django(sys.argv[1])
