//! Reads the arguments of a call.
//!
//! An argument that is ignored could be an id or a condition, so every unknown name is an error.
//! Errors never quote a value, which may be a secret.

use consortium_client::Bytes;
use consortium_client::api::Whose;
use consortium_client::application::records::{Condition, Mode, Moment, Transaction, Who};
use consortium_client::crypto::{Digest, SecretKey};
use consortium_client::entries::Month;
use consortium_client::feed::Position;

use crate::error::Error;
use crate::value::{Handle, Value};

/// The greatest integer that a floating-point number holds exactly.
const EXACT_FLOAT_MAX: f64 = 9_007_199_254_740_991.0;

/// The arguments that have not been read yet.
pub(crate) struct Arguments(Vec<(String, Value)>);

impl Arguments {
    /// Lets `read` take arguments from `value`, and fails if it leaves one.
    pub(crate) fn parse<T>(
        value: Value,
        read: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut arguments = Self::new(value)?;
        let parsed = read(&mut arguments)?;
        arguments.finish()?;
        Ok(parsed)
    }

    pub(crate) fn new(value: Value) -> Result<Self, Error> {
        let mut given = Vec::new();
        if let Value::Map(fields) = value {
            given = fields;
        } else if value != Value::Null {
            return Err(Error::invalid("expected a map of names and values"));
        }

        given.retain(|(_, value)| *value != Value::Null);
        Ok(Self(given))
    }

    pub(crate) fn finish(self) -> Result<(), Error> {
        match self.0.first() {
            Some((name, _)) => Err(Error::invalid(format!("unexpected argument '{name}'"))),
            None => Ok(()),
        }
    }

    fn remove(&mut self, name: &str) -> Option<Value> {
        let index = self.0.iter().position(|(given, _)| given == name)?;
        Some(self.0.remove(index).1)
    }

    pub(crate) fn optional<T: Argument>(&mut self, name: &str) -> Result<Option<T>, Error> {
        let value = self.remove(name).map(T::from_value);
        value.transpose().map_err(|error| within(name, &error))
    }

    pub(crate) fn required<T: Argument>(&mut self, name: &str) -> Result<T, Error> {
        self.optional(name)?.ok_or_else(|| missing(name))
    }

    /// Returns false, zero or an empty value if the argument is not given.
    pub(crate) fn or_default<T: Argument + Default>(&mut self, name: &str) -> Result<T, Error> {
        Ok(self.optional(name)?.unwrap_or_default())
    }

    /// Reads the arguments `conditions` and `changes`.
    pub(crate) fn transaction(&mut self) -> Result<Transaction, Error> {
        Ok(Transaction {
            conditions: self.or_default("conditions")?,
            changes: self.required("changes")?,
        })
    }
}

fn within(name: &str, error: &Error) -> Error {
    Error::invalid(format!("{name}: {error}"))
}

fn missing(name: &str) -> Error {
    Error::invalid(format!("the argument '{name}' is missing"))
}

fn expected(what: &str) -> Error {
    Error::invalid(format!("expected {what}"))
}

/// A type that an argument can have.
pub(crate) trait Argument: Sized {
    fn from_value(value: Value) -> Result<Self, Error>;
}

impl Argument for bool {
    fn from_value(value: Value) -> Result<Self, Error> {
        let Value::Bool(flag) = value else {
            return Err(expected("true or false"));
        };
        Ok(flag)
    }
}

impl Argument for u64 {
    fn from_value(value: Value) -> Result<Self, Error> {
        if let Value::Int(number) = value
            && let Ok(number) = number.try_into()
        {
            return Ok(number);
        }
        if let Value::Float(number) = value
            && number.fract() == 0.0
            && (0.0..=EXACT_FLOAT_MAX).contains(&number)
        {
            return Ok(number as Self);
        }
        Err(expected("an integer that is not negative"))
    }
}

impl Argument for u32 {
    fn from_value(value: Value) -> Result<Self, Error> {
        let number = u64::from_value(value)?.try_into();
        number.map_err(|_| expected("an integer of at most 32 bits"))
    }
}

impl Argument for String {
    fn from_value(value: Value) -> Result<Self, Error> {
        let Value::Text(text) = value else {
            return Err(expected("text"));
        };
        Ok(text)
    }
}

impl Argument for Bytes {
    fn from_value(value: Value) -> Result<Self, Error> {
        if let Value::Bytes(bytes) = value {
            return Ok(bytes);
        }
        let text = String::from_value(value).map_err(|_| expected("text or bytes"))?;
        Ok(text.into())
    }
}

impl Argument for Handle {
    fn from_value(value: Value) -> Result<Self, Error> {
        let Value::Handle(handle) = value else {
            return Err(expected("a handle"));
        };
        Ok(handle)
    }
}

impl<T: Argument> Argument for Vec<T> {
    fn from_value(value: Value) -> Result<Self, Error> {
        let Value::List(items) = value else {
            return Err(expected("a list"));
        };
        items.into_iter().map(T::from_value).collect()
    }
}

impl Argument for SecretKey {
    fn from_value(value: Value) -> Result<Self, Error> {
        if let Value::Bytes(bytes) = value
            && let Ok(seed) = <&[u8; 32]>::try_from(&bytes[..])
        {
            return Ok(Self::from_seed(seed));
        }
        Err(expected("32 bytes"))
    }
}

impl Argument for Digest {
    fn from_value(value: Value) -> Result<Self, Error> {
        let digits = String::from_value(value)?.to_ascii_lowercase();
        digits.parse().map_err(|_| expected("64 hex digits"))
    }
}

macro_rules! parsed_from_text {
    ($($name:ty),*) => {$(
        impl Argument for $name {
            fn from_value(value: Value) -> Result<Self, Error> {
                String::from_value(value)?.parse().map_err(Error::invalid)
            }
        }
    )*};
}

parsed_from_text!(Who, Whose, Month);

impl Argument for Position {
    fn from_value(value: Value) -> Result<Self, Error> {
        if let Value::Text(text) = value {
            return text.parse().map_err(Error::invalid);
        }
        Ok(u64::from_value(value)?.into())
    }
}

impl Argument for Mode {
    fn from_value(value: Value) -> Result<Self, Error> {
        let name = String::from_value(value)?;
        let mut modes = [Self::Change, Self::Grow, Self::Once].into_iter();
        let mode = modes.find(|mode| mode.name() == name);
        mode.ok_or_else(|| expected("change, grow or once"))
    }
}

impl Argument for Moment {
    fn from_value(value: Value) -> Result<Self, Error> {
        Arguments::parse(value, |fields| {
            match (fields.optional("height")?, fields.optional("time_us")?) {
                (Some(height), None) => Ok(Self::Height(height)),
                (None, Some(time_us)) => Ok(Self::Time(time_us)),
                (Some(_), Some(_)) | (None, None) => Err(expected("either a height or a time")),
            }
        })
    }
}

/// A change of a transaction.
impl Argument for (Bytes, Option<Bytes>) {
    fn from_value(value: Value) -> Result<Self, Error> {
        Arguments::parse(value, |fields| {
            Ok((fields.required("key")?, fields.optional("value")?))
        })
    }
}

impl Argument for (Bytes, Condition) {
    fn from_value(value: Value) -> Result<Self, Error> {
        Arguments::parse(value, |fields| {
            let value = fields.optional("value")?;
            let version = fields.optional("version")?;
            let condition = match (value, version, fields.or_default("is_absent")?) {
                (Some(value), None, false) => Condition::Value(value),
                (None, Some(version), false) => Condition::Version(version),
                (None, None, true) => Condition::Absent,
                _ => return Err(expected("exactly one of a value, a version and absence")),
            };
            Ok((fields.required("key")?, condition))
        })
    }
}
