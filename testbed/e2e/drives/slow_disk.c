/* For LD_PRELOAD: a disk whose writes and syncs can be delayed.
 *
 * While the file $SLOW_DISK holds "CALL PART MILLISECONDS", each "write" or "sync" of a file with
 * PART in its path takes that much longer. Removing the file ends all delays at once. */
#define _GNU_SOURCE
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

static void delay(const char *call, int fd) {
    const char *control = getenv("SLOW_DISK");
    FILE *file = control ? fopen(control, "r") : NULL;
    if (!file) return;
    char slowed[16], part[256], link[64], path[4096] = {0};
    int millis;
    int fields = fscanf(file, "%15s %255s %d", slowed, part, &millis);
    fclose(file);
    if (fields != 3 || strcmp(slowed, call) != 0) return;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, part)) return;
    for (; millis > 0 && access(control, F_OK) == 0; millis -= 100) usleep(100000);
}

ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t offset) {
    delay("write", fd);
    return syscall(SYS_pwrite64, fd, bytes, length, offset);
}

ssize_t pwritev(int fd, const struct iovec *pieces, int count, off_t offset) {
    delay("write", fd);
    return syscall(SYS_pwritev, fd, pieces, count, offset, 0);
}

int fdatasync(int fd) {
    delay("sync", fd);
    return syscall(SYS_fdatasync, fd);
}
