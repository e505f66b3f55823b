-- Adds the prefixes and the known writers to the outbox.

ALTER TABLE consortium.outbox
    -- The prefixes under which requests may write. If there are none, they may write anywhere.
    ADD prefixes text[] NOT NULL DEFAULT '{}',
    -- Whether a write outside them is an error, instead of a warning.
    ADD is_strict boolean NOT NULL DEFAULT false;
CREATE INDEX ON consortium.requests (number) WHERE code = 'waiting';
CREATE INDEX ON consortium.requests (number) WHERE code = 'lost';

-- The roles that could call each function at the last review. Unlike privileges, these rows survive
-- every dump.
CREATE TABLE consortium.known_writers (role text, function text, PRIMARY KEY (role, function));

-- A request that was reopened by an update of an unguarded view has lost its content.
UPDATE consortium.requests
    SET state = CASE WHEN code IS NULL OR code = 'undelivered' THEN 'executed' ELSE 'rejected' END
    WHERE state = 'pending' AND settled_at IS NOT NULL AND code IS DISTINCT FROM 'resolved';

-- An application that writes by way of default privileges, or of a deliberate grant to PUBLIC,
-- keeps its rights. If PUBLIC may also call consortium.request, a restore has lost the privileges.
DO $$
DECLARE
    used record;
BEGIN
    FOR used IN
        SELECT DISTINCT p.oid::regprocedure AS function, proname, a.grantee = 0 AS is_public,
            CASE a.grantee WHEN 0 THEN rolname ELSE pg_get_userbyid(a.grantee) END AS role
        FROM pg_proc p, aclexplode(proacl) a, pg_roles r
        WHERE pronamespace = 'ledger'::regnamespace AND prosecdef AND a.grantee <> proowner
            AND rolname IN (SELECT requested_by FROM consortium.requests)
            AND NOT pg_has_role(r.oid, proowner, 'MEMBER')
            AND CASE a.grantee WHEN 0 THEN NOT has_function_privilege('public',
                    to_regproc('consortium.request'), 'EXECUTE')
                ELSE pg_has_role(r.oid, a.grantee, 'MEMBER') END
    LOOP
        INSERT INTO consortium.known_writers VALUES (used.role, used.proname)
            ON CONFLICT DO NOTHING;
        IF used.is_public THEN
            EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %I', used.function, used.role);
        END IF;
    END LOOP;
END $$;

-- After such a restore, any role can have made the requests so far.
UPDATE consortium.requests SET state = 'unknown', code = NULL,
        expiry = (SELECT height + window_blocks FROM consortium.outbox),
        message = 'every role could make requests, so check that this one is intended'
    WHERE state = 'pending' AND executed IS NULL AND settled_at IS NULL
        AND has_function_privilege('public', to_regproc('consortium.request'), 'EXECUTE')
        AND requested_by IN (SELECT rolname FROM pg_roles r
            WHERE NOT pg_has_role(r.oid, current_user, 'MEMBER') AND NOT EXISTS (
                SELECT FROM pg_proc, aclexplode(proacl) a
                WHERE pronamespace = 'ledger'::regnamespace AND prosecdef
                    AND CASE a.grantee WHEN 0 THEN false
                        ELSE pg_has_role(r.oid, a.grantee, 'MEMBER') END));
