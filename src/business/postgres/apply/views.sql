-- Lists the views that depend, directly or through other views, on the columns $2 of the table $1,
-- or on its primary key if $3 is true. Each view follows those that it reads. The result has its
-- name, the statements that create it, and the statements that restore its privileges. The view $4,
-- if given, gets the query $5, which lacks the columns $2.
WITH RECURSIVE uses AS (
    SELECT ev_class AS view, refclassid::regclass AS catalog, refobjid, refobjsubid
    FROM pg_depend JOIN pg_rewrite r ON classid = 'pg_rewrite'::regclass AND r.oid = objid
    WHERE rulename = '_RETURN' AND ev_class <> refobjid
), found(view, depth) AS (
    SELECT view, 1 FROM uses
    WHERE catalog = 'pg_class'::regclass AND (refobjid, refobjsubid) IN (
            SELECT attrelid, attnum FROM pg_attribute
            WHERE attrelid = $1::regclass AND attname = ANY ($2))
        OR catalog = 'pg_constraint'::regclass AND $3 AND refobjid IN (
            SELECT oid FROM pg_constraint WHERE conrelid = $1::regclass AND contype = 'p')
    UNION
    -- Views can be made to refer to each other, so the depth needs a limit.
    SELECT uses.view, depth + 1 FROM found JOIN uses ON refobjid = found.view
    WHERE catalog = 'pg_class'::regclass AND depth < 100
)
SELECT name,
    concat_ws(';',
        format('CREATE VIEW %s %s AS %s', name,
            'WITH (' || array_to_string(reloptions, ', ') || ')',
            CASE WHEN c.oid = $4::regclass THEN $5 ELSE pg_get_viewdef(c.oid) END),
        (SELECT string_agg(pg_get_triggerdef(oid), ';') FROM pg_trigger WHERE tgrelid = c.oid),
        (SELECT string_agg(pg_get_ruledef(oid), ';') FROM pg_rewrite
            WHERE ev_class = c.oid AND rulename <> '_RETURN'),
        (SELECT string_agg(format('ALTER VIEW %s ALTER %I SET DEFAULT %s',
                name, attname, pg_get_expr(adbin, adrelid)), ';')
            FROM pg_attrdef JOIN pg_attribute ON (attrelid, attnum) = (adrelid, adnum)
            WHERE adrelid = c.oid),
        format('COMMENT ON VIEW %s IS %L', name, obj_description(c.oid, 'pg_class')),
        (SELECT string_agg(format('COMMENT ON COLUMN %s.%I IS %L', name, attname, comment), ';')
            FROM pg_attribute, col_description(attrelid, attnum) comment
            WHERE attrelid = c.oid AND comment IS NOT NULL AND attname <> ALL (lost)),
        format('ALTER VIEW %s OWNER TO %s', name, relowner::regrole)),
    (SELECT coalesce(string_agg(format('GRANT %s %s ON %s TO %s %s', privilege_type, columns, name,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END,
            CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END), ';'), '')
        FROM (
            SELECT NULL, coalesce(relacl, acldefault('r', relowner))
            UNION ALL
            SELECT format('(%I)', attname), attacl FROM pg_attribute
            WHERE attrelid = c.oid AND attname <> ALL (lost)
        ) lists(columns, acl), aclexplode(acl))
FROM (SELECT view, max(depth) AS depth FROM found GROUP BY view) deepest
JOIN pg_class c ON c.oid = view,
    -- A regclass would omit a schema that is on the search path, but CREATE VIEW needs it.
    format('%s.%I', relnamespace::regnamespace, relname) named(name),
    LATERAL (SELECT CASE WHEN c.oid = $4::regclass THEN $2 ELSE '{}' END) columns(lost)
WHERE relkind = 'v'
ORDER BY depth, name
