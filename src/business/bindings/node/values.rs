//! Converts between JavaScript values and those of `consortium-bindings`.
//!
//! The names of fields are in camel case in JavaScript, and in snake case in Rust. A value that
//! would change on the way, such as a string with an unpaired surrogate, is rejected.

use consortium_bindings::{Handle, Value};
use napi::bindgen_prelude::{
    BigInt, External, ExternalRef, FromNapiValue, JsObjectValue, Null, Object, ToNapiValue,
    Uint8ArraySlice, Unknown, Utf16String,
};
use napi::{Env, JsValue, Status, ValueType};

/// `Number.MAX_SAFE_INTEGER`. A larger integer is a `bigint`.
const SAFE_INTEGER_MAX: i64 = (1 << 53) - 1;

/// Deeper than the arguments of any call, so that only an object that contains itself reaches it.
const DEPTH_MAX: usize = 16;

pub(crate) fn from_javascript(value: Unknown<'_>) -> napi::Result<Value> {
    from_nested(value, 0)
}

fn from_nested(value: Unknown<'_>, depth: usize) -> napi::Result<Value> {
    if depth > DEPTH_MAX {
        return Err(invalid("an argument is nested too deeply"));
    }

    let converted = match value.get_type()? {
        ValueType::Undefined | ValueType::Null => Value::Null,
        ValueType::Boolean => Value::Bool(bool::from_unknown(value)?),
        ValueType::Number => from_number(f64::from_unknown(value)?),
        ValueType::BigInt => match BigInt::from_unknown(value)?.get_i128() {
            (integer, true) => Value::Int(integer),
            (_, false) => return Err(invalid("a bigint is too large")),
        },
        ValueType::String => {
            let text = String::from_utf16(&Utf16String::from_unknown(value)?);
            Value::Text(text.map_err(|_| invalid("a string has an unpaired surrogate"))?)
        }
        ValueType::External => Value::Handle(ExternalRef::<Handle>::from_unknown(value)?.clone()),
        ValueType::Object => from_object(value, depth)?,
        ValueType::Symbol | ValueType::Function | ValueType::Unknown => {
            return Err(invalid("an argument is a function or a symbol"));
        }
    };
    Ok(converted)
}

fn from_number(number: f64) -> Value {
    if number.fract() == 0.0 && number.abs() <= SAFE_INTEGER_MAX as f64 {
        Value::Int(number as i128)
    } else {
        Value::Float(number)
    }
}

fn from_object(value: Unknown<'_>, depth: usize) -> napi::Result<Value> {
    if value.is_typedarray()? {
        let bytes = Uint8ArraySlice::from_unknown(value)?;
        return Ok(Value::Bytes(bytes.to_vec().into()));
    }

    if value.is_array()? {
        let mut items = Vec::new();
        for item in Vec::<Unknown<'_>>::from_unknown(value)? {
            items.push(from_nested(item, depth + 1)?);
        }
        return Ok(Value::List(items));
    }

    let object = Object::from_unknown(value)?;
    let mut fields = Vec::new();
    for name in Object::keys(&object)? {
        let field = from_nested(object.get_named_property(&name)?, depth + 1)?;
        fields.push((snake_case(&name), field));
    }
    Ok(Value::Map(fields))
}

pub(crate) fn to_javascript(env: &Env, value: Value) -> napi::Result<Unknown<'_>> {
    match value {
        Value::Null => Null.into_unknown(env),
        Value::Bool(flag) => flag.into_unknown(env),
        Value::Int(integer) if integer.unsigned_abs() <= SAFE_INTEGER_MAX as u128 => {
            (integer as f64).into_unknown(env)
        }
        Value::Int(integer) => integer.into_unknown(env),
        Value::Float(number) => number.into_unknown(env),
        Value::Text(text) => text.into_unknown(env),
        Value::Bytes(bytes) => Uint8ArraySlice::copy_from(env, bytes)?.into_unknown(env),
        Value::Handle(handle) => External::new(handle).into_unknown(env),
        Value::List(items) => {
            let items = items.into_iter().map(|item| to_javascript(env, item));
            items.collect::<napi::Result<Vec<_>>>()?.into_unknown(env)
        }
        Value::Map(fields) => {
            let mut object = Object::new(env)?;
            for (name, field) in fields {
                object.set(camel_case(&name), to_javascript(env, field)?)?;
            }
            object.into_unknown(env)
        }
    }
}

fn snake_case(name: &str) -> String {
    let mut converted = String::with_capacity(name.len());
    for character in name.chars() {
        if character.is_ascii_uppercase() {
            converted.push('_');
        }
        converted.push(character.to_ascii_lowercase());
    }
    converted
}

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut converted = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut characters = word.chars();
        converted.extend(characters.next().map(|first| first.to_ascii_uppercase()));
        converted.extend(characters);
    }
    converted
}

fn invalid(message: &str) -> napi::Error {
    napi::Error::new(Status::InvalidArg, message)
}
