//! Finds the control groups of this process, in cgroup v1 and v2.

use std::fs;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CgroupVersion {
    V1,
    V2,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cgroup {
    pub(super) directory: PathBuf,
    pub(super) version: CgroupVersion,
}

impl Cgroup {
    /// Returns the process's cgroups that may have `controller`, and their visible ancestors. `root` is the root of the file
    /// system.
    pub(super) fn find(root: &Path, controller: &str) -> Vec<Cgroup> {
        let read = |file: &str| fs::read_to_string(root.join(file)).unwrap_or_default();
        let (own, mounts) = (read("proc/self/cgroup"), read("proc/self/mountinfo"));
        let mounts = mounts.lines().filter_map(|line| Mount::read(line, controller));
        mounts.flat_map(|mount| mount.groups(root, &own, controller)).collect()
    }
}

/// A `mountinfo` line for a cgroup hierarchy that may have the controller.
struct Mount<'a> {
    /// The cgroup at the mount point.
    top: &'a str,
    point: &'a str,
    version: CgroupVersion,
}

impl<'a> Mount<'a> {
    fn read(line: &'a str, controller: &str) -> Option<Mount<'a>> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        let (top, point) = (fields.next()?, fields.next()?);
        let mut fields = file_system.split(' ');
        let (kind, _, options) = (fields.next()?, fields.next()?, fields.next()?);
        let version = match kind {
            "cgroup2" => CgroupVersion::V2,
            "cgroup" if options.split(',').any(|option| option == controller) => CgroupVersion::V1,
            _ => return None,
        };
        Some(Mount { top, point, version })
    }

    /// Returns the process's cgroup in this hierarchy and its ancestors. `own` is the content of `/proc/self/cgroup`.
    fn groups(&self, root: &Path, own: &str, controller: &str) -> Vec<Cgroup> {
        let of_line = |line: &str| {
            let mut fields = line.splitn(3, ':').skip(1);
            let (controllers, path) = (fields.next()?, fields.next()?);
            let is_here = match self.version {
                CgroupVersion::V1 => controllers.split(',').any(|name| name == controller),
                CgroupVersion::V2 => controllers.is_empty(),
            };
            is_here.then(|| path.to_owned())
        };
        let point = root.join(self.point.trim_start_matches('/'));
        let path = own.lines().find_map(of_line).unwrap_or_default();
        // In a container, the mount point may be the container's own cgroup while the path is the host's.
        let below = Path::new(&path).strip_prefix(self.top).unwrap_or(Path::new(""));
        let below = if point.join(below).is_dir() { below } else { Path::new("") };
        let group = |path: &Path| Cgroup { directory: point.join(path), version: self.version };
        below.ancestors().map(group).collect()
    }
}
