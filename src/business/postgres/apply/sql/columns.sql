-- The functions that fill typed columns. columns.rs explains why a trigger does that.

-- Returns `text` as a time, or null if it names a day or a time that does not exist.
CREATE FUNCTION consortium.time_or_null(text text) RETURNS timestamptz LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN text::timestamptz;
EXCEPTION WHEN data_exception THEN
    RETURN NULL;
END $$;

-- Returns a time cut to microseconds, because rounding could reach the year 10000. Returns null if
-- it is outside the years 1 to 9999 in UTC, where drivers fail the whole query that reads it.
CREATE FUNCTION consortium.storable_time(text text) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT to_jsonb(cut) FROM regexp_replace(text, '([.][0-9]{6})[0-9]+', E'\\1') cut
    WHERE consortium.time_or_null(cut) <@ tstzrange('0001-01-01Z', '10000-01-01Z')
$$;

-- Returns the value of the column that `spec` describes, or null if `field` does not fit its type.
-- It never fails, because a confidential space can hold anything.
CREATE FUNCTION consortium.typed_value(field jsonb, spec jsonb) RETURNS jsonb
LANGUAGE sql STABLE AS $$
    SELECT CASE jsonb_typeof(field)
        WHEN 'string' THEN CASE WHEN CASE spec ->> 'kind'
            WHEN 'text' THEN true
            WHEN 'choice' THEN spec -> 'choices' @> field
            WHEN 'date' THEN field #>> '{}' ~ '^[0-9]{4}-[0-9]{2}-[0-9]{2}$'
                AND consortium.time_or_null(field #>> '{}') IS NOT NULL
            WHEN 'time' THEN field #>> '{}' ~ ('^[0-9]{4}-[0-9]{2}-[0-9]{2}T([01][0-9]|2[0-3])'
                    '(:[0-5][0-9]){2}([.][0-9]{1,9})?(Z|[+-][0-9]{2}:[0-9]{2})$')
        END THEN CASE spec ->> 'kind'
            WHEN 'time' THEN consortium.storable_time(field #>> '{}') ELSE field END
        END
        WHEN 'number' THEN CASE spec ->> 'kind'
            WHEN 'integer' THEN CASE WHEN field::numeric = trunc(field::numeric)
                    AND field::numeric BETWEEN -9223372036854775808 AND 9223372036854775807
                THEN to_jsonb(trunc(field::numeric)) END
            WHEN 'decimal' THEN CASE WHEN spec ->> 'places' IS NULL THEN field
                WHEN field::numeric = round(field::numeric, (spec ->> 'places')::int)
                THEN to_jsonb(round(field::numeric, (spec ->> 'places')::int)) END
        END
        WHEN 'boolean' THEN CASE spec ->> 'kind' WHEN 'boolean' THEN field END
        WHEN 'object' THEN CASE spec ->> 'kind' WHEN 'document' THEN field END
        WHEN 'array' THEN CASE spec ->> 'kind' WHEN 'lines' THEN field END
    END
$$;

-- Returns whether each of `lines` is an object with the required fields, and each of its declared
-- fields fits. It visits only the fields that are present, so that short lines stay cheap.
CREATE FUNCTION consortium.lines_fit(lines jsonb, spec jsonb) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
    required text[] := ARRAY(SELECT jsonb_array_elements_text(spec -> 'required'));
    forms jsonb := spec -> 'forms';
BEGIN
    RETURN NOT EXISTS (SELECT FROM jsonb_array_elements(lines) line WHERE CASE
        WHEN jsonb_typeof(line) <> 'object' THEN true
        WHEN NOT jsonb_strip_nulls(line) ?& required THEN true
        ELSE EXISTS (SELECT FROM jsonb_each(line) f WHERE f.value <> 'null' AND forms ? f.key
            AND consortium.typed_value(f.value, forms -> f.key) IS NULL)
    END);
END $$;

-- Returns an object with the contents of all `columns` for a row with `value`. If there is a value,
-- the object also has the row's `problem`, which names the first field that does not fit.
CREATE FUNCTION consortium.typed_columns(value jsonb, columns jsonb) RETURNS jsonb
LANGUAGE plpgsql STABLE AS $$
DECLARE
    result jsonb := '{}';
    problem text;
    spec jsonb;
    field jsonb;
    typed jsonb;
BEGIN
    IF jsonb_typeof(value) <> 'object' THEN
        problem := 'the value is not a JSON object';
    END IF;

    FOR place IN 0 .. jsonb_array_length(columns) - 1 LOOP
        spec := columns -> place;
        field := nullif(value -> (spec ->> 'field'), 'null');
        typed := consortium.typed_value(field, spec);
        result := result || jsonb_build_object(spec ->> 'name', typed);
        CONTINUE WHEN value IS NULL OR problem IS NOT NULL;
        CONTINUE WHEN typed IS NOT NULL AND spec ->> 'kind' <> 'lines';

        -- The column keeps such lines, because they may only be older than the rulebook.
        IF typed IS NOT NULL THEN
            IF spec ->> 'presence' <> 'retired' AND NOT consortium.lines_fit(typed, spec) THEN
                problem := format('a line of %L does not fit its fields', spec ->> 'field');
            END IF;
        ELSIF field IS NULL AND spec ->> 'presence' = 'required' THEN
            problem := format('the field %L is missing', spec ->> 'field');
        ELSIF field IS NOT NULL AND spec ->> 'presence' <> 'retired' THEN
            problem := format('the field %L does not fit its type', spec ->> 'field');
        END IF;
    END LOOP;

    IF value IS NULL THEN
        RETURN result;
    END IF;
    RETURN result || jsonb_build_object('problem', problem);
END $$;

-- The argument of the trigger describes the columns.
CREATE FUNCTION consortium.fill_columns() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RETURN jsonb_populate_record(NEW, consortium.typed_columns(NEW.value, TG_ARGV[0]::jsonb));
END $$;
