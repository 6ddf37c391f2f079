//! The processor architectures of the packages, and the programs that build and run a binary for another one.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, bail};
use clap::ValueEnum;

use crate::provision::ARM64_TOOLS;
use crate::steps::Context;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Architecture {
    #[value(name = "x86-64", aliases = ["x86_64", "amd64"])]
    X86,
    #[value(alias = "aarch64")]
    Arm64,
}

impl Architecture {
    /// This machine's architecture.
    pub fn native() -> anyhow::Result<Self> {
        let own = std::env::consts::ARCH;
        Self::from_str(own, false).ok().with_context(|| format!("there are no packages for {own}; use `cargo install`"))
    }

    /// The name in `uname -m`, and in the names of files.
    pub fn name(self) -> &'static str {
        match self {
            Self::X86 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// The name in Debian packages and container images.
    pub fn package_name(self) -> &'static str {
        match self {
            Self::X86 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    /// Rust's name for the target.
    pub fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.name())
    }

    pub fn is_native(self) -> bool {
        self.name() == std::env::consts::ARCH
    }

    /// Installs the compiler, the binutils and the emulator, unless this is the machine's own architecture.
    pub fn provide(self, context: &mut Context<'_>) -> anyhow::Result<()> {
        match self {
            _ if self.is_native() => Ok(()),
            Self::Arm64 => ARM64_TOOLS.provide(context).context("cannot install the cross compiler and QEMU"),
            Self::X86 => bail!("build the packages for x86-64 on an x86-64 machine"),
        }
    }

    /// The name of gcc, or of a program of binutils, for this architecture.
    pub fn tool(self, name: &str) -> String {
        if self.is_native() { name.to_owned() } else { format!("{}-linux-gnu-{name}", self.name()) }
    }

    /// A command that runs a static binary of this architecture.
    pub fn command(self, binary: &Path) -> Command {
        if self.is_native() {
            return Command::new(binary);
        }
        let mut emulator = Command::new(format!("/usr/bin/qemu-{}-static", self.name()));
        emulator.arg(binary);
        emulator
    }

    /// The value of `Machine` in the output of `readelf`.
    pub fn elf_machine(self) -> &'static str {
        match self {
            Self::X86 => "X86-64",
            Self::Arm64 => "AArch64",
        }
    }
}
