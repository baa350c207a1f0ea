/* Preloaded into Python on Linux, it lists, holds, fails and delays the disk syncs of the whole process. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

atomic_int listing;            /* a descriptor that gets a line for each sync: what waits for it, and its file */
atomic_int hold_next, is_held; /* the next sync waits until `is_held` is 0 again, or for `hold_next` seconds */
atomic_int fail_next;          /* the errno of the next sync */
atomic_int delay_microseconds;

static void list(int file) {
    int (*has_gil)(void) = dlsym(RTLD_DEFAULT, "PyGILState_Check");
    char link[32], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    int length = readlink(link, path, sizeof path);
    const char *waiting = has_gil() ? "process" : syscall(SYS_gettid) == getpid() ? "main-thread" : "thread";
    dprintf(listing, "%s %.*s\n", waiting, length < 0 ? 0 : length, path);
}

static int watched(long call, int file) {
    int seconds = atomic_exchange(&hold_next, 0), failure = atomic_exchange(&fail_next, 0);
    if (listing) list(file);
    if (seconds) {
        is_held = 1;
        for (int waited = 0; is_held && waited < 1000 * seconds; waited++) usleep(1000);
        is_held = 0;
    }
    if (delay_microseconds) usleep(delay_microseconds);
    if (!failure) return syscall(call, file);
    errno = failure;
    return -1;
}

int fsync(int file) { return watched(SYS_fsync, file); }
int fdatasync(int file) { return watched(SYS_fdatasync, file); }
