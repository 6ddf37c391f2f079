//! The messages of the package `cosi.v1alpha1`, with only the fields that the driver uses.

use std::collections::BTreeMap;

use prost::Message;

/// The parameters of a class.
pub type Parameters = BTreeMap<String, String>;

/// `AuthenticationType.IAM`.
pub const IAM: i32 = 2;
/// `S3SignatureVersion.S3V4`.
pub const S3V4: i32 = 2;

#[derive(Message)]
pub struct InfoResponse {
    #[prost(string, tag = "1")]
    pub name: String,
}

#[derive(Message)]
pub struct CreateRequest {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(btree_map = "string, string", tag = "2")]
    pub parameters: Parameters,
}

#[derive(Message)]
pub struct CreateResponse {
    #[prost(string, tag = "1")]
    pub bucket_id: String,
    #[prost(message, optional, tag = "2")]
    pub bucket_info: Option<Protocol>,
}

#[derive(PartialEq, Message)]
pub struct Protocol {
    #[prost(message, optional, tag = "1")]
    pub s3: Option<S3>,
}

#[derive(PartialEq, Message)]
pub struct S3 {
    #[prost(string, tag = "1")]
    pub region: String,
    #[prost(int32, tag = "2")]
    pub signature_version: i32,
}

#[derive(Message)]
pub struct DeleteRequest {
    #[prost(string, tag = "1")]
    pub bucket_id: String,
}

#[derive(Message)]
pub struct GrantRequest {
    #[prost(string, tag = "1")]
    pub bucket_id: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(int32, tag = "3")]
    pub authentication_type: i32,
    #[prost(btree_map = "string, string", tag = "4")]
    pub parameters: Parameters,
}

/// It holds a secret, so it has no `Debug`.
#[derive(Message)]
#[prost(skip_debug)]
pub struct GrantResponse {
    #[prost(string, tag = "1")]
    pub account_id: String,
    #[prost(btree_map = "string, message", tag = "2")]
    pub credentials: BTreeMap<String, CredentialDetails>,
}

#[derive(PartialEq, Message)]
#[prost(skip_debug)]
pub struct CredentialDetails {
    #[prost(btree_map = "string, string", tag = "1")]
    pub secrets: BTreeMap<String, String>,
}

#[derive(Message)]
pub struct RevokeRequest {
    #[prost(string, tag = "1")]
    pub bucket_id: String,
    #[prost(string, tag = "2")]
    pub account_id: String,
}
