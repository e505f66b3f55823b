-- Moves each sequence of apply that is behind its column, for example after rows were restored
-- without it. A sequence that is not behind is left alone, because applications may be using it.
DO $$
DECLARE
    serial record;
BEGIN
    FOR serial IN
        SELECT s.oid::regclass AS sequence, t.oid::regclass AS relation, attname
        FROM pg_class t JOIN pg_namespace n ON n.oid = t.relnamespace
        JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = t.oid
            AND classid = 'pg_class'::regclass
        JOIN pg_class s ON s.oid = objid AND s.relkind = 'S'
        JOIN pg_attribute ON attrelid = t.oid AND attnum = refobjsubid AND attname = 'number'
        WHERE pg_has_role(t.relowner, 'USAGE') AND (nspname = 'consortium'
            OR (nspname, t.relname) = ('ledger', 'history') AND EXISTS (
                SELECT FROM pg_trigger WHERE tgrelid = t.oid AND tgname = 'consortium_copy'))
    LOOP
        EXECUTE format('SELECT setval($1, highest) FROM %s, (SELECT max(%I) FROM %s) m(highest) '
                'WHERE highest >= last_value + is_called::int',
            serial.sequence, serial.attname, serial.relation) USING serial.sequence;
    END LOOP;
END $$;
