//! Finds the cgroups of a container, and reads its resource use from them. Works with cgroup v1, v2
//! and both at once, whichever cgroup driver the engine has, and in a nested cgroup.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use skep_proto::v1::TaskLoad;

use super::parse;

/// Maximum bytes read of one file; the longest, `memory.stat`, has about 2,000.
const FILE_BYTES_MAX: u64 = 64 << 10;
/// Minimum length of a container id that is looked for in paths.
const ID_LEN_MIN: usize = 12;

/// A mounted cgroup hierarchy.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CgroupMount {
    /// Cgroup that is at the mount point.
    root: String,
    point: PathBuf,
}

impl CgroupMount {
    /// Returns the folder of a cgroup, if it is below the mount point.
    fn cgroup_dir(&self, cgroup: &str) -> Option<PathBuf> {
        let below = cgroup.strip_prefix(self.root.trim_end_matches('/'))?;
        if !below.starts_with('/') || below.contains("/../") {
            return None;
        }
        Some(self.point.join(below.trim_start_matches('/')))
    }
}

/// The cgroup hierarchies that this process sees.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CgroupMounts {
    unified: Option<CgroupMount>,
    /// Hierarchies of cgroup v1, by controller.
    controllers: BTreeMap<String, CgroupMount>,
}

impl CgroupMounts {
    /// Parses `/proc/self/mountinfo`.
    pub fn parse(mountinfo: &str) -> Self {
        let mut mounts = Self::default();
        for line in mountinfo.lines() {
            let Some((mount, filesystem)) = line.split_once(" - ") else {
                continue;
            };
            let mut fields = mount.split(' ').skip(3);
            let (Some(root), Some(point)) = (fields.next(), fields.next()) else {
                continue;
            };
            let mut kind = filesystem.split(' ');
            let (name, options) = (kind.next(), kind.nth(1).unwrap_or_default());
            let found = CgroupMount {
                root: root.to_owned(),
                point: PathBuf::from(unescape_path(point)),
            };
            // A hierarchy can be mounted more than once. The mount of its root has all cgroups.
            let is_better = |known: Option<&CgroupMount>| {
                known.is_none_or(|known| found.root.len() < known.root.len())
            };
            match name {
                Some("cgroup2") if is_better(mounts.unified.as_ref()) => {
                    mounts.unified = Some(found);
                }
                Some("cgroup") => {
                    let controllers = options.split(',').filter(|option| !option.contains('='));
                    for controller in controllers {
                        if is_better(mounts.controllers.get(controller)) {
                            let controller = controller.to_owned();
                            mounts.controllers.insert(controller, found.clone());
                        }
                    }
                }
                _ => {}
            }
        }
        mounts
    }

    /// Returns the cgroups of a container, from the `/proc/PID/cgroup` of one of its processes.
    /// `None` if the process belongs to no cgroup of that container, so its pid was reused.
    pub fn container_cgroup(&self, cgroup: &str, container_id: &str) -> Option<Cgroup> {
        let lines: Vec<(&str, &str)> = cgroup
            .lines()
            .filter_map(|line| line.split_once(':')?.1.split_once(':'))
            .filter_map(|(controllers, path)| {
                Some((controllers, container_cgroup_path(path, container_id)?))
            })
            .collect();
        let in_v1 = |controller: &str| {
            let mut lines = lines.iter();
            let (_, path) = lines.find(|(all, _)| all.split(',').any(|one| one == controller))?;
            self.controllers.get(controller)?.cgroup_dir(path)
        };
        if let Some(cpuacct) = in_v1("cpuacct") {
            return Some(Cgroup::V1 {
                cpuacct,
                cpu: in_v1("cpu"),
                memory: in_v1("memory"),
                pids: in_v1("pids"),
                blkio: in_v1("blkio"),
            });
        }
        let (_, path) = lines
            .iter()
            .find(|(controllers, _)| controllers.is_empty())?;
        self.unified.as_ref()?.cgroup_dir(path).map(Cgroup::V2)
    }
}

/// Cuts a cgroup's path after the component that names the container, because its processes may
/// have created child cgroups.
fn container_cgroup_path<'a>(path: &'a str, container_id: &str) -> Option<&'a str> {
    if container_id.len() < ID_LEN_MIN {
        return None;
    }
    let start = path.find(container_id)?;
    let end = path.get(start..)?.find('/').map(|length| start + length);
    path.get(..end.unwrap_or(path.len()))
}

/// Undoes the kernel's escapes in a path: `\040` is a space.
fn unescape_path(path: &str) -> String {
    let escapes = [
        ("\\040", " "),
        ("\\011", "\t"),
        ("\\012", "\n"),
        ("\\134", "\\"),
    ];
    escapes
        .iter()
        .fold(path.to_owned(), |path, (from, to)| path.replace(from, to))
}

/// Cgroup folders of one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cgroup {
    /// Cgroup v1: one folder per controller.
    V1 {
        /// Controller folder that measures CPU time.
        cpuacct: PathBuf,
        /// Controller folder that limits CPU time.
        cpu: Option<PathBuf>,
        /// Controller folder that measures and limits memory.
        memory: Option<PathBuf>,
        /// Controller folder that counts processes and threads.
        pids: Option<PathBuf>,
        /// Controller folder that measures block I/O.
        blkio: Option<PathBuf>,
    },
    /// Cgroup v2: one folder for all controllers.
    V2(PathBuf),
}

impl Cgroup {
    /// Reads the container's current resource use; `None` if it is gone.
    pub fn read_usage(&self, files: &mut FileReader) -> Option<TaskLoad> {
        match self {
            Self::V2(folder) => read_v2_usage(folder, files),
            Self::V1 {
                cpuacct,
                cpu,
                memory,
                pids,
                blkio,
            } => {
                let cpu_ns = parse::parse_single_number(files.try_read(cpuacct, "cpuacct.usage")?)?;
                let mut load = TaskLoad {
                    cpu_ns,
                    ..TaskLoad::default()
                };
                if let Some(text) = cpu.as_ref().and_then(|cpu| files.try_read(cpu, "cpu.stat")) {
                    load.throttled_ns = parse::value_for_key(text, "throttled_time").unwrap_or(0);
                }
                if let Some(memory) = memory {
                    let usage = files.read_or_empty(memory, "memory.usage_in_bytes");
                    load.memory_usage_bytes = parse::parse_single_number(usage).unwrap_or(0);
                    let limit = files.read_or_empty(memory, "memory.limit_in_bytes");
                    load.memory_limit_bytes = parse::parse_byte_limit(limit);
                    let stat = files.read_or_empty(memory, "memory.stat");
                    let cache = parse::value_for_key(stat, "total_inactive_file").unwrap_or(0);
                    load.memory_bytes = load.memory_usage_bytes.saturating_sub(cache);
                    load.memory_rss_bytes = parse::value_for_key(stat, "total_rss").unwrap_or(0);
                }
                if let Some(pids) = pids {
                    load.pids = parse_count(files.read_or_empty(pids, "pids.current"));
                }
                let file = "blkio.throttle.io_service_bytes";
                if let Some(text) = blkio.as_ref().and_then(|blkio| files.try_read(blkio, file)) {
                    (load.read_bytes, load.written_bytes) = parse::parse_io_bytes_v1(text);
                }
                Some(load)
            }
        }
    }
}

fn read_v2_usage(folder: &Path, files: &mut FileReader) -> Option<TaskLoad> {
    let stat = files.try_read(folder, "cpu.stat")?;
    let ns = |key| parse::value_for_key(stat, key).map(|us| us.saturating_mul(1000));
    let mut load = TaskLoad {
        cpu_ns: ns("usage_usec")?,
        throttled_ns: ns("throttled_usec").unwrap_or(0),
        ..TaskLoad::default()
    };
    let usage = files.read_or_empty(folder, "memory.current");
    load.memory_usage_bytes = parse::parse_single_number(usage).unwrap_or(0);
    load.memory_limit_bytes = parse::parse_byte_limit(files.read_or_empty(folder, "memory.max"));
    let stat = files.read_or_empty(folder, "memory.stat");
    let cache = parse::value_for_key(stat, "inactive_file").unwrap_or(0);
    load.memory_bytes = load.memory_usage_bytes.saturating_sub(cache);
    load.memory_rss_bytes = parse::value_for_key(stat, "anon").unwrap_or(0);
    load.pids = parse_count(files.read_or_empty(folder, "pids.current"));
    (load.read_bytes, load.written_bytes) =
        parse::parse_io_bytes_v2(files.read_or_empty(folder, "io.stat"));
    Some(load)
}

fn parse_count(text: &str) -> u32 {
    let number = parse::parse_single_number(text).unwrap_or(0);
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// Reads small files into one buffer. Opens them each time, because an open file of a container's
/// network namespace would keep that from being removed.
#[derive(Debug, Default)]
pub struct FileReader(String);

impl FileReader {
    /// Returns the text of a file in a folder, if it can be read.
    pub fn try_read(&mut self, folder: &Path, name: &str) -> Option<&str> {
        self.0.clear();
        let file = File::open(folder.join(name)).ok()?;
        let read = file.take(FILE_BYTES_MAX).read_to_string(&mut self.0);
        read.ok().map(|_| self.0.as_str())
    }

    /// Returns the text of a file, or an empty one if it cannot be read.
    pub fn read_or_empty(&mut self, folder: &Path, name: &str) -> &str {
        self.try_read(folder, name).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "4b1dd9a2e3a14bd1b9ae5b1b5b0f7d2e6c8f90a1b2c3d4e5f60718293a4b5c6d";

    fn v2(path: &str) -> Option<Cgroup> {
        Some(Cgroup::V2(path.into()))
    }

    #[test]
    fn both_cgroup_drivers_are_found_in_v2() {
        let mounts = CgroupMounts::parse(
            "22 28 0:21 / /proc rw,nosuid - proc proc rw\n\
             29 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n",
        );
        let found = |line: String| mounts.container_cgroup(&line, ID);
        assert_eq!(
            found(format!("0::/system.slice/docker-{ID}.scope\n")),
            v2(&format!("/sys/fs/cgroup/system.slice/docker-{ID}.scope"))
        );
        // Systemd in a container moves its processes to a cgroup of their own.
        assert_eq!(
            found(format!("0::/docker/{ID}/init.scope\n")),
            v2(&format!("/sys/fs/cgroup/docker/{ID}"))
        );
        assert_eq!(found("0::/system.slice/cron.service\n".into()), None);
        assert_eq!(mounts.container_cgroup("0::/docker/abc\n", "abc"), None);
        assert_eq!(mounts.container_cgroup("0::/docker/abc\n", ""), None);
    }

    #[test]
    fn in_v1_each_controller_has_a_hierarchy() {
        let mounts = CgroupMounts::parse(
            "31 30 0:27 / /sys/fs/cgroup/systemd rw - cgroup cgroup rw,xattr,name=systemd\n\
             32 30 0:28 / /sys/fs/cgroup/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
             33 30 0:29 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory\n\
             34 30 0:30 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n",
        );
        let cgroup = format!(
            "12:memory:/docker/{ID}\n4:cpu,cpuacct:/docker/{ID}\n1:name=systemd:/docker/{ID}\n\
             0::/system.slice/docker.service\n"
        );
        let cpu = PathBuf::from(format!("/sys/fs/cgroup/cpu,cpuacct/docker/{ID}"));
        let wanted = Cgroup::V1 {
            cpuacct: cpu.clone(),
            cpu: Some(cpu),
            memory: Some(format!("/sys/fs/cgroup/memory/docker/{ID}").into()),
            pids: None,
            blkio: None,
        };
        assert_eq!(mounts.container_cgroup(&cgroup, ID), Some(wanted));
    }

    #[test]
    fn containerised_host_sees_its_own_cgroup_subtree() {
        let nested = "40 35 0:26 /docker/outer /sys/fs/cgroup\\040x ro - cgroup2 cgroup rw\n";
        let mounts = CgroupMounts::parse(nested);
        let cgroup = format!("0::/docker/outer/docker/{ID}\n");
        let found = mounts.container_cgroup(&cgroup, ID);
        assert_eq!(found, v2(&format!("/sys/fs/cgroup x/docker/{ID}")));
        // Cgroups outside this process's cgroup namespace cannot be read.
        let whole = CgroupMounts::parse("40 35 0:26 / /sys/fs/cgroup ro - cgroup2 cgroup rw\n");
        assert_eq!(whole.container_cgroup(&format!("0::/../{ID}\n"), ID), None);
        assert_eq!(
            mounts.container_cgroup(&format!("0::/docker/outermost/{ID}\n"), ID),
            None
        );
    }

    #[test]
    fn mount_with_all_cgroups_is_preferred() {
        let part = "41 35 0:26 /docker/x /var/lib/x/cgroup ro - cgroup2 cgroup rw\n";
        let all = "40 35 0:26 / /sys/fs/cgroup ro - cgroup2 cgroup rw\n";
        let found = |text: String| CgroupMounts::parse(&text).unified.unwrap().point;
        assert_eq!(
            found(format!("{part}{all}")),
            PathBuf::from("/sys/fs/cgroup")
        );
        assert_eq!(
            found(format!("{all}{part}")),
            PathBuf::from("/sys/fs/cgroup")
        );
    }

    fn folder(files: &[(&str, &str)]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        folder
    }

    #[test]
    fn all_v2_stats_are_read() {
        let folder = folder(&[
            (
                "cpu.stat",
                "usage_usec 1500\nuser_usec 1000\nthrottled_usec 20\n",
            ),
            ("memory.current", "1000000\n"),
            ("memory.max", "max\n"),
            (
                "memory.stat",
                "anon 400000\nfile 600000\ninactive_file 300000\n",
            ),
            ("pids.current", "7\n"),
            ("io.stat", "8:0 rbytes=10 wbytes=20 rios=1 wios=1\n"),
        ]);
        let cgroup = Cgroup::V2(folder.path().to_owned());
        let wanted = TaskLoad {
            cpu_ns: 1_500_000,
            throttled_ns: 20_000,
            memory_bytes: 700_000,
            memory_usage_bytes: 1_000_000,
            memory_rss_bytes: 400_000,
            pids: 7,
            read_bytes: 10,
            written_bytes: 20,
            ..TaskLoad::default()
        };
        assert_eq!(cgroup.read_usage(&mut FileReader::default()), Some(wanted));
        drop(folder);
        assert_eq!(
            cgroup.read_usage(&mut FileReader::default()),
            None,
            "it is gone"
        );
    }

    #[test]
    fn v1_tolerates_missing_controllers() {
        let folder = folder(&[
            ("cpuacct.usage", "1500000\n"),
            ("memory.usage_in_bytes", "1000000\n"),
            ("memory.limit_in_bytes", "67108864\n"),
            (
                "memory.stat",
                "inactive_file 1\ntotal_rss 5\ntotal_inactive_file 300000\n",
            ),
        ]);
        let path = folder.path().to_owned();
        let cgroup = Cgroup::V1 {
            cpuacct: path.clone(),
            cpu: Some(path.clone()),
            memory: Some(path.clone()),
            pids: None,
            blkio: None,
        };
        let load = cgroup.read_usage(&mut FileReader::default()).unwrap();
        assert_eq!((load.cpu_ns, load.throttled_ns), (1_500_000, 0));
        assert_eq!((load.memory_bytes, load.memory_rss_bytes), (700_000, 5));
        assert_eq!((load.memory_limit_bytes, load.pids), (64 << 20, 0));
    }
}
