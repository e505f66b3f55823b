-- The functions with which applications make requests. Replacing a function keeps its privileges.

-- Fails or warns if a request writes outside the prefixes of the outbox.
CREATE OR REPLACE FUNCTION consortium.check_keys(
    outbox consortium.outbox, key text, transaction jsonb
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    keys text[] := ARRAY[key];
    prefix text;
    shown text;
    message text;
    is_hex constant boolean := coalesce(transaction ->> 'encoding' = 'hex', false);
    hint constant text := 'Check the key, or allow its prefix with --writes-under of apply.';
BEGIN
    IF transaction IS NOT NULL THEN
        keys := ARRAY(SELECT jsonb_path_query(transaction, '$."do"[*].*.key') #>> '{}')
            || ARRAY(SELECT jsonb_path_query(transaction, '$."do"[*].*.keys[*]') #>> '{}');
    END IF;

    <<each_key>>
    FOREACH key IN ARRAY keys LOOP
        CONTINUE WHEN key IS NULL;
        FOREACH prefix IN ARRAY outbox.prefixes LOOP
            CONTINUE each_key WHEN CASE WHEN is_hex
                THEN starts_with(lower(key), encode(convert_to(prefix, 'UTF8'), 'hex'))
                ELSE starts_with(key, prefix) END;
        END LOOP;

        -- The server logs the message, so a key that may have a hidden name is cut before it.
        shown := CASE WHEN is_hex THEN left(key, 16) || '...'
            WHEN key ~* '^_|private' THEN substring(key FROM '^(?:[^/]*/){0,3}') || '...'
            ELSE left(key, 200) END;
        message := format('the key %L is outside the spaces of the outbox (%s)',
            shown, array_to_string(outbox.prefixes, ', '));
        IF outbox.is_strict THEN
            RAISE '%', message USING ERRCODE = 'check_violation', HINT = hint;
        END IF;
        RAISE WARNING '%', message USING HINT = hint;
        RETURN;
    END LOOP;
END $$;

-- Fails if `value` lacks a field of the record `key` that the table withholds, or whose upload it
-- has not seen. Such a value was probably made from the column `value`, and writing it would
-- silently drop the field.
CREATE OR REPLACE FUNCTION consortium.check_withheld(key text, value bytea) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    space record;
    rows_table regclass;
    withheld text[];
    fields jsonb;
    field text;
BEGIN
    IF key IS NULL OR value IS NULL THEN
        RETURN;
    END IF;

    SELECT name, t.state #>> '{marks, hidden_fields}' AS mark INTO space
        FROM consortium.spaces s, jsonb_each(s.state -> 'tables') t(name, state)
        WHERE starts_with(key, t.state ->> 'prefix')
            AND t.state #>> '{marks, hidden_fields}' IS NOT NULL
            AND t.state ->> 'condition' NOT IN ('missing', 'removed', 'excluded')
        LIMIT 1;

    -- A request can be made while apply is down, when the view of the space refuses to be read.
    SELECT refobjid INTO rows_table
        FROM pg_rewrite r JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid
        WHERE ev_class = to_regclass('ledger.' || quote_ident(space.name))
            AND refclassid = 'pg_class'::regclass AND refobjid <> ev_class
        LIMIT 1;
    IF rows_table IS NULL THEN
        RETURN;
    END IF;

    EXECUTE format('SELECT array_agg(h.key) FROM %s t, jsonb_each_text(t.%I) h '
            'WHERE t.key = $1 AND h.value IN (''withheld'', ''unavailable'')',
            rows_table, space.mark)
        INTO withheld USING key;
    IF withheld IS NULL THEN
        RETURN;
    END IF;

    BEGIN
        fields := convert_from(value, 'UTF8')::jsonb;
    EXCEPTION WHEN data_exception THEN
        -- apply rejects a record that is not JSON.
        RETURN;
    END;
    FOREACH field IN ARRAY withheld LOOP
        CONTINUE WHEN fields ? field;
        RAISE 'the value for % lacks the field %, which is hidden in this database',
            quote_literal(key), quote_literal(field) USING ERRCODE = 'check_violation',
            HINT = 'Use ledger.set, which keeps that field. To remove the field, set it to null.';
    END LOOP;
END $$;

-- Returns the state of the request `name` if it has the id `id`, and otherwise null. It serves
-- transactions with a fixed snapshot, in which a SELECT could miss the request, and would take a
-- predicate lock that conflicts with other transactions' requests. An upsert does neither.
CREATE OR REPLACE FUNCTION consortium.state_of_repeated(name bigint, request_id text) RETURNS text
LANGUAGE plpgsql AS $$
DECLARE
    found_state text;
    detail text;
BEGIN
    INSERT INTO consortium.requests AS r (sequence, number, id) VALUES (name, 0, request_id)
        ON CONFLICT (id) DO UPDATE SET number = r.number
        RETURNING CASE WHEN r.sequence = name AND r.operation IS NOT NULL THEN r.state END
        INTO found_state;
    RAISE 'undo the upsert and release its lock';
EXCEPTION
    WHEN raise_exception OR unique_violation THEN
        RETURN found_state;
    WHEN serialization_failure THEN
        -- Only a real anomaly has a detail. Without one, the request was made or settled after the
        -- snapshot was taken.
        GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
        IF detail <> '' THEN
            RAISE;
        END IF;
        RETURN 'pending';
END $$;

-- Adds a request unless it exists, and returns its state.
CREATE OR REPLACE FUNCTION consortium.request(
    id text, operation text, key text, value bytea, arguments jsonb
) RETURNS text LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    outbox consortium.outbox;
    identity bytea;
    name bigint;
    state text;
    is_new boolean := false;
    detail text;
BEGIN
    IF id IS NULL OR octet_length(id) NOT BETWEEN 1 AND 128 THEN
        RAISE 'the id of a request must have 1 to 128 bytes'
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF jsonb_path_exists(arguments, 'strict $.* ? (@ == null)')
        OR operation IN ('put', 'cas', 'delete', 'forget') AND key IS NULL
        OR operation IN ('put', 'cas') AND value IS NULL
        OR operation = 'propose' AND NOT arguments ? 'transaction' AND num_nulls(key, value) > 0
    THEN
        RAISE 'an argument of the request % is null', quote_literal(id)
            USING ERRCODE = 'null_value_not_allowed';
    ELSIF greatest(octet_length(key), octet_length(value), octet_length(arguments::text)) > 1048576
    THEN
        RAISE 'the request % is too large for the ledger', quote_literal(id)
            USING ERRCODE = 'program_limit_exceeded';
    ELSIF operation = 'propose' AND key ~ '^[[:space:]]*[{].*"do"' THEN
        RAISE 'the key of the request % looks like a transaction', quote_literal(id)
            USING ERRCODE = 'invalid_parameter_value', HINT = 'Cast the transaction to jsonb.';
    ELSIF operation = 'set' AND key LIKE '{%}' THEN
        -- Some drivers send a list without a type, and PostgreSQL then prefers `text`.
        RAISE 'the key of the request % looks like an array', quote_literal(id)
            USING ERRCODE = 'invalid_parameter_value',
            HINT = 'Cast the keys with ::text[]. If it really is one key, write ARRAY[key].';
    END IF;

    -- The sequence number has 54 bits of a hash, the outbox's tag, and 2 bits for the attempt.
    -- It is computed outside the query, because PL/pgSQL is faster at plain expressions. It leaves
    -- out `is_json`, so that a request from before that argument existed keeps its number.
    SELECT * INTO STRICT outbox FROM consortium.outbox;
    identity := uuid_send(outbox.identity);
    name := (('x' || left(encode(sha256(identity || convert_to(
            format('%L %L %L %L %L', id, operation, key, arguments - 'is_json',
                octet_length(value)), 'UTF8'
        ) || coalesce(value, '')), 'hex'), 16))::bit(64)::bigint & ~1023)
        | (get_byte(identity, 0) << 2);

    IF current_setting('transaction_isolation') = 'read committed' THEN
        INSERT INTO consortium.requests
                (sequence, id, operation, key, value, arguments, seed, requested_by)
            VALUES (name, id, operation, key, value, arguments, gen_random_uuid(), session_user)
            ON CONFLICT DO NOTHING;
        is_new := FOUND;
    ELSE
        -- Here the insert fails if the same request was made or settled after the snapshot.
        BEGIN
            INSERT INTO consortium.requests
                    (sequence, id, operation, key, value, arguments, seed, requested_by)
                VALUES (name, id, operation, key, value, arguments, gen_random_uuid(), session_user)
                ON CONFLICT ON CONSTRAINT requests_pkey DO NOTHING;
            is_new := FOUND;
            IF NOT is_new THEN
                state := consortium.state_of_repeated(name, id);
            END IF;
        EXCEPTION
            -- Another request has the id, which is reported below.
            WHEN unique_violation THEN
                NULL;
            WHEN serialization_failure THEN
                GET STACKED DIAGNOSTICS detail = PG_EXCEPTION_DETAIL;
                IF detail = '' THEN
                    state := consortium.state_of_repeated(name, id);
                END IF;
                IF state IS NULL THEN
                    RAISE;
                END IF;
        END;
    END IF;

    IF is_new THEN
        state := 'pending';
        IF outbox.prefixes <> '{}' THEN
            PERFORM consortium.check_keys(outbox, key, arguments -> 'transaction');
        END IF;
        IF value IS NOT NULL THEN
            PERFORM consortium.check_withheld(key, value);
            PERFORM consortium.check_withheld(key, decode(arguments ->> 'old', 'hex'));
        ELSIF operation IN ('transact', 'propose')
            AND arguments #>> '{transaction, encoding}' IS DISTINCT FROM 'hex'
        THEN
            PERFORM consortium.check_withheld(put ->> 'key', convert_to(put ->> 'value', 'UTF8'))
                FROM jsonb_path_query(arguments, '$.transaction."do"[*].put') put;
        END IF;
    ELSIF state IS NULL THEN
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

    -- A lost request had been settled, so it needs its content again before it can be sent.
    IF state = 'unknown' THEN
        UPDATE consortium.requests r SET key = key, value = value, arguments = arguments,
                seed = gen_random_uuid(), settled_at = NULL
            WHERE r.sequence = name AND r.code = 'lost' AND r.settled_at IS NOT NULL;
    END IF;

    IF current_setting('consortium.notify', true) IS DISTINCT FROM 'off' THEN
        PERFORM pg_notify('consortium_outbox', '');
    END IF;
    RETURN state;
END $$;

-- If `step` sets fields, replaces its objects with their text. It also sorts the keys, so that a
-- request is recognised although a query has selected them in another order.
CREATE OR REPLACE FUNCTION consortium.with_text_fields(step jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN jsonb_typeof(step -> 'set') IS DISTINCT FROM 'object' THEN step ELSE
        step || jsonb_build_object('set', (
            SELECT jsonb_object_agg(part, CASE
                WHEN part = 'keys' AND jsonb_typeof(content) = 'array' THEN (
                    SELECT coalesce(jsonb_agg(key ORDER BY key::text COLLATE "C"), '[]')
                    FROM jsonb_array_elements(content) key)
                WHEN jsonb_typeof(content) = 'object' THEN to_jsonb(content::text)
                ELSE content END)
            FROM jsonb_each(step -> 'set') s(part, content)))
    END
$$;

-- Returns the transaction of ledger.set, or null if an argument is null.
CREATE OR REPLACE FUNCTION consortium.setting(keys text[], fields jsonb, expected jsonb)
RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT jsonb_build_object('do', jsonb_build_array(consortium.with_text_fields(
        jsonb_build_object('set',
            jsonb_build_object('keys', keys, 'fields', fields, 'expected', expected)))))
    WHERE num_nulls(keys, fields, expected) = 0 AND array_position(keys, NULL) IS NULL
$$;

-- Replaces each value in a transaction with its text, which keeps the digits of its numbers.
CREATE OR REPLACE FUNCTION consortium.with_text_values(transaction jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE AS $$
    SELECT jsonb_object_agg(part, CASE WHEN jsonb_typeof(steps) <> 'array' THEN steps ELSE (
        SELECT coalesce(jsonb_agg(
            coalesce(jsonb_set(step, path, to_jsonb(value)), consortium.with_text_fields(step))
            ORDER BY place), '[]')
        FROM jsonb_array_elements(steps) WITH ORDINALITY s(step, place),
            LATERAL (SELECT ARRAY[CASE part WHEN 'do' THEN 'put' ELSE 'value' END, 'value'])
                p(path),
            -- The first operator turns the JSON value null into the null of SQL.
            LATERAL (SELECT coalesce(step #>> path, (step #> path)::text)) v(value)
    ) END) FROM jsonb_each(transaction) t(part, steps)
$$;

CREATE OR REPLACE FUNCTION consortium.resolve(id text, state text) RETURNS text
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
BEGIN
    IF state = 'pending' THEN
        IF EXISTS (SELECT FROM consortium.requests r
            WHERE r.id = id AND r.code = 'lost' AND r.settled_at IS NOT NULL)
        THEN
            RAISE 'the content of the lost request % has been erased', quote_literal(id)
                USING ERRCODE = 'object_not_in_prerequisite_state',
                HINT = 'Repeat the request with the same id and arguments, and then resolve it.';
        END IF;
        UPDATE consortium.requests r SET state = state, code = NULL, message = NULL,
                requested_at = DEFAULT
            WHERE r.id = id AND r.state = 'unknown';
    ELSIF state IN ('executed', 'rejected') THEN
        UPDATE consortium.requests r SET state = state, code = 'resolved', settled_at = now(),
                message = format('%s has decided the outcome', session_user),
                value = NULL, arguments = NULL, seed = NULL, key = consortium.kept_key(r.key)
            WHERE r.id = id AND r.state = 'unknown';
    ELSE
        RAISE 'the state must be executed, rejected or pending'
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    IF FOUND THEN
        RETURN state;
    END IF;

    -- An attempt may be on its way, so only the ledger can confirm a cancellation.
    UPDATE consortium.requests r SET code = 'cancelled',
            message = format('%s has cancelled the request', session_user)
        WHERE state = 'rejected' AND r.id = id AND r.state = 'pending' AND r.executed IS NULL;
    IF NOT FOUND THEN
        RAISE 'no request with the id % has the state unknown', quote_nullable(id)
            USING ERRCODE = 'no_data_found';
    END IF;
    RETURN 'pending';
END $$;

-- The functions that write with their owner's rights, with a variant for each type of value.
DO $do$
DECLARE
    bytes constant jsonb := $${"bytea": "%s", "text": "convert_to(%s, 'UTF8')",
        "jsonb": "convert_to(%s::text, 'UTF8')"}$$;
    terms constant text := $$'parties', parties, 'seconds', extract(epoch FROM lifetime)::bigint$$;
    lifetime constant text := $$lifetime interval DEFAULT '7 days'$$;
    variant record;
    signature text;
    is_new boolean;
    grantee text;
BEGIN
    FOR variant IN
        SELECT 'put' AS name, format('key text, value %s', kind) AS parameters,
                format('key, %s, NULL', format(form, 'value')) AS arguments
            FROM jsonb_each_text(bytes) b(kind, form)
        UNION ALL SELECT name, 'key text', 'key, NULL, NULL'
            FROM unnest(ARRAY['delete', 'forget']) name
        UNION ALL SELECT 'cas', format('key text, old %s, new %s', old_kind, kind),
                format(
                    $$key, %s, jsonb_strip_nulls(jsonb_build_object('old', encode(%s, 'hex')%s))$$,
                    format(form, '$4'), format(old_form, '$3'),
                    CASE old_kind WHEN 'jsonb' THEN $$, 'is_json', true$$ END)
            FROM jsonb_each_text(bytes) b(kind, form), jsonb_each_text(bytes) o(old_kind, old_form)
        UNION ALL SELECT 'set', keys || $$, fields jsonb, expected jsonb DEFAULT '{}'$$, format(
                $$%s, NULL, jsonb_build_object('transaction', consortium.setting(%s, $3, $4))$$,
                key, list)
            FROM (VALUES ('key text', '$2', 'ARRAY[$2]'), ('keys text[]', 'NULL', '$2'))
                k(keys, key, list)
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
        UNION ALL SELECT 'resolve', 'state text', NULL
    LOOP
        signature := format('ledger.%I(text, %s)', variant.name,
            regexp_replace(variant.parameters, E'\\w+ ([^ ,]+)( DEFAULT .*)?', E'\\1', 'g'));
        is_new := to_regprocedure(signature) IS NULL;
        EXECUTE format('CREATE OR REPLACE FUNCTION ledger.%I(id text, %s) RETURNS text '
            'LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %L',
            variant.name, variant.parameters,
            format('BEGIN PERFORM consortium.check_caller(%L::regprocedure); RETURN %s; END',
                signature, CASE variant.name WHEN 'resolve' THEN 'consortium.resolve(id, state)'
                ELSE format('consortium.request(id, %L, %s)', variant.name, variant.arguments) END
            ));

        FOR grantee IN
            SELECT CASE g.grantee WHEN 0 THEN 'PUBLIC' ELSE g.grantee::regrole::text END
            FROM consortium.grants() g WHERE is_new AND function = signature::regprocedure
        LOOP
            EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s', signature, grantee);
        END LOOP;
    END LOOP;
END $do$;

-- The variants for `json`, and for ids that are not text. They cast their arguments and call one of
-- the functions above with their caller's rights, so they need no grants of their own.
--
-- PostgreSQL prefers `text` to `anycompatible`, so a call with a textual or untyped id still finds
-- the function above. It has no preference between `json` and `jsonb`, so the usual types of ids
-- have exact variants that decide for an untyped transaction. Untyped fields find the variants
-- for `text`.
DO $do$
DECLARE
    kinds constant text[] := '{text, bytea, jsonb, json}';
    variant record;
    types text[];
    arguments text;
BEGIN
    FOR variant IN
        SELECT 'put' AS name, format('id anycompatible, key text, value %s', kind) AS parameters
            FROM unnest(kinds) kind
        UNION ALL SELECT 'cas', format('id anycompatible, key text, old %s, new %s', old_kind, kind)
            FROM unnest(kinds) kind, unnest(kinds) old_kind
        UNION ALL SELECT 'propose', format('id anycompatible, parties text[], key text, value %s, '
                'lifetime interval DEFAULT ''7 days''', kind)
            FROM unnest(kinds) kind
        UNION ALL SELECT name, format('id %s, %stransaction %s', id_kind, parties, kind)
            FROM (VALUES ('transact', ''), ('propose', 'parties text[], ')) n(name, parties),
                (VALUES ('anycompatible', 'json'), ('uuid', 'jsonb'), ('bigint', 'jsonb'),
                    ('integer', 'jsonb'), ('smallint', 'jsonb')) k(id_kind, kind)
        UNION ALL SELECT 'propose',
                format('id anycompatible, parties text[], transaction %s, lifetime interval', kind)
            FROM unnest(ARRAY['jsonb', 'json']) kind
        UNION ALL SELECT 'set', format('id %s, %s, fields %s, expected %3$s DEFAULT ''{}''',
                id_kind, keys, kind)
            FROM unnest(ARRAY['key text', 'keys text[]']) keys,
                (VALUES ('text', 'text'), ('anycompatible', 'text'), ('anycompatible', 'jsonb'),
                    ('anycompatible', 'json')) k(id_kind, kind)
        UNION ALL SELECT name, format('id anycompatible, %s text', parameter)
            FROM (VALUES ('delete', 'key'), ('forget', 'key'), ('accept', 'agreement'),
                ('reject', 'agreement'), ('resolve', 'state')) n(name, parameter)
    LOOP
        types := string_to_array(
            regexp_replace(variant.parameters, E'\\w+ ([^ ,]+)( DEFAULT .*)?', E'\\1', 'g'), ', ');
        SELECT string_agg('$' || place || CASE WHEN place = 1 THEN '::pg_catalog.text'
                WHEN kind = 'json' OR variant.name = 'set' AND place > 2
                THEN '::pg_catalog.jsonb' ELSE '' END, ', ' ORDER BY place)
            INTO arguments FROM unnest(types) WITH ORDINALITY t(kind, place);
        EXECUTE format('CREATE OR REPLACE FUNCTION ledger.%I(%s) RETURNS text LANGUAGE sql AS %L',
            variant.name, variant.parameters,
            format('SELECT ledger.%I(%s)', variant.name, arguments));
        EXECUTE format('GRANT EXECUTE ON FUNCTION ledger.%I(%s) TO PUBLIC', variant.name,
            array_to_string(types, ', '));
    END LOOP;
END $do$;
