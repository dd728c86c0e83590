/* For LD_PRELOAD: syncing a file fails with EIO while $FAILING_SYNC_LINK is a hard link to it. */
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int fd) {
    const char *link_path = getenv("FAILING_SYNC_LINK");
    struct stat failing, synced;
    if (link_path && stat(link_path, &failing) == 0 && fstat(fd, &synced) == 0 &&
        failing.st_dev == synced.st_dev && failing.st_ino == synced.st_ino) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    return fsync(fd);
}
