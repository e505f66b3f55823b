//! The calls for signing keys, which cross the boundary as their seeds.

use std::path::Path;

use consortium_client::crypto::{Digest, SecretKey};
use consortium_client::{Bytes, ClientError, Keystore};
use consortium_engine_client::unstable::read_any_key;
use consortium_membership::register::NameRequest;

use crate::arguments::Arguments;
use crate::error::Error;
use crate::value::{Value, map};

/// Returns the keystore in `home`, or else the one that the command line uses.
pub(crate) fn keystore(home: Option<&str>) -> Result<Keystore, ClientError> {
    match home {
        Some(home) => Ok(Keystore::at(home)),
        None => Keystore::from_environment(),
    }
}

pub(crate) fn named_key(arguments: Value) -> Result<Value, Error> {
    let (name, home): (String, Option<String>) = Arguments::parse(arguments, |given| {
        Ok((given.required("name")?, given.optional("home")?))
    })?;
    Ok(describe(&keystore(home.as_deref())?.key(&name)?))
}

pub(crate) fn load_key(arguments: Value) -> Result<Value, Error> {
    let path: String = Arguments::parse(arguments, |given| given.required("path"))?;
    Ok(describe(&read_any_key(Path::new(&path))?))
}

pub(crate) fn public_key(arguments: Value) -> Result<Value, Error> {
    let key: SecretKey = Arguments::parse(arguments, |given| given.required("seed"))?;
    Ok(key.public().into())
}

pub(crate) fn consent(arguments: Value) -> Result<Value, Error> {
    let name_request = Arguments::parse(arguments, |given| {
        let key: SecretKey = given.required("seed")?;
        let chain: Digest = given.required("chain")?;
        let member: String = given.required("member")?;
        let name: String = given.required("name")?;
        Ok(NameRequest::make(&chain, &member, &name, &key))
    })?;
    let signature = hex::encode(name_request.signature.0);
    Ok(format!("{}:{signature}", name_request.key).into())
}

fn describe(key: &SecretKey) -> Value {
    map! { "seed": Bytes::copy_from_slice(key.seed()), "public": key.public() }
}
