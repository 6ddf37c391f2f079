//! The OpenAPI document.

crate::endpoint::endpoints! {
    /// Get this document.
    GetOpenapi -> serde_json::Map<String, serde_json::Value>, outage: Unaffected
        = get("/v1/openapi.json").for_tenant(Selector::None);
}
