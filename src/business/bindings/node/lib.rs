//! The native part of the JavaScript client, which `clients/javascript/native.js` loads.
//!
//! It only passes calls on to `consortium-bindings` and converts their values. Each call gives an
//! object with either `value` or `error`, from which JavaScript makes its own error classes.
//!
//! Only an unsettled promise keeps Node.js running, so a program ends without closing its clients.

mod values;

use consortium_bindings::{Error, Handle, Task, Value};
use napi::Env;
use napi::bindgen_prelude::{External, Object, Unknown};
use napi_derive::napi;

use self::values::{from_javascript, to_javascript};

/// Makes a call that needs no network, and returns its outcome.
#[napi(catch_unwind)]
pub fn call(
    env: &Env,
    target: Option<&External<Handle>>,
    method: String,
    arguments: Unknown<'_>,
) -> napi::Result<Object<'static>> {
    let arguments = from_javascript(arguments)?;
    let result = consortium_bindings::call(target.map(AsRef::as_ref), &method, arguments);
    outcome(env, result)
}

/// Starts a call, and returns the `promise` of its outcome and the `task` for [`cancel`].
#[napi(catch_unwind)]
pub fn start(
    env: &Env,
    target: Option<&External<Handle>>,
    method: String,
    arguments: Unknown<'_>,
) -> napi::Result<Object<'static>> {
    let arguments = from_javascript(arguments)?;
    let (deferred, promise) = env.create_deferred()?;
    let done = Box::new(move |result| deferred.resolve(move |env| outcome(&env, result)));
    let task = consortium_bindings::start(target.map(AsRef::as_ref), &method, arguments, done);

    let mut started = Object::new(env)?;
    started.set("promise", promise)?;
    started.set("task", External::new(task))?;
    Ok(started)
}

/// Ends a call that has not finished. Its outcome is then an error of the kind `cancelled`.
#[napi(catch_unwind)]
pub fn cancel(task: &External<Task>) {
    task.cancel();
}

fn outcome(env: &Env, result: Result<Value, Error>) -> napi::Result<Object<'static>> {
    let mut outcome = Object::new(env)?;
    match result {
        Ok(value) => outcome.set("value", to_javascript(env, value)?)?,
        Err(error) => outcome.set("error", to_javascript(env, error.into_value())?)?,
    }
    Ok(outcome)
}
