//! Converts arguments from Python's objects, and results and errors to them.

use consortium_bindings::{Error, Value};
use pyo3::IntoPyObjectExt;
use pyo3::exceptions::{PyException, PyTypeError};
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyBytes, PyDict, PyFloat, PyInt, PyList, PyString};

use crate::process::ProcessLocal;

/// No call has deeper arguments. The limit stops a list that contains itself.
const DEPTH_MAX: usize = 8;

pyo3::create_exception!(
    _native,
    Failure,
    PyException,
    "An error of the Rust client. Its argument is a dict with its kind, code and message."
);

/// A key, a client or a stream of the Rust client.
#[pyclass(frozen, module = "consortium._native")]
pub(crate) struct Handle(pub(crate) ProcessLocal<consortium_bindings::Handle>);

pub(crate) fn from_python(object: &Bound<'_, PyAny>, depth: usize) -> PyResult<Value> {
    if depth > DEPTH_MAX {
        return Err(PyTypeError::new_err("an argument is nested too deeply"));
    }

    let value = if object.is_none() {
        Value::Null
    } else if let Ok(bytes) = object.cast::<PyBytes>() {
        Value::Bytes(bytes.as_bytes().to_vec().into())
    } else if let Ok(text) = object.cast::<PyString>() {
        Value::Text(text.to_str()?.to_owned())
    } else if let Ok(flag) = object.cast::<PyBool>() {
        Value::Bool(flag.is_true())
    } else if object.is_instance_of::<PyInt>() {
        Value::Int(object.extract()?)
    } else if let Ok(number) = object.cast::<PyFloat>() {
        Value::Float(number.value())
    } else if let Ok(list) = object.cast::<PyList>() {
        let items = list.iter().map(|item| from_python(&item, depth + 1));
        Value::List(items.collect::<PyResult<_>>()?)
    } else if let Ok(dict) = object.cast::<PyDict>() {
        let mut fields = Vec::with_capacity(dict.len());
        for (name, field) in dict {
            fields.push((name.extract()?, from_python(&field, depth + 1)?));
        }
        Value::Map(fields)
    } else if let Ok(handle) = object.cast::<Handle>() {
        Value::Handle(handle.get().0.get()?.clone())
    } else {
        let name = object.get_type().name()?;
        let message = format!("an argument cannot be of type {name}");
        return Err(PyTypeError::new_err(message));
    };
    Ok(value)
}

/// Returns the object for a result, or raises [`Failure`].
pub(crate) fn settle(py: Python<'_>, outcome: Result<Value, Error>) -> PyResult<Bound<'_, PyAny>> {
    match outcome {
        Ok(value) => to_python(py, value),
        Err(error) => Err(Failure::new_err(
            to_python(py, error.into_value())?.unbind(),
        )),
    }
}

fn to_python(py: Python<'_>, value: Value) -> PyResult<Bound<'_, PyAny>> {
    match value {
        Value::Null => Ok(py.None().into_bound(py)),
        Value::Bool(flag) => flag.into_bound_py_any(py),
        Value::Int(number) => number.into_bound_py_any(py),
        Value::Float(number) => number.into_bound_py_any(py),
        Value::Text(text) => text.into_bound_py_any(py),
        Value::Bytes(bytes) => Ok(PyBytes::new(py, &bytes).into_any()),
        Value::List(items) => {
            let list = PyList::empty(py);
            for item in items {
                list.append(to_python(py, item)?)?;
            }
            Ok(list.into_any())
        }
        Value::Map(fields) => {
            let dict = PyDict::new(py);
            for (name, field) in fields {
                dict.set_item(name, to_python(py, field)?)?;
            }
            Ok(dict.into_any())
        }
        Value::Handle(handle) => Handle(ProcessLocal::new(handle)).into_bound_py_any(py),
    }
}
