//! Tests the store on zones and a catalog with injected faults. It is one binary, to save build and link time.

mod catalog_faults;
mod common;
mod encryption;
mod faults;
mod hints;
mod history;
mod jobs;
mod lifecycle;
mod losses;
mod metering;
mod multipart;
mod objects;
mod people;
mod ranges;
mod reference;
mod settings;
mod sharding;
mod tenants;
mod trash;
mod undo;
