-- The objects for migrations, paused members and large rows. This also upgrades a database that
-- has only those of setup-1.sql.

-- `schema_name` is the schema that apply has created for the member's tables.
ALTER TABLE consortium.sources ADD schema_name text, ADD height bigint, ADD paused text;

-- One row for each table. `fields` maps the copy's columns to their names in consortium.history,
-- and `definitions` is the JSON that apply reads back.
CREATE TABLE consortium.copies (
    owner text,
    name text,
    state text NOT NULL,
    detail text,
    fields jsonb NOT NULL,
    definitions text NOT NULL,
    PRIMARY KEY (owner, name)
);
CREATE VIEW consortium.tables AS
    SELECT owner, name, schema_name, height,
        CASE WHEN ARRAY[owner, split_part(owner, '/', 1)]
                && (SELECT excepted FROM consortium.position) THEN 'excluded'
            WHEN paused IS NOT NULL THEN 'paused' ELSE c.state END AS state,
        coalesce(paused, detail) AS detail, fields
    FROM consortium.sources LEFT JOIN consortium.copies c USING (owner)
    WHERE name IS NOT NULL OR paused IS NOT NULL;

-- The newest value of each changed row that cannot be written to its copy yet. `existed` says
-- whether the copy has the row. The key is binary because an invalid one can contain a zero byte.
CREATE TABLE consortium.backlog (
    owner text COLLATE "C",
    name text COLLATE "C",
    key bytea,
    existed boolean NOT NULL,
    value text,
    PRIMARY KEY (owner, name, key)
);
-- The pieces of large rows are buffered here until their transaction is complete.
CREATE TABLE consortium.pieces (
    owner text,
    id bigint,
    index bigint,
    bytes bytea NOT NULL,
    PRIMARY KEY (owner, id, index)
);
ALTER TABLE consortium.pieces ALTER bytes SET STORAGE EXTERNAL;

-- The last values of the columns that their owners have dropped. A column is identified by its
-- field, so that an owner cannot fill this table by dropping the same values again and again.
CREATE TABLE consortium.dropped_values (
    owner text COLLATE "C",
    name text COLLATE "C",
    column_name text COLLATE "C" NOT NULL,
    height bigint NOT NULL,
    key text COLLATE "C",
    value text NOT NULL,
    field text COLLATE "C",
    PRIMARY KEY (owner, name, field, key)
);

CREATE FUNCTION consortium.reject(key text, column_name text, value text, kind text) RETURNS text
LANGUAGE plpgsql AS $$
BEGIN
    RAISE 'the value % in the column % of the row % would not be stored unchanged as %',
        quote_literal(left(value, 100)), column_name, key, kind USING ERRCODE = 'data_exception';
END $$;

-- Returns whether `value` can be cast to the type `kind`.
CREATE FUNCTION consortium.is_valid(value text, kind text) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    EXECUTE format('SELECT $1::%s', kind) USING value;
    RETURN true;
EXCEPTION WHEN data_exception OR syntax_error OR program_limit_exceeded OR internal_error
    OR feature_not_supported THEN
    RETURN false;
END $$;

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
            WHERE owner = $1 AND name = $2 AND (height <= $3 OR time <= $4)
            ORDER BY key DESC, version DESC) newest
        WHERE value IS NOT NULL AND jsonb_typeof(value -> '') IS DISTINCT FROM 'string' $query$;
    columns text;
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
            WHERE owner = its.owner AND (heights @> last_height OR times @> last_time)) THEN
        RAISE 'the history has a gap at that height or time' USING HINT = 'See consortium.gaps.';
    END IF;
    -- An old value may not fit the type that its column has now, and then reads as null. Checking
    -- each value is slow, so first try whether all of them fit.
    BEGIN
        EXECUTE 'SELECT count(ROW(' || its.casts || '))' || versions
            USING its.owner, its.name, last_height, last_time;
        columns := its.casts;
    EXCEPTION WHEN OTHERS THEN
        columns := its.careful_casts;
    END;
    RETURN QUERY EXECUTE 'SELECT ' || columns || versions
        USING its.owner, its.name, last_height, last_time;
END $$;
CREATE OR REPLACE FUNCTION consortium.as_of(anyelement, bigint) RETURNS SETOF anyelement
    LANGUAGE sql STABLE AS 'SELECT * FROM consortium.as_of($1, $2, NULL)';
CREATE OR REPLACE FUNCTION consortium.as_of(anyelement, timestamptz) RETURNS SETOF anyelement
    LANGUAGE sql STABLE AS 'SELECT * FROM consortium.as_of($1, NULL, $2)';

-- as_of now reads consortium.tables, and must keep working for the roles that could call it.
DO $$
DECLARE
    reader text;
BEGIN
    FOR reader IN SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(relacl)
        WHERE oid = 'consortium.history'::regclass AND privilege_type = 'SELECT'
    LOOP
        EXECUTE 'GRANT SELECT ON consortium.tables TO ' || reader;
    END LOOP;
END $$;
