-- Selects the tables with the OIDs in $1, those in the schemas $2, and all tables if $3 is true. A
-- partitioned table stands for its partitions if $4 is true, and is replaced by them otherwise.
-- The copies that `apply` maintains are never selected.
WITH RECURSIVE chosen AS (
    SELECT oid, relkind FROM pg_class WHERE oid = ANY ($1::oid[]) AND relkind IN ('r', 'p')
    UNION
    SELECT c.oid, relkind FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE ($3::bool OR cardinality($2::text[]) > 0) AND ($3 OR nspname = ANY ($2))
        AND relkind IN ('r', 'p') AND relpersistence <> 't' AND c.oid >= 16384
        AND nspname <> 'information_schema'
), partitions(oid) AS (
    SELECT inhrelid FROM chosen JOIN pg_inherits ON inhparent = chosen.oid WHERE relkind = 'p'
    UNION
    SELECT inhrelid FROM partitions JOIN pg_inherits ON inhparent = partitions.oid
)
SELECT c.oid
FROM (SELECT oid FROM chosen UNION SELECT oid FROM partitions) candidates
JOIN pg_class c USING (oid)
JOIN pg_namespace n ON n.oid = relnamespace
WHERE CASE WHEN $4::bool THEN c.oid NOT IN (SELECT oid FROM partitions) ELSE relkind = 'r' END
    AND nspname <> 'consortium'
    AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname = 'consortium_copy')
