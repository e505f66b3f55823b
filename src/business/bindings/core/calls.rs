//! Finds a call by its name, and runs it at once or on the threads that all clients share.

use std::io;
use std::num::NonZero;
use std::panic::AssertUnwindSafe;

use futures_util::FutureExt;
use tokio::runtime::{Builder, Runtime};
use tokio::task::AbortHandle;

use crate::arguments::Arguments;
use crate::client::Client;
use crate::error::{Error, unknown};
use crate::keys;
use crate::process::PerProcess;
use crate::reads::{self, Pages};
use crate::streams::Stream;
use crate::value::{Handle, Value};
use crate::writes::{self, Action};

/// The most threads of the runtime. One thread of Python or Node.js cannot keep more of them busy.
const THREADS_MAX: usize = 4;
/// The stack of each thread. An unoptimised build of the client needs more than Tokio's default.
const STACK_BYTES: usize = 8 << 20;

static RUNTIME: PerProcess<io::Result<Runtime>> = PerProcess::new();

/// The function that receives the result of [`start`].
type Callback = Box<dyn FnOnce(Result<Value, Error>) + Send>;

/// A call that has been started. Dropping it does not cancel the call.
#[derive(Debug)]
pub struct Task(Option<AbortHandle>);

impl Task {
    /// Ends the call with the error `cancelled`, unless it has finished. A write may still execute.
    pub fn cancel(&self) {
        if let Some(task) = &self.0 {
            task.abort();
        }
    }
}

/// Runs a call that needs no network, and returns its result.
///
/// # Errors
///
/// Fails with the kind `invalid` if `target` has no such call, and otherwise as that call does.
pub fn call(target: Option<&Handle>, method: &str, arguments: Value) -> Result<Value, Error> {
    let Some(target) = target else {
        return match method {
            "open" => Ok(Handle::new(Arguments::parse(arguments, Client::parse)?).into()),
            "named_key" => keys::named_key(arguments),
            "load_key" => keys::load_key(arguments),
            "public_key" => keys::public_key(arguments),
            "consent" => keys::consent(arguments),
            _ => Err(unknown(method)),
        };
    };

    if let "follow" | "changes" | "events" = method {
        let client = target.get().ok_or_else(|| unknown(method))?;
        let stream = Arguments::parse(arguments, |given| Stream::parse(client, method, given))?;
        return Ok(Handle::new(stream).into());
    }

    if method == "position" {
        let stream = target.get::<Stream>().ok_or_else(|| unknown(method))?;
        let received = Arguments::parse(arguments, |given| given.optional("received"))?;
        return Ok(stream.position(received));
    }

    refuse_arguments(arguments)?;
    let client = target.get::<Client>();
    match (
        method,
        client,
        target.get::<Stream>(),
        target.get::<Pages>(),
    ) {
        ("warnings", Some(client), _, _) => return Ok(client.take_warnings().into()),
        ("close", Some(client), _, _) => client.close(),
        ("close", _, Some(stream), _) => stream.close(),
        ("close", _, _, Some(pages)) => pages.close(),
        _ => return Err(unknown(method)),
    }
    Ok(Value::Null)
}

/// Starts any call, and passes its result to `done`.
///
/// `done` runs exactly once, even if the call panics or is cancelled. It runs on a thread of the
/// runtime, which it must not block for long. Only if no such thread can be started does it run
/// before this function returns.
pub fn start(target: Option<&Handle>, method: &str, arguments: Value, done: Callback) -> Task {
    let completion = Completion(Some(done));
    let runtime = RUNTIME.get_or_insert_with(new_runtime);
    let runtime = match &*runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            RUNTIME.clear();
            let message = format!("cannot start the client's threads: {error}");
            completion.finish(Err(Error::other(&message)));
            return Task(None);
        }
    };

    let call = AssertUnwindSafe(run(target.cloned(), method.to_owned(), arguments));
    let task = runtime.spawn(async move {
        let panicked = |_| Err(Error::other("the client has panicked, which is a bug"));
        completion.finish(call.catch_unwind().await.unwrap_or_else(panicked));
    });
    Task(Some(task.abort_handle()))
}

fn new_runtime() -> io::Result<Runtime> {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    Builder::new_multi_thread()
        .worker_threads(processors.min(THREADS_MAX))
        .thread_name("consortium")
        .thread_stack_size(STACK_BYTES)
        .enable_all()
        .build()
}

async fn run(target: Option<Handle>, method: String, arguments: Value) -> Result<Value, Error> {
    let Some(target) = target else {
        return call(None, &method, arguments);
    };
    if method == "next" {
        refuse_arguments(arguments)?;
        return Box::pin(next(&target)).await;
    }
    let client = match (target.get::<Client>(), method.as_str()) {
        (None, _) | (_, "follow" | "changes" | "events" | "warnings" | "close") => {
            return call(Some(&target), &method, arguments);
        }
        (Some(client), _) => client,
    };

    let mut given = Arguments::new(arguments)?;
    if let Some(action) = Action::parse(&method, &mut given)? {
        return Box::pin(writes::execute(&client, action, given)).await;
    }
    match method.as_str() {
        "receipt" | "dry_run" | "announce_reading_key" | "trust_space" => {
            Box::pin(writes::assist(&client, &method, given)).await
        }
        _ => Box::pin(reads::run(&client, &method, given)).await,
    }
}

async fn next(target: &Handle) -> Result<Value, Error> {
    if let Some(stream) = target.get::<Stream>() {
        return stream.next().await;
    }
    let pages = target.get::<Pages>().ok_or_else(|| unknown("next"))?;
    pages.next().await
}

fn refuse_arguments(arguments: Value) -> Result<(), Error> {
    Arguments::parse(arguments, |_| Ok(()))
}

/// Reports a cancellation if it is dropped before its call has finished.
struct Completion(Option<Callback>);

impl Completion {
    fn finish(mut self, result: Result<Value, Error>) {
        if let Some(done) = self.0.take() {
            done(result);
        }
    }
}

impl Drop for Completion {
    fn drop(&mut self) {
        if let Some(done) = self.0.take() {
            let message = "the call was cancelled";
            done(Err(Error::new("cancelled", "cancelled", message)));
        }
    }
}
