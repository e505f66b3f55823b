-- The objects for migrations, paused members and large rows.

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
-- current.sql gives it its columns.
CREATE VIEW consortium.tables AS SELECT;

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

-- These call the function with three arguments, which restores.sql creates.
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
