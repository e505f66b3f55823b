-- The outbox. mod.rs explains why each request executes exactly once.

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
    -- The operation that has executed, until its forgettable values are uploaded.
    executed bytea
);
CREATE INDEX ON consortium.requests (state, number) WHERE settled_at IS NULL AND id IS NOT NULL;
CREATE INDEX ON consortium.requests (number) WHERE executed IS NOT NULL;
CREATE INDEX ON consortium.requests (number) WHERE code = 'undelivered';

-- Returns the key that a settled request keeps. A confidential key may be a hidden name, which
-- `forget` could not reach here.
CREATE FUNCTION consortium.kept_key(key text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN NOT starts_with(key, '_private/') THEN key END
$$;

CREATE VIEW ledger.outbox AS
    SELECT id, operation, key, state, code, message, height, requested_by, requested_at, settled_at
    FROM consortium.requests;

-- Adds a request unless it exists, and returns its state.
CREATE FUNCTION consortium.request(id text, operation text, key text, value bytea, arguments jsonb)
RETURNS text LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    identity bytea;
    name bigint;
    state text := 'pending';
BEGIN
    IF id IS NULL OR octet_length(id) NOT BETWEEN 1 AND 128 THEN
        RAISE 'the id of a request must have 1 to 128 bytes'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF jsonb_path_exists(arguments, 'strict $.* ? (@ == null)')
        OR operation IN ('put', 'cas', 'delete') AND key IS NULL
        OR operation IN ('put', 'cas') AND value IS NULL
        OR operation = 'propose' AND NOT arguments ? 'transaction' AND num_nulls(key, value) > 0
    THEN
        RAISE 'an argument of the request % is null', quote_literal(id)
            USING ERRCODE = 'null_value_not_allowed';
    ELSIF greatest(octet_length(key), octet_length(value), octet_length(arguments::text)) > 1048576
    THEN
        RAISE 'the request % is too large for the ledger', quote_literal(id)
            USING ERRCODE = 'program_limit_exceeded';
    ELSIF operation = 'propose' AND key ~ '^\s*\{.*"do"' THEN
        RAISE 'the key of the request % looks like a transaction', quote_literal(id)
            USING ERRCODE = 'invalid_parameter_value', HINT = 'Cast the transaction to jsonb.';
    END IF;
    -- The sequence number has 54 bits of a hash, the outbox's tag, and 2 bits for the attempt.
    -- It is computed outside the query, because PL/pgSQL is faster at plain expressions.
    SELECT uuid_send(o.identity) INTO STRICT identity FROM consortium.outbox o;
    name := (('x' || left(encode(sha256(identity || convert_to(
            format('%L %L %L %L %L', id, operation, key, arguments, octet_length(value)), 'UTF8'
        ) || coalesce(value, '')), 'hex'), 16))::bit(64)::bigint & ~1023)
        | (get_byte(identity, 0) << 2);
    INSERT INTO consortium.requests
            (sequence, id, operation, key, value, arguments, seed, requested_by)
        VALUES (name, id, operation, key, value, arguments, gen_random_uuid(), session_user)
        ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        UPDATE consortium.requests r SET id = id, operation = operation,
                key = CASE WHEN r.settled_at IS NULL THEN key ELSE consortium.kept_key(key) END,
                value = CASE WHEN r.settled_at IS NULL THEN value END,
                arguments = CASE WHEN r.settled_at IS NULL THEN arguments END,
                seed = CASE WHEN r.settled_at IS NULL THEN gen_random_uuid() END,
                number = DEFAULT, requested_by = session_user, requested_at = DEFAULT
            WHERE r.sequence = name AND r.id IS NULL
                AND NOT EXISTS (SELECT FROM consortium.requests other WHERE other.id = id);
        SELECT r.state INTO state FROM consortium.requests r WHERE r.sequence = name AND r.id = id;
        IF NOT FOUND THEN
            RAISE 'the id % is in use for another request', quote_literal(id)
                USING ERRCODE = 'unique_violation', HINT = 'Use a new id for each request.';
        END IF;
    END IF;
    IF current_setting('consortium.notify', true) IS DISTINCT FROM 'off' THEN
        PERFORM pg_notify('consortium_outbox', '');
    END IF;
    RETURN state;
END $$;

-- Replaces each value in a transaction with its text, which keeps the digits of its numbers.
CREATE FUNCTION consortium.with_text_values(transaction jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE AS $$
    SELECT jsonb_object_agg(part, CASE WHEN jsonb_typeof(steps) <> 'array' THEN steps ELSE (
        SELECT coalesce(jsonb_agg(
            coalesce(jsonb_set(step, path, to_jsonb(step #>> path)), step) ORDER BY place), '[]')
        FROM jsonb_array_elements(steps) WITH ORDINALITY s(step, place),
            LATERAL (SELECT ARRAY[CASE part WHEN 'do' THEN 'put' ELSE 'value' END, 'value']) p(path)
    ) END) FROM jsonb_each(transaction) t(part, steps)
$$;

-- The functions for applications, with a variant for each type of value.
DO $do$
DECLARE
    bytes constant jsonb := $${"bytea": "%s", "text": "convert_to(%s, 'UTF8')",
        "jsonb": "convert_to(%s::text, 'UTF8')"}$$;
    terms constant text := $$'parties', parties, 'seconds', extract(epoch FROM lifetime)::bigint$$;
    lifetime constant text := $$lifetime interval DEFAULT '7 days'$$;
    it record;
BEGIN
    FOR it IN
        SELECT 'put' AS name, format('key text, value %s', kind) AS parameters,
                format('key, %s, NULL', format(form, 'value')) AS arguments
            FROM jsonb_each_text(bytes) b(kind, form)
        UNION ALL SELECT 'delete', 'key text', 'key, NULL, NULL'
        UNION ALL SELECT 'cas', format('key text, old %s, new %s', old_kind, kind),
                format($$key, %s, jsonb_strip_nulls(jsonb_build_object('old', encode(%s, 'hex')))$$,
                    format(form, '$4'), format(old_form, '$3'))
            FROM jsonb_each_text(bytes) b(kind, form), jsonb_each_text(bytes) o(old_kind, old_form)
        UNION ALL SELECT 'transact', 'transaction jsonb',
            $$NULL, NULL, jsonb_build_object('transaction', consortium.with_text_values($2))$$
        UNION ALL SELECT 'propose',
                format('parties text[], key text, value %s, %s', kind, lifetime),
                format('key, %s, jsonb_build_object(%s)', format(form, 'value'), terms)
            FROM jsonb_each_text(bytes) b(kind, form)
        UNION ALL SELECT 'propose', 'parties text[], transaction jsonb, ' || lifetime, format(
            $$NULL, NULL, jsonb_build_object('transaction', consortium.with_text_values($3), %s)$$,
            terms)
        UNION ALL SELECT answer, 'agreement text',
                $$NULL, NULL, jsonb_build_object('agreement', agreement)$$
            FROM unnest(ARRAY['accept', 'reject']) answer
    LOOP
        EXECUTE format('CREATE FUNCTION ledger.%I(id text, %s) RETURNS text LANGUAGE plpgsql '
            'SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %L', it.name, it.parameters,
            format('BEGIN RETURN consortium.request(id, %L, %s); END', it.name, it.arguments));
    END LOOP;
END $do$;

CREATE FUNCTION ledger.resolve(id text, state text) RETURNS text LANGUAGE plpgsql
SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
#variable_conflict use_variable
BEGIN
    IF state = 'pending' THEN
        UPDATE consortium.requests r SET state = state, message = NULL, requested_at = DEFAULT
            WHERE r.id = id AND r.state = 'unknown';
    ELSIF state IN ('executed', 'rejected') THEN
        UPDATE consortium.requests r SET state = state, code = 'resolved', settled_at = now(),
                message = format('%s has decided the outcome', session_user),
                value = NULL, arguments = NULL, seed = NULL, key = consortium.kept_key(r.key)
            WHERE r.id = id AND (r.state = 'unknown' OR r.code = 'undelivered' AND r.state = state);
    ELSE
        RAISE 'the state must be executed, rejected or pending'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF NOT FOUND THEN
        RAISE 'no request with the id % has the state unknown', quote_nullable(id)
            USING ERRCODE = 'no_data_found';
    END IF;
    RETURN state;
END $$;

REVOKE ALL ON FUNCTION consortium.request, ledger.resolve FROM PUBLIC;
DO $$
DECLARE
    it regprocedure;
BEGIN
    FOR it IN SELECT oid FROM pg_proc WHERE pronamespace = 'ledger'::regnamespace
        AND proname IN ('put', 'delete', 'cas', 'transact', 'propose', 'accept', 'reject')
    LOOP
        EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', it);
    END LOOP;
END $$;
