//! The schema of a shared table, and the column types that it may use.
//!
//! A schema comes from another member, and its type names are inserted into SQL statements without
//! quoting. They are therefore checked against a fixed list, which uses the spelling of
//! PostgreSQL's `format_type`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::place::NAME_BYTES_MAX;

/// The built-in PostgreSQL types whose text format means the same on every server. They are listed
/// without modifiers such as a length.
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

/// The types that pad a value to their declared length. `PADDED_MAX` limits that length. Without a
/// limit, a few bytes on the ledger could expand to gigabytes in every member's database.
const PADDED: [&str; 3] = ["bit", "bpchar", "character"];
const PADDED_MAX: i32 = 255;

/// The maximum number of tables per member. The number is limited because one database transaction
/// may have to lock all of a member's tables.
pub const TABLES_MAX: usize = 256;

/// The definition of a table, which is stored at [`Place::Schema`](super::Place).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Schema {
    /// The columns, in the same order as in the source.
    pub columns: Vec<Column>,
    /// The names of the key columns.
    pub key: Vec<String>,
    /// A fingerprint of the source table's definition at the time when all its rows were last
    /// compared with the ledger. It is `None` while a comparison is pending.
    pub copied: Option<String>,
}

impl Schema {
    /// Creates the value, and leaves its other fields empty.
    #[doc(hidden)]
    pub fn new(columns: Vec<Column>, key: Vec<String>) -> Self {
        Self {
            columns,
            key,
            copied: None,
        }
    }
}

/// A column of a shared table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// The column's name, which can be any valid PostgreSQL identifier.
    pub name: String,
    /// The column's type, which must satisfy [`is_portable`].
    #[serde(rename = "type")]
    pub kind: String,
}

impl Schema {
    /// Parses and validates a schema that a member wrote.
    ///
    /// # Errors
    ///
    /// Returns the reason if the JSON, a column name, a type or the key is invalid.
    pub fn read(json: &[u8]) -> Result<Self, String> {
        let schema: Self = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        let mut names = BTreeSet::new();
        for Column { name, kind } in &schema.columns {
            let is_name = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0');
            if !is_name || !names.insert(name) {
                return Err(format!("the column name {name:?} is invalid or duplicated"));
            }
            if !is_portable(kind) {
                return Err(format!("the type {kind:?} is not one that can be shared"));
            }
        }
        if !schema.key.is_empty() && schema.key.iter().all(|name| names.remove(name)) {
            Ok(schema)
        } else {
            Err("the key must consist of one or more distinct columns of the table".into())
        }
    }

    /// Returns the indexes of the key columns.
    pub fn key_places(&self) -> Vec<usize> {
        let place = |name: &String| self.columns.iter().position(|it| it.name == *name);
        self.key.iter().filter_map(place).collect()
    }
}

/// Returns whether `kind` is a permitted type, optionally with numeric modifiers or as an array.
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
