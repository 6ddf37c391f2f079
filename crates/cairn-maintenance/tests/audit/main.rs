//! Audits and recovers stores in which another history has left other data under the same chunk IDs (B12, B13).

#[path = "../../../cairn-store/tests/suite/common/mod.rs"]
#[allow(dead_code, reason = "the tests of the store use the rest")]
mod common;
mod contents;
mod orphans;
mod site;
