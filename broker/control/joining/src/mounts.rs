//! Notices a birth mark that lies on the data disk. Such a mark is missing whenever the data is.

use std::path::Path;

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};

/// Whether both paths are on one mount that can be missing. The root is there while the node runs.
pub(crate) fn go_missing_together(first: &Path, second: &Path) -> bool {
    let mount = mount_of(first);
    mount.is_some() && mount == mount_of(second) && mount != mount_of(Path::new("/"))
}

/// Returns the id of the mount that holds `path`, or would hold it. Linux has the ids since 5.8.
fn mount_of(path: &Path) -> Option<u64> {
    let path = std::path::absolute(path).ok()?;
    let stat = path.ancestors().find_map(|it| statx(CWD, it, AtFlags::empty(), StatxFlags::MNT_ID).ok())?;
    (stat.stx_mask & StatxFlags::MNT_ID.bits() != 0).then_some(stat.stx_mnt_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shared_mount_other_than_the_root_counts() {
        let together = |first: &str, second: &str| go_missing_together(Path::new(first), Path::new(second));
        assert!(together("/proc/no/data", "/proc/no-mark"));
        assert!(!together("/proc/no/data", "/no-mark"));
        assert!(!together("/no/data", "/no-mark"));
    }
}
