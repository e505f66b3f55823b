-- Defines the view of the spaces, and takes the values from the versions in breach.

CREATE OR REPLACE VIEW ledger.spaces AS
    SELECT name, it ->> 'prefix' AS prefix,
        CASE WHEN it ->> 'condition' <> 'current' THEN it ->> 'condition'
            WHEN coalesce(unstored, it ->> 'closed_problem') IS NOT NULL THEN 'incomplete'
            WHEN (SELECT consortium.is_confirmed()) THEN 'current'
            ELSE 'behind' END AS state,
        greatest((s.state ->> 'height')::bigint, (it ->> 'height')::bigint) AS height,
        ARRAY(SELECT jsonb_array_elements_text(it -> 'closed')) AS closed,
        coalesce(it ->> 'fault', it ->> 'left_out', it ->> 'columns_fault', unstored,
            it ->> 'closed_problem', it -> 'backfill' ->> 'fault', it ->> 'undeclared_problem')
            AS problem
    FROM consortium.spaces s, jsonb_each(s.state -> 'tables') t(name, it),
        LATERAL (SELECT min(fault) FROM consortium.wanted
            WHERE space = name AND fault IS NOT NULL) w(unstored);

DO $$
BEGIN
    IF EXISTS (SELECT FROM pg_attribute
        WHERE attrelid = 'ledger.history'::regclass AND attname = 'breach')
    THEN
        UPDATE ledger.history SET value = NULL, raw = NULL, problem = 'the record is in breach'
        WHERE breach IS NOT NULL;
    END IF;
END $$;
