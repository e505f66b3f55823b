-- Describes the types whose OIDs are in $1 and whose modifiers are in $2. Only types that users
-- define (OID 16384 and above) can change, so the search below a type skips all others.
SELECT u.type, u.modifier,
    (WITH RECURSIVE base(type, modifier) AS (
        SELECT u.type, u.modifier
        UNION ALL
        SELECT typbasetype, typtypmod FROM base JOIN pg_type t ON t.oid = base.type
        WHERE typtype = 'd')
     SELECT format_type(t.oid, base.modifier) FROM base JOIN pg_type t ON t.oid = base.type
     WHERE typtype <> 'd') AS name,
    ARRAY(
        SELECT concat(t.oid, ARRAY(
            SELECT (attnum, atttypid) FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0
            ORDER BY attnum))
        FROM pg_type t WHERE t.oid = ANY (below.oids) AND typtype <> 'd' ORDER BY t.oid
    ) AS structure,
    ARRAY(
        SELECT concat(e.xmin, ' ', enumlabel) FROM pg_enum e WHERE enumtypid = ANY (below.oids)
        ORDER BY e.oid
    ) AS labels
FROM unnest($1::oid[], $2::int4[]) u(type, modifier),
LATERAL (
    WITH RECURSIVE below(type) AS (
        SELECT u.type WHERE u.type >= 16384
        UNION
        SELECT inside.type FROM below JOIN pg_type t ON t.oid = below.type, LATERAL (
            SELECT t.typbasetype
            UNION ALL SELECT t.typelem
            UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = t.typrelid AND attnum > 0
            -- PostgreSQL 13 has no multiranges, and so lacks the column rngmultitypid.
            UNION ALL SELECT rngsubtype FROM pg_range r WHERE t.typtype IN ('r', 'm')
                AND t.oid IN (rngtypid, (to_jsonb(r) ->> 'rngmultitypid')::oid)
        ) inside(type)
        WHERE inside.type >= 16384)
    SELECT array_agg(type) AS oids FROM below
) below
