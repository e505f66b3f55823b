-- Triggers that keep everybody but apply from editing its tables and views. Privileges cannot do
-- that, because pg_write_all_data and a view of the table's owner both bypass them.

CREATE OR REPLACE FUNCTION consortium.refuse_others() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    -- The copies refuse a restore of their data, so their positions must not be restored either.
    IF TG_OP = 'INSERT' AND TG_TABLE_NAME IN ('position', 'spaces')
        AND current_setting('consortium.applies', true) IS DISTINCT FROM 'on'
    THEN
        RAISE '%.% is read-only, because it is maintained by consortium apply',
            TG_TABLE_SCHEMA, TG_TABLE_NAME USING ERRCODE = 'insufficient_privilege',
            HINT = 'To restore only data, use pg_restore --disable-triggers.';
    END IF;

    IF (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = TG_RELID) THEN
        RETURN NULL;
    END IF;
    RAISE '%.% is read-only, because it is maintained by consortium apply',
        TG_TABLE_SCHEMA, TG_TABLE_NAME USING ERRCODE = 'insufficient_privilege',
        HINT = 'Write to the ledger with ledger.put and the other functions of that schema.';
END $$;

CREATE OR REPLACE FUNCTION consortium.refuse_edit() RETURNS trigger LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE '%.% is read-only. %', TG_TABLE_SCHEMA, TG_TABLE_NAME, CASE
        WHEN TG_TABLE_NAME = 'spaces' THEN 'Choose the tables with the option --spaces of apply'
        WHEN TG_TABLE_NAME <> 'outbox' THEN
            'Use ledger.propose, ledger.accept or ledger.reject'
        WHEN TG_OP = 'INSERT' THEN 'Make a request with ledger.put or a similar function'
        WHEN TG_OP = 'UPDATE' THEN 'To retry a rejected request, make it again with a new id. '
            'To decide an unknown one or to cancel a pending one, call ledger.resolve'
        ELSE 'To cancel a pending request, call ledger.resolve(id, ''rejected''). '
            'Settled requests are deleted after the time in --keep-requests'
    END USING ERRCODE = 'insufficient_privilege';
END $$;

-- Creates the triggers that are missing or disabled. It locks no relation whose triggers work.
CREATE OR REPLACE FUNCTION consortium.restore_guards() RETURNS void LANGUAGE plpgsql
SET search_path = pg_catalog, pg_temp SET lock_timeout = '1200ms' AS $$
DECLARE
    guard record;
BEGIN
    FOR guard IN
        SELECT c.oid::regclass AS relation, c.relkind, g.name, g.definition
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
            -- A view runs its statement trigger only if it has an INSTEAD OF trigger too.
            JOIN (VALUES
                ('r', 'consortium_guard', 'BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s '
                    'EXECUTE FUNCTION consortium.refuse_others()'),
                ('v', 'consortium_guard', 'BEFORE INSERT OR UPDATE OR DELETE ON %s '
                    'EXECUTE FUNCTION consortium.refuse_edit()'),
                ('v', 'consortium_guard_rows', 'INSTEAD OF INSERT OR UPDATE OR DELETE ON %s '
                    'FOR EACH ROW EXECUTE FUNCTION consortium.refuse_edit()')
            ) g(kind, name, definition) ON g.kind = c.relkind::text
        WHERE CASE c.relkind WHEN 'r' THEN nspname = 'consortium'
                ELSE nspname = 'ledger' AND to_regclass('consortium.spaces') IS NOT NULL
                    AND relname IN ('outbox', 'spaces', 'agreements', 'agreement_changes') END
            AND pg_has_role(relowner, 'USAGE')
            AND NOT EXISTS (SELECT FROM pg_trigger t WHERE tgrelid = c.oid AND tgname = g.name
                AND tgenabled = CASE c.relkind WHEN 'r' THEN 'A' ELSE 'O' END)
    LOOP
        EXECUTE format('DROP TRIGGER IF EXISTS %I ON %s', guard.name, guard.relation);
        EXECUTE format('CREATE TRIGGER %I ' || guard.definition, guard.name, guard.relation);
        IF guard.relkind = 'r' THEN
            EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER %I', guard.relation, guard.name);
        END IF;
    END LOOP;
END $$;
