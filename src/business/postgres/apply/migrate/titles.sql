-- Adds the titles of agreements.

ALTER TABLE consortium.agreements ADD IF NOT EXISTS title text;

-- An expiry has no event.
CREATE OR REPLACE VIEW ledger.agreements AS
    SELECT id,
        CASE WHEN state = 'open' AND deadline <= now() THEN 'expired' ELSE state END AS state,
        proposer, parties, waiting_for, deadline, transaction, key, value, raw, problem, height,
        time, title
    FROM consortium.agreements;
