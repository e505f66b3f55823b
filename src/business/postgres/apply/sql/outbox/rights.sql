-- Decides which roles may write. rights.rs explains the rule.

-- Returns the roles that default privileges have allowed to call every function. Nobody has another
-- reason to allow consortium.request.
CREATE OR REPLACE FUNCTION consortium.default_grantees() RETURNS SETOF oid LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp AS $$
    SELECT grantee FROM pg_proc, aclexplode(proacl)
    WHERE oid = to_regproc('consortium.request') AND grantee <> proowner
    INTERSECT
    SELECT grantee FROM pg_default_acl, aclexplode(defaclacl)
    WHERE defaclobjtype = 'f' AND defaclnamespace = 0
$$;

-- Returns the privileges on the functions that write, other than their owner's. PUBLIC is role 0.
CREATE OR REPLACE FUNCTION consortium.grants()
RETURNS TABLE (function oid, name text, grantee oid, is_by_owner boolean, is_intended boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT p.oid, proname::text, a.grantee, grantor = proowner,
        a.grantee <> 0 AND (a.grantee NOT IN (SELECT consortium.default_grantees())
            OR (pg_get_userbyid(a.grantee)::text, proname::text)
                IN (SELECT role, function FROM consortium.known_writers))
    FROM pg_proc p, aclexplode(coalesce(proacl, acldefault('f', proowner))) a
    WHERE pronamespace = 'ledger'::regnamespace AND prosecdef AND a.grantee <> proowner
        AND proname IN ('put', 'delete', 'cas', 'transact', 'forget', 'propose', 'accept', 'reject',
            'resolve', 'set')
$$;

-- Fails if the session may have reached `called` through a privilege that is not intended. While
-- there is none, PostgreSQL's own check is enough, which also admits an application's functions
-- that run with a writer's rights.
CREATE OR REPLACE FUNCTION consortium.check_caller(called regprocedure) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    caller name;
BEGIN
    IF NOT has_function_privilege('public', called::oid, 'EXECUTE')
        AND (SELECT cardinality(proacl) = 1 FROM pg_proc WHERE oid = 'consortium.request'::regproc)
    THEN
        RETURN;
    END IF;

    caller := coalesce(nullif(current_setting('role'), 'none'), session_user);
    IF NOT pg_has_role(caller, current_user, 'USAGE') AND (
        SELECT bool_or(NOT is_intended)
            AND NOT bool_or(CASE WHEN is_intended THEN pg_has_role(caller, grantee, 'USAGE')
                ELSE false END)
        FROM consortium.grants() WHERE function = called)
    THEN
        RAISE 'permission denied for function %', called USING ERRCODE = 'insufficient_privilege',
            DETAIL = 'The rights of PUBLIC and default privileges do not count for the outbox.',
            HINT = format('While apply runs, grant EXECUTE on the function to %I.', caller);
    END IF;
END $$;

-- Returns the tables and views that apply writes. Their triggers run with its rights.
CREATE OR REPLACE FUNCTION consortium.own_relations() RETURNS SETOF oid LANGUAGE sql STABLE
SET search_path = pg_catalog, pg_temp AS $$
    SELECT oid FROM pg_class WHERE relnamespace = 'consortium'::regnamespace AND relkind = 'r'
    UNION
    SELECT tgrelid FROM pg_trigger
    WHERE tgfoid IN (to_regproc('consortium.refuse'), to_regproc('consortium.refuse_edit'))
$$;

-- Returns every role that can write with the key of apply, or can give itself that right.
CREATE OR REPLACE FUNCTION consortium.writers() RETURNS TABLE (role text, reason text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH sources(holder, why) AS MATERIALIZED (
        SELECT grantee, name FROM consortium.grants() WHERE is_intended
        UNION SELECT nspowner, 'owner' FROM pg_namespace WHERE nspname IN ('consortium', 'ledger')
        UNION SELECT relowner, 'owner' FROM pg_class
            WHERE oid IN (SELECT consortium.own_relations())
        UNION SELECT proowner, 'owner' FROM pg_proc
            WHERE pronamespace IN ('consortium'::regnamespace, 'ledger'::regnamespace)
        UNION SELECT proowner, 'owns a trigger function' FROM pg_trigger, pg_proc p
            WHERE p.oid = tgfoid AND NOT tgisinternal
                AND tgrelid IN (SELECT consortium.own_relations())
                AND pronamespace NOT IN ('consortium'::regnamespace, 'pg_catalog'::regnamespace)
        UNION SELECT oid, 'administrator' FROM pg_roles
            WHERE rolname IN ('pg_execute_server_program', 'pg_write_server_files')
                OR rolsuper
                -- Before version 16, such a role can make itself a member of any ordinary role.
                OR rolcreaterole AND current_setting('server_version_num')::int < 160000
    )
    SELECT rolname::text, CASE WHEN rolsuper THEN 'superuser' WHEN bool_or(why = 'owner')
        THEN 'owner' ELSE string_agg(DISTINCT why, ', ' ORDER BY why) END
    FROM pg_roles r JOIN sources ON pg_has_role(r.oid, holder, 'MEMBER')
    WHERE NOT starts_with(rolname, 'pg_') GROUP BY rolname, rolsuper
$$;

-- Revokes what is not intended, and returns sentences for the operator. `is_problem` marks a right
-- that is still there.
CREATE OR REPLACE FUNCTION consortium.review_rights()
RETURNS TABLE (is_problem boolean, sentence text) LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    found_right record;
BEGIN
    FOR found_right IN
        WITH unintended(privilege, grantee, is_by_owner, name, what) AS (
            SELECT format('EXECUTE ON FUNCTION %s', function::regprocedure), grantee, is_by_owner,
                name, '%s could call %s in the schema ledger without a grant to a named role, so '
                'apply has revoked that. Grant EXECUTE to each role that should write'
            FROM consortium.grants() WHERE NOT is_intended
            UNION ALL
            SELECT 'EXECUTE ON FUNCTION consortium.request', grantee, true, NULL, NULL
            FROM pg_proc, aclexplode(coalesce(proacl, acldefault('f', proowner)))
            WHERE oid = 'consortium.request'::regproc AND grantee <> proowner AND grantor = proowner
            UNION ALL
            SELECT privilege, grantee, grantor = owner, privilege_type,
                '%s could run its own code with the rights of a writer, so apply has revoked %s'
            FROM (SELECT format('TRIGGER ON %s', oid::regclass), 'TRIGGER', relacl, relowner
                    FROM pg_class WHERE oid IN (SELECT consortium.own_relations())
                UNION ALL
                SELECT format('CREATE ON SCHEMA %I', nspname), 'CREATE', nspacl, nspowner
                    FROM pg_namespace WHERE nspname IN ('consortium', 'ledger')
                ) o(privilege, kind, acl, owner), aclexplode(acl)
            WHERE privilege_type = kind AND grantee <> owner
                AND pg_get_userbyid(grantee)::text NOT IN (SELECT role FROM consortium.writers())
        )
        SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END AS role,
            is_by_owner, what, array_agg(privilege ORDER BY privilege) AS privileges,
            string_agg(DISTINCT name COLLATE "C", ', ' ORDER BY name COLLATE "C") AS names
        FROM unintended GROUP BY grantee, is_by_owner, what ORDER BY 1, 2, 3
    LOOP
        is_problem := NOT found_right.is_by_owner;
        IF is_problem THEN
            sentence := format('a role other than the owner has granted %s to %s. Revoke it as '
                'that role', found_right.privileges[1], found_right.role);
        ELSE
            EXECUTE (SELECT string_agg(format('REVOKE %s FROM %s CASCADE', one, found_right.role),
                ';') FROM unnest(found_right.privileges) one);
            sentence := format(found_right.what, found_right.role, found_right.names);
        END IF;
        IF sentence IS NOT NULL THEN
            RETURN NEXT;
        END IF;
    END LOOP;

    WITH granted AS (
        SELECT DISTINCT pg_get_userbyid(grantee)::text AS role, name AS function
        FROM consortium.grants() WHERE is_intended
    ), removed AS (
        DELETE FROM consortium.known_writers WHERE (role, function) NOT IN (TABLE granted)
    )
    INSERT INTO consortium.known_writers TABLE granted ON CONFLICT DO NOTHING;

    -- These functions belong to the application, so they are only reported.
    RETURN QUERY SELECT false, format('every role may call %s, which writes to the ledger with the '
            'rights of its owner. Revoke EXECUTE on it from PUBLIC', p.oid::regprocedure)
        FROM pg_proc p
        WHERE prosecdef AND prorettype <> 'trigger'::regtype
            AND has_function_privilege('public', p.oid, 'EXECUTE')
            AND CASE WHEN prosecdef AND prokind <> 'a' THEN pg_get_functiondef(p.oid) END
                ~* (E'\\mledger"?[.]"?'
                    || E'(put|set|delete|cas|transact|forget|propose|accept|reject)\\M')
            AND p.oid NOT IN (SELECT function FROM consortium.grants());

    -- A trigger runs its function without checking the privilege EXECUTE.
    RETURN QUERY SELECT false, format('every role that may change %s writes to the ledger, because '
            'its trigger %I runs with the rights of the owner of %s', tgrelid::regclass, tgname,
            p.oid::regprocedure)
        FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
        WHERE prosecdef AND tgenabled <> 'D' AND tgrelid NOT IN (SELECT consortium.own_relations())
            AND prosrc ~* (E'\\mledger"?[.]"?'
                || E'(put|set|delete|cas|transact|forget|propose|accept|reject)\\M');
END $$;
