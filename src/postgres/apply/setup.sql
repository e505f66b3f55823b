CREATE SCHEMA consortium;

-- Every event below `next` has been applied. It is updated in the same commit as the rows.
CREATE TABLE consortium.position (
    is_one boolean PRIMARY KEY DEFAULT true CHECK (is_one),
    chain text NOT NULL,
    next bigint NOT NULL,
    has_history boolean NOT NULL,
    excepted text[] NOT NULL
);
-- Each member's applied position and table schemas, as JSON.
CREATE TABLE consortium.sources (owner text PRIMARY KEY, state text NOT NULL);
-- The parts of a split transaction are buffered here until the last one arrives.
CREATE TABLE consortium.parts (
    owner text,
    number bigint,
    changes bytea NOT NULL,
    PRIMARY KEY (owner, number)
);
ALTER TABLE consortium.parts ALTER changes SET STORAGE EXTERNAL;

-- Every version of every row. A version without a value is a deletion.
CREATE TABLE consortium.history (
    owner text COLLATE "C",
    name text COLLATE "C",
    key text COLLATE "C",
    version bigint,
    height bigint NOT NULL,
    time timestamptz NOT NULL,
    signer text,
    value jsonb,
    PRIMARY KEY (owner, name, key, version)
);
-- The periods that are missing from the history because the copies were reloaded.
CREATE TABLE consortium.gaps (
    owner text COLLATE "C",
    heights int8range,
    times tstzrange,
    PRIMARY KEY (owner, heights, times)
);

CREATE FUNCTION consortium.refuse() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF pg_catalog.current_setting('consortium.applies', true) = 'on' THEN
        RETURN NULL;
    END IF;
    RAISE '%.% is read-only, because it is maintained by consortium apply',
        TG_TABLE_SCHEMA, TG_TABLE_NAME USING ERRCODE = 'insufficient_privilege';
END $$;
CREATE TRIGGER consortium_copy BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON consortium.history
    EXECUTE FUNCTION consortium.refuse();

CREATE FUNCTION consortium.as_of(copy anyelement, last_height bigint, last_time timestamptz)
RETURNS SETOF anyelement LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    its record;
BEGIN
    IF NOT (SELECT has_history FROM consortium.position) THEN
        RAISE 'this database does not record history' USING HINT = 'Run consortium apply with --history.';
    END IF;
    SELECT nspname::text AS owner, relname::text AS name, string_agg(
            format('(value ->> %L)::%s', attname, format_type(atttypid, atttypmod)),
            ', ' ORDER BY attnum) AS columns
        INTO STRICT its
        FROM pg_class c
        JOIN pg_namespace n ON n.oid = relnamespace
        JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
        WHERE reltype = pg_typeof(copy) GROUP BY nspname, relname;
    IF EXISTS (SELECT FROM consortium.gaps
            WHERE owner = its.owner AND (heights @> last_height OR times @> last_time)) THEN
        RAISE 'the history has a gap at that height or time' USING HINT = 'See consortium.gaps.';
    END IF;
    RETURN QUERY EXECUTE 'SELECT ' || its.columns || ' FROM (
            SELECT DISTINCT ON (key) value FROM consortium.history
            WHERE owner = $1 AND name = $2 AND (height <= $3 OR time <= $4)
            ORDER BY key DESC, version DESC) newest
        WHERE value IS NOT NULL'
        USING its.owner, its.name, last_height, last_time;
END $$;
CREATE FUNCTION consortium.as_of(anyelement, bigint) RETURNS SETOF anyelement
    LANGUAGE sql STABLE AS 'SELECT * FROM consortium.as_of($1, $2, NULL)';
CREATE FUNCTION consortium.as_of(anyelement, timestamptz) RETURNS SETOF anyelement
    LANGUAGE sql STABLE AS 'SELECT * FROM consortium.as_of($1, NULL, $2)';
