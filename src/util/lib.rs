//! Small utilities that the adapters and the client share. None of them knows about the ledger.

mod secrets;

pub use self::secrets::without_secrets;
