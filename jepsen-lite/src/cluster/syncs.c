/* Counts the syncs of one process, and delays each by the milliseconds in a file, which may change at any time. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

#define STEP_MS 10

static volatile struct {
    int64_t delay_ms;
    uint64_t count;
} *control;

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("JEPSEN_SYNCS");
    int file = path ? open(path, O_RDWR | O_CLOEXEC) : -1;
    if (file < 0) return;
    void *map = mmap(0, sizeof *control, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    close(file);
    if (map != MAP_FAILED) control = map;
}

static int delayed(long call, int file) {
    if (control) {
        __atomic_fetch_add(&control->count, 1, __ATOMIC_RELAXED);
        for (int64_t waited = 0; waited < control->delay_ms; waited += STEP_MS) usleep(STEP_MS * 1000);
    }
    return (int)syscall(call, file);
}

int fsync(int file) { return delayed(SYS_fsync, file); }

int fdatasync(int file) { return delayed(SYS_fdatasync, file); }
