//! Tests of the S3 service over HTTP/1.1, with an in-memory store. They form one program to save build and link time.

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
