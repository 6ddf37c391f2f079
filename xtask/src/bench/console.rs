//! `cargo xtask bench --size OBJECTS --console`: how long the gateway takes to send a console page of a folder of that size.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::peers::{ACCESS_KEY_ID, Peer, SECRET_ACCESS_KEY, Service};
use super::subject::Endpoint as _;
use crate::steps::Context;
use crate::{clock, http, ports};

/// The number of requests of each case.
const REQUESTS: u64 = 100;
/// The number of objects on a page.
const PAGE_SIZE: u64 = 100;
const FOLDER: &str = "/buckets/bench?prefix=many/";

/// Measures each size. Fails if a page lacks an entry that it should have.
pub(super) fn run(context: &mut Context<'_>, scratch: &Path, sizes: &[u64]) -> anyhow::Result<ExitCode> {
    println!("\n| Keys in the folder | Page | Median, ms | Slowest of {REQUESTS}, ms |\n|--:|---|--:|--:|");
    for objects in sizes {
        let directory = scratch.join(format!("console-{objects}"));
        let port = ports::port();
        super::size::fill(context, &directory, &["--bucket", "bench", "--one-folder", "--objects", &objects.to_string()])?;
        let service = Service::start_on(context, Peer::Cairn, &directory, &[&format!("--console-listen=127.0.0.1:{port}")])?;
        service.settled_cpu()?;
        let cookie = sign_in(port)?;
        let get = |path: &str, entry: &str| {
            let began = clock::now();
            let page = http::send(port, &format!("GET {path}"), &cookie, "").context("the console did not respond")?;
            let took = began.elapsed();
            ensure!(page.contains(&format!("<bdi>{entry}")), "{path} does not list {entry}: {page:.200}");
            Ok((took, page))
        };
        let mut after = String::new();
        measure(*objects, "the next page", |number| {
            let (took, page) = get(&format!("{FOLDER}&after={after}"), &format!("{:08}", (number + 1) * PAGE_SIZE - 1))?;
            between(&page, "&amp;after=", '"').unwrap_or_default().clone_into(&mut after);
            Ok(took)
        })?;
        measure(*objects, "a prefix search, anywhere", |number| {
            let start = format!("{:06}", objects / PAGE_SIZE * number / REQUESTS);
            Ok(get(&format!("{FOLDER}&search={start}"), &format!("{start}99"))?.0)
        })?;
        measure(*objects, "the parent folder", |_| Ok(get("/buckets/bench", "many")?.0))?;
        service.remove()?;
    }
    Ok(ExitCode::SUCCESS)
}

fn measure(objects: u64, name: &str, request: impl FnMut(u64) -> anyhow::Result<Duration>) -> anyhow::Result<()> {
    let mut times = (0..REQUESTS).map(request).collect::<anyhow::Result<Vec<_>>>()?;
    times.sort_unstable();
    let [median, slowest] = [times.len() / 2, times.len() - 1].map(|index| times[index].as_secs_f64() * 1e3);
    println!("| {objects} | {name} | {median:.1} | {slowest:.1} |");
    Ok(())
}

/// Returns the header line of a session.
fn sign_in(port: u16) -> anyhow::Result<String> {
    let form = format!("key={ACCESS_KEY_ID}&secret={}", SECRET_ACCESS_KEY.replace('+', "%2B"));
    let headers = format!("Origin: http://localhost\r\nContent-Length: {}\r\n", form.len());
    let response = http::send(port, "POST /sign-in", &headers, &form).unwrap_or_default();
    Ok(format!("Cookie: {}\r\n", between(&response, "set-cookie: ", ';').with_context(|| format!("cannot sign in: {response}"))?))
}

fn between<'a>(text: &'a str, start: &str, end: char) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}
