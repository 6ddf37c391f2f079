//! Tests of the S3 service over HTTP/1.1, with an in-memory store. They form one program to save build and link time.

mod access;
mod acls;
mod client_requests;
mod common;
mod conditions;
mod configuration;
mod connections;
mod control;
mod cors;
mod forms;
mod lifecycle;
mod listings;
mod locks;
mod multipart;
mod objects;
mod observability;
mod policies;
mod public_names;
mod read_only;
mod responses;
mod signatures;
mod stored_headers;
mod sts;
mod tagging;
mod unconfigured;
mod websites;
