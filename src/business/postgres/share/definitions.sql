-- Describes the tables whose OIDs are in $1. See `Definition` in catalog.rs for the fields.
SELECT unsent, estimate, json_build_object(
    'oid', c.oid::int8, 'schema', n.nspname, 'name', c.relname, 'last_number', c.relnatts,
    'is_owned', pg_has_role(c.relowner, 'USAGE') IS TRUE,
    'parts', tree.parts,
    'columns', ARRAY(
        SELECT json_build_object(
            'number', attnum, 'name', attname, 'type_oid', atttypid::int8, 'modifier', atttypmod,
            'is_generated', attgenerated <> '', 'is_not_null', attnotnull, 'version', a.xmin::text,
            'is_filled', attname = ANY (filled.names))
        FROM pg_attribute a WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
        ORDER BY attnum),
    'indexes', ARRAY(
        SELECT json_build_object(
            'oid', indexrelid::int8, 'name', (SELECT relname FROM pg_class WHERE oid = indexrelid),
            'is_primary', indisprimary, 'is_immediate', indimmediate,
            'columns', (indkey::int2[])[0:indnkeyatts - 1])
        FROM pg_index
        WHERE indrelid = c.oid AND indisunique AND indisvalid AND indpred IS NULL
            AND indexprs IS NULL
        ORDER BY indisreplident DESC, indimmediate DESC, indisprimary DESC, indexrelid),
    'children', ARRAY(
        SELECT json_build_object('oid', inhrelid::int8, 'name', inhrelid::regclass::text)
        FROM pg_inherits WHERE inhparent = c.oid AND c.relkind = 'r' ORDER BY inhrelid),
    'ancestors', ancestors.oids,
    'placement', concat(ancestors.versions, ARRAY(
        SELECT d.xmin FROM pg_depend d
        WHERE classid = 'pg_class'::regclass AND objid = ANY (c.oid || ancestors.oids::oid[])
            AND refclassid = 'pg_namespace'::regclass
        ORDER BY objid))
)::text AS definition
FROM unnest($1::oid[]) wanted(oid)
JOIN pg_class c USING (oid)
JOIN pg_namespace n ON n.oid = c.relnamespace,
LATERAL (
    WITH RECURSIVE tree(oid, attached) AS (
        SELECT c.oid, ''
        UNION ALL
        SELECT inhrelid, i.xmin::text FROM tree JOIN pg_inherits i ON inhparent = tree.oid
        WHERE c.relkind = 'p')
    SELECT array_agg(p.oid) AS oids,
        sum(pg_stat_get_tuples_updated(p.oid) + pg_stat_get_tuples_deleted(p.oid))::int8
            + coalesce((extract(epoch FROM pg_stat_get_bgwriter_stat_reset_time()) * 1e6)::int8, 0)
            AS unsent,
        coalesce(sum(greatest(p.reltuples, 0)) FILTER (WHERE p.relkind = 'r'), 0)::int8 AS estimate,
        json_agg(json_build_object(
            'oid', p.oid::int8, 'file', p.relfilenode::int8, 'attached', attached,
            'name', (SELECT format('%I.%I', nspname, p.relname) FROM pg_namespace
                WHERE oid = p.relnamespace),
            'has_rows', p.relkind <> 'p', 'is_foreign', p.relkind = 'f',
            'is_logged', p.relpersistence = 'p' OR p.relkind = 'p',
            'is_readable', (has_schema_privilege(p.relnamespace, 'USAGE')
                AND has_table_privilege(p.oid, 'SELECT')
                AND NOT row_security_active(p.oid)) IS TRUE,
            'is_identity_full', p.relreplident = 'f',
            'identity', ARRAY(
                SELECT attname FROM pg_index JOIN pg_attribute ON attrelid = indrelid
                    AND attnum = ANY ((indkey::int2[])[0:indnkeyatts - 1])
                WHERE indrelid = p.oid AND indimmediate AND indisvalid AND CASE p.relreplident
                    WHEN 'i' THEN indisreplident WHEN 'd' THEN indisprimary END
                ORDER BY attnum)
        ) ORDER BY p.oid <> c.oid, p.oid) AS parts
    FROM tree, LATERAL (SELECT * FROM pg_class WHERE oid = tree.oid OFFSET 0) p
) tree,
LATERAL (
    SELECT coalesce(array_agg(DISTINCT attname), '{}') AS names
    FROM pg_attribute WHERE attrelid = ANY (tree.oids) AND atthasmissing
) filled,
LATERAL (
    WITH RECURSIVE above(oid, attached) AS (
        SELECT c.oid, ''
        UNION ALL
        SELECT inhparent, i.xmin::text FROM above JOIN pg_inherits i ON inhrelid = above.oid
        WHERE c.relispartition)
    SELECT array_agg(oid::int8) AS oids, array_agg(attached) AS versions FROM above
) ancestors
ORDER BY c.relname, n.nspname
