-- The figures of the records whose spaces have totals. figures.rs creates their views.

-- `month` is the first day of a month for the figures at its end, or `infinity` for the whole ones.
CREATE TABLE IF NOT EXISTS consortium.figures (
    space text COLLATE "C" NOT NULL,
    key text COLLATE "C" NOT NULL,
    month date NOT NULL,
    figures jsonb NOT NULL,
    PRIMARY KEY (space, key, month)
);

-- The spaces whose figures include every write that the copies have.
CREATE TABLE IF NOT EXISTS consortium.current_figures (space text COLLATE "C" PRIMARY KEY);

-- Returns true, or raises an error if the session may not read the figures in their present state.
CREATE OR REPLACE FUNCTION consortium.require_figures(of_space text) RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF nullif(current_setting('consortium.allow_old', true), '')::boolean
        OR consortium.is_confirmed()
            AND EXISTS (SELECT FROM consortium.current_figures WHERE space = of_space)
    THEN
        RETURN true;
    END IF;

    RAISE 'not_current: the totals of % are behind', of_space
        USING ERRCODE = 'object_not_in_prerequisite_state',
        DETAIL = 'apply is not running, cannot read them, or does not find them in the rulebook.',
        HINT = 'To read the rows as they are, set consortium.allow_old to on.';
END $$;

GRANT EXECUTE ON FUNCTION consortium.require_figures TO PUBLIC;
