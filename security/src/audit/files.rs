//! The files of the audit trail, and their retention.
//!
//! Changes and refusals each have a current file and one older file, whose name ends in `.1`. When
//! the current file is full, it replaces the older one.
//!
//! A tenant can fill `changes.jsonl` with requests about its own topics. Before an older file is
//! replaced, its changes of users and rights therefore move to `changes.jsonl.2`, which in turn
//! replaces `changes.jsonl.3`. Each of the six files holds up to a sixth of `retention_bytes`.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Lower bound for the total size of the audit files, in bytes. A smaller configured size is raised
/// to this.
const RETENTION_BYTES_MIN: u64 = 64 << 10;

/// The text that marks a line about users or rights. No value can contain it, because JSON escapes
/// quotes.
const ACCESS_MARK: &str = r#""event":"change""#;

/// The audit file to which a line belongs: the one for changes or the one for refusals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trail {
    Changes,
    Refusals,
}

/// The folder of the audit trail. Only the writer's thread uses it.
#[derive(Debug)]
pub(super) struct Files {
    dir: PathBuf,
    file_bytes_max: u64,
    /// Whether the last write of an audit line failed. A lasting failure is logged only once.
    is_failing: bool,
}

impl Files {
    pub(super) fn new(dir: &Path, retention_bytes: u64) -> Self {
        Self { dir: dir.to_owned(), file_bytes_max: retention_bytes.max(RETENTION_BYTES_MIN) / 6, is_failing: false }
    }

    pub(super) fn create_dir(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o750).create(&self.dir)
    }

    /// Appends the lines of one event. A failure loses these lines, and the next event tries again.
    pub(super) fn append(&mut self, trail: Trail, line: &str) {
        let written = self.try_append(trail, line);
        if let Err(error) = &written
            && !self.is_failing
        {
            tracing::error!(dir = %self.dir.display(), %error, "cannot write the audit trail, so its lines are lost");
        }
        self.is_failing = written.is_err();
    }

    fn try_append(&self, trail: Trail, line: &str) -> io::Result<()> {
        self.create_dir()?;
        match trail {
            Trail::Refusals => self.append_to("refusals.jsonl", "refusals.jsonl.1", line, |_| Ok(())),
            Trail::Changes => self.append_to("changes.jsonl", "changes.jsonl.1", line, |old| self.keep_access(old)),
        }
    }

    /// Copies the changes of users and rights out of a file that is about to be replaced.
    fn keep_access(&self, old: &Path) -> io::Result<()> {
        let file = match File::open(old) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file?,
        };
        let mut kept = String::new();
        for line in BufReader::new(file).split(b'\n') {
            let line = line?;
            if let Some(line) = str::from_utf8(&line).ok().filter(|line| line.contains(ACCESS_MARK)) {
                kept.extend([line, "\n"]);
            }
        }
        if kept.is_empty() { Ok(()) } else { self.append_to("changes.jsonl.2", "changes.jsonl.3", &kept, |_| Ok(())) }
    }

    /// Appends lines to the file `name`. A full file first replaces the file `older`, which is
    /// passed to `before_loss`. The file is opened each time, so that an operator can move or
    /// delete it at any time.
    fn append_to(
        &self,
        name: &str,
        older: &str,
        lines: &str,
        before_loss: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<()> {
        let (path, older) = (self.dir.join(name), self.dir.join(older));
        let open = || OpenOptions::new().append(true).create(true).mode(0o640).open(&path);
        let mut file = open()?;
        let mut len = file.metadata()?.len();
        if len > 0 && len + lines.len() as u64 > self.file_bytes_max {
            before_loss(&older)?;
            fs::rename(&path, older)?;
            (file, len) = (open()?, 0);
        }
        // After a failed write, truncate the file again: a full disk can take half a line, which
        // would also spoil the next line.
        file.write_all(lines.as_bytes()).inspect_err(|_| drop(file.set_len(len)))
    }
}
