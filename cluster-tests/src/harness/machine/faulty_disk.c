/* A library between a node and its disk (LD_PRELOAD). The N-th call of a kind on a file below a directory fails
 * once, like a disk that is not asked again; or all calls from the N-th on are slow. It reports what it did in a
 * file. The variable FAULTY_DISK says what to do:
 *
 *     CALLS N WHAT DIRECTORY WORD
 *
 * CALLS is `syncs`, `writes` or `opens` (of a file for writing). WHAT is the name of an error, or the milliseconds
 * of a slow call, or `hang`: then calls do not return while the file WORD exists. Otherwise
 * WORD is the file for the report. sync_file_range is not counted: it makes nothing durable, so its
 * errors may be ignored. If the file WORD exists, there is no second fault after a restart in the same process.
 *
 * The variable FAULTY_DISK_QUIRK changes the file system. With `cached`, O_DIRECT has no effect. With `plain`,
 * O_DIRECT and fallocate are refused.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

static char calls[16], what[16], directory[PATH_MAX], word[PATH_MAX];
static long nth;
static atomic_long count;

#define LOAD(field) BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, field))
#define SKIP_UNLESS(test, value, steps) BPF_JUMP(BPF_JMP | (test) | BPF_K, value, 0, steps)
#define ANSWER(answer) BPF_STMT(BPF_RET | BPF_K, answer)

/* A node sets O_DIRECT with fcntl. It makes that call and fallocate without the C library, so a filter in the kernel
 * has to answer them. With the error 0, a call succeeds and does nothing. */
__attribute__((constructor)) static void read_quirk(void) {
    const char *quirk = getenv("FAULTY_DISK_QUIRK");
    if (!quirk)
        return;
    int is_plain = strcmp(quirk, "plain") == 0;
    struct sock_filter steps[] = {
        LOAD(nr),
        SKIP_UNLESS(BPF_JEQ, SYS_fallocate, 1),
        ANSWER(is_plain ? SECCOMP_RET_ERRNO | EOPNOTSUPP : SECCOMP_RET_ALLOW),
        SKIP_UNLESS(BPF_JEQ, SYS_fcntl, 5),
        LOAD(args[1]),
        SKIP_UNLESS(BPF_JEQ, F_SETFL, 3),
        LOAD(args[2]),
        SKIP_UNLESS(BPF_JSET, O_DIRECT, 1),
        ANSWER(SECCOMP_RET_ERRNO | (is_plain ? EINVAL : 0)),
        ANSWER(SECCOMP_RET_ALLOW),
    };
    struct sock_fprog filter = {sizeof steps / sizeof *steps, steps};
    if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0 ||
        prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter) != 0) {
        perror("the quirk cannot be set");
        abort();
    }
}

__attribute__((constructor)) static void read_order(void) {
    const char *order = getenv("FAULTY_DISK");
    if (!order ||
        sscanf(order, "%15s %ld %15s %4095s %4095s", calls, &nth, what, directory, word) != 5)
        nth = 0;
    else if (access(word, F_OK) == 0)
        nth = 0;
}

static int error_called(const char *name) {
    static const struct {
        const char *name;
        int number;
    } errors[] = {{"ENOSPC", ENOSPC}, {"EDQUOT", EDQUOT}, {"EMFILE", EMFILE},
                  {"ENFILE", ENFILE}, {"ENOMEM", ENOMEM}};
    for (size_t at = 0; at < sizeof errors / sizeof *errors; at++)
        if (strcmp(name, errors[at].name) == 0)
            return errors[at].number;
    return EIO;
}

static void leave_word(const char *call, const char *path) {
    int file = openat(AT_FDCWD, word, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0644);
    if (file < 0)
        return;
    dprintf(file, "%s of %s: %s\n", call, path, what);
    close(file);
}

/* The error for this call on a file. 0: the call goes to the disk, perhaps with a delay. */
static int fault_at(const char *kind, const char *call, const char *path) {
    if (nth == 0 || strcmp(kind, calls) != 0)
        return 0;
    if (strncmp(path, directory, strlen(directory)) != 0)
        return 0;
    /* RocksDB's own log, for people. No acknowledgement depends on it, and it may be missing. */
    const char *name = strrchr(path, '/');
    if (name && strcmp(name, "/LOG") == 0)
        return 0;
    if (strcmp(what, "hang") == 0) {
        while (access(word, F_OK) == 0)
            usleep(50000);
        return 0;
    }
    long turn = atomic_fetch_add(&count, 1) + 1;
    if (turn == nth)
        leave_word(call, path);
    long slow = atol(what);
    if (slow > 0 && turn >= nth)
        usleep(slow * 1000);
    if (slow > 0 || turn != nth)
        return 0;
    return error_called(what);
}

static int fault(const char *kind, const char *call, int file) {
    char link[64], path[PATH_MAX];
    if (nth == 0)
        return 0;
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    ssize_t length = readlink(link, path, sizeof path - 1);
    if (length < 0)
        return 0;
    path[length] = 0;
    return fault_at(kind, call, path);
}

/* A file for reading is opened again when it is needed. */
#define OPEN_INSTEAD(name)                                                                         \
    int name(const char *path, int flags, ...) {                                                   \
        static int (*_Atomic real)(const char *, int, ...);                                        \
        va_list rest;                                                                              \
        va_start(rest, flags);                                                                     \
        mode_t mode = flags & (O_CREAT | O_TMPFILE) ? va_arg(rest, mode_t) : 0;                    \
        va_end(rest);                                                                              \
        int failed = (flags & O_ACCMODE) == O_RDONLY ? 0 : fault_at("opens", #name, path);         \
        if (failed) {                                                                              \
            errno = failed;                                                                        \
            return -1;                                                                             \
        }                                                                                          \
        if (!real)                                                                                 \
            real = dlsym(RTLD_NEXT, #name);                                                        \
        return real(path, flags, mode);                                                            \
    }

OPEN_INSTEAD(open)
OPEN_INSTEAD(open64)

#define INSTEAD(kind, type, name, parameters, arguments)                                           \
    type name parameters {                                                                         \
        static type(*_Atomic real) parameters;                                                     \
        int failed = fault(kind, #name, file);                                                     \
        if (failed) {                                                                              \
            errno = failed;                                                                        \
            return -1;                                                                             \
        }                                                                                          \
        if (!real)                                                                                 \
            real = dlsym(RTLD_NEXT, #name);                                                        \
        return real arguments;                                                                     \
    }

INSTEAD("syncs", int, fsync, (int file), (file))
INSTEAD("syncs", int, fdatasync, (int file), (file))
INSTEAD("writes", ssize_t, write, (int file, const void *bytes, size_t length),
        (file, bytes, length))
INSTEAD("writes", ssize_t, pwrite, (int file, const void *bytes, size_t length, off_t at),
        (file, bytes, length, at))
INSTEAD("writes", ssize_t, pwrite64, (int file, const void *bytes, size_t length, off64_t at),
        (file, bytes, length, at))
