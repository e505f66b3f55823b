WITH published AS (
    SELECT c.oid, to_jsonb(p) AS how
    FROM pg_publication_tables p
    JOIN pg_namespace n ON n.nspname = p.schemaname
    JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = p.tablename
    WHERE p.pubname = $2 AND n.nspname <> 'consortium'
        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'consortium_copy')
), identity AS NOT MATERIALIZED (
    -- The columns that identify an old row in the WAL. With FULL, we use the primary key.
    SELECT c.oid, c.relreplident, ARRAY(
        SELECT a.attname::text
        FROM pg_index i, unnest(i.indkey) WITH ORDINALITY k(attnum, place), pg_attribute a
        WHERE i.indrelid = c.oid AND i.indimmediate AND i.indisvalid AND k.place <= i.indnkeyatts
            AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END
            AND a.attrelid = c.oid AND a.attnum = k.attnum
        ORDER BY k.place) AS key
    FROM pg_class c
)
SELECT c.oid AS number, n.nspname::text AS schema, c.relname::text AS name,
    c.relkind = 'p' AS is_partitioned, how ->> 'rowfilter' AS filter, own.key,
    coalesce(columns, '{}') AS columns, coalesce(types, '{}') AS types,
    coalesce(modifiers, '{}') AS modifiers, coalesce(without_identity, '{}') AS without_identity,
    coalesce(files, '') AS files, coalesce(unlogged, '{}') AS unlogged, is_whole,
    concat_ws(' ', c.oid, own.key, versions, how ->> 'rowfilter',
        -- The stream does not report that a partition was attached, detached or truncated.
        CASE c.relkind WHEN 'p' THEN files END,
        -- It also omits the changes that were made while the table was not published.
        (SELECT r.oid FROM pg_publication_rel r JOIN pg_publication p ON p.oid = r.prpubid
         WHERE r.prrelid = c.oid AND p.pubname = $2)) AS mark
FROM (SELECT oid FROM published UNION SELECT unnest($1)) wanted
JOIN pg_class c USING (oid)
JOIN identity own USING (oid)
LEFT JOIN published USING (oid)
JOIN pg_namespace n ON n.oid = c.relnamespace,
LATERAL (
    SELECT array_agg(attname::text ORDER BY attnum) AS columns,
        array_agg(atttypid ORDER BY attnum) AS types,
        array_agg(atttypmod ORDER BY attnum) AS modifiers,
        -- Altering a column changes its xmin. Enum labels are included to detect renames.
        array_agg(concat(attnum, ':', a.xmin, ARRAY(
            SELECT enumlabel FROM pg_enum e JOIN pg_type t ON e.enumtypid IN (t.oid, t.typelem)
            WHERE t.oid = atttypid ORDER BY e.oid)) ORDER BY attnum) AS versions
    FROM pg_attribute a
    WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped AND attgenerated = ''
        AND coalesce(how -> 'attnames' ? attname::text, true)
) attributes,
LATERAL (
    SELECT count(*) = cardinality(columns) IS TRUE AS is_whole
    FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped
) whole,
LATERAL (
    SELECT string_agg(concat(leaf.oid, ':', leaf.relfilenode), ' ' ORDER BY leaf.oid) AS files,
        array_agg(leaf.oid::regclass::text ORDER BY leaf.oid) FILTER (
            WHERE i.relreplident = 'n'
                OR i.relreplident <> 'f' AND (i.key = '{}' OR NOT i.key @> own.key)
                -- Since PostgreSQL 18, a generated column counts as unpublished.
                OR i.relreplident = 'f' AND NOT is_whole
                    AND current_setting('server_version_num')::int >= 180000
        ) AS without_identity,
        array_agg(leaf.oid::regclass::text ORDER BY leaf.oid) FILTER (
            WHERE leaf.relpersistence <> 'p' OR leaf.relkind = 'f') AS unlogged
    FROM pg_class leaf JOIN identity i USING (oid)
    WHERE leaf.relkind IN ('r', 'f') AND leaf.oid = ANY (
        c.oid || ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid)))
) leaves
ORDER BY c.relname, c.oid
