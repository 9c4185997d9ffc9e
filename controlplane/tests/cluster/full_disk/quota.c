/* A preloaded library that makes writes to regular files fail with EDQUOT while the file $WRITES_FAIL exists, and syncs
   while $SYNCS_FAIL exists. Few kernels of test machines have quotas, and none applies them to root. */
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int fails(int fd, const char *variable) {
    struct stat about;
    if (fd <= 2 || fstat(fd, &about) != 0 || !S_ISREG(about.st_mode) || access(getenv(variable), F_OK) != 0) return 0;
    errno = EDQUOT;
    return 1;
}

ssize_t write(int fd, const void *from, size_t count) {
    return fails(fd, "WRITES_FAIL") ? -1 : syscall(SYS_write, fd, from, count);
}

int fsync(int fd) { return fails(fd, "SYNCS_FAIL") ? -1 : (int)syscall(SYS_fsync, fd); }

int fdatasync(int fd) { return fails(fd, "SYNCS_FAIL") ? -1 : (int)syscall(SYS_fdatasync, fd); }
