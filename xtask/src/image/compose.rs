//! Reads the Compose file through `docker compose config`, and turns its service into the arguments of `podman run`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, bail};
use serde_json::Value;

use crate::process::capture;
use crate::provision::DOCKER_COMPOSE;
use crate::workspace::Workspace;

/// The variable that names a project, and so its volume.
pub const PROJECT_NAME: &str = "COMPOSE_PROJECT_NAME";

/// The service `cairn` of the Compose file in `directory`, with these variables and a project name.
pub fn service(workspace: &Workspace, directory: &Path, variables: &[(&str, &str)]) -> anyhow::Result<Value> {
    Ok(project(workspace, directory, &[variables, &[(PROJECT_NAME, "test")]].concat())?["services"]["cairn"].take())
}

/// The whole Compose file in `directory`, with only these variables.
pub fn project(workspace: &Workspace, directory: &Path, variables: &[(&str, &str)]) -> anyhow::Result<Value> {
    let mut command = Command::new(DOCKER_COMPOSE.program(&workspace.tools()));
    command.env_clear().envs(variables.iter().copied()).current_dir(directory);
    // A developer may keep a key in `.env` there.
    command.args(["--env-file", "/dev/null", "config", "--format", "json"]);
    Ok(serde_json::from_str(&capture(&mut command)?)?)
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Fails on a setting that it cannot translate, so that none goes untested.
pub fn run_arguments(service: &Value) -> anyhow::Result<Vec<String>> {
    let mut arguments = Vec::new();
    for (key, value) in service.as_object().context("the Compose file has no service cairn")? {
        match key.as_str() {
            "image" | "build" | "pull_policy" | "networks" => {}
            _ if value.is_null() => {}
            "environment" => {
                let variables = value.as_object().into_iter().flatten();
                arguments.extend(variables.map(|(name, value)| format!("--env={name}={}", text(value))));
            }
            "ports" => arguments.extend(
                items(value)
                    .map(|port| format!("--publish={}:{}:{}", text(&port["host_ip"]), text(&port["published"]), port["target"])),
            ),
            "volumes" => arguments.extend(items(value).map(|volume| {
                let mode = if volume["read_only"] == true { "ro" } else { "rw" };
                let label = volume["bind"]["selinux"].as_str().map_or_default(|label| format!(",{label}"));
                format!("--volume={}:{}:{mode}{label}", text(&volume["source"]), text(&volume["target"]))
            })),
            "read_only" => arguments.push(format!("--read-only={value}")),
            "healthcheck" => arguments.extend([
                format!("--health-cmd={}", items(&value["test"]).map(text).collect::<Vec<_>>().join(" ")),
                format!("--health-interval={}", text(&value["interval"])),
                format!("--health-timeout={}", text(&value["timeout"])),
                format!("--health-start-period={}", text(&value["start_period"])),
                format!("--health-retries={}", value["retries"]),
            ]),
            "stop_grace_period" => arguments.push(format!("--stop-timeout={}", seconds(&text(value))?)),
            _ => bail!("the test cannot apply {key} of the Compose file"),
        }
    }
    arguments.push(text(&service["image"]));
    Ok(arguments)
}

/// Parses a duration such as `1m10s`.
fn seconds(duration: &str) -> anyhow::Result<u64> {
    let (minutes, seconds) = duration.split_once('m').unwrap_or(("0", duration));
    Ok(minutes.parse::<u64>()? * 60 + seconds.trim_end_matches('s').parse::<u64>()?)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_compose_file_names_the_image_of_this_version() {
        let file = include_str!("../../../packaging/compose/compose.yaml");
        assert!(file.contains(&format!("image: {}\n", crate::image::NAME)));
    }

    #[test]
    fn no_compose_file_has_a_default_name_for_its_volume() {
        for file in [include_str!("../../../compose.yaml"), include_str!("../../../packaging/compose/compose.yaml")] {
            assert!(file.contains("\nname: ${COMPOSE_PROJECT_NAME:?") && file.ends_with("\nvolumes:\n  data:\n"), "{file}");
        }
    }

    #[test]
    fn git_ignores_the_root_key_in_a_copy_of_the_directory() {
        assert!(include_str!("../../../packaging/compose/.gitignore").lines().any(|line| line == ".env"));
    }

    #[test]
    fn each_directory_of_the_host_gets_a_label_for_selinux() {
        let file = include_str!("../../../packaging/compose/compose.yaml");
        let mounts: Vec<_> = file.lines().filter(|line| line.trim_start().starts_with("- ./")).collect();
        assert!(!mounts.is_empty() && mounts.iter().all(|mount| mount.ends_with(":ro,z")), "{mounts:?}");
    }
}
