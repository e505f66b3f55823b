-- The basic objects of apply. The scripts in migrate/ add the others.
CREATE SCHEMA consortium;

-- Every event below `next` has been applied. It is updated in the same commit as the rows.
CREATE TABLE consortium.position (
    is_one boolean PRIMARY KEY DEFAULT true CHECK (is_one),
    chain text NOT NULL,
    next bigint NOT NULL,
    has_history boolean NOT NULL,
    excepted text[] NOT NULL
);
-- Each member's progress, as JSON.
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
