// Preloaded into Redis and PostgreSQL by proofclock_test.go: their wall clock is ahead by the seconds in a file, and their monotonic one is the machine's.
// The file is in $RINGSIDE_CLOCKS and has the name of the directory in which the program is started; without one nothing is changed.
//
// It is mapped, so that all processes of a server step in the same moment and asking for the time stays cheap; libfaketime gives one or the other.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *ahead;
static int (*machine)(clockid_t, struct timespec *);

__attribute__((constructor)) static void begin(void) {
	char dir[PATH_MAX], path[2 * PATH_MAX];
	const char *clocks = getenv("RINGSIDE_CLOCKS");
	machine = dlsym(RTLD_NEXT, "clock_gettime");
	if (!clocks || !getcwd(dir, sizeof dir)) return;
	snprintf(path, sizeof path, "%s/%s", clocks, basename(dir));
	int fd = open(path, O_RDONLY);
	if (fd < 0) return;
	void *mapped = mmap(NULL, sizeof *ahead, PROT_READ, MAP_SHARED, fd, 0);
	if (mapped != MAP_FAILED) ahead = mapped;
	close(fd);
}

int clock_gettime(clockid_t id, struct timespec *now) {
	// An allocator may ask before begin has run.
	int failed = machine ? machine(id, now) : syscall(SYS_clock_gettime, id, now);
	if (!failed && ahead && (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE)) now->tv_sec += *ahead;
	return failed;
}

int gettimeofday(struct timeval *restrict out, void *restrict zone) {
	struct timespec now;
	if (zone) memset(zone, 0, sizeof(struct timezone));
	if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
	TIMESPEC_TO_TIMEVAL(out, &now);
	return 0;
}

time_t time(time_t *out) {
	struct timespec now;
	if (clock_gettime(CLOCK_REALTIME, &now)) return -1;
	if (out) *out = now.tv_sec;
	return now.tv_sec;
}
