//! The values that a binding converts from and to those of its language.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use consortium_client::Bytes;
use consortium_client::committee::Height;
use consortium_client::crypto::{Digest, PublicKey};

/// An argument or a result. A JSON document is [`Value::Text`], so that its numbers stay exact.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// No value. As an argument, it means that the argument is not given.
    Null,
    /// True or false.
    Bool(bool),
    /// An integer. Those in results fit into 64 bits.
    Int(i128),
    /// A number in a language that has no integers. It never occurs in a result.
    Float(f64),
    /// Text. As an argument, it can also stand for its bytes.
    Text(String),
    /// A key, a value or other bytes.
    Bytes(Bytes),
    /// A list.
    List(Vec<Value>),
    /// Values with names in snake case.
    Map(Vec<(String, Value)>),
    /// An object of this crate.
    Handle(Handle),
}

/// A client, a stream or a transaction. Clones share it, and the last one releases it.
#[derive(Clone)]
pub struct Handle(Arc<dyn Any + Send + Sync>);

impl Handle {
    pub(crate) fn new<T: Any + Send + Sync>(object: T) -> Self {
        Self(Arc::new(object))
    }

    pub(crate) fn shared<T: Any + Send + Sync>(object: Arc<T>) -> Self {
        Self(object)
    }

    /// Returns the object if it is a `T`.
    pub(crate) fn get<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        Arc::clone(&self.0).downcast().ok()
    }
}

impl PartialEq for Handle {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Handle").finish_non_exhaustive()
    }
}

/// Builds the fields of a [`Value::Map`] from `"name": value` pairs.
macro_rules! fields {
    ($($name:literal: $value:expr),* $(,)?) => {
        vec![$((String::from($name), $crate::value::Value::from($value))),*]
    };
}

/// Builds a [`Value::Map`] from `"name": value` pairs.
macro_rules! map {
    ($($pairs:tt)*) => {
        $crate::value::Value::Map($crate::value::fields!($($pairs)*))
    };
}

pub(crate) use {fields, map};

macro_rules! conversions {
    ($($name:ident: $source:ty => $value:expr;)*) => {$(
        impl From<$source> for Value {
            fn from($name: $source) -> Self {
                $value
            }
        }
    )*};
}

conversions! {
    flag: bool => Self::Bool(flag);
    number: u16 => Self::Int(number.into());
    number: u64 => Self::Int(number.into());
    height: Height => Self::Int(height.0.into());
    text: String => Self::Text(text);
    text: &str => Self::Text(text.into());
    key: PublicKey => Self::Text(key.to_string());
    digest: Digest => Self::Text(digest.to_string());
    bytes: Bytes => Self::Bytes(bytes);
    handle: Handle => Self::Handle(handle);
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl<T: Into<Self>> From<Vec<T>> for Value {
    fn from(items: Vec<T>) -> Self {
        Self::from_iter(items)
    }
}

impl<T: Into<Self>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::List(items.into_iter().map(Into::into).collect())
    }
}
