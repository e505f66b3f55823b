//! The column types that a shared table may use.
//!
//! A schema comes from another member, and its type names are inserted into SQL statements without
//! quoting. They are therefore checked against a fixed list, which uses the spelling of
//! PostgreSQL's `format_type`.

/// The built-in PostgreSQL types whose text format means the same on every server. They are listed
/// without modifiers such as a length.
const TYPES: &str = "\"bit\",\"char\",bigint,bit,bit varying,boolean,box,bpchar,bytea,character,\
    character varying,cidr,circle,date,datemultirange,daterange,double precision,inet,\
    int4multirange,int4range,int8multirange,int8range,integer,interval,interval day,\
    interval day to hour,interval day to minute,interval day to second,interval hour,\
    interval hour to minute,interval hour to second,interval minute,interval minute to second,\
    interval month,interval second,interval year,interval year to month,json,jsonb,jsonpath,line,\
    lseg,macaddr,macaddr8,money,name,numeric,nummultirange,numrange,path,pg_lsn,point,polygon,\
    real,smallint,text,time with time zone,time without time zone,timestamp with time zone,\
    timestamp without time zone,tsmultirange,tsquery,tsrange,tstzmultirange,tstzrange,tsvector,\
    uuid,xml";

/// The types that pad a value to their declared length. `PADDED_MAX` limits that length. Without a
/// limit, a few bytes on the ledger could expand to gigabytes in every member's database.
const PADDED: [&str; 3] = ["bit", "bpchar", "character"];
const PADDED_MAX: i32 = 255;

/// Returns whether `kind` is a permitted type, optionally with numeric modifiers or as an array.
pub fn is_portable(kind: &str) -> bool {
    let element = kind.strip_suffix("[]");
    let kind = element.unwrap_or(kind);
    let is_known = |name: &str| TYPES.split(',').any(|known| known == name);

    let Some((before, rest)) = kind.split_once('(') else {
        return is_known(kind);
    };
    let Some((numbers, after)) = rest.split_once(')') else {
        return false;
    };

    let is_padded = PADDED.contains(&before.trim_matches('"'));
    let fits = |number: i32| !is_padded || element.is_none() && number <= PADDED_MAX;
    let are_numbers = numbers
        .split(',')
        .all(|number| number.parse().is_ok_and(fits));
    let ends_a_word = after.is_empty() || after.starts_with(" with");
    are_numbers && ends_a_word && is_known(&[before, after].concat())
}

/// Returns whether the text of every value of type `old` is also the text of a value of type `new`.
/// If so, a column can change from one type to the other without invalidating any shared row.
pub fn keeps_text(old: &str, new: &str) -> bool {
    // An `xml` value is printed without a redundant XML declaration, but a cast to text keeps it.
    let is_text = new == "text" || new == "character varying";
    if old == new || is_text && old != "xml" {
        return true;
    }
    if let Some(old) = old.strip_suffix("[]")
        && let Some(new) = new.strip_suffix("[]")
    {
        return keeps_text(old, new);
    }

    let (old_name, old_limits) = split_modifiers(old);
    let (new_name, new_limits) = split_modifiers(new);
    match (&old_name[..], &new_name[..]) {
        ("smallint", "integer") | ("smallint" | "integer", "bigint") => true,
        ("smallint" | "integer" | "bigint", "numeric") => new_limits.is_empty(),
        // A `numeric` is printed with exactly as many decimal places as its type declares.
        ("numeric", "numeric") if old_limits.get(1) != new_limits.get(1) => new_limits.is_empty(),
        _ => {
            let has_maximum = ["numeric", "character varying", "bit varying"]
                .contains(&&old_name[..])
                || old_name.starts_with("time") && !old_name.ends_with("[]");
            let is_wider = match (old_limits.first(), new_limits.first()) {
                (Some(old), Some(new)) => old <= new,
                (_, new) => new.is_none(),
            };
            old_name == new_name && has_maximum && is_wider
        }
    }
}

/// Splits a type such as `numeric(9,2)` into its name and its modifiers.
pub fn split_modifiers(kind: &str) -> (String, Vec<i32>) {
    let (before, rest) = kind.split_once('(').unwrap_or((kind, ""));
    let (numbers, after) = rest.split_once(')').unwrap_or_default();
    let numbers = numbers.split(',').flat_map(str::parse).collect();
    ([before, after].concat(), numbers)
}
