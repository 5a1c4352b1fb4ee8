/* Preloaded into a server (LD_PRELOAD): delays each fsync and fdatasync by the time in the control file of slow_disk.py.
 *
 * The library of testing/faults does not suit measurements: it turns every clock_gettime into a system call. */

#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static _Atomic int64_t *delay_us;

__attribute__((constructor)) static void load(void) {
    const char *path = getenv("SLOW_DISK_CONTROL");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *memory = mmap(NULL, sizeof *delay_us, PROT_READ, MAP_SHARED, file, 0);
    close(file);
    if (memory != MAP_FAILED) delay_us = memory;
}

static int sync_file(long call, int file) {
    int64_t us = delay_us ? *delay_us : 0;
    struct timespec left = {us / 1000000, us % 1000000 * 1000};
    while (us && nanosleep(&left, &left) != 0 && errno == EINTR) {
    }
    return (int)syscall(call, file);
}

int fdatasync(int file) { return sync_file(SYS_fdatasync, file); }

int fsync(int file) { return sync_file(SYS_fsync, file); }
