-- The tables for spaces and agreements, which the scripts in migrate/ complete. outbox/setup.sql
-- adds the outbox.
CREATE SCHEMA ledger;

-- The position in the event stream and the state of each table, as JSON.
CREATE TABLE consortium.spaces (
    is_one boolean PRIMARY KEY DEFAULT true CHECK (is_one),
    state jsonb NOT NULL
);

-- The table of a space has the columns from `key` to `reference`. `stored_key` is set if the ledger
-- may know the entry by another key, and `reference` if a forgettable value is or will be here.
CREATE TABLE ledger.history (
    number bigserial PRIMARY KEY,
    space text COLLATE "C" NOT NULL,
    is_deleted boolean NOT NULL,
    key text COLLATE "C" NOT NULL,
    value jsonb,
    raw bytea,
    signers text[],
    height bigint NOT NULL,
    time timestamptz NOT NULL,
    problem text,
    stored_key bytea,
    reference text
);
CREATE INDEX "history/key" ON ledger.history (space, key, height);
CREATE INDEX "history/stored_key" ON ledger.history (space, stored_key, height)
    WHERE stored_key IS NOT NULL;
CREATE TRIGGER consortium_copy BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON ledger.history
    EXECUTE FUNCTION consortium.refuse();

-- The forgettable values to fetch, or to confirm as not erased.
CREATE TABLE consortium.wanted (
    number bigserial PRIMARY KEY,
    space text NOT NULL,
    stored_key bytea NOT NULL,
    reference text NOT NULL,
    attempts int NOT NULL DEFAULT 0,
    due_at timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX ON consortium.wanted (due_at);

CREATE TABLE consortium.agreements (
    id text COLLATE "C" PRIMARY KEY,
    state text NOT NULL,
    proposer text NOT NULL,
    parties text[] NOT NULL,
    waiting_for text[] NOT NULL,
    deadline timestamptz NOT NULL,
    transaction jsonb,
    key text COLLATE "C",
    value jsonb,
    raw bytea,
    problem text,
    height bigint NOT NULL,
    time timestamptz NOT NULL
);
CREATE INDEX ON consortium.agreements (state);
