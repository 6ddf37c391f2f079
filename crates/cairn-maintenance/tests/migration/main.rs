//! Migrates stores that keep serving.

#[path = "../../../cairn-store/tests/suite/common/mod.rs"]
#[allow(dead_code, reason = "the tests of the store use the rest")]
mod common;
mod histories;
mod in_memory;
mod postgres;
