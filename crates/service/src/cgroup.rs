//! Reads the memory limit of the process's control group, which a container or a systemd unit sets. The kernel kills a
//! process that exceeds `memory.max`, and nearly stops one that exceeds `memory.high` (cgroups(7)).

use std::path::{Path, PathBuf};

/// Version 1 reports a number near 2^63 if there is no limit.
const UNLIMITED_BYTES: u64 = 1 << 60;

/// The lowest memory limit of this process's control group and its parents, or `None` if there is no limit.
#[must_use]
pub fn memory_limit_bytes() -> Option<u64> {
    limit_below(Path::new("/"))
}

/// The limit by the files of a system whose root directory is `root`.
fn limit_below(root: &Path) -> Option<u64> {
    lowest_limit(|path| {
        // The name of an unrelated mount or group need not be UTF-8.
        let bytes = std::fs::read(root.join(path.strip_prefix("/").ok()?)).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    })
}

fn lowest_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"))?;
    let mounts = read(Path::new("/proc/self/mountinfo"))?;
    let files = mounts.lines().filter_map(|mount| limit_files(mount, &groups));
    let limits = files.flatten().filter_map(|file| limit_in(&read(&file)?));
    limits.filter(|bytes| *bytes < UNLIMITED_BYTES).min()
}

/// The files with memory limits of this process below one mount. `mount` is a line of `/proc/self/mountinfo`.
fn limit_files(mount: &str, groups: &str) -> Option<Vec<PathBuf>> {
    let (place, kind) = mount.split_once(" - ")?;
    let mut place = place.split(' ').skip(3);
    let mut kind = kind.split(' ');
    let mut next_path = || {
        Some(PathBuf::from(
            place.next()?.replace("\\040", " ").replace("\\134", "\\"),
        ))
    };
    let root = next_path()?;
    let mount_point = next_path()?;
    let has = |list: &str, name: &str| list.split(',').any(|each| each == name);
    let controller = match (kind.next()?, kind.nth(1)?) {
        ("cgroup2", _options) => "",
        ("cgroup", options) if has(options, "memory") => "memory",
        _other => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        has(controllers, controller).then_some(group)
    })?;
    // A container often sees only its own part of the tree.
    let directory = mount_point.join(Path::new(group).strip_prefix(root).ok()?);
    if controller == "memory" {
        // The statistics of version 1 have the lowest limit of all parents, also of those that are not mounted.
        return Some(vec![
            directory.join("memory.limit_in_bytes"),
            directory.join("memory.stat"),
        ]);
    }
    let visible = directory
        .ancestors()
        .take_while(|above| above.starts_with(&mount_point));
    let files = |directory: &Path| ["memory.max", "memory.high"].map(|name| directory.join(name));
    Some(visible.flat_map(files).collect())
}

/// The limit in a file that has one number, or in `memory.stat`.
fn limit_in(text: &str) -> Option<u64> {
    let inherited = text
        .lines()
        .find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
    inherited.unwrap_or(text).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{limit_below, lowest_limit};

    const V2: &str = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const NO_LIMIT: &str = "9223372036854771712\n";

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        lowest_limit(|path| {
            let text = match path.to_str()? {
                "/proc/self/cgroup" => groups,
                "/proc/self/mountinfo" => mounts,
                _other => {
                    files
                        .iter()
                        .find(|(name, _)| Path::new("/sys/fs/cgroup").join(name) == path)?
                        .1
                }
            };
            Some(text.to_owned())
        })
    }

    #[test]
    fn version_2_has_the_lowest_limit_of_the_group_and_its_parents() {
        assert_eq!(limit("0::/\n", V2, &[("memory.max", "1000\n")]), Some(1000));
        assert_eq!(limit("0::/\n", V2, &[("memory.max", "max\n")]), None);
        let files = [
            ("a/b/c/memory.max", "max\n"),
            ("a/b/memory.max", "700\n"),
            ("a/memory.max", "500\n"),
        ];
        assert_eq!(limit("0::/a/b/c\n", V2, &files), Some(500));
        assert_eq!(limit("0::/other\n", V2, &files), None);
    }

    #[test]
    fn the_limit_at_which_the_kernel_throttles_counts_too() {
        for (high, max, lowest) in [
            ("600\n", "max\n", 600),
            ("max\n", "900\n", 900),
            ("600\n", "900\n", 600),
        ] {
            let files = [("a/memory.high", high), ("a/b/memory.max", max)];
            assert_eq!(limit("0::/a/b\n", V2, &files), Some(lowest));
        }
    }

    /// Writes the files of a system with version 2 to a disk, and reads its limit. `mounted` is the group that is
    /// mounted at `/sys/fs/cgroup`. Each limit has the path of its group below that one.
    fn limit_on_disk(own_group: &str, mounted: &str, limits: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &Path, bytes: &[u8]| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, bytes).unwrap();
        };
        let cgroup2 = format!(
            "35 24 0:30 {mounted} /sys/fs/cgroup ro,nosuid,nodev,noexec,relatime shared:9 master:2 - cgroup2 cgroup rw,nsdelegate,memory_recursiveprot\n"
        );
        let mounts = [
            &b"28 1 254:1 / / rw,relatime shared:1 - ext4 /dev/vda1 rw,errors=remount-ro\n"[..],
            b"24 28 0:22 / /sys rw,nosuid,nodev,noexec,relatime shared:7 - sysfs sysfs rw\n",
            b"51 28 8:17 / /media/caf\xe9\\040disk rw,relatime - vfat /dev/sdb1 rw\n",
            cgroup2.as_bytes(),
        ];
        write(Path::new("proc/self/mountinfo"), &mounts.concat());
        write(
            Path::new("proc/self/cgroup"),
            format!("0::{own_group}\n").as_bytes(),
        );
        for (group, limit) in limits {
            let directory = Path::new("sys/fs/cgroup").join(group);
            write(&directory.join("memory.max"), format!("{limit}\n").as_bytes());
            write(&directory.join("memory.high"), b"max\n");
            write(&directory.join("memory.current"), b"4096\n");
            write(&directory.join("memory.swap.max"), b"0\n");
        }
        limit_below(root.path())
    }

    #[test]
    fn version_2_is_found_in_the_layouts_of_systemd_and_of_containers() {
        let unit = "system.slice/system-hearth\\x2dnode.slice/hearth-node@1.service";
        let pod = "kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod7c1e.slice";
        let container = format!("{pod}/cri-containerd:4f2a.scope");
        let (own_unit, own_container) = (format!("/{unit}"), format!("/{container}"));
        // The root group of a machine has no `memory.max`.
        for (layout, own_group, mounted, limits, expected) in [
            (
                "a unit",
                &*own_unit,
                "/",
                &[("system.slice", "max"), (unit, "300")][..],
                Some(300),
            ),
            (
                "a slice",
                &own_unit,
                "/",
                &[("system.slice", "200"), (unit, "max")],
                Some(200),
            ),
            (
                "no limit",
                &own_unit,
                "/",
                &[("system.slice", "max"), (unit, "max")],
                None,
            ),
            ("no memory controller", &own_unit, "/", &[], None),
            ("a namespace of groups", "/", "/", &[("", "300")], Some(300)),
            (
                "systemd in a container",
                &own_unit,
                "/",
                &[("", "300"), (unit, "max")],
                Some(300),
            ),
            (
                "only the own group mounted",
                &own_container,
                &own_container,
                &[("", "300")],
                Some(300),
            ),
            (
                "a privileged pod",
                &own_container,
                "/",
                &[(pod, "400"), (&container, "max")],
                Some(400),
            ),
        ] {
            assert_eq!(limit_on_disk(own_group, mounted, limits), expected, "{layout}");
        }
    }

    #[test]
    fn version_1_is_found_on_a_machine_and_in_a_container() {
        let groups = "5:cpu,cpuacct:/\n4:memory:/pods/one\n0::/\n";
        let mount =
            |root| format!("{V2}\n35 30 0:31 {root} /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n");
        let own = [("memory/pods/one/memory.limit_in_bytes", "1000\n")];
        assert_eq!(limit(groups, &mount("/"), &own), Some(1000));
        let stat = "cache 5\nhierarchical_memory_limit 800\nhierarchical_memsw_limit 900\n";
        let inside = [
            ("memory/memory.limit_in_bytes", NO_LIMIT),
            ("memory/memory.stat", stat),
        ];
        assert_eq!(limit(groups, &mount("/pods/one"), &inside), Some(800));
        assert_eq!(limit(groups, &mount("/pods/one"), &inside[..1]), None);
    }

    #[test]
    fn a_system_without_control_groups_has_no_limit() {
        assert_eq!(lowest_limit(|_path| None), None);
        assert_eq!(limit("", "not a mount\n - \n", &[]), None);
    }
}
