//! Probes the routes of the web console, and reduces its OpenAPI description to facts.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::{Cluster, PATIENCE};
use ledgermq_tests::program;
use ledgermq_tests::user::User;
use serde_json::Value;

use super::record::{ANY, Facts, NEEDS};

/// A client of a cluster's console. It calls the JSON API as the Super user, and the pages with the
/// cookies that it has got.
pub(super) struct Console {
    url: String,
    user: User,
    /// The file in which curl keeps the session.
    cookies: PathBuf,
}

impl Console {
    pub(super) fn of(cluster: &Cluster) -> Result<Console> {
        program::require("curl", "curl")?;
        let file: Value = serde_json::from_slice(&std::fs::read(cluster.dir().join("cluster.json"))?)?;
        let url = file["console"].as_str().context("`ledgermq dev` has started no console")?.to_owned();
        Ok(Console { url, user: User::read(&cluster.credentials())?, cookies: cluster.dir().join("cookies") })
    }

    fn curl(&self, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--show-error", "--noproxy", "*", "--max-time", &PATIENCE.as_secs().to_string()]);
        if path.starts_with("/api/") {
            curl.args(["--user", &format!("{}:{}", self.user.name, self.user.password)]);
        } else {
            curl.arg("--cookie").arg(&self.cookies).arg("--cookie-jar").arg(&self.cookies);
        }
        curl.arg(format!("{}{path}", self.url));
        curl
    }

    /// Sends `GET PATH` or `POST PATH BODY`, whose body is JSON or a form. `$PASSWORD` in the body
    /// stands for the user's password. Returns the response's status and content type.
    pub(super) fn observe(&self, request: &str) -> Result<Facts> {
        let mut words = request.splitn(3, ' ').skip(1);
        let mut curl = self.curl(words.next().context("the request has no path")?);
        if let Some(body) = words.next() {
            // The console takes a form only from one of its own pages.
            let origin = format!("Origin: {}", self.url);
            let header = if body.starts_with('{') { "Content-Type: application/json" } else { &origin };
            curl.args(["--header", header, "--data", &body.replace("$PASSWORD", &self.user.password)]);
        }
        curl.args(["--output", "/dev/null", "--write-out", "status=%{http_code} type=%{content_type}"]);
        let written = String::from_utf8(program::run(&mut curl)?.stdout)?;
        let without_charset = written.split(';').next().unwrap_or_default();
        Ok(without_charset.trim_end_matches(" type=").split(' ').map(str::to_owned).collect())
    }

    pub(super) fn description(&self) -> Result<Description> {
        let output = program::run(&mut self.curl("/api/v1/openapi.json"))?;
        Ok(Description(serde_json::from_slice(&output.stdout)?))
    }
}

/// The OpenAPI description of the JSON API. It also has the fields that only a fault shows.
pub(super) struct Description(Value);

impl Description {
    /// Returns each operation as `METHOD PATH`.
    pub(super) fn operations(&self) -> Vec<String> {
        let mut operations = Vec::new();
        for (path, methods) in members(&self.0["paths"]) {
            operations.extend(members(methods).map(|(method, _)| format!("{} {path}", method.to_uppercase())));
        }
        operations
    }

    /// Returns the parameters of an operation, and the paths and types of its request and its
    /// responses.
    pub(super) fn facts(&self, operation: &str) -> Result<Facts> {
        let (method, path) = operation.split_once(' ').context("the operation has no path")?;
        let operation = &self.0["paths"][path][method.to_lowercase()];
        ensure!(operation.is_object(), "the description lacks the operation");
        let mut facts = Facts::new();
        for parameter in items(&operation["parameters"]) {
            let name = format!("?{}", text(&parameter["name"]));
            facts.extend(self.of_schema(&name, &parameter["schema"]));
            if parameter["required"] == true {
                facts.insert(format!("{NEEDS}{name}"));
            }
        }
        for (_, content) in members(&operation["requestBody"]["content"]) {
            let schema = &content["schema"];
            facts.extend(self.of_schema("body", schema));
            facts.extend(items(&schema["required"]).map(|name| format!("{NEEDS}body.{}", text(name))));
        }
        for (status, response) in members(&operation["responses"]) {
            let prefix = if status == "200" { "" } else { "error" };
            for (_, content) in members(&response["content"]) {
                facts.extend(self.of_schema(prefix, &content["schema"]));
            }
        }
        Ok(facts)
    }

    /// Returns the path and the type or value of each leaf that a JSON schema allows.
    fn of_schema(&self, path: &str, schema: &Value) -> Facts {
        if let Some(reference) = schema["$ref"].as_str() {
            let target = self.0.pointer(reference.trim_start_matches('#')).expect("a reference has a target");
            return self.of_schema(path, target);
        }
        let mut facts = Facts::new();
        for (name, field) in members(&schema["properties"]) {
            facts.extend(self.of_schema(&format!("{path}.{name}"), field));
        }
        for (keyword, step) in [("items", "[]"), ("additionalProperties", ".*")] {
            if schema[keyword].is_object() {
                facts.extend(self.of_schema(&format!("{path}{step}"), &schema[keyword]));
            }
        }
        for (position, element) in items(&schema["prefixItems"]).enumerate() {
            facts.extend(self.of_schema(&format!("{path}[{position}]"), element));
        }
        for variant in items(&schema["oneOf"]).chain(items(&schema["anyOf"])).filter(|it| it["type"] != "null") {
            facts.extend(self.of_schema(path, variant));
        }
        let values = items(&schema["enum"]).chain([&schema["const"]]).filter_map(Value::as_str);
        facts.extend(values.map(|value| format!("{path}={}", value.replace(' ', "%20"))));
        if facts.is_empty() {
            let mut kinds = items(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
            let kind = kinds.find(|kind| *kind != "null");
            facts.insert(kind.map_or_else(|| format!("{path}{ANY}"), |kind| format!("{path}:{kind}")));
        }
        facts
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

fn text(string: &Value) -> &str {
    string.as_str().unwrap_or_default()
}
