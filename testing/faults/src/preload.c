/* Preloaded into a server (LD_PRELOAD). Injects the disk, wall-clock and DNS faults set in the control file,
 * whose fields preload.rs writes. Other calls go straight to the kernel. */

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* In the order of `Field` in preload.rs. */
struct control {
    _Atomic int64_t loaded;
    /* Number of calls affected by a fault. */
    _Atomic int64_t met;
    /* Offset added to the wall clock. */
    _Atomic int64_t clock_ms;
    /* Delay added to each sync. */
    _Atomic int64_t sync_ms;
    /* All writes fail with EROFS. */
    _Atomic int64_t read_only;
    /* Log writes are acknowledged and discarded. */
    _Atomic int64_t loses;
    /* If not 0, the last byte of the only address whose name resolves. */
    _Atomic int64_t only_host;
};

static struct control *control;

__attribute__((constructor)) static void load(void) {
    const char *path = getenv("OSTLER_FAULTS_CONTROL");
    if (!path) return;
    long file = syscall(SYS_openat, AT_FDCWD, path, O_RDWR | O_CLOEXEC, 0);
    if (file < 0) return;
    void *memory = mmap(NULL, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, (int)file, 0);
    close((int)file);
    if (memory == MAP_FAILED) return;
    control = memory;
    control->loaded = 1;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = (int)syscall(SYS_clock_gettime, clock, time);
    int64_t ahead = control && clock == CLOCK_REALTIME && result == 0 ? control->clock_ms : 0;
    if (ahead) {
        control->met++;
        int64_t ms = (int64_t)time->tv_sec * 1000 + time->tv_nsec / 1000000 + ahead;
        time->tv_sec = ms / 1000;
        time->tv_nsec = ms % 1000 * 1000000 + time->tv_nsec % 1000000;
    }
    return result;
}

/* Resolves the names of `host_name` in preload.rs. */
int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    __typeof__(getaddrinfo) *next = dlsym(RTLD_NEXT, "getaddrinfo");
    unsigned char a, b, c, d;
    char address[16];
    int end = 0;
    if (control && name && sscanf(name, "ip-%hhu-%hhu-%hhu-%hhu.test%n", &a, &b, &c, &d, &end) == 4 && end) {
        if (control->only_host && control->only_host != d) return EAI_AGAIN;
        snprintf(address, sizeof address, "%d.%d.%d.%d", a, b, c, d);
        name = address;
    }
    return next(name, service, hints, found);
}

static int refused(void) {
    if (!control || !control->read_only) return 0;
    control->met++;
    errno = EROFS;
    return 1;
}

static int64_t monotonic_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec;
}

static int sync_file(long call, int file) {
    if (refused()) return -1;
    if (control && control->sync_ms) control->met++;
    /* Sleep in steps, so that a hung sync resumes when the fault is healed. */
    for (int64_t began = monotonic_ns(), left; control && (left = began + control->sync_ms * 1000000 - monotonic_ns()) > 0;) {
        struct timespec step = {0, left < 5000000 ? left : 5000000};
        nanosleep(&step, NULL);
    }
    return (int)syscall(call, file);
}

int fdatasync(int file) { return sync_file(SYS_fdatasync, file); }

int fsync(int file) { return sync_file(SYS_fsync, file); }

static int is_log(int file) {
    char link[64], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path);
    return length > 4 && memcmp(path + length - 4, ".wal", 4) == 0;
}

ssize_t pwrite64(int file, const void *bytes, size_t length, off64_t at) {
    if (refused()) return -1;
    if (control && control->loses && is_log(file)) {
        control->met++;
        return (ssize_t)length;
    }
    return syscall(SYS_pwrite64, file, bytes, length, at);
}

int open64(const char *path, int flags, ...) {
    va_list more;
    va_start(more, flags);
    int mode = flags & (O_CREAT | O_TMPFILE) ? va_arg(more, int) : 0;
    va_end(more);
    int writes = (flags & O_ACCMODE) != O_RDONLY || flags & O_CREAT;
    if (writes && strncmp(path, "/dev/", 5) != 0 && refused()) return -1;
    return (int)syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

int rename(const char *from, const char *to) {
    return refused() ? -1 : (int)syscall(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0);
}

int unlink(const char *path) { return refused() ? -1 : (int)syscall(SYS_unlinkat, AT_FDCWD, path, 0); }
