-- Describes how the constraint $1 compares the values of each column that it uses. Types that give
-- the same results have the same family, so that a column can be widened or become a domain.
SELECT format('%I', attname) AS name, base.oid AS type,
    CASE WHEN base.oid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype) THEN 'integer'
        WHEN base.oid IN ('text'::regtype, 'varchar'::regtype) THEN 'text'
        -- Enums and texts agree on what is equal, but not on the order.
        WHEN base.typtype = 'e' AND conbin::text !~ 'MINMAXEXPR|ROWCOMPAREEXPR' AND NOT EXISTS (
            SELECT FROM regexp_matches(conbin::text, 'funcid (\d+)', 'g') called
            JOIN pg_proc p ON p.oid = called[1]::oid
            JOIN pg_type argument ON argument.oid = ANY (proargtypes)
            WHERE argument.typtype = 'p' AND p.oid NOT IN ('enum_eq'::regproc, 'enum_ne'::regproc)
        ) THEN 'text'
        ELSE base.oid::text END AS family,
    coalesce((
        SELECT concat(to_jsonb(c)
            - '{oid, collname, collnamespace, collowner, collversion}'::text[])
        FROM pg_collation c WHERE oid = attcollation AND collprovider <> 'd'), '') AS collation
FROM pg_constraint con
JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey),
LATERAL (
    WITH RECURSIVE chain AS (
        SELECT oid, typtype, typbasetype FROM pg_type WHERE oid = atttypid
        UNION ALL
        SELECT t.oid, t.typtype, t.typbasetype
        FROM chain JOIN pg_type t ON t.oid = chain.typbasetype)
    SELECT oid, typtype FROM chain WHERE typtype <> 'd'
) base
WHERE con.oid = $1
