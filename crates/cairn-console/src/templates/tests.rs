//! Compares the templates with the types of their values. No handler runs: its signature gives the type.

use std::collections::BTreeSet;

use schemars::SchemaGenerator;
use serde_json::{Value, json};

use super::checker::{Checker, Trees};
use super::{TEMPLATES, render};
use crate::reply::{Outcome, Problem};
use crate::server;
use crate::values::{Values, values};

/// The templates that handlers render, with the schemas of their values.
#[derive(Default)]
pub struct Pages {
    generator: SchemaGenerator,
    /// A template, its values, and its XML documents.
    all: Vec<(&'static str, Vec<Value>, Value)>,
}

impl Pages {
    /// The schema of what a function returns.
    pub fn returned<A, T: Values>(&mut self, _: impl Fn(A) -> T) -> Value {
        self.generator.subschema_for::<T>().to_value()
    }

    /// The schema of what a handler returns.
    pub fn awaited<A, T: Values, F: Future<Output = Outcome<T>>>(&mut self, _: impl Fn(A) -> F) -> Value {
        self.generator.subschema_for::<T>().to_value()
    }

    pub fn add<A, T: Values, F: Future<Output = Outcome<T>>>(&mut self, template: &'static str, handler: impl Fn(A) -> F) {
        let values = self.awaited(handler);
        self.add_schemas(template, vec![values], json!({}));
    }

    pub fn add_schemas(&mut self, template: &'static str, values: Vec<Value>, documents: Value) {
        self.all.push((template, values, documents));
    }
}

fn parse<'a>(templates: &[(&'a str, &'a str)]) -> Trees<'a> {
    let parse = |&(name, source): &(&'a str, &'a str)| {
        (name, minijinja::machinery::parse(source, name, minijinja::syntax::SyntaxConfig::default()).unwrap())
    };
    templates.iter().map(parse).collect()
}

#[test]
fn templates_read_only_fields_that_their_values_have() {
    let mut pages = Pages::default();
    let shared =
        [pages.returned(|(visit, session)| server::shared_values(visit, session)), json!({ "properties": { "assets": {} } })];
    let error = pages.returned(|problem: Problem| problem.describe_to(&minijinja::Value::UNDEFINED, None));
    let sign_in = pages.returned(server::sign_in_values);
    for (template, values) in [("error.html", vec![error]), ("sign-in.html", vec![sign_in]), ("sso-callback.html", vec![])] {
        pages.add_schemas(template, values, json!({}));
    }
    crate::admin::tests::add_pages(&mut pages);
    crate::user::tests::add_pages(&mut pages);
    crate::bucket::tests::add_pages(&mut pages);

    let trees = parse(TEMPLATES);
    let mut visited = BTreeSet::new();
    let mut errors = Vec::new();
    for (template, values, documents) in pages.all {
        let checker = Checker::run(&trees, pages.generator.definitions(), template, &[&values[..], &shared].concat(), documents);
        errors.extend(checker.errors.iter().map(|error| format!("{error}, on the page {template}")));
        visited.extend(checker.visited);
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert_eq!(visited, trees.keys().copied().collect(), "list each new page in add_pages");
}

#[test]
fn an_unknown_field_is_found_wherever_a_template_reads_it() {
    let mut pages = Pages::default();
    let values = [pages.returned(|job: Option<cairn_admin_api::Job>| values! { jobs: vec![job] })];
    for (source, wrong, right) in [
        ("{{ NAME }}", "renamed", "jobs"),
        ("{% if jobs[0].NAME %}{% endif %}", "renamed", "lastError"),
        ("{% if false %}{% else %}{{ jobs[0].NAME|default(1) }}{% endif %}", "renamed", "lastError"),
        ("{% for job in jobs or [{}] if job.NAME is defined %}{% endfor %}", "renamed", "zone"),
        ("{% macro cell(row) %}{{ row.NAME }}{% endmacro %}{{ cell(row=jobs|first) }}", "renamed", "name"),
        ("{% set job, count = jobs[0], 1 %}{% for key, label in [('NAME', 'x')] %}{{ job[key] }}{% endfor %}", "renamed", "name"),
        ("{{ jobs|map(attribute='NAME')|sum }}", "name.renamed", "stalledSeconds"),
        ("{{ jobs|selectattr('state', 'eq', 'NAME') }}", "renamed", "paused"),
        ("{{ jobs[0].state == 'NAME' }}", "renamed", "paused"),
        ("{{ {'NAME': 1}[jobs[0].state] }}", "renamed", "paused"),
    ] {
        let errors = |name| {
            let source = source.replace("NAME", name);
            let trees = parse(&[("page", &source)]);
            Vec::from_iter(Checker::run(&trees, pages.generator.definitions(), "page", &values, json!({})).errors)
        };
        assert!(matches!(&errors(wrong)[..], [error] if error.contains("renamed")), "{source}: {:?}", errors(wrong));
        assert_eq!(errors(right), [""; 0], "{source}");
    }
}

/// K5.
#[test]
fn no_template_turns_escaping_off() {
    for (name, source) in TEMPLATES {
        assert!(!source.replace(' ', "").contains("|safe") && !source.contains("autoescape"), "{name}");
    }
    let page = render(
        "error.html",
        &Problem::invalid("<b a=\"'>").describe_to(&minijinja::Value::UNDEFINED, None).erased(),
        &minijinja::context! {},
    );
    assert!(page.unwrap().contains("&lt;b a=&quot;&#x27;&gt;"));
}

/// K5.
#[test]
fn a_page_shows_hidden_characters_as_escapes_and_a_form_keeps_them() {
    let source = "{{ name }} {{ name|exact }} {{ name|content }} {{ ('<P>' ~ name)|document }}{{ unset|exact }}";
    let page = super::environment().unwrap().render_str(source, minijinja::context! { name => "<\n\u{9b}\u{202e}" }).unwrap();
    assert_eq!(page, "&lt;\\n\\u{9b}\\u{202e} &lt;\n\u{9b}&#x202e; &lt;\n\\u{9b}\\u{202e} &lt;P&gt;&lt;\n&amp;#x9b;&amp;#x202e;");
}

/// Without such a filter, saving a form would replace the hidden characters of a name with their escapes.
#[test]
fn every_value_that_a_form_sends_back_is_exact() {
    for (name, source) in TEMPLATES {
        let controls = source.split('<').filter(|tag| tag.starts_with("input") || tag.starts_with("option"));
        for value in controls.filter_map(|tag| tag.split_once(" value=\"{{")?.1.split(" }}").next()) {
            assert!(value.ends_with("|exact") || value.ends_with("|url"), "{name}: {value}");
        }
        assert_eq!(source.matches("</textarea>").count(), source.matches("|document }}</textarea>").count(), "{name}");
    }
}
