-- Returns a digest of the user-defined functions and types on which the condition $1 may depend if
-- its columns have the types $2, or null if there are none. PostgreSQL does not record what the
-- text of a function refers to, so we follow every word in it that is the name of such an object.
WITH RECURSIVE used(class, oid, body) AS (
    -- Syntax such as IN, BETWEEN and LIKE uses operators without naming them.
    SELECT 0::oid, 0::oid, ($1::text || ' = <> < <= > >= ~ !~ ~~ !~~ ~~* !~~*') COLLATE "C"
    UNION ALL
    SELECT 'pg_type'::regclass::oid, oid, '' FROM unnest($2::oid[]) oid WHERE oid >= 16384
    UNION
    SELECT next.class, next.oid, coalesce(
        (SELECT prosrc FROM pg_proc WHERE oid = next.oid AND next.class = 'pg_proc'::regclass), '')
    FROM used, LATERAL (
        SELECT array_agg(DISTINCT word::name) AS words
        FROM unnest(string_to_array(body, '"')
                || regexp_split_to_array(body, '[-+*/<>=~!@#%^&|`?\s.,:;()\[\]''"]+')
                || regexp_split_to_array(body, '[^-+*/<>=~!@#%^&|`?]+')) token,
            unnest(ARRAY[token, lower(token)]) word
    ) named, LATERAL (
        SELECT tableoid, oid FROM pg_proc WHERE proname = ANY (words)
        UNION ALL
        SELECT tableoid, oid FROM pg_type WHERE typname = ANY (words) AND typrelid = 0
        UNION ALL
        -- The languages 12 and 13 are `internal` and C, whose code no migration replaces.
        SELECT 'pg_proc'::regclass::oid, oprcode::oid FROM pg_operator
        WHERE oid >= 16384 AND oprname = ANY (words)
            AND (SELECT prolang FROM pg_proc WHERE oid = oprcode) NOT IN (12, 13)
        UNION ALL
        SELECT 'pg_proc'::regclass::oid, castfunc FROM pg_cast
        WHERE used.class = 'pg_type'::regclass AND used.oid IN (castsource, casttarget)
        UNION ALL
        SELECT t.tableoid, atttypid FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
        WHERE (t.tableoid, t.oid) = (used.class, used.oid)
        UNION ALL
        SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (used.class, used.oid)
            AND refclassid = ANY ('{pg_proc, pg_type, pg_operator}'::regclass[]::oid[])
        -- This keeps the planner from reading all user-defined objects through the condition below.
        OFFSET 0
    ) next(class, oid)
    WHERE next.oid >= 16384
)
SELECT encode(sha256(convert_to(string_agg(concat(
    oid,
    (SELECT to_jsonb(p) - '{proacl, proowner, procost}'::text[] FROM pg_proc p
     WHERE (p.tableoid, p.oid) = (used.class, used.oid)),
    (SELECT (typname, typnamespace,
        ARRAY(SELECT enumlabel FROM pg_enum WHERE enumtypid = t.oid ORDER BY enumsortorder),
        ARRAY(SELECT attname FROM pg_attribute WHERE attrelid = typrelid ORDER BY attnum))
     FROM pg_type t WHERE (t.tableoid, t.oid) = (used.class, used.oid))
), ' ' ORDER BY class, oid), getdatabaseencoding())), 'hex')
FROM used WHERE oid <> 0
