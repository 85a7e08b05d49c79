"""Changes what servers see of their disk: slower syncs, or a cold cache."""

import ctypes
import os
import struct
from contextlib import suppress
from pathlib import Path

from . import programs

# The numbers of pidfd_open(2) and process_madvise(2). They are the same on x86-64 and arm64.
PIDFD_OPEN = 434
PROCESS_MADVISE = 440
MADV_PAGEOUT = 21


class SlowSyncs:
    """Adds a time to each sync of the servers that start with `variables`. That time begins at zero."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.file = folder / "sync-delay"
        self.file.write_bytes(bytes(8))
        self.variables = {"SYNC_DELAY_FILE": str(self.file), "LD_PRELOAD": str(programs.slow_syncs())}

    def set_delay(self, seconds: float) -> None:
        # The servers have mapped the file, so it must not shrink.
        with self.file.open("r+b") as delay:
            delay.write(struct.pack("q", round(seconds * 1e6)))

    def dev_options(self) -> list[str]:
        """Returns the options of `ledgermq dev` that give its nodes this disk."""
        return ["--under", " ".join(["env", *(f"{name}={value}" for name, value in self.variables.items())])]


def evict(folder: Path, pids: list[int]) -> None:
    """Takes the files below a folder out of the page cache, also where these processes have mapped them."""
    os.sync()
    for pid in pids:
        page_out(pid, folder)
    for file in folder.rglob("*"):
        # A server may delete a file meanwhile.
        with suppress(FileNotFoundError):
            if file.is_file():
                with file.open("rb") as opened:
                    os.posix_fadvise(opened.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def page_out(pid: int, folder: Path) -> None:
    """Frees the pages of a process's mappings of files below a folder. That needs root."""
    libc = ctypes.CDLL(None, use_errno=True)
    # Portable builds of Python lack os.pidfd_open.
    process = libc.syscall(PIDFD_OPEN, pid, 0)
    if process < 0:
        raise OSError(ctypes.get_errno(), f"the process {pid} cannot be opened")
    try:
        for line in Path(f"/proc/{pid}/maps").read_text().splitlines():
            if f" {folder}/" in line:
                start, end = (int(address, 16) for address in line.split()[0].split("-"))
                span = (ctypes.c_size_t * 2)(start, end - start)
                # A mapping may have ended meanwhile. The count of read bytes shows whether the cache was cold.
                libc.syscall(PROCESS_MADVISE, process, span, ctypes.c_size_t(1), MADV_PAGEOUT, 0)
    finally:
        os.close(process)


def bytes_read(pids: list[int]) -> int:
    """Returns the bytes that processes have read from disks since their start."""
    return sum(int(Path(f"/proc/{pid}/io").read_text().split("\nread_bytes:")[1].split()[0]) for pid in pids)
