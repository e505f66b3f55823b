-- The objects with which the history survives a restore of the ledger, in which heights start
-- again.

-- The versions up to this time were inherited, and have the heights of an earlier ledger.
ALTER TABLE consortium.position ADD restored_at timestamptz;
-- The versions that a restore has lost. The successor uses their version numbers again.
CREATE TABLE consortium.lost_history (LIKE consortium.history);

-- Values are stored as text, so they are read with the settings under which they were written.
CREATE OR REPLACE FUNCTION consortium.as_of(
    copy anyelement, last_height bigint, last_time timestamptz)
RETURNS SETOF anyelement LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp SET datestyle = 'ISO, YMD' SET timezone = 'UTC'
SET intervalstyle = postgres SET lc_monetary = 'C' SET xmloption = content SET array_nulls = on
SET standard_conforming_strings = on SET jit = off AS $$
DECLARE
    its record;
    -- A version whose field "" is a string was not a valid row.
    versions constant text := $query$ FROM (
            SELECT DISTINCT ON (key) value FROM consortium.history
            WHERE owner = $1 AND name = $2 AND (height <= $3 OR time <= $4 OR time <= $5)
            ORDER BY key DESC, version DESC) newest
        WHERE value IS NOT NULL AND jsonb_typeof(value -> '') IS DISTINCT FROM 'string' $query$;
    columns text;
    restored_at constant timestamptz := (SELECT p.restored_at FROM consortium.position p);
    -- An inherited version is older than every block, whatever its height.
    inherited_until constant timestamptz := CASE WHEN last_height IS NOT NULL THEN restored_at END;
BEGIN
    IF NOT (SELECT has_history FROM consortium.position) THEN
        RAISE 'this database does not record history'
            USING HINT = 'Run consortium apply with --history.';
    END IF;
    SELECT t.owner, t.name,
            string_agg(format('%s::%s', source, kind), ', ' ORDER BY attnum) AS casts,
            string_agg(format('(CASE WHEN consortium.is_valid(%s, %L) THEN %1$s END)::%2$s',
                source, kind), ', ' ORDER BY attnum) AS careful_casts
        INTO its
        FROM pg_class c
        JOIN pg_namespace n ON n.oid = relnamespace
        JOIN consortium.tables t ON t.schema_name = nspname AND t.name = relname
        JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped,
        format_type(atttypid, atttypmod) kind,
        -- Words such as `now` would give another result at each call.
        format(CASE WHEN kind ~ '^(date|time|ts.*range)'
            THEN '(CASE WHEN value ->> %1$L !~* ''now|today|tomorrow|yesterday'' '
                'THEN value ->> %1$L END)'
            ELSE '(value ->> %L)' END, t.fields ->> attname) source
        WHERE reltype = pg_typeof(copy) GROUP BY t.owner, t.name;
    IF NOT FOUND THEN
        RAISE '% is not the copy of a shared table', pg_typeof(copy);
    END IF;
    IF EXISTS (SELECT FROM consortium.gaps
            WHERE owner = its.owner AND (times @> last_time
                OR heights @> last_height AND (upper(times) <= restored_at) IS NOT TRUE)) THEN
        RAISE 'the history has a gap at that height or time' USING HINT = 'See consortium.gaps.';
    END IF;
    -- An old value may not fit the type that its column has now, and then reads as null. Checking
    -- each value is slow, so first try whether all of them fit.
    BEGIN
        EXECUTE 'SELECT count(ROW(' || its.casts || '))' || versions
            USING its.owner, its.name, last_height, last_time, inherited_until;
        columns := its.casts;
    EXCEPTION WHEN OTHERS THEN
        columns := its.careful_casts;
    END;
    RETURN QUERY EXECUTE 'SELECT ' || columns || versions
        USING its.owner, its.name, last_height, last_time, inherited_until;
END $$;
