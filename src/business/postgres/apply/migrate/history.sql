-- The objects for paused tables and for a complete history.

-- A version is lost if the ledger was restored from a state before it.
ALTER TABLE ledger.history ADD is_lost boolean NOT NULL DEFAULT false;

-- Why an object of the application keeps a fetched value out of its rows.
ALTER TABLE consortium.wanted ADD fault text;
CREATE INDEX ON consortium.wanted (space) WHERE fault IS NOT NULL;

-- The rows that wait until the other rows of their transaction have been written. It is empty at
-- every commit.
CREATE TABLE consortium.displaced (
    number bigint PRIMARY KEY,
    key text NOT NULL,
    stored_key bytea,
    raw bytea,
    problem text,
    reference text,
    signers text[] NOT NULL,
    height bigint NOT NULL,
    time timestamptz NOT NULL
);

-- The history may lack versions of this key or prefix up to the time `until`. `key` is the stored
-- key as text, because `forget` would not reach a hidden name here.
CREATE TABLE consortium.history_gaps (
    space text COLLATE "C",
    stored_key bytea,
    reason text,
    key text COLLATE "C" NOT NULL,
    until timestamptz NOT NULL,
    PRIMARY KEY (space, stored_key, reason)
);
CREATE VIEW ledger.history_gaps AS
    SELECT space, key, reason, until FROM consortium.history_gaps
    UNION ALL
    SELECT space, key, 'unreadable', max(time) FROM ledger.history
    WHERE raw IS NULL AND NOT is_deleted AND NOT is_lost
        AND problem IS DISTINCT FROM 'the value was forgotten'
    GROUP BY space, key
    UNION ALL
    SELECT name COLLATE "C", (it ->> 'prefix') COLLATE "C",
        CASE WHEN is_recorded THEN 'loading' ELSE 'not_recorded' END, NULL
    FROM consortium.spaces s, jsonb_each(s.state -> 'tables') t(name, it),
        LATERAL (SELECT (s.state ->> 'has_history')::boolean
            AND it ->> 'condition' NOT IN ('missing', 'removed', 'excluded')) r(is_recorded)
    WHERE NOT is_recorded OR coalesce(it ->> 'missed_after_us', it ->> 'backfill') IS NOT NULL;

-- The roles that can read the history must be able to see what it lacks.
DO $$
DECLARE
    reader text;
BEGIN
    FOR reader IN SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(relacl)
        WHERE oid = 'ledger.history'::regclass AND privilege_type = 'SELECT'
    LOOP
        EXECUTE 'GRANT SELECT ON ledger.history_gaps TO ' || reader;
    END LOOP;
END $$;
