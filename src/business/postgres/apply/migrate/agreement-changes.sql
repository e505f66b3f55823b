-- The conditions and changes of each agreement in consortium.agreements.

CREATE TABLE consortium.agreement_changes (
    agreement text COLLATE "C" REFERENCES consortium.agreements ON DELETE CASCADE,
    number int,
    operation text NOT NULL,
    key text COLLATE "C" NOT NULL,
    value jsonb,
    raw bytea,
    version numeric,
    problem text,
    PRIMARY KEY (agreement, number)
);

-- Terms that cannot be shown get a row too, or they would pass a check that no row is unexpected.
CREATE VIEW ledger.agreement_changes AS
    SELECT a.id AS agreement, coalesce(number, 1) AS number,
        coalesce(operation, 'unknown') AS operation, c.key, c.value, c.raw, version,
        CASE WHEN number IS NOT NULL THEN c.problem
            WHEN a.state IN ('rejected', 'expired')
                THEN 'the terms were discarded, because the agreement did not execute'
            ELSE coalesce(a.problem, 'the terms have not been loaded as rows') END AS problem
    FROM consortium.agreements a LEFT JOIN consortium.agreement_changes c ON c.agreement = a.id;

-- The new view shows nothing that a reader of ledger.agreements does not already see.
DO $$
DECLARE
    reader text;
BEGIN
    FOR reader IN
        SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(relacl)
        WHERE oid = 'ledger.agreements'::regclass AND privilege_type = 'SELECT'
    LOOP
        EXECUTE format('GRANT SELECT ON ledger.agreement_changes TO %s', reader);
    END LOOP;
END $$;
