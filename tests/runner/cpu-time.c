// Cargo's runner for tests: `cpu-time PROGRAM ARGUMENT…` runs the program, and ends as it does.
//
// For each test of cargo-nextest, it appends a line to the file ORCH_TEST_TIMES: CPU seconds, binary
// and name. The seconds include all descendants that have ended, but not containers.

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

static void die(const char *what) {
  perror(what);
  exit(127);
}

static double seconds(struct timeval time) { return time.tv_sec + time.tv_usec / 1e6; }

static void record(const char *path, const char *binary, const char *name) {
  struct rusage usage;
  FILE *file = fopen(path, "a");
  if (!file || getrusage(RUSAGE_CHILDREN, &usage) != 0) die(path);
  fprintf(file, "%.3f\t%s\t%s\n", seconds(usage.ru_utime) + seconds(usage.ru_stime), binary, name);
  if (fclose(file) != 0) die(path);
}

int main(int count, char **arguments) {
  if (count < 2) return 127;
  // The tasks of a killed agent become children of this process, so that their time counts.
  prctl(PR_SET_CHILD_SUBREAPER, 1);
  pid_t test = fork();
  if (test < 0) die("fork");
  if (test == 0) {
    unsetenv("ORCH_TEST_TIMES");
    execv(arguments[1], arguments + 1);
    die(arguments[1]);
  }
  // cargo-nextest ends a test that hangs by a signal to its process group. Its time counts too.
  signal(SIGTERM, SIG_IGN);

  int status;
  for (pid_t ended = 0; ended != test;) {
    ended = wait(&status);
    if (ended < 0) die("wait");
  }
  while (waitpid(-1, NULL, WNOHANG) > 0) continue;

  const char *path = getenv("ORCH_TEST_TIMES");
  const char *binary = getenv("NEXTEST_BINARY_ID");
  const char *name = getenv("NEXTEST_TEST_NAME");
  if (path && binary && name) record(path, binary, name);

  if (WIFEXITED(status)) return WEXITSTATUS(status);
  // A core file of this process would replace that of the test.
  prctl(PR_SET_DUMPABLE, 0);
  signal(WTERMSIG(status), SIG_DFL);
  raise(WTERMSIG(status));
  return 128 + WTERMSIG(status);
}
