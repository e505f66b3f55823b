-- Describes the user-defined objects that are reachable from the SQL text $1, from the types $2 and
-- from the constraint $3. PostgreSQL does not record what the text of a function refers to, so we
-- follow every word in it that is the name of such an object. See `Fact` in meaning.rs for the
-- result. A row without a state only shows the name of an object.
WITH RECURSIVE used(class, oid, body) AS (
    SELECT 'pg_constraint'::regclass::oid, $3::oid, $1::text COLLATE "C"
    UNION ALL
    SELECT 'pg_type'::regclass::oid, oid, '' FROM unnest($2::oid[]) oid WHERE oid >= 16384
    UNION ALL
    -- A column's collation does not appear in the text.
    SELECT tableoid, oid, '' FROM pg_collation WHERE oid >= 16384 AND $1 <> ''
    UNION
    -- The languages 12 and 13 are `internal` and C, whose code no migration replaces.
    SELECT next.class, next.oid, coalesce(
        (SELECT prosrc FROM pg_proc
         WHERE oid = next.oid AND next.class = 'pg_proc'::regclass AND prolang NOT IN (12, 13)), '')
    FROM used, LATERAL (
        SELECT array_agg(DISTINCT word::name) AS words
        FROM unnest(string_to_array(body, '"')
                || regexp_split_to_array(body, '[-+*/<>=~!@#%^&|`?\s.,:;()\[\]''"]+')
                || regexp_split_to_array(body, '[^-+*/<>=~!@#%^&|`?]+')
                -- Syntax such as IN, BETWEEN and LIKE uses operators without naming them.
                || '{=, <>, <, <=, >, >=, ~, !~, ~~, !~~, ~~*, !~~*}') token,
            unnest(ARRAY[token, lower(token)]) word
        WHERE body <> ''
    ) named, LATERAL (
        SELECT tableoid, oid FROM pg_proc WHERE proname = ANY (words)
        UNION ALL
        SELECT tableoid, oid FROM pg_type WHERE typname = ANY (words) AND typrelid = 0
        UNION ALL
        SELECT tableoid, oid FROM pg_collation WHERE collname = ANY (words)
        UNION ALL
        SELECT tableoid, oid FROM pg_ts_config WHERE cfgname = ANY (words)
        UNION ALL
        -- Installing an extension adds operators in C, but only for its own types.
        SELECT tableoid, oid FROM pg_operator
        WHERE oid >= 16384 AND oprname = ANY (words) AND (oprcode::oid < 16384
            OR (SELECT prolang FROM pg_proc WHERE oid = oprcode) <> 13)
        UNION ALL
        SELECT 'pg_proc'::regclass::oid, castfunc FROM pg_cast
        WHERE oid >= 16384 AND (body <> '' AND greatest(castsource, casttarget) < 16384
            OR used.class = 'pg_type'::regclass AND used.oid IN (castsource, casttarget))
        UNION ALL
        SELECT t.tableoid, atttypid FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
        WHERE (t.tableoid, t.oid) = (used.class, used.oid)
        UNION ALL
        SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (used.class, used.oid)
            AND refclassid = ANY (
                '{pg_proc, pg_type, pg_operator, pg_collation, pg_ts_config}'::regclass[]::oid[])
        -- This keeps the planner from reading all user-defined objects through the condition below.
        OFFSET 0
    ) next(class, oid)
    WHERE next.oid >= 16384
)
SELECT fact.* FROM used, LATERAL (
    -- A function is identified by its signature, so that it can be dropped and created again.
    SELECT concat('function ', pronamespace::regnamespace, '.', proname, ' ', proargtypes),
        concat('the function ', oid::regprocedure),
        concat(ROW(prolang, prosrc, prorettype, proisstrict, prosecdef, proconfig, proargnames),
            regexp_replace(concat(proargdefaults, to_jsonb(p) ->> 'prosqlbody'),
                ':(location|stmt_location|stmt_len|list_start|list_end) -?\d+', '', 'g')),
        false, NULL
    FROM pg_proc p WHERE (tableoid, oid) = (used.class, used.oid)
    UNION ALL
    SELECT concat('operator ', oprnamespace::regnamespace, '.', oprname, (oprleft, oprright)),
        concat('the operator ', oid::regoperator), oprcode::text, false, NULL
    FROM pg_operator WHERE (tableoid, oid) = (used.class, used.oid)
    UNION ALL
    SELECT concat('collation ', oid::regcollation), concat('the collation ', oid::regcollation),
        (to_jsonb(c) - '{oid, collowner, collversion}'::text[])::text, false, NULL
    FROM pg_collation c WHERE (tableoid, oid) = (used.class, used.oid)
    UNION ALL
    SELECT concat('search ', oid::regconfig),
        concat('the text search configuration ', oid::regconfig),
        concat(cfgparser, ARRAY(
            SELECT (maptokentype, dicttemplate, dictinitoption)
            FROM pg_ts_config_map JOIN pg_ts_dict d ON d.oid = mapdict
            WHERE mapcfg = c.oid ORDER BY maptokentype, mapseqno)),
        false, NULL
    FROM pg_ts_config c WHERE (tableoid, oid) = (used.class, used.oid)
    UNION ALL
    SELECT concat('type ', oid::regtype), concat('the type ', oid::regtype),
        CASE WHEN typtype = 'd' THEN (typbasetype, typtypmod, typcollation)::text END, false, NULL
    FROM pg_type WHERE (tableoid, oid) = (used.class, used.oid)
    UNION ALL
    -- The version reveals a renaming that was undone, and under which rows may have been written.
    SELECT concat('label ', enumtypid, ' ', enumlabel),
        format('the label %L of %s', enumlabel, enumtypid::regtype), concat(oid, ' ', xmin),
        true, enumlabel::text
    FROM pg_enum WHERE used.class = 'pg_type'::regclass AND enumtypid = used.oid
    UNION ALL
    SELECT concat('attribute ', t.oid, ' ', attname),
        format('the attribute %I of %s', attname, t.oid::regtype),
        (attnum, atttypid, attcollation)::text, true, NULL
    FROM pg_type t JOIN pg_attribute ON attrelid = typrelid
    WHERE (t.tableoid, t.oid) = (used.class, used.oid) AND attnum > 0 AND NOT attisdropped
    OFFSET 0
) fact(key, what, state, is_member, label)
