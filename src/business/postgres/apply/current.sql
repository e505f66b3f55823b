-- The functions that refuse a query of a copy which may be old or incomplete. front.rs explains how
-- they are called, and confirmations.rs how `confirmed_at` is found.

-- The copies have every write that was durable at this time of the server's clock.
ALTER TABLE consortium.position ADD IF NOT EXISTS confirmed_at timestamptz;
-- Whether changes of the owner have been read, but are not in its tables yet.
ALTER TABLE consortium.sources ADD IF NOT EXISTS is_behind boolean NOT NULL DEFAULT false;

-- Returns whether the copies have every write that was durable 30 seconds before the snapshot. That
-- outlasts a change of the leader or a restart of apply, so that neither makes queries fail.
CREATE OR REPLACE FUNCTION consortium.is_confirmed() RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    began_at constant timestamptz := CASE
        WHEN current_setting('transaction_isolation') LIKE 'read %' THEN statement_timestamp()
        ELSE now() END;
BEGIN
    RETURN EXISTS (SELECT FROM consortium.position
        WHERE confirmed_at BETWEEN began_at - interval '30 s' AND clock_timestamp());
END $$;

-- Returns true, or raises an error if the session may not read the copy in its present state. The
-- relations in the schema `ledger` have no owner.
CREATE OR REPLACE FUNCTION consortium.require_current(of_owner text, of_name text) RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    -- A setting that has been reset is empty.
    allows_old constant boolean := nullif(current_setting('consortium.allow_old', true), '');
    allows_partial constant boolean := nullif(current_setting('consortium.allow_partial', true), '');
    its_state text;
    is_whole boolean;
    is_recent boolean;
BEGIN
    IF allows_old AND allows_partial THEN
        RETURN true;
    END IF;

    IF of_owner IS NOT NULL THEN
        its_state := (SELECT state FROM consortium.tables WHERE owner = of_owner AND name = of_name);
    ELSIF of_name = 'agreements' THEN
        its_state := (SELECT CASE WHEN (state ->> 'are_agreements_stale')::boolean THEN 'loading'
            WHEN consortium.is_confirmed() THEN 'current' ELSE 'behind' END FROM consortium.spaces);
    ELSE
        its_state := (SELECT state FROM ledger.spaces WHERE name = of_name);
    END IF;
    its_state := coalesce(its_state, 'unknown to apply');

    is_whole := its_state IN ('current', 'behind', 'silent', 'no longer shared');
    is_recent := its_state = 'current' OR its_state = 'incomplete' AND consortium.is_confirmed();
    IF (is_whole OR allows_partial) AND (is_recent OR allows_old) THEN
        RETURN true;
    END IF;

    RAISE 'not_current: %.% is %', coalesce(of_owner, 'ledger'), of_name, its_state
        USING ERRCODE = 'object_not_in_prerequisite_state',
        DETAIL = CASE its_state
            WHEN 'behind' THEN 'apply is not running, reaches no quorum, or is catching up.'
            WHEN 'silent' THEN 'The owner''s share has not written for 30 minutes.'
            ELSE format('See %s for the details.',
                CASE WHEN of_owner IS NULL THEN 'ledger.spaces' ELSE 'consortium.tables' END) END,
        HINT = format('To read the rows as they are, set %s to on.', concat_ws(' and ',
            CASE WHEN NOT is_recent THEN 'consortium.allow_old' END,
            CASE WHEN NOT is_whole THEN 'consortium.allow_partial' END));
END $$;

-- Defines the functions that check a column, which sql/checks.rs explains. They differ only in
-- cost. Each returns `stored` unless there is a `lack`, and otherwise raises an error. The error
-- names no key, because the server logs it and a key can be secret. They must run as their caller,
-- who could pass a domain whose constraint calls a function.
DO $do$
DECLARE
    variant record;
BEGIN
    FOR variant IN VALUES ('first', 5), ('next', 40), ('last', 100) LOOP
        EXECUTE format('CREATE OR REPLACE FUNCTION consortium.%I(
                stored anyelement, of_name text, field text, lack text, outline text)
            RETURNS anyelement LANGUAGE plpgsql STABLE PARALLEL SAFE COST %s
            SET search_path = pg_catalog, pg_temp AS %L',
            'require_value_' || variant.column1, variant.column2, $body$
BEGIN
    IF outline <> '' THEN
        RETURN outline::jsonb ->> field;
    END IF;
    IF lack IS NULL OR nullif(current_setting('consortium.allow_partial', true), '')::boolean THEN
        RETURN stored;
    END IF;

    RAISE 'incomplete: ledger.% lacks the value of % in a row that this query reads', of_name, field
        USING ERRCODE = 'data_exception', DETAIL = lack,
        HINT = 'Leave out that row or column. To read such values as null, set '
            'consortium.allow_partial to on.';
END $body$);
    END LOOP;
END $do$;

-- Waits until the copies have every write that was durable when it was called.
CREATE OR REPLACE FUNCTION consortium.catch_up(patience interval DEFAULT '30 s') RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    called_at constant timestamptz := clock_timestamp();
BEGIN
    IF current_setting('transaction_isolation') NOT LIKE 'read %' THEN
        RAISE 'consortium.catch_up() cannot advance the snapshot of this transaction'
            USING ERRCODE = 'invalid_transaction_state',
            HINT = 'Call it at the level read committed, before you begin the transaction.';
    END IF;

    WHILE NOT EXISTS (SELECT FROM consortium.position
        WHERE confirmed_at BETWEEN called_at AND clock_timestamp())
    LOOP
        IF clock_timestamp() > called_at + patience THEN
            RAISE 'not_current: the copies have not caught up with the ledger within %', patience
                USING ERRCODE = 'object_not_in_prerequisite_state',
                DETAIL = 'apply is not running, reaches no quorum, or is catching up.';
        END IF;
        PERFORM pg_sleep(0.02);
    END LOOP;
END $$;

-- Default privileges must not keep these from the roles that may read a copy.
GRANT EXECUTE ON FUNCTION consortium.is_confirmed, consortium.require_current,
    consortium.require_value_first, consortium.require_value_next, consortium.require_value_last,
    consortium.catch_up TO PUBLIC;

-- A running share writes at least every ten minutes.
CREATE OR REPLACE VIEW consortium.tables AS
    SELECT owner, name, schema_name, height,
        CASE WHEN ARRAY[owner, split_part(owner, '/', 1)]
                && (SELECT excepted FROM consortium.position) THEN 'excluded'
            WHEN paused IS NOT NULL THEN 'paused'
            WHEN c.state <> 'current' THEN c.state
            WHEN is_behind OR NOT (SELECT consortium.is_confirmed()) THEN 'behind'
            WHEN heard_at < now() - interval '30 min' THEN 'silent'
            ELSE 'current' END AS state,
        coalesce(paused, detail) AS detail, fields, heard_at
    FROM consortium.sources LEFT JOIN consortium.copies c USING (owner)
    WHERE name IS NOT NULL OR paused IS NOT NULL;
