//! Fault injection with kernel tools. strace delays, fails or skips the system calls of a running
//! process. A power cut shuts down a loop-mounted ext4 or XFS without flushing its journal, so
//! unsynced bytes are lost.

pub mod thin;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;

use crate::cluster::{NODES, PATIENCE, POLL, alive, report, signal};
use crate::program;

/// All system calls that make data durable.
pub const ALL_SYNCS: &str = "fdatasync,fsync,syncfs,sync_file_range,msync";

/// How long strace gets to detach before it is killed.
const DETACH_PATIENCE: Duration = Duration::from_secs(2);

/// strace, attached to all threads of a process.
#[derive(Debug)]
pub struct Strace {
    child: Child,
    calls: PathBuf,
    _dir: tempfile::TempDir,
}

impl Strace {
    /// Attaches to `pid` and injects `what` (in strace's syntax, such as `delay_exit=500000`) into
    /// `syscalls`. Returns once all threads are traced.
    pub fn attach(pid: u32, syscalls: &str, what: &str) -> Result<Strace> {
        Strace::attach_at(pid, syscalls, what, &[])
    }

    /// Like [`Strace::attach`]. If `files` names any, only the calls on those files are affected.
    pub fn attach_at(pid: u32, syscalls: &str, what: &str, files: &[PathBuf]) -> Result<Strace> {
        program::require("strace", "strace")?;
        program::require("setpriv", "util-linux")?;
        let dir = tempfile::Builder::new().prefix("ledgermq-strace-").tempdir()?;
        let (words, calls) = (dir.path().join("words"), dir.path().join("calls"));
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--", "strace", "-f", "-p", &pid.to_string()])
            .args(["-e", &format!("trace={syscalls}"), "-e", &format!("inject={syscalls}:{what}"), "-o"])
            .arg(&calls)
            .args(files.iter().flat_map(|file| [Path::new("-P"), file]))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&words)?)
            .spawn()
            .context("cannot start strace")?;
        let mut strace = Strace { child, calls, _dir: dir };
        let deadline = Instant::now() + PATIENCE;
        loop {
            let said = std::fs::read_to_string(&words)?;
            if said.contains(&format!("Process {pid} attached")) {
                return Ok(strace);
            }
            if let Some(status) = strace.child.try_wait()? {
                bail!("strace ended with {status}: {said}");
            }
            ensure!(Instant::now() < deadline, "strace is not attached to {pid} after {PATIENCE:?}: {said}");
            std::thread::sleep(POLL);
        }
    }

    /// Returns the number of system calls into which strace has injected the fault so far.
    pub fn injected(&self) -> Result<usize> {
        let calls = std::fs::read_to_string(&self.calls)?;
        // strace's output marks a delayed system call with (DELAYED), and any other injected fault
        // with (INJECTED).
        Ok(calls.lines().filter(|line| line.contains("(INJECTED)") || line.contains("(DELAYED)")).count())
    }

    /// Detaches strace and leaves the process running.
    pub fn detach(mut self) -> Result<()> {
        self.end()
    }

    fn end(&mut self) -> Result<()> {
        if self.child.try_wait()?.is_none() {
            signal(self.child.id(), Signal::TERM)?;
        }
        let deadline = Instant::now() + DETACH_PATIENCE;
        while self.child.try_wait()?.is_none() {
            if Instant::now() > deadline {
                // strace can hang on a tracee that was killed. Killing strace makes the kernel
                // detach it.
                self.child.kill()?;
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }
}

impl Drop for Strace {
    fn drop(&mut self) {
        let _ = self.end();
    }
}

/// The type of file system on the nodes' test disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileSystem {
    /// The test disks use ext4, whose tools are in Debian's package e2fsprogs.
    Ext4,
    /// The test disks use XFS, whose tools are in Debian's package xfsprogs.
    Xfs,
}

impl FileSystem {
    fn make(self) -> &'static [&'static str] {
        match self {
            FileSystem::Ext4 => &["mkfs.ext4", "-q", "-F"],
            FileSystem::Xfs => &["mkfs.xfs", "-q", "-f"],
        }
    }
}

/// Script that calls FS_IOC_SHUTDOWN (same number on XFS) on each argument, without flushing the
/// journal. The file system stops at once and loses all unsynced data. Written in Python because an
/// ioctl is `unsafe` in Rust.
const SHUT_DOWN: &str = r#"
import fcntl, os, struct, sys
roots = [os.open(path, os.O_RDONLY | os.O_DIRECTORY) for path in sys.argv[1:]]
for root in roots:
    fcntl.ioctl(root, 0x8004587D, struct.pack("I", 2))
"#;

/// Bytes of a node's disk (a sparse file).
const DISK_BYTES: u64 = 2 << 30;

/// Name of the file that fills a disk.
const FILLER: &str = "filler";

/// Name prefix of the folders that hold disks. It is followed by the pid of the process that
/// mounted them.
const PREFIX: &str = "ledgermq-disks-";

/// One loop-mounted disk per node's data folder, on which power cuts can be simulated.
#[derive(Debug)]
pub struct Disks {
    folder: Option<tempfile::TempDir>,
}

impl Disks {
    /// Creates a cluster folder and mounts a new ext4 disk at each `node-N/data`.
    pub fn new() -> Result<Disks> {
        Disks::with(FileSystem::Ext4)
    }

    /// Like `new`, with the given file system.
    pub fn with(system: FileSystem) -> Result<Disks> {
        Disks::sized(system, DISK_BYTES)
    }

    /// Like `with`, with the given disk size.
    pub fn sized(system: FileSystem, disk_bytes: u64) -> Result<Disks> {
        program::require_root()?;
        for (tool, package) in
            [("mkfs.ext4", "e2fsprogs"), ("mkfs.xfs", "xfsprogs"), ("mount", "mount"), ("python3", "python3")]
        {
            program::require(tool, package)?;
        }
        unmount_of_dead_processes()?;
        let prefix = format!("{PREFIX}{}-", std::process::id());
        let disks = Disks { folder: Some(tempfile::Builder::new().prefix(&prefix).tempdir()?) };
        for node in 1..=NODES {
            let image = disks.image(node);
            File::create(&image)?.set_len(disk_bytes)?;
            let (tool, options) = system.make().split_first().context("the mkfs command is empty")?;
            program::run(Command::new(format!("/usr/sbin/{tool}")).args(options).arg(&image))?;
            std::fs::create_dir_all(disks.mount_point(node))?;
            disks.mount(node)?;
        }
        Ok(disks)
    }

    /// Returns the folder of the test cluster, under which the disks are mounted.
    pub fn dir(&self) -> &Path {
        self.folder.as_ref().expect("only drop takes the folder").path()
    }

    fn image(&self, node: u64) -> PathBuf {
        self.dir().join(format!("disk-{node}.image"))
    }

    fn mount_point(&self, node: u64) -> PathBuf {
        self.dir().join(format!("node-{node}/data"))
    }

    fn mount(&self, node: u64) -> Result<()> {
        program::run(Command::new("mount").args(["-o", "loop"]).arg(self.image(node)).arg(self.mount_point(node)))?;
        Ok(())
    }

    /// Fills a node's disk until only `left` bytes are free.
    pub fn fill(&self, node: u64, left: u64) -> Result<()> {
        let disk = rustix::fs::statvfs(self.mount_point(node))?;
        let free = disk.f_bavail * disk.f_frsize;
        let filler = File::create(self.mount_point(node).join(FILLER))?;
        let flags = rustix::fs::FallocateFlags::empty();
        rustix::fs::fallocate(&filler, flags, 0, free.saturating_sub(left).max(1))?;
        Ok(())
    }

    /// Removes the file that [`Disks::fill`] created.
    pub fn make_room(&self, node: u64) -> Result<()> {
        Ok(std::fs::remove_file(self.mount_point(node).join(FILLER))?)
    }

    /// Cuts the power of all disks within about a millisecond. The processes keep running and get
    /// EIO.
    pub fn cut_power(&self) -> Result<()> {
        self.cut_power_of(1..=NODES)
    }

    /// Cuts the power of these nodes' disks.
    pub fn cut_power_of(&self, nodes: impl IntoIterator<Item = u64>) -> Result<()> {
        let points = nodes.into_iter().map(|node| self.mount_point(node));
        program::run(Command::new("python3").args(["-c", SHUT_DOWN]).args(points)).map(|_| ())
    }

    /// Remounts all disks once no process uses them. Only synced data survives.
    pub fn restore_power(&self) -> Result<()> {
        self.restore_power_of(1..=NODES)
    }

    /// Like `restore_power`, for the disks of these nodes.
    pub fn restore_power_of(&self, nodes: impl IntoIterator<Item = u64>) -> Result<()> {
        for node in nodes {
            let deadline = Instant::now() + PATIENCE;
            loop {
                let output = program::output(Command::new("umount").arg(self.mount_point(node)))?;
                if output.status.success() {
                    break;
                }
                // Unmounting is retried until the deadline, because a process that was killed a
                // moment ago may still hold a file.
                ensure!(Instant::now() < deadline, "disk {node} stays busy: {}", program::words(&output));
                std::thread::sleep(POLL);
            }
            // Another test's mount namespace may hold a copy of the mount, which keeps the dead
            // file system alive. The kernel drops such copies when the mount point is removed.
            std::fs::remove_dir(self.mount_point(node))?;
            std::fs::create_dir(self.mount_point(node))?;
            self.mount(node)?;
        }
        Ok(())
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        let Some(folder) = self.folder.take() else { return };
        for node in 1..=NODES {
            unmount(&folder.path().join(format!("node-{node}/data")));
        }
        if let Err(e) = folder.close() {
            report(&format!("cannot remove the disks: {e}"));
        }
    }
}

/// Unmounts lazily, even if the file system is still in use.
fn unmount(point: &Path) {
    let _ = program::output(Command::new("umount").arg("--lazy").arg(point));
}

/// Unmounts and removes the disks that killed tests left behind.
fn unmount_of_dead_processes() -> Result<()> {
    for line in std::fs::read_to_string("/proc/mounts")?.lines() {
        let Some(point) = line.split(' ').nth(1) else { continue };
        let Some((_, rest)) = point.split_once(PREFIX) else { continue };
        let pid: u32 = rest.split('-').next().and_then(|pid| pid.parse().ok()).unwrap_or(0);
        if pid != 0 && !alive(pid)? {
            let point = Path::new(point);
            unmount(point);
            if let Some(folder) = point.ancestors().nth(2) {
                let _ = std::fs::remove_dir_all(folder);
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;
    use crate::cluster::await_that;

    /// Synced bytes must survive a power cut and unsynced bytes must not. All power tests rely on
    /// this.
    #[test]
    fn a_power_cut_keeps_synced_bytes_and_loses_the_rest() {
        for system in [FileSystem::Ext4, FileSystem::Xfs] {
            let disks = Disks::with(system).unwrap();
            let point = disks.mount_point(2);
            let mut synced = File::create(point.join("synced")).unwrap();
            synced.write_all(b"kept").unwrap();
            synced.sync_all().unwrap();
            File::open(&point).unwrap().sync_all().unwrap();
            synced.write_all(b"lost").unwrap();
            std::fs::write(point.join("unsynced"), b"lost").unwrap();
            disks.cut_power().unwrap();
            assert!(synced.sync_data().is_err(), "a sync succeeded on a disk without power");
            drop(synced);
            // Imitate another test's mount namespace, which holds a copy of every mount until the
            // shell's input ends. Restoring power must work nevertheless.
            let mut namespace = Command::new("unshare");
            namespace.args(["--mount", "sh", "-c", "echo; read line"]).stdin(Stdio::piped()).stdout(Stdio::piped());
            let mut namespace = namespace.spawn().unwrap();
            namespace.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
            disks.restore_power().unwrap();
            namespace.wait().unwrap();
            // The journal commits periodically, so a file's name or length may survive without its
            // data.
            let read = |name| std::fs::read_to_string(point.join(name)).unwrap_or_default();
            assert_eq!(read("synced").trim_end_matches('\0'), "kept");
            assert_eq!(read("unsynced").trim_end_matches('\0'), "");
        }
    }

    /// Injected delays and no-ops must reach a running process. All fsync tests rely on this. A
    /// call that is in progress when strace detaches may fail with ENOSYS.
    #[test]
    fn strace_delays_and_disables_the_syncs_of_a_running_process() {
        const SYNC_FOR_EVER: &str = r#"
import errno, os, sys, time
file = os.open(sys.argv[1], os.O_CREAT | os.O_WRONLY)
while True:
    os.pwrite(file, b"x", 0)
    begin = time.monotonic()
    try:
        os.fdatasync(file)
    except OSError as error:
        if error.errno != errno.ENOSYS: raise
    os.pwrite(1, b"%d\n" % ((time.monotonic() - begin) * 1000), 0)
    time.sleep(0.01)
"#;
        program::require("python3", "python3").unwrap();
        let dir = tempfile::tempdir().unwrap();
        let out = dir.path().join("out");
        let mut child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "--", "python3", "-c", SYNC_FOR_EVER])
            .arg(dir.path().join("file"))
            .stdout(File::create(&out).unwrap())
            .spawn()
            .unwrap();
        let slowest = || -> u64 {
            let text = std::fs::read_to_string(&out).unwrap();
            text.lines().next().and_then(|line| line.parse().ok()).unwrap_or(0)
        };
        let strace = Strace::attach(child.id(), "fdatasync", "delay_exit=300000").unwrap();
        await_that("a delay is seen", PATIENCE, || Ok(slowest() >= 300)).unwrap();
        strace.detach().unwrap();
        let strace = Strace::attach(child.id(), ALL_SYNCS, "retval=0").unwrap();
        await_that("a call is injected", PATIENCE, || Ok(strace.injected()? > 0)).unwrap();
        drop(strace);
        assert!(alive(child.id()).unwrap());
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(!alive(child.id()).unwrap());
    }
}
