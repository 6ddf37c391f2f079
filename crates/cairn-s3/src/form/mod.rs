//! POST Object forms: the `multipart/form-data` encoding, and the policies that restrict what a form may upload.

pub mod multipart;
pub mod policy;
