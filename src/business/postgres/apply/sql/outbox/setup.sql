-- The tables of the outbox, which the scripts in migrate/ complete. mod.rs explains why each
-- request executes exactly once.

CREATE TABLE consortium.outbox (
    is_one boolean PRIMARY KEY DEFAULT true CHECK (is_one),
    -- It keeps the requests of two databases apart, even if they have the same key and ids.
    identity uuid NOT NULL DEFAULT gen_random_uuid(),
    chain text NOT NULL,
    -- The requests reflect all events below `next`, and all blocks up to `height`.
    next bigint NOT NULL,
    height bigint NOT NULL,
    window_blocks bigint NOT NULL,
    key bytea NOT NULL,
    -- The events of earlier keys settle requests up to the height `former_until`.
    former_keys bytea[] NOT NULL DEFAULT '{}',
    former_until bigint NOT NULL DEFAULT 0,
    -- Nothing is signed until `height` has reached this.
    fence bigint NOT NULL DEFAULT 0,
    -- Nothing is signed until `next` has reached this.
    opened_at bigint NOT NULL DEFAULT 0
);

-- A row without an id stands for an event whose request this database has lost.
CREATE TABLE consortium.requests (
    sequence bigint PRIMARY KEY,
    number bigserial,
    id text COLLATE "C" UNIQUE,
    operation text,
    key text,
    -- These three are erased when the request is settled, because `forget` could not reach them.
    value bytea,
    arguments jsonb,
    seed uuid,
    requested_by text,
    requested_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    state text NOT NULL DEFAULT 'pending',
    attempt bigint NOT NULL DEFAULT 0,
    code text,
    message text,
    height bigint,
    -- The height up to which the ledger may remember the sequence number.
    expiry bigint,
    settled_at timestamptz,
    -- The operation that has executed, until its erasure is checked.
    executed bytea
);
CREATE INDEX ON consortium.requests (state, number) WHERE settled_at IS NULL AND id IS NOT NULL;
CREATE INDEX ON consortium.requests (number) WHERE executed IS NOT NULL;

-- Returns the key that a settled request keeps. A confidential key may be a hidden name, which
-- `forget` could not reach here.
CREATE FUNCTION consortium.kept_key(key text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN NOT starts_with(key, '_private/') THEN key END
$$;
