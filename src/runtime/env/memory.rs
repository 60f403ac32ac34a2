//! How much memory this process may use.

use std::fs;
use std::path::{Path, PathBuf};

/// The lowest memory limit of the process in bytes: of its control groups, or the machine's memory.
pub fn limit() -> Option<u64> {
    limit_below(Path::new("/"))
}

#[expect(clippy::disallowed_methods, reason = "the simulation has its own `Tuning`")]
fn limit_below(root: &Path) -> Option<u64> {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let groups = read("proc/self/cgroup");
    let own = groups.lines().flat_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let controllers = fields.next()?;
        let path = fields.next()?.trim_start_matches('/');
        let (tree, file) = match controllers {
            "" => ("sys/fs/cgroup", "memory.max"),
            all if all.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => return None,
        };
        // Limits of parent groups apply too. In a container, the path may be that of the host.
        let tree = root.join(tree);
        let groups = tree.join(path).ancestors().map(Path::to_owned).collect::<Vec<PathBuf>>();
        Some(
            groups
                .into_iter()
                .filter(|group| group.starts_with(&tree))
                .map(|group| group.join(file))
                .collect::<Vec<_>>(),
        )
    });
    let limits =
        own.flatten().filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok());
    let machine = read("proc/meminfo").lines().find_map(|line| {
        let kib = line.strip_prefix("MemTotal:")?.split_whitespace().next()?;
        kib.parse::<u64>().ok()?.checked_mul(1024)
    });
    limits.chain(machine).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_of(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        limit_below(root.path())
    }

    #[test]
    fn the_smallest_limit_counts() {
        let machine = ("proc/meminfo", "MemTotal:        1024 kB\nMemFree: 7 kB\n");
        assert_eq!(limit_of(&[]), None);
        assert_eq!(limit_of(&[machine]), Some(1 << 20));
        let v2 = [
            machine,
            ("proc/self/cgroup", "0::/a.slice/b.service\n"),
            ("sys/fs/cgroup/a.slice/memory.max", "5000\n"),
            ("sys/fs/cgroup/a.slice/b.service/memory.max", "max\n"),
        ];
        assert_eq!(limit_of(&v2), Some(5000));
        let v1 = [
            machine,
            ("proc/self/cgroup", "5:cpu,cpuacct:/x\n4:memory:/docker/1\n0::/\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "6000\n"),
        ];
        assert_eq!(limit_of(&v1), Some(6000), "a container sees its own group as the root");
    }
}
