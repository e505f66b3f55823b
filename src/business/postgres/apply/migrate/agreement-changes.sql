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

-- current-agreements.sql gives it its columns.
CREATE VIEW ledger.agreement_changes AS SELECT;

-- The new view shows nothing that a reader of ledger.agreements does not already see.
DO $$
DECLARE
    reader text;
BEGIN
    FOR reader IN
        SELECT CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END
        FROM pg_class, aclexplode(relacl)
        WHERE oid = to_regclass('ledger.agreements') AND privilege_type = 'SELECT'
    LOOP
        EXECUTE format('GRANT SELECT ON ledger.agreement_changes TO %s', reader);
    END LOOP;
END $$;
