//! Pastes the startup banner's commands and the README's tour into a shell, in the directory where Cairn was started.
//!
//! The commands must work with the real AWS CLI, and must neither print nor upload a secret.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::Suite;
use super::service::Keys;
use crate::process::{Running, Streams};
use crate::{pages, wait};

const START_SECONDS_MAX: u64 = 120;
/// The endpoint in the README, which the test replaces with that of its own gateway.
const README_ENDPOINT: &str = "http://127.0.0.1:9000";

/// Runs each text against a new gateway. `aws` is the AWS CLI's program.
pub fn scenarios(suite: &mut Suite<'_, '_>, aws: &Path) -> anyhow::Result<()> {
    let tour = of_readme(suite.context.workspace.root())?;
    let root_key = [("CAIRN_ROOT_ACCESS_KEY_ID", Keys::ACCESS_KEY_ID), ("CAIRN_ROOT_SECRET_ACCESS_KEY", Keys::SECRET_ACCESS_KEY)];
    suite.check("runs the banner's commands", |suite| paste(suite, aws, &[], None))?;
    suite.check("runs the banner's commands for a root key in variables", |suite| paste(suite, aws, &root_key, None))?;
    suite.check("runs the README's tour", |suite| paste(suite, aws, &[], Some(&tour)))
}

/// The commands of the README's tour.
pub fn of_readme(root: &Path) -> anyhow::Result<String> {
    let readme = std::fs::read_to_string(root.join("README.md"))?;
    let marked = readme.find("<!-- run: tour -->").map(|start| &readme[start..]).context("README.md has no tour")?;
    let end = marked.find("\n```\n").context("the README's tour does not end")?;
    Ok(pages::blocks(&marked[..end + 4]).ok().and_then(|mut blocks| blocks.pop()).context("the README's tour is no block")?.text)
}

/// Starts a gateway and runs `tour`, or else the commands of its banner.
fn paste(suite: &mut Suite<'_, '_>, aws: &Path, variables: &[(&str, &str)], tour: Option<&str>) -> anyhow::Result<()> {
    // The banner has to quote this name.
    let directory = suite.directory("Ada's project")?;
    let cairn = suite.context.cairn();
    let banner_path = suite.scratch.join("banner");
    let mut serve = suite.command(&cairn);
    serve.args(["serve", "--listen", "127.0.0.1:0"]).current_dir(&directory).envs(variables.iter().copied());
    let streams = Streams { input: None, output: File::create(&banner_path)?, errors: suite.context.log.try_clone()? };
    let mut gateway = Running::start(&mut serve, streams)?;
    let mut banner = String::new();
    wait::until("the gateway has started", START_SECONDS_MAX, || {
        gateway.ensure_running()?;
        banner = std::fs::read_to_string(&banner_path)?;
        ensure!(banner.contains("Ctrl-C"), "its banner is incomplete: {banner}");
        Ok(())
    })?;
    let endpoint = banner.split_whitespace().find(|word| word.starts_with("http://")).context("the banner has no endpoint")?;
    let printed_commands = || banner.lines().filter(|line| line.starts_with("  ")).collect::<Vec<_>>().join("\n");
    let pasted = tour.map_or_else(printed_commands, |tour| tour.replace(README_ENDPOINT, endpoint));

    let downloaded = suite.directory("downloaded")?;
    let script = format!(
        "{pasted}\naws --endpoint-url {endpoint} s3api list-buckets --query 'Buckets[].Name' --output text > \"$1/../buckets\"\n\
         aws --endpoint-url {endpoint} s3 sync --quiet s3://first \"$1\""
    );
    let programs = [aws, &cairn].map(|program| program.parent().unwrap_or(Path::new("/")).display().to_string());
    let mut shell: Command = suite.command(Path::new("/bin/sh"));
    shell.args(["-euc", &script, "sh"]).arg(&downloaded).current_dir(&directory).envs(variables.iter().copied());
    shell.env("PATH", format!("{}:/usr/bin:/bin", programs.join(":"))).env("AWS_EC2_METADATA_DISABLED", "true");
    let printed = suite.output(&mut shell)?;
    gateway.stop()?;

    let credentials = std::fs::read_to_string(directory.join("cairn-data/root-credentials")).unwrap_or_default();
    let secret =
        credentials.lines().find_map(|line| line.strip_prefix("aws_secret_access_key = ")).unwrap_or(Keys::SECRET_ACCESS_KEY);
    ensure!(!banner.contains(secret) && !printed.contains(secret), "the root secret was printed");
    ensure!(!printed.to_lowercase().contains("secret"), "a command printed a secret");
    ensure!(std::fs::read_to_string(suite.scratch.join("buckets"))?.trim() == "first", "there is a bucket other than `first`");
    ensure!(std::fs::read_to_string(downloaded.join("hello.txt"))? == "Hello, Cairn\n", "hello.txt is not what was uploaded");
    if tour.is_some() {
        let healthy = printed.lines().filter(|line| line.split_whitespace().nth(1) == Some("healthy")).count();
        ensure!(healthy == 6 && !printed.contains("incarnation"), "each wait must show three healthy zones: {printed}");
        let numbers = downloaded.join("numbers.txt");
        check_rebuilt(&std::fs::read_to_string(&numbers)?, &directory.join("cairn-data/gland"))?;
        std::fs::remove_file(numbers)?;
    }
    for object in std::fs::read_dir(&downloaded)? {
        // An object whose content appears in the pasted commands cannot have come from the data directory.
        let object = object?.path();
        let is_literal =
            std::fs::read_to_string(&object).is_ok_and(|text| pasted.contains(&format!("echo '{}'", text.trim_end())));
        ensure!(is_literal, "{} was uploaded from a local file", object.display());
    }
    Ok(())
}

/// Checks the tour's large object, and that its data is back in the zone that the tour has deleted.
fn check_rebuilt(numbers: &str, zone: &Path) -> anyhow::Result<()> {
    ensure!(numbers.lines().eq((1..=1_000_000).map(|number| number.to_string())), "numbers.txt is not what was uploaded");
    let search = Command::new("grep").args(["-rqax", "999999"]).arg(zone).status()?;
    ensure!(search.success(), "the rebuilt zone lacks the end of numbers.txt");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a command line uploads the working or the data directory, or prints a stored secret.
    fn is_unsafe(line: &str) -> bool {
        let words: Vec<_> = line.split_whitespace().map(|word| word.trim_matches(['"', '`'])).collect();
        let source = words.iter().skip_while(|word| !["sync", "cp", "copy", "mirror", "backup", "put"].contains(word)).skip(1);
        let source = source.map(|word| word.trim_end_matches('/').trim_start_matches("./")).find(|word| !word.starts_with('-'));
        let is_client = ["aws ", "rclone ", "mc ", "restic ", "s3cmd "].iter().any(|client| line.contains(client));
        let uploads =
            is_client && source.is_some_and(|source| [".", "*", "$PWD"].contains(&source) || source.contains("cairn-data"));
        let is_captured = line.contains(['|', '>']) || line.contains("$(");
        let prints = (line.contains("cat ") && line.contains("root-credentials"))
            || (line.contains("get secret") && line.contains(" -o "));
        uploads || (prints && !is_captured)
    }

    #[test]
    fn no_page_uploads_the_data_directory_or_prints_a_stored_secret() {
        for line in ["aws s3 sync . s3://first", "restic backup --quiet ./cairn-data/", "kubectl get secret a -o json"] {
            assert!(is_unsafe(line), "{line}");
        }
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let docs = crate::e2e::tree::files(&root.join("docs")).unwrap().into_keys().map(|page| root.join("docs").join(page));
        for page in docs.chain([root.join("README.md"), root.join("charts/cairn/templates/NOTES.txt")]) {
            let text = std::fs::read_to_string(&page).unwrap_or_default();
            assert_eq!(text.lines().find(|line| is_unsafe(line)), None, "{}", page.display());
        }
    }
}
