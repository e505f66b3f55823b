-- Adds the ledger's time of each owner's last write.

ALTER TABLE consortium.sources ADD heard_at timestamptz;

CREATE OR REPLACE VIEW consortium.tables AS
    SELECT owner, name, schema_name, height,
        CASE WHEN ARRAY[owner, split_part(owner, '/', 1)]
                && (SELECT excepted FROM consortium.position) THEN 'excluded'
            WHEN paused IS NOT NULL THEN 'paused' ELSE c.state END AS state,
        coalesce(paused, detail) AS detail, fields, heard_at
    FROM consortium.sources LEFT JOIN consortium.copies c USING (owner)
    WHERE name IS NOT NULL OR paused IS NOT NULL;
