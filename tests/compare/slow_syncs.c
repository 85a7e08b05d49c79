// Makes each sync longer, like a slow disk. scripts/measuring/disk.py preloads this library into servers.
// The file that SYNC_DELAY_FILE names holds the delay in microseconds, as a 64-bit integer. The
// script changes that number while the nodes run. The library cannot delay syncfs, which the nodes call
// directly. That call flushes the queue files in the background, and no send waits for it.
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *delay_us;

__attribute__((constructor)) static void map_delay() {
    const char *path = getenv("SYNC_DELAY_FILE");
    int file = path ? open(path, O_RDONLY) : -1;
    delay_us = mmap(nullptr, sizeof *delay_us, PROT_READ, MAP_SHARED, file, 0);
    if (delay_us == MAP_FAILED) abort();
    close(file);
}

static int delayed(long result) {
    struct timespec left = {*delay_us / 1000000, *delay_us % 1000000 * 1000};
    while (result == 0 && *delay_us > 0 && nanosleep(&left, &left) != 0) {}
    return (int)result;
}

int fdatasync(int file) { return delayed(syscall(SYS_fdatasync, file)); }

int fsync(int file) { return delayed(syscall(SYS_fsync, file)); }

int msync(void *start, size_t bytes, int flags) { return delayed(syscall(SYS_msync, start, bytes, flags)); }
