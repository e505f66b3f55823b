-- Numbers the requests in their order, without making transactions wait for each other.
--
-- A sequence cannot do that, because a role with pg_write_all_data may call setval, which fires no
-- trigger. A number is therefore the server's time in microseconds, but above all numbers that the
-- transaction can see, in case the clock was set back. Concurrent requests can have equal numbers.

CREATE OR REPLACE FUNCTION consortium.next_request_number() RETURNS bigint LANGUAGE plpgsql
SET enable_seqscan = off AS $$
DECLARE
    -- A sequence that is over a day ahead was set by hand.
    ahead_us_max constant bigint := 86400000000;
    noted constant bigint := coalesce(pg_sequence_last_value('consortium.requests_number_seq'), 0);
    chosen bigint := date_part('epoch', clock_timestamp()) * 1000000;
BEGIN
    -- Serializable transactions that read the highest number conflict with each other. They read it
    -- only if the sequence shows that the clock is behind. The sequence never supplies a number.
    IF noted >= chosen OR current_setting('transaction_isolation') <> 'serializable' THEN
        SELECT greatest(chosen, max(number) + 1) INTO chosen FROM consortium.requests;
    END IF;

    IF noted NOT BETWEEN chosen AND chosen + ahead_us_max THEN
        PERFORM setval('consortium.requests_number_seq', chosen);
    END IF;
    RETURN chosen;
END $$;

ALTER TABLE consortium.requests ALTER number SET DEFAULT consortium.next_request_number();
CREATE INDEX requests_in_order ON consortium.requests (number);
