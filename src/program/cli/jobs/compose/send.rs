//! The command line's part of `--send-files`: lists mounted directories.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::jobfile::FileListing;

/// Files and directories that are listed below one path. Internal.
const ENTRIES_MAX: usize = 4096;

/// The files at or below a path, without those at or below the relative paths in `hidden`.
pub(crate) fn list_files(path: &Path, hidden: &[&str]) -> FileListing {
    if path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
        return FileListing::Missing;
    }
    match walk(path, hidden) {
        Ok(files) => FileListing::Files(files),
        Err(error) => FileListing::Unreadable(error.to_string()),
    }
}

/// Follows only links that stay in the directory: a container would not see the targets of others.
fn walk(path: &Path, hidden: &[&str]) -> io::Result<Vec<(String, bool)>> {
    let root = path.canonicalize()?;
    let mut files = Vec::new();
    let mut pending = vec![(root.clone(), String::new())];
    let mut entries = 0;
    while let Some((path, name)) = pending.pop() {
        let refuse = |why: &str| {
            io::Error::other(format!("{} {why}", if name.is_empty() { "it" } else { &name }))
        };
        let Some(real) = path.canonicalize().ok().filter(|real| real.starts_with(&root)) else {
            return Err(refuse("does not lead to a file in the directory; replace it by a copy"));
        };
        let found = real.metadata()?;
        if found.is_file() {
            files.push((name, found.permissions().mode() & 0o111 != 0));
            continue;
        }
        if !found.is_dir() {
            return Err(refuse("is not a file or directory; use an absolute path on the node"));
        }
        if !name.is_empty() && real.read_dir()?.next().is_none() {
            files.push((format!("{name}/"), false));
        }
        for entry in real.read_dir()? {
            let entry = entry?;
            entries += 1;
            if entries > ENTRIES_MAX {
                return Err(io::Error::other(format!(
                    "it has more than {ENTRIES_MAX} files; put them into the image"
                )));
            }
            let Ok(own) = entry.file_name().into_string() else {
                return Err(refuse("has a file whose name is not UTF-8; rename that"));
            };
            let inner = if name.is_empty() { own } else { format!("{name}/{own}") };
            if entry.file_name() == ".git" {
                files.push((inner, false));
            } else if !hidden.contains(&inner.as_str()) {
                pending.push((entry.path(), inner));
            }
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobfile::compose::{ComposeFile, ComposeOptions, read};
    use crate::jobs::job_file::LocalFiles;

    #[test]
    fn no_link_takes_secrets_into_a_sent_directory() {
        for (link, keys, top_keys) in [
            ("key", "", "secrets: { s: { file: key } }"),
            (".env", "", ""),
            ("vars", "env_file: vars", ""),
            ("vars", "env_file: [{ path: ./vars }]", ""),
            ("vars", "", "include: [{ path: part.yaml, env_file: vars }]"),
        ] {
            for is_hard in [false, true] {
                let top = tempfile::tempdir().unwrap();
                let directory = top.path().to_owned();
                let inner = directory.join("site/inner");
                std::fs::create_dir(directory.join("site")).unwrap();
                std::fs::write(directory.join("part.yaml"), "services: { b: { image: x } }")
                    .unwrap();
                std::fs::write(&inner, "A=1").unwrap();
                if is_hard {
                    std::fs::hard_link(&inner, directory.join(link)).unwrap();
                } else {
                    std::os::unix::fs::symlink(&inner, directory.join(link)).unwrap();
                }
                let text = format!(
                    "name: shop\n{top_keys}\nservices:\n  a:\n    image: x\n    {keys}\n    \
                     volumes: ['./site:/s:ro']\n"
                );
                let options =
                    ComposeOptions { send_files: Some(true), ..ComposeOptions::default() };
                let send = || {
                    let file = ComposeFile { name: "compose.yaml".to_owned(), text: text.clone() };
                    read(
                        vec![file],
                        Box::new(LocalFiles::default().in_directory(directory.clone())),
                        &options,
                    )
                };
                let problems = send().unwrap_err().problems;
                assert!(problems[0].to_string().contains("the secrets in inner"), "{problems:?}");
                std::fs::write(&inner, "\n").unwrap();
                send().unwrap();
            }
        }
    }

    #[test]
    fn files_are_listed_without_leaving_their_directory() {
        let top = tempfile::tempdir().unwrap();
        let conf = top.path().join("conf");
        assert_eq!(list_files(&conf, &[]), FileListing::Missing);
        std::fs::create_dir_all(conf.join("a")).unwrap();
        assert_eq!(list_files(&conf.join("a"), &[]), FileListing::Files(Vec::new()));
        std::fs::create_dir_all(conf.join(".git/objects")).unwrap();
        let no_files = vec![(".git".to_owned(), false), ("a/".to_owned(), false)];
        assert_eq!(list_files(&conf, &[]), FileListing::Files(no_files));
        std::fs::remove_dir_all(conf.join(".git")).unwrap();
        std::fs::write(conf.join("a/run"), "x").unwrap();
        std::fs::set_permissions(conf.join("a/run"), std::fs::Permissions::from_mode(0o700))
            .unwrap();
        std::os::unix::fs::symlink("a/run", conf.join("b")).unwrap();
        let both = vec![("a/run".to_owned(), true), ("b".to_owned(), true)];
        assert_eq!(list_files(&conf, &[]), FileListing::Files(both));
        assert_eq!(
            list_files(&conf.join("b"), &[]),
            FileListing::Files(vec![(String::new(), true)])
        );
        assert_eq!(list_files(&conf, &["a"]), FileListing::Files(vec![("b".to_owned(), true)]));
        std::fs::write(top.path().join("key"), "x").unwrap();
        for target in ["../key", "nothing", "."] {
            std::os::unix::fs::symlink(target, conf.join("c")).unwrap();
            assert!(matches!(list_files(&conf, &[]), FileListing::Unreadable(_)), "{target}");
            std::fs::remove_file(conf.join("c")).unwrap();
        }
    }
}
