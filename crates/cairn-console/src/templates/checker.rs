//! Finds the fields that a template reads and its values do not have. It follows every branch, loop and macro call.
//!
//! Each expression evaluates to the JSON schema of its value. These keywords describe what only templates have: `literal` for a
//! constant, `keys` and `entries` for a map that the template writes out, and `macro` for a macro.

use std::collections::{BTreeMap, BTreeSet};

use minijinja::machinery::ast::{BinOpKind, Call, CallArg, Expr, Filter, Macro, Stmt};
use serde_json::{Map, Value, json};

type Scope = BTreeMap<String, Value>;
/// The syntax tree of each template, by its name.
pub type Trees<'a> = BTreeMap<&'a str, Stmt<'a>>;

pub struct Checker<'a> {
    trees: &'a Trees<'a>,
    /// The targets of `$ref`.
    definitions: &'a Map<String, Value>,
    /// The schema of untyped values, which are converted XML documents.
    untyped: Value,
    /// The blocks that override those of a parent, with their templates.
    blocks: BTreeMap<&'a str, (&'a str, &'a [Stmt<'a>])>,
    macros: Vec<(&'a str, &'a Macro<'a>, Scope)>,
    template: &'a str,
    line: usize,
    pub visited: BTreeSet<&'a str>,
    pub errors: BTreeSet<String>,
}

/// A value without fields.
fn scalar() -> Value {
    json!({})
}

fn any_of(schemas: impl IntoIterator<Item = Value>) -> Value {
    json!({ "anyOf": Vec::from_iter(schemas) })
}

fn members<'v>(schema: &'v Value, keyword: &str) -> impl Iterator<Item = &'v Value> + use<'v> {
    schema[keyword].as_array().into_iter().flatten()
}

impl<'a> Checker<'a> {
    /// Checks a template that receives the fields of all these values.
    pub fn run(
        trees: &'a Trees<'a>,
        definitions: &'a Map<String, Value>,
        template: &'a str,
        values: &[Value],
        untyped: Value,
    ) -> Self {
        let (blocks, macros, visited, errors) = Default::default();
        let mut checker = Self { trees, definitions, untyped, blocks, macros, template, line: 0, visited, errors };
        let values = checker.alternatives(&any_of(values.to_vec()));
        let mut scope = values
            .iter()
            .filter_map(|schema| schema["properties"].as_object())
            .flatten()
            .map(|(name, schema)| (name.clone(), schema.clone()))
            .collect();
        checker.render(template, &mut scope);
        checker
    }

    fn error(&mut self, message: &str) -> Value {
        self.errors.insert(format!("{}:{}: {message}", self.template, self.line));
        scalar()
    }

    fn render(&mut self, template: &'a str, scope: &mut Scope) {
        self.visited.insert(template);
        let Stmt::Template(tree) = &self.trees[template] else { unreachable!() };
        let body = &tree.children;
        let Some(Stmt::Extends(parent)) = body.first() else { return self.within(template, body, scope) };
        for statement in body {
            match statement {
                Stmt::Block(block) => drop(self.blocks.entry(block.name).or_insert((template, &block.body))),
                Stmt::Extends(_) | Stmt::EmitRaw(_) => {}
                other => panic!("{template}: the checker does not support {other:?} outside a block"),
            }
        }
        self.render(self.template_name(&parent.name), scope);
    }

    fn template_name(&self, name: &Expr<'_>) -> &'a str {
        self.trees.get_key_value(name.as_const().unwrap().as_str().unwrap()).unwrap().0
    }

    fn within(&mut self, template: &'a str, body: &'a [Stmt<'a>], scope: &mut Scope) {
        let outer = std::mem::replace(&mut self.template, template);
        for statement in body {
            self.statement(statement, scope);
        }
        self.template = outer;
    }

    fn statement(&mut self, statement: &'a Stmt<'a>, scope: &mut Scope) {
        match statement {
            Stmt::EmitRaw(_) => {}
            Stmt::EmitExpr(emit) => drop(self.evaluate(&emit.expr, scope)),
            Stmt::IfCond(branch) => {
                self.evaluate(&branch.expr, scope);
                self.within(self.template, &branch.true_body, scope);
                self.within(self.template, &branch.false_body, scope);
            }
            Stmt::ForLoop(each) => {
                let list = self.evaluate(&each.iter, scope);
                let mut inner = scope.clone();
                self.assign(&each.target, self.element(&list, None), &mut inner);
                inner.insert("loop".to_owned(), json!({ "properties": { "index": {}, "index0": {}, "length": {}, "last": {} } }));
                self.evaluate_all(&each.filter_expr, &inner);
                self.within(self.template, &each.body, &mut inner);
                self.within(self.template, &each.else_body, scope);
            }
            Stmt::Set(set) => {
                let value = self.evaluate(&set.expr, scope);
                self.assign(&set.target, value, scope);
            }
            Stmt::Block(block) => {
                let (template, body) = self.blocks.get(block.name).copied().unwrap_or((self.template, &block.body));
                self.within(template, body, &mut scope.clone());
            }
            Stmt::Import(import) => {
                let mut exported = Scope::new();
                self.render(self.template_name(&import.expr), &mut exported);
                self.assign(&import.name, json!({ "properties": exported }), scope);
            }
            Stmt::Macro(definition) => {
                self.macros.push((self.template, definition, scope.clone()));
                scope.insert(definition.name.to_owned(), json!({ "macro": self.macros.len() - 1 }));
            }
            Stmt::CallBlock(block) => {
                self.call(&block.call, scope);
                self.within(self.template, &block.macro_decl.body, &mut scope.clone());
            }
            other => panic!("{}: the checker does not support {other:?}", self.template),
        }
    }

    fn assign(&self, target: &Expr<'_>, value: Value, scope: &mut Scope) {
        let targets = match target {
            Expr::Var(variable) => return drop(scope.insert(variable.id.to_owned(), value)),
            Expr::List(list) => &list.items,
            Expr::Tuple(tuple) => &tuple.items,
            other => panic!("{}: the checker cannot assign to {other:?}", self.template),
        };
        for (index, target) in targets.iter().enumerate() {
            self.assign(target, self.element(&value, Some(index)), scope);
        }
    }

    fn evaluate_all(&mut self, expressions: impl IntoIterator<Item = &'a Expr<'a>>, scope: &Scope) -> Vec<Value> {
        expressions.into_iter().map(|expression| self.evaluate(expression, scope)).collect()
    }

    fn evaluate(&mut self, expression: &'a Expr<'a>, scope: &Scope) -> Value {
        self.line = expression.span().start_line as usize;
        match expression {
            Expr::Const(constant) => json!({ "literal": constant.value.to_string() }),
            Expr::Var(name) => scope.get(name.id).cloned().unwrap_or_else(|| self.error(&format!("unknown value {}", name.id))),
            Expr::GetAttr(get) => {
                let parent = self.evaluate(&get.expr, scope);
                self.field(&parent, get.name)
            }
            Expr::GetItem(get) => {
                let parent = self.evaluate(&get.expr, scope);
                let key = self.evaluate(&get.subscript_expr, scope);
                self.item(&parent, &key)
            }
            Expr::Slice(slice) => self
                .evaluate_all(
                    [&slice.expr].into_iter().chain([&slice.start, &slice.stop, &slice.step].into_iter().flatten()),
                    scope,
                )
                .remove(0),
            Expr::List(list) => json!({ "prefixItems": self.evaluate_all(&list.items, scope) }),
            Expr::Tuple(tuple) => json!({ "prefixItems": self.evaluate_all(&tuple.items, scope) }),
            Expr::Map(map) => {
                json!({ "keys": self.evaluate_all(&map.keys, scope), "entries": self.evaluate_all(&map.values, scope) })
            }
            Expr::IfExpr(choice) => {
                self.evaluate(&choice.test_expr, scope);
                any_of(self.evaluate_all([&choice.true_expr].into_iter().chain(&choice.false_expr), scope))
            }
            Expr::BinOp(operation) => {
                let left = self.evaluate(&operation.left, scope);
                let right = self.evaluate(&operation.right, scope);
                match operation.op {
                    BinOpKind::ScAnd | BinOpKind::ScOr | BinOpKind::Add => any_of([left, right]),
                    BinOpKind::Eq | BinOpKind::Ne => self.compare(&left, &right),
                    BinOpKind::In => self.compare(&left, &self.element(&right, None)),
                    _ => scalar(),
                }
            }
            Expr::UnaryOp(operation) => {
                self.evaluate(&operation.expr, scope);
                scalar()
            }
            Expr::Test(test) => {
                self.evaluate(&test.expr, scope);
                self.arguments(&test.args, scope);
                scalar()
            }
            Expr::Filter(filter) => self.filter(filter, scope),
            Expr::Call(call) => self.call(call, scope),
            Expr::Compare(_) => self.error("the checker does not support chained comparisons"),
        }
    }

    /// Each argument, with its name if it has one.
    fn arguments(&mut self, arguments: &'a [CallArg<'a>], scope: &Scope) -> Vec<(Option<&'a str>, Value)> {
        let evaluate = |argument: &'a CallArg<'a>| match argument {
            CallArg::Pos(value) => (None, self.evaluate(value, scope)),
            CallArg::Kwarg(name, value) => (Some(*name), self.evaluate(value, scope)),
            _ => (None, self.error("the checker does not support unpacked arguments")),
        };
        arguments.iter().map(evaluate).collect()
    }

    /// Checks a macro's body with the arguments of this call.
    fn call(&mut self, call: &'a Call<'a>, scope: &Scope) -> Value {
        let callee = self.evaluate(&call.expr, scope);
        let arguments = self.arguments(&call.args, scope);
        let Some(index) = callee["macro"].as_u64() else { return callee };
        let (template, definition, mut inner) = self.macros[index as usize].clone();
        inner.insert("caller".to_owned(), scalar());
        // A call may leave out any argument.
        for parameter in &definition.args {
            self.assign(parameter, scalar(), &mut inner);
        }
        for (parameter, default) in definition.args.iter().rev().zip(definition.defaults.iter().rev()) {
            let value = self.evaluate(default, &inner);
            self.assign(parameter, value, &mut inner);
        }
        for ((name, value), parameter) in arguments.into_iter().zip(&definition.args) {
            match name {
                Some(name) => drop(inner.insert(name.to_owned(), value)),
                None => self.assign(parameter, value, &mut inner),
            }
        }
        self.within(template, &definition.body, &mut inner);
        scalar()
    }

    fn filter(&mut self, filter: &'a Filter<'a>, scope: &Scope) -> Value {
        let input = any_of(self.evaluate_all(&filter.expr, scope));
        let arguments = self.arguments(&filter.args, scope);
        let element = self.element(&input, None);
        // Filters take the path of a field as a string.
        let path = match filter.name {
            "selectattr" | "rejectattr" | "groupby" | "attr" => arguments.first(),
            _ => arguments.iter().find(|(name, _)| *name == Some("attribute")),
        };
        let names = path.into_iter().flat_map(|(_, path)| path["literal"].as_str().expect("a constant path").split('.'));
        let field = names.fold(element.clone(), |parent, name| self.field(&parent, name));
        match (filter.name, &arguments[..]) {
            ("selectattr" | "rejectattr", [_, _, (_, wanted)]) => any_of([self.compare(&field, wanted), input]),
            ("map", _) => json!({ "items": field }),
            ("first" | "last", _) => element,
            ("default" | "list" | "select" | "selectattr" | "rejectattr" | "sort" | "unique", _) => input,
            _ => scalar(),
        }
    }

    /// The schemas that a value can have, without references and unions.
    fn alternatives(&self, schema: &Value) -> Vec<Value> {
        if *schema == true {
            return self.alternatives(&self.untyped);
        }
        let target = schema["$ref"].as_str().map(|path| &self.definitions[path.rsplit('/').next().unwrap()]);
        // A struct with a flattened XML element.
        let flattened = Some(&schema["additionalProperties"]).filter(|rest| **rest == true);
        let parts = ["anyOf", "oneOf", "allOf"].into_iter().flat_map(|keyword| members(schema, keyword));
        let mut all: Vec<_> = parts.chain(target).chain(flattened).flat_map(|part| self.alternatives(part)).collect();
        if all.is_empty() || schema["properties"].is_object() {
            all.push(schema.clone());
        }
        all
    }

    fn field(&mut self, parent: &Value, name: &str) -> Value {
        let found: Vec<_> =
            self.alternatives(parent).iter().filter_map(|schema| schema["properties"].get(name)).cloned().collect();
        match &found[..] {
            [] => self.error(&format!("unknown field {name}")),
            [only] => only.clone(),
            _ => any_of(found),
        }
    }

    /// An element of a list, or the one at this index of a tuple.
    fn element(&self, list: &Value, index: Option<usize>) -> Value {
        let mut found = Vec::new();
        for schema in self.alternatives(list) {
            let positions =
                members(&schema, "prefixItems").enumerate().filter(|(own, _)| index.is_none_or(|index| index == *own));
            found.extend(positions.map(|(_, item)| item).chain(schema.get("items")).cloned());
        }
        any_of(found)
    }

    /// `parent[key]`. A map accepts any key, but a struct only constants that name its fields.
    fn item(&mut self, parent: &Value, key: &Value) -> Value {
        let mut found = Vec::new();
        for schema in self.alternatives(parent) {
            self.compare(key, &any_of(members(&schema, "keys").cloned()));
            found.extend(
                members(&schema, "entries").chain(schema.get("additionalProperties").filter(|rest| rest.is_object())).cloned(),
            );
        }
        if !found.is_empty() || parent.get("entries").is_some() {
            return any_of(found);
        }
        let keys = self.alternatives(key);
        any_of(keys.iter().map(|key| match key["literal"].as_str().map(|name| (name, name.parse())) {
            Some((_, Ok(index))) => self.element(parent, Some(index)),
            Some((name, Err(_))) => self.field(parent, name),
            None => self.error("the name of a field must be a constant"),
        }))
    }

    /// Checks that the constants which an enum is compared with are among its variants.
    fn compare(&mut self, value: &Value, constants: &Value) -> Value {
        let schemas = self.alternatives(value);
        let variants: Vec<_> = schemas.iter().flat_map(|schema| members(schema, "enum").chain(schema.get("const"))).collect();
        for constant in self.alternatives(constants).iter().filter_map(|schema| schema.get("literal")) {
            if !variants.is_empty() && !variants.contains(&constant) {
                self.error(&format!("unknown variant {constant}"));
            }
        }
        scalar()
    }
}
