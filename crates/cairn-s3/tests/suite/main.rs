//! The S3 front over a store in memory, asked by HTTP/1.1. One program, because each takes its time to build and link.

mod answers;
mod client_requests;
mod common;
mod configuration;
mod connections;
mod cors;
mod forms;
mod listings;
mod locks;
mod multipart;
mod objects;
mod observing;
mod readers;
mod tagging;
mod unconfigured;
