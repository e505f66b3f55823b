-- A row without an id stands for a lost request, or for another transaction of the same key whose
-- sequence number happens to have the outbox's tag. Nothing is sent or uploaded for it unless the
-- application repeats the request, so it must not appear as pending. It appears as executed if only
-- its upload is unchecked, and not at all if it has had no effect and could be prepared again.
--
-- `number` is the order of the requests. Heights are not, because a restore starts them again.
CREATE OR REPLACE VIEW ledger.outbox AS
    SELECT id, operation, key,
        CASE WHEN id IS NULL AND state = 'pending' AND code IS NULL THEN 'executed' ELSE state END
            AS state,
        code, message, height, requested_by, requested_at, settled_at, nullif(number, 0) AS number
    FROM consortium.requests
    WHERE id IS NOT NULL OR state <> 'pending' OR executed IS NOT NULL;
