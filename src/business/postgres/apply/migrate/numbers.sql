-- Numbers the rows that apply writes without sequences, because a role with pg_write_all_data may
-- call setval, which fires no trigger. outbox-order.sql does the same for requests.

-- The last number in ledger.history. A number is not used again after its row has been deleted.
CREATE TABLE consortium.history_counter (
    is_one boolean PRIMARY KEY DEFAULT true CHECK (is_one),
    number bigint NOT NULL
);

-- Reserves `amount` numbers, and returns the one before the first.
CREATE FUNCTION consortium.reserve_history(amount int) RETURNS bigint LANGUAGE sql
SET search_path = pg_catalog, pg_temp AS $$
    UPDATE consortium.history_counter SET number = number + amount RETURNING number - amount
$$;

ALTER TABLE ledger.history ALTER number SET DEFAULT consortium.reserve_history(1) + 1;
INSERT INTO consortium.history_counter (number) SELECT coalesce(max(number), 0) FROM ledger.history;

-- This number only identifies a row.
ALTER TABLE consortium.wanted ALTER number SET DEFAULT uuid_hash_extended(gen_random_uuid(), 0);
