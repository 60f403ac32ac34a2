/*
 * Takes the real clock and the real random numbers away from the main thread of a process, on which
 * its seed runs. Other threads keep them, since the watchdog needs real time.
 *
 * Random numbers follow from ORCH_SIM_SEED. The clocks stand still unless the thread sleeps: a sleep
 * returns at once and advances them, which is how the simulation passes on its own time.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/random.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000
/* EPOCH of kernel.rs, in seconds. */
#define EPOCH 1700000000

static __thread int is_seeded;
static uint64_t random_state;
static uint64_t elapsed_nanos;

__attribute__((constructor)) static void begin(void) {
  const char *seed = getenv("ORCH_SIM_SEED");
  if (!seed) return;
  random_state = strtoull(seed, NULL, 10);
  is_seeded = 1;
  /* Programs that the seed starts are not simulated. */
  unsetenv("ORCH_SIM_SEED");
}

int clock_gettime(clockid_t which, struct timespec *time) {
  if (!is_seeded) return syscall(SYS_clock_gettime, which, time);
  time->tv_sec = EPOCH + elapsed_nanos / SECOND;
  time->tv_nsec = elapsed_nanos % SECOND;
  return 0;
}

int gettimeofday(struct timeval *restrict time, void *restrict zone) {
  (void)zone;
  struct timespec now;
  int result = clock_gettime(CLOCK_REALTIME, &now);
  TIMESPEC_TO_TIMEVAL(time, &now);
  return result;
}

time_t time(time_t *out) {
  struct timespec now;
  clock_gettime(CLOCK_REALTIME, &now);
  if (out) *out = now.tv_sec;
  return now.tv_sec;
}

int nanosleep(const struct timespec *length, struct timespec *left) {
  if (!is_seeded) return syscall(SYS_clock_nanosleep, CLOCK_MONOTONIC, 0, length, left);
  elapsed_nanos += (uint64_t)length->tv_sec * SECOND + length->tv_nsec;
  return 0;
}

int clock_nanosleep(clockid_t which, int flags, const struct timespec *length, struct timespec *left) {
  if (is_seeded && flags == 0) return nanosleep(length, left);
  __typeof__(&clock_nanosleep) real = dlsym(RTLD_NEXT, "clock_nanosleep");
  return real(which, flags, length, left);
}

ssize_t getrandom(void *buffer, size_t length, unsigned flags) {
  if (!is_seeded) return syscall(SYS_getrandom, buffer, length, flags);
  for (size_t at = 0; at < length; at++) {
    /* Knuth's linear congruential generator, whose highest bits are the most random. */
    random_state = random_state * 6364136223846793005u + 1442695040888963407u;
    ((uint8_t *)buffer)[at] = random_state >> 56;
  }
  return length;
}

/* Some libraries, such as the one below ring, call getrandom by its number. */
long syscall(long number, ...) {
  static __thread __typeof__(&syscall) real;
  long argument[6];
  va_list list;
  va_start(list, number);
  for (int at = 0; at < 6; at++) argument[at] = va_arg(list, long);
  va_end(list);
  if (is_seeded && number == SYS_getrandom) return getrandom((void *)argument[0], argument[1], 0);
  if (!real) real = dlsym(RTLD_NEXT, "syscall");
  return real(number, argument[0], argument[1], argument[2], argument[3], argument[4], argument[5]);
}
