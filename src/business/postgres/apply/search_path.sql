-- Adds the safe schemas to the search path if the copies need them, and then returns one row.
WITH copies AS (
    SELECT tgrelid AS id FROM pg_depend JOIN pg_trigger t ON t.oid = objid
    WHERE classid = 'pg_trigger'::regclass AND refclassid = 'pg_proc'::regclass
        AND refobjid = to_regproc('consortium.refuse')
), dependents AS (
    SELECT classid, objid, deptype
    FROM copies JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = id
    UNION ALL
    -- Before PostgreSQL 15, the table itself depends on the functions of its generated columns.
    SELECT 'pg_class'::regclass, id, 'a' FROM copies
), called AS (
    -- Indexes, constraints, triggers and defaults are parts of a table. A view, which any reader
    -- can create, is not. Our own functions need no further schema.
    SELECT DISTINCT proowner, pronamespace
    FROM dependents part JOIN pg_depend d USING (classid, objid)
    JOIN pg_proc p ON d.refclassid = 'pg_proc'::regclass AND p.oid = d.refobjid
    WHERE part.deptype IN ('a', 'i') AND pronamespace <> to_regnamespace('consortium')
), needed AS (
    -- A foreign key can run the triggers of another table.
    SELECT WHERE EXISTS (SELECT FROM called) OR EXISTS (
        SELECT FROM dependents JOIN pg_constraint c ON c.oid = objid
        WHERE classid = 'pg_constraint'::regclass AND contype = 'f')
), strangers AS (
    -- A predefined role, such as pg_database_owner, acts only through its members.
    SELECT r.oid FROM pg_roles r
    WHERE rolname !~ '^pg_' AND NOT pg_has_role(r.oid, current_user, 'MEMBER')
        AND NOT EXISTS (SELECT FROM called WHERE pg_has_role(r.oid, proowner, 'MEMBER'))
), wanted AS (
    SELECT n.oid, place
    FROM pg_settings,
        regexp_matches(reset_val, '"((?:[^"]|"")*)"|([^,\s]+)', 'g')
            WITH ORDINALITY path(element, place),
        coalesce(replace(element[1], '""', '"'), lower(element[2])) given,
        pg_namespace n
    WHERE name = 'search_path'
        AND nspname = CASE given WHEN '$user' THEN current_user ELSE given END
    UNION ALL
    SELECT pronamespace, NULL FROM called
), safe AS (
    SELECT nspname, min(place) AS place FROM wanted JOIN pg_namespace n USING (oid)
    WHERE nspname !~ '^pg_'
        AND NOT EXISTS (
            SELECT FROM (
                SELECT nspowner
                UNION ALL
                SELECT grantee FROM aclexplode(nspacl) WHERE privilege_type = 'CREATE'
            ) creators(creator)
            WHERE CASE creator WHEN 0 THEN true ELSE EXISTS (
                SELECT FROM strangers s WHERE pg_has_role(s.oid, creator, 'MEMBER')) END)
        -- An overload stays after its owner has lost the right to create it.
        AND NOT EXISTS (
            SELECT FROM pg_proc own JOIN pg_proc builtin USING (proname)
            WHERE own.pronamespace = n.oid AND own.proowner IN (TABLE strangers)
                AND builtin.pronamespace = 'pg_catalog'::regnamespace)
        AND NOT EXISTS (
            SELECT FROM pg_operator WHERE oprnamespace = n.oid AND oprowner IN (TABLE strangers))
    GROUP BY nspname
)
SELECT set_config('search_path', concat_ws(', ', 'pg_catalog',
    (SELECT string_agg(quote_ident(nspname), ', ' ORDER BY place, nspname) FROM safe),
    'pg_temp'), false)
FROM needed
