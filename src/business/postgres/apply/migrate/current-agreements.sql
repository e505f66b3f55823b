-- The views of agreements, which refuse a query unless they are current.

-- An expiry has no event.
CREATE OR REPLACE VIEW ledger.agreements AS
    SELECT id,
        CASE WHEN state = 'open' AND deadline <= now() THEN 'expired' ELSE state END AS state,
        proposer, parties, waiting_for, deadline, transaction, key, value, raw, problem, height,
        time, title
    FROM consortium.agreements
    WHERE (SELECT consortium.require_current(NULL, 'agreements'));

-- Terms that cannot be shown get a row too, or they would pass a check that no row is unexpected.
CREATE OR REPLACE VIEW ledger.agreement_changes AS
    SELECT a.id AS agreement, coalesce(number, 1) AS number,
        coalesce(operation, 'unknown') AS operation, c.key, c.value, c.raw, version,
        CASE WHEN number IS NOT NULL THEN c.problem
            WHEN a.state IN ('rejected', 'expired')
                THEN 'the terms were discarded, because the agreement did not execute'
            ELSE coalesce(a.problem, 'the terms have not been loaded as rows') END AS problem
    FROM consortium.agreements a LEFT JOIN consortium.agreement_changes c ON c.agreement = a.id
    WHERE (SELECT consortium.require_current(NULL, 'agreements'));
