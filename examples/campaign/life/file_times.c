// Shifts the modification times of files by the days in FAKETIME. Rust reads them with statx, which
// libfaketime 0.9.10 does not intercept, so a file that was just written would look months old.

#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int statx(int dir, const char *path, int flags, unsigned mask, struct statx *status) {
    int result = syscall(SYS_statx, dir, path, flags, mask, status);
    const char *days = getenv("FAKETIME");
    if (result == 0 && days) {
        status->stx_mtime.tv_sec += atol(days) * 86400;
    }
    return result;
}
