//! Renders the admin API's OpenAPI document as Markdown, which the site can search.

use serde_json::Value;

/// Returns the page.
pub fn page(api: &Value) -> String {
    let mut blocks = vec![
        "# Admin API routes".to_owned(),
        "This page shows the [OpenAPI document](openapi.json). [Admin API](admin-api.md) explains authentication and errors."
            .to_owned(),
        "## Routes".to_owned(),
    ];
    for (path, methods) in members(&api["paths"]) {
        for (method, operation) in members(methods) {
            blocks.push(format!("### `{} {path}`", method.to_uppercase()));
            blocks.extend([text(&operation["summary"]), text(&operation["description"])]);
            let parameters = items(&operation["parameters"]).map(|parameter| {
                row(&text(&parameter["name"]), &parameter["schema"], parameter["required"] == true, &parameter["description"])
            });
            blocks.push(table("Parameter", parameters));
            for (label, message) in [("Request body", &operation["requestBody"]), ("Response", &operation["responses"]["200"])] {
                blocks.extend(members(&message["content"]).map(|(_, content)| format!("{label}: {}", kind(&content["schema"]))));
            }
        }
    }
    blocks.push("## Types".to_owned());
    for (name, schema) in members(&api["components"]["schemas"]) {
        blocks.extend([format!("### {name}"), text(&schema["description"]), fields(schema)]);
        for variant in items(&schema["oneOf"]) {
            blocks.extend([format!("- {}: {}", kind(variant), text(&variant["description"])), fields(variant)]);
        }
    }
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n\n") + "\n"
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// A string on one line, as a table cell needs it.
fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().replace('\n', " ").replace('|', "\\|")
}

fn fields(schema: &Value) -> String {
    let is_required = |name: &str| items(&schema["required"]).any(|required| required == name);
    table("Field", members(&schema["properties"]).map(|(name, field)| row(name, field, is_required(name), &field["description"])))
}

fn row(name: &str, schema: &Value, is_required: bool, description: &Value) -> String {
    format!("\n| `{name}` | {}{} | {} |", kind(schema), if is_required { "" } else { ", optional" }, text(description))
}

fn table(heading: &str, rows: impl Iterator<Item = String>) -> String {
    let rows: String = rows.collect();
    if rows.is_empty() { rows } else { format!("| {heading} | Type | Meaning |\n|---|---|---|{rows}") }
}

/// The name of a schema's type, with a link if it has a section.
fn kind(schema: &Value) -> String {
    if let Some((_, name)) = schema["$ref"].as_str().and_then(|pointer| pointer.rsplit_once('/')) {
        return format!("[{name}](#{})", name.to_lowercase());
    }
    let constants = schema.get("const").into_iter().chain(items(&schema["enum"])).map(|value| format!("`{value}`"));
    let mut choices: Vec<String> = constants.chain(items(&schema["anyOf"]).map(kind)).collect();
    if choices.is_empty() {
        choices.extend(items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str).map(|name| match name {
            "array" => format!("array of {}", kind(&schema["items"])),
            "object" if schema["additionalProperties"].is_object() => format!("map of {}", kind(&schema["additionalProperties"])),
            other => other.to_owned(),
        }));
    }
    choices.retain(|choice| !["", "null"].contains(&choice.as_str()));
    choices.join(" or ")
}
