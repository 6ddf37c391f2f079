//! Generates shell completions and man pages from the declaration of a command line.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;

/// The options of `cairn completion`.
#[derive(Debug, Clone, Args)]
pub struct CompletionOptions {
    /// The shell that will load the script
    #[arg(ignore_case = true)]
    shell: Shell,
}

impl CompletionOptions {
    /// Prints the completion script for `command`.
    pub fn run(&self, mut command: Command) -> Result<(), String> {
        // The generator panics on a write error, so it writes to memory.
        let name = command.get_name().to_owned();
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut command, name, &mut script);
        print(&script)
    }
}

/// The options of `cairn man`.
#[derive(Debug, Clone, Args)]
pub struct ManOptions {
    /// Directory for the pages, such as ~/.local/share/man/man1. It is created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

impl ManOptions {
    /// Writes one page for `command` and one for each command below it.
    pub fn run(&self, command: Command) -> Result<(), String> {
        let mut command = command.disable_help_subcommand(true);
        command.build();
        let source = format!("{} {}", command.get_name(), command.get_version().unwrap_or_default());
        let shown = self.directory.display();
        let pages = std::fs::create_dir_all(&self.directory)
            .and_then(|()| write_pages(&command, &source, &self.directory))
            .map_err(|error| format!("cannot write the man pages to {shown}: {error}. Name a writable directory."))?;
        print(format!("Wrote {pages} man pages to {shown}.\n").as_bytes())
    }
}

/// Returns the number of pages. `source` is the product and version in their footer.
fn write_pages(command: &Command, source: &str, directory: &Path) -> io::Result<usize> {
    Man::new(command.clone()).source(source).generate_to(directory)?;
    let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.try_fold(1, |pages, subcommand| Ok(pages + write_pages(subcommand, source, directory)?))
}

/// Writes to standard output. A closed pipe, as with `| head`, is not an error.
pub fn print(text: &[u8]) -> Result<(), String> {
    match io::stdout().lock().write_all(text) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(format!("cannot write to standard output: {error}")),
        _ => Ok(()),
    }
}
