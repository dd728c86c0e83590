/* For LD_PRELOAD with glibc: counts the bytes that a process copies and fills in user space.
 *
 * The counts are in the file $COPY_COUNTS/PID, an array of `struct site`. The first site has the
 * totals. If $COPY_COUNTS_CALLERS is set, each call stack gets one of the others.
 *
 * The daemon's allocator is linked statically and calls these functions too, so zeroed and
 * reallocated blocks are counted. Pages that the kernel zeroes are not. */
#define _GNU_SOURCE
#include <execinfo.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/auxv.h>
#include <sys/mman.h>
#include <unistd.h>

/* Smaller calls move values, not payloads, and depend on how the program was optimised. */
#define BYTES_MIN 4096
#define SITES 4096
#define FRAMES 29

enum kind { COPIED, ZEROED };

struct site {
    uint64_t bytes[2];
    uint64_t hash;
    /* Return addresses, relative to the program's entry point. */
    int64_t frames[FRAMES];
};

/* glibc's own functions, under names that this library does not replace. */
void *__memmove_chk(void *to, const void *from, size_t length, size_t room);
void *__memset_chk(void *to, int byte, size_t length, size_t room);

static struct site *sites;
static int wants_callers;
static __thread int is_unwinding __attribute__((tls_model("initial-exec")));

__attribute__((constructor)) static void map_counts(void) {
    char path[4096];
    size_t size = SITES * sizeof *sites;
    snprintf(path, sizeof path, "%s/%d", getenv("COPY_COUNTS"), getpid());
    int file = open(path, O_RDWR | O_CREAT, 0600);
    if (file < 0 || ftruncate(file, size) != 0) abort();
    wants_callers = getenv("COPY_COUNTS_CALLERS") != NULL;
    sites = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (sites == MAP_FAILED) abort();
    close(file);
}

/* Returns NULL if the table is full. */
static struct site *find_site(void **frames, int depth) {
    uint64_t hash = 0;
    for (int i = 0; i < depth; i++) hash = (hash ^ (uint64_t)frames[i]) * 0x100000001b3;
    for (int probe = 0; probe < SITES; probe++) {
        struct site *site = &sites[1 + (hash + probe) % (SITES - 1)];
        uint64_t owner = __sync_val_compare_and_swap(&site->hash, 0, hash);
        if (owner == 0) {
            int64_t entry = getauxval(AT_ENTRY);
            for (int i = 0; i < depth; i++) site->frames[i] = (int64_t)frames[i] - entry;
        }
        if (owner == 0 || owner == hash) return site;
    }
    return NULL;
}

static void count(enum kind kind, size_t length) {
    if (length < BYTES_MIN || !sites || is_unwinding) return;
    __sync_fetch_and_add(&sites[0].bytes[kind], length);
    if (!wants_callers) return;
    void *frames[FRAMES];
    is_unwinding = 1;
    struct site *site = find_site(frames, backtrace(frames, FRAMES));
    is_unwinding = 0;
    if (site) __sync_fetch_and_add(&site->bytes[kind], length);
}

void *memmove(void *to, const void *from, size_t length) {
    if (to != from) count(COPIED, length);
    return __memmove_chk(to, from, length, length);
}

void *memcpy(void *to, const void *from, size_t length) { return memmove(to, from, length); }

void *memset(void *to, int byte, size_t length) {
    count(ZEROED, length);
    return __memset_chk(to, byte, length, length);
}
