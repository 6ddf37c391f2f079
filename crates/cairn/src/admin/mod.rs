//! Connects the admin crates to this binary: the options of `cairn admin`, and the gateway's side of the admin server.

mod adopt;
mod backend;
pub mod choose;
pub mod command;
mod export;
pub mod network;
mod rows;

pub use self::backend::load_target;
