use std::os::unix::fs::PermissionsExt;

use tempfile::NamedTempFile;

use super::*;

/// A file with mode 0600.
fn file_with(content: impl AsRef<[u8]>) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    file
}

/// `text` in every supported encoding and with every line ending.
fn encodings(text: &str) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    for ending in ["\n", "\r\n", "\r"] {
        let plain = text.replace('\n', ending);
        let marked = format!("\u{feff}{plain}");
        all.push(marked.encode_utf16().flat_map(u16::to_le_bytes).collect());
        all.push(marked.encode_utf16().flat_map(u16::to_be_bytes).collect());
        all.extend([plain.into_bytes(), marked.into_bytes()]);
    }
    all
}

#[test]
fn every_reader_decodes_byte_order_marks_utf16_and_line_endings() {
    for content in encodings("\n  Genève \nsecond\n") {
        let file = file_with(&content);
        assert_eq!(*read_text(file.path(), 100).unwrap(), "\n  Genève \nsecond\n", "{content:?}");
        assert_eq!(*read_secret_line(file.path()).unwrap(), "Genève", "{content:?}");
        assert_eq!(*read_pem(file.path()).unwrap(), "\nGenève\nsecond\n", "{content:?}");
    }
}

#[test]
fn pem_files_may_be_concatenated_and_have_comments_in_any_encoding() {
    let file = file_with(b"Gen\xe8ve\r\n-----END A-----\r\n\xef\xbb\xbf-----BEGIN B-----");
    assert_eq!(*read_pem(file.path()).unwrap(), "Gen\u{fffd}ve\n-----END A-----\n-----BEGIN B-----\n");
}

#[test]
fn only_the_reader_and_root_may_have_access_to_a_secret() {
    let allowed = |owner, mode, reader| check_access(owner, mode, reader).is_ok();
    for mode in [0o400, 0o600, 0o700] {
        assert!(allowed(1000, mode, 1000) && allowed(0, mode, 0) && allowed(0, mode, 1000), "{mode:o}");
    }
    assert!(allowed(0, 0o440, 1000) && !allowed(0, 0o440, 0) && !allowed(1000, 0o440, 1000));
    for mode in [0o604, 0o602, 0o601, 0o620, 0o610, 0o460, 0o644, 0o666] {
        assert!(!allowed(1000, mode, 1000) && !allowed(0, mode, 1000) && !allowed(0, mode, 0), "{mode:o}");
    }
    assert!(!allowed(1001, 0o600, 1000) && !allowed(1001, 0o600, 0));
}

#[test]
fn errors_name_the_file_and_the_cause_but_not_the_content() {
    let fails = |path: &Path, kind, cause: &str| {
        let message = read_secret(path, kind).unwrap_err().to_string();
        assert!(
            message.starts_with(path.to_str().unwrap()) && message.contains(cause) && !message.contains("s3cr3t"),
            "{message}"
        );
    };
    let public = file_with("s3cr3t");
    std::fs::set_permissions(&public, std::fs::Permissions::from_mode(0o644)).unwrap();
    fails(public.path(), Kind::Regular, "(its mode is 0644); run chmod 600");
    fails(file_with("x".repeat((64 << 10) + 1)).path(), Kind::Regular, "larger than 64KiB");
    for content in [&b"s3cr3t\xff"[..], b"a\0b\0", b"\0a\0b", b"\xff\xfea", b"\xff\xfe\x00\xd8", b"\xff\xfe\0\0a\0\0\0"] {
        fails(file_with(content).path(), Kind::Regular, "save it as UTF-8");
    }
    let directory = tempfile::tempdir().unwrap();
    fails(directory.path(), Kind::OrPipe, "is not a file");
    fails(&directory.path().join("missing"), Kind::Regular, "cannot be read");
    let pipe = directory.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    fails(&pipe, Kind::Regular, "is not a file");
    assert!(matches!(read_secret_line(file_with("\u{feff} \r\n").path()).unwrap_err().cause, Cause::Empty));
}
