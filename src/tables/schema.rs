//! The columns and the key of a shared table, and which types it may name.
//!
//! Source: `docs/reference/tables.md`; the names are those of PostgreSQL's `format_type`.
//! In, out: JSON. Holds: a type that was read is one of a fixed list, so it may stand in SQL as it
//! is. Elsewhere: which type stands for which at the source (`postgres::catalog`).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::place::NAME_BYTES_MAX;

/// Types that every server has and reads the same way, without their modifiers.
const TYPES: &str = "\"bit\",\"char\",bigint,bit,bit varying,boolean,box,bpchar,bytea,character,\
    character varying,cidr,circle,date,datemultirange,daterange,double precision,inet,\
    int4multirange,int4range,int8multirange,int8range,integer,interval,interval day,\
    interval day to hour,interval day to minute,interval day to second,interval hour,\
    interval hour to minute,interval hour to second,interval minute,interval minute to second,\
    interval month,interval second,interval year,interval year to month,json,jsonb,jsonpath,line,\
    lseg,macaddr,macaddr8,name,numeric,nummultirange,numrange,path,pg_lsn,point,polygon,real,\
    smallint,text,time with time zone,time without time zone,timestamp with time zone,\
    timestamp without time zone,tsmultirange,tsquery,tsrange,tstzmultirange,tstzrange,tsvector,\
    uuid,xml";

/// Types that fill a value up to their length, and the longest that is shared as such: else a few
/// bytes on the ledger could be gigabytes in everybody's database.
const PADDED: [&str; 3] = ["bit", "bpchar", "character"];
const PADDED_MAX: i32 = 255;

/// Tables of one member, at most: one transaction of a database locks them all.
pub const TABLES_MAX: usize = 256;

/// The value of [`Place::Schema`](super::Place).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Schema {
    /// In the order of the source.
    pub columns: Vec<Column>,
    /// The columns that name a row.
    pub key: Vec<String>,
    /// The source's mark of the definition under which it last compared all rows; none while that
    /// is due.
    pub copied: Option<String>,
}

/// One column.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// Any text that PostgreSQL takes as a name.
    pub name: String,
    /// See [`is_portable`].
    #[serde(rename = "type")]
    pub kind: String,
}

impl Schema {
    /// Reads what a member wrote.
    ///
    /// Errors: why no table can be made of it.
    pub fn read(json: &[u8]) -> Result<Self, String> {
        let schema: Self = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        let mut names = BTreeSet::new();
        for Column { name, kind } in &schema.columns {
            let is_name = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0');
            if !is_name || !names.insert(name) {
                return Err(format!("a column cannot be called {name:?}"));
            }
            if !is_portable(kind) {
                return Err(format!("the type {kind:?} is not one that can be shared"));
            }
        }
        match !schema.key.is_empty() && schema.key.iter().all(|name| names.remove(name)) {
            true => Ok(schema),
            false => Err("its key is not some of its columns".into()),
        }
    }

    /// The places of the key's columns among the columns.
    pub fn key_places(&self) -> Vec<usize> {
        let place = |name: &String| self.columns.iter().position(|it| it.name == *name);
        self.key.iter().filter_map(place).collect()
    }
}

/// Whether `kind` is a known type, maybe with numbers in parentheses, maybe as an array.
pub fn is_portable(kind: &str) -> bool {
    let element = kind.strip_suffix("[]");
    let kind = element.unwrap_or(kind);
    let is_known = |name: &str| TYPES.split(',').any(|known| known == name);
    let Some((before, rest)) = kind.split_once('(') else {
        return is_known(kind);
    };
    rest.split_once(')').is_some_and(|(numbers, after)| {
        let fits = |number: i32| {
            !PADDED.contains(&before.trim_matches('"')) || element.is_none() && number <= PADDED_MAX
        };
        let are_numbers = numbers.split(',').all(|it| it.parse().is_ok_and(fits));
        let ends_a_word = after.is_empty() || after.starts_with(" with");
        are_numbers && ends_a_word && is_known(&[before, after].concat())
    })
}
