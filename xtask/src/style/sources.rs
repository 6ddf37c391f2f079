//! Reads the text files of the checkout for the style and lint checks.

use std::path::Path;

use anyhow::Context as _;

/// Generated files and directories, which are skipped.
const GENERATED: &[&str] = &[".git", "target", "cairn-data", "node_modules", "__pycache__"];

/// A text file of the checkout.
pub struct SourceFile {
    /// The path relative to the root, separated by `/`.
    pub path: String,
    pub text: String,
}

impl SourceFile {
    /// Whether the file has this extension.
    pub fn is(&self, extension: &str) -> bool {
        Path::new(&self.path).extension().is_some_and(|own| own == extension)
    }
}

/// The text files of the checkout, sorted by path.
pub struct Sources {
    files: Vec<SourceFile>,
}

impl Sources {
    /// Reads the checkout at `root`. Files that are not UTF-8 are skipped.
    pub fn read(root: &Path) -> anyhow::Result<Self> {
        let mut files = Vec::new();
        let mut directories = vec![root.to_path_buf()];
        while let Some(directory) = directories.pop() {
            let entries = std::fs::read_dir(&directory).with_context(|| format!("cannot read {}", directory.display()))?;
            for entry in entries {
                let entry = entry?;
                let path = entry.path();
                let kind = entry.file_type()?;
                // In a linked worktree, `.git` is a file.
                if GENERATED.iter().any(|made| entry.file_name() == *made) {
                    continue;
                }
                if kind.is_dir() {
                    directories.push(path);
                } else if kind.is_file() {
                    let bytes = std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
                    if let (Ok(text), Ok(path)) = (String::from_utf8(bytes), path.strip_prefix(root)) {
                        files.push(SourceFile { path: path.to_string_lossy().into_owned(), text });
                    }
                }
            }
        }
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Self { files })
    }

    /// Every file.
    pub fn all(&self) -> impl Iterator<Item = &SourceFile> {
        self.files.iter()
    }

    /// The Rust files.
    pub fn rust(&self) -> impl Iterator<Item = &SourceFile> {
        self.all().filter(|file| file.is("rs"))
    }

    /// Creates sources for a test. The paths must be sorted.
    #[cfg(test)]
    pub fn of(files: &[(&str, &str)]) -> Self {
        Self {
            files: files.iter().map(|(path, text)| SourceFile { path: (*path).to_owned(), text: (*text).to_owned() }).collect(),
        }
    }
}
