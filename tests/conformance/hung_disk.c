// A library for LD_PRELOAD. A file's sync blocks while there is a file named `hung` beside its directory.

#define _GNU_SOURCE
#include <libgen.h>
#include <limits.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

int fdatasync(int fd) {
  char link[32], path[PATH_MAX] = {0}, flag[PATH_MAX + 16];
  snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
  if (readlink(link, path, sizeof path - 1) > 0) {
    snprintf(flag, sizeof flag, "%s/../hung", dirname(path));
    while (access(flag, F_OK) == 0) usleep(10000);
  }
  return syscall(SYS_fdatasync, fd);
}
