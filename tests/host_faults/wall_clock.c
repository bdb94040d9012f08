/* Preloaded into a peer: a wall clock that the test sets, also for OpenSSL and the workers. Other clocks stay
 * true. Debian 12's libfaketime cannot do that without breaking Python's time.sleep.
 *
 * The file named in WALL_CLOCK_FILE holds a `struct setting`; all zeros mean the true time. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile struct setting { double since_wall, step_s, lost_share; } *setting;
static int (*true_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void load(void) {
    int file = open(getenv("WALL_CLOCK_FILE"), O_RDONLY);
    setting = mmap(NULL, sizeof *setting, PROT_READ, MAP_SHARED, file, 0);
    if (setting == MAP_FAILED) abort();
    close(file);
    true_gettime = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    if (!true_gettime) load();
    int failed = true_gettime(clock, now);
    if (failed || clock != CLOCK_REALTIME) return failed;
    double wall = now->tv_sec + now->tv_nsec / 1e9;
    wall += setting->step_s - (wall - setting->since_wall) * setting->lost_share;
    now->tv_sec = wall;
    now->tv_nsec = (wall - now->tv_sec) * 1e9;
    return 0;
}

int gettimeofday(struct timeval *now, void *zone) {
    struct timespec exact;
    clock_gettime(CLOCK_REALTIME, &exact);
    TIMESPEC_TO_TIMEVAL(now, &exact);
    return 0;
}

time_t time(time_t *copy) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    return copy ? (*copy = now.tv_sec) : now.tv_sec;
}
