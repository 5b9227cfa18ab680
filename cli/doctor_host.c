/* The machine checks of moonctl doctor, from /proc and /sys. Values that cannot be read are not
 * reported. */
#include "cli/doctor.h"

#include <ftw.h>
#include <limits.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#include "shard/base/cgroup.h"
#include "shard/base/cpu.h"
#include "shard/resp/fields.h"

#define GIB 0x1p30
#define MEMORY_SHARE_MAX 0.8
#define FILES_MIN 10000

/* Returns a file's contents, or "" if it cannot be read. */
static const char *text_of(const char *folder, const char *name)
{
    char path[PATH_MAX + 64];
    snprintf(path, sizeof path, "%s/%s", folder, name);
    const char *text = cli_read_file(path);
    return text != NULL ? text : "";
}

/* Returns NAN if no number follows the label. */
static double number_behind(const char *text, const char *label)
{
    const char *at = strstr(text, label);
    char *end = NULL;
    double number = at != NULL ? strtod(at += strlen(label), &end) : 0;
    return end != at ? number : (double)NAN;
}

/* Returns the smallest of the machine's memory and the limits of the process's cgroup (v1 or v2)
 * and its ancestors. */
static double memory_limit(const char *process)
{
    return fmin(number_behind(text_of("/proc", "meminfo"), "MemTotal:") * 1024,
                (double)cgroup_memory_limit_of(text_of(process, "cgroup")));
}

static void check_process(const char *process, struct bytes info)
{
    double limit = memory_limit(process),
           wanted = fmax(fields_number(info, "maxmemory"), fields_number(info, "used_memory_rss"));
    doctor_report(
        "memory", wanted > limit ? VERDICT_PROBLEM : warn_if(wanted > limit * MEMORY_SHARE_MAX),
        "Buffers need room too, or the kernel kills the node: keep maxmemory under 80 % of it.",
        "%.1f GiB are available to the process, %.1f GiB used or allowed", limit / GIB,
        wanted / GIB);
    double swapped_kib = number_behind(text_of(process, "status"), "VmSwap:");
    if (!isnan(swapped_kib))
        doctor_report("swap", warn_if(swapped_kib > 0),
                      "A swapped page stalls its shard: MemorySwapMax=0 in the unit, or swapoff -a",
                      "%.0f KiB of the node are swapped out", swapped_kib);
    double files = number_behind(text_of(process, "limits"), "Max open files");
    if (!isnan(files))
        doctor_report("files", warn_if(files < FILES_MIN),
                      "Each client needs one: LimitNOFILE=1048576 in the unit, or ulimit -n",
                      "%.0f may be open", files);
    cpu_set_t cpus;
    if (sched_getaffinity((pid_t)fields_number(info, "process_id"), sizeof cpus, &cpus) != 0)
        return;
    double usable = fmin(CPU_COUNT(&cpus), cgroup_cpus_of(text_of(process, "cgroup"), CGROUP_ROOT)),
           shards = fields_number(info, "shards");
    doctor_report("cpus", warn_if(shards > usable),
                  "Shards that share a CPU wait for each other: start with `shards 0`.",
                  "%.0f usable, shards %.0f", usable, shards);
}

static void check_kernel(void)
{
    const char *release = text_of("/proc/sys/kernel", "osrelease"),
               *huge = text_of("/sys/kernel/mm/transparent_hugepage", "enabled");
    double version = number_behind(release, ""),
           backlog = number_behind(text_of("/proc/sys/net/core", "somaxconn"), "");
    doctor_report("kernel", warn_if(version < 6.1), "Moon uses io_uring from Linux 6.1 on.",
                  "Linux %.*s", (int)strcspn(release, "\n"), release);
    /* From Linux 6.18 on, a process can refuse only the huge pages that it has not asked for. */
    bool may_choose = version >= 7 || (version >= 6 && number_behind(release, ".") >= 18);
    if (huge[0] != 0)
        doctor_report("huge pages", warn_if(strstr(huge, "[always]") != NULL && !may_choose),
                      "Moon turns them off, so large data sets are slower: echo madvise > "
                      "/sys/kernel/mm/transparent_hugepage/enabled",
                      "%.*s", (int)strcspn(huge, "\n"), huge);
    double overcommit = number_behind(text_of("/proc/sys/vm", "overcommit_memory"), "");
    if (!isnan(overcommit))
        doctor_report("overcommit", warn_if(overcommit == 2),
                      "Allocations fail while memory is free: sysctl vm.overcommit_memory=0",
                      "mode %.0f", overcommit);
    if (!isnan(backlog))
        doctor_report("backlog", warn_if(backlog < 511),
                      "Bursts of new clients are dropped: sysctl net.core.somaxconn=4096",
                      "%.0f connections may wait", backlog);
}

static void check_disk(const char *dir, struct bytes info)
{
    struct statvfs disk;
    if (statvfs(dir, &disk) != 0) return;
    double free_bytes = (double)disk.f_bavail * (double)disk.f_frsize,
           needed = fields_number(info, "used_memory");
    doctor_report("disk",
                  free_bytes < needed ? VERDICT_PROBLEM : warn_if(free_bytes < 2 * needed + GIB),
                  "A checkpoint needs room for all keys, and a full disk stops writes: make room.",
                  "%.1f GiB free in %s", free_bytes / GIB, dir);
}

static char open_file[PATH_MAX];

/* Stops the walk at the first file that other users can reach and read. */
static int find_open_file(const char *path, const struct stat *file, int kind, struct FTW *walk)
{
    (void)walk;
    if (kind == FTW_D) return (file->st_mode & S_IXOTH) != 0 ? FTW_CONTINUE : FTW_SKIP_SUBTREE;
    if (kind != FTW_F || !S_ISREG(file->st_mode) || (file->st_mode & S_IROTH) == 0)
        return FTW_CONTINUE;
    snprintf(open_file, sizeof open_file, "%s", path);
    return FTW_STOP;
}

/* Reports a file, or a folder with a file, that every local user can read. Returns true if so. */
static bool check_closed(const char *dir, struct bytes name)
{
    char given[PATH_MAX], path[PATH_MAX], advice[PATH_MAX + 64];
    struct stat folder;
    snprintf(given, sizeof given, "%s/%.*s", bytes_begins(name, "/") ? "" : dir, BYTES_ARG(name));
    if (name.len == 0 || realpath(given, path) == NULL) return false;
    for (const char *slash = strchr(path + 1, '/'); slash != NULL; slash = strchr(slash + 1, '/')) {
        snprintf(given, sizeof given, "%.*s", (int)(slash - path), path);
        if (stat(given, &folder) != 0 || (folder.st_mode & S_IXOTH) == 0) return false;
    }
    if (nftw(path, find_open_file, 8, FTW_ACTIONRETVAL) != FTW_STOP) return false;
    snprintf(advice, sizeof advice, "Close it to them: chmod o= '%s'", path);
    doctor_report("permissions", VERDICT_WARNING, advice, "every local user can read %s",
                  open_file);
    return true;
}

static void check_permissions(const char *dir, struct bytes info, const struct resp_value *settings)
{
    static const char *const secret_files[] = {"encryption-key-file", "tls-key-file",
                                               "tls-client-key-file", "aclfile"};
    const char *lines = text_of("", cli_keep(fields_text(info, "config_file")));
    bool is_open = check_closed(dir, BYTES_LIT("."));
    for (size_t i = 0; i < COUNT_OF(secret_files); i++)
        is_open |= check_closed(dir, fields_get(settings, secret_files[i])->text);
    for (struct bytes rest = bytes_of(lines); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n'), name = fields_cut(&line, ' ');
        if (!bytes_is(name, "user") && !cli_setting_looks_secret(name)) continue;
        is_open |= check_closed(dir, fields_text(info, "config_file"));
        break;
    }
    if (!is_open)
        doctor_report("permissions", VERDICT_OK, "",
                      "other local users can read neither data nor keys");
}

/* The node is local if the process with its pid has the data directory as its working directory. On
 * another machine that pid is some other process, or none. */
void doctor_check_host(struct bytes info, const struct resp_value *settings)
{
    const char *dir = cli_keep(fields_get(settings, "dir")->text);
    char process[32], cwd[40];
    struct stat works_in, data;
    snprintf(process, sizeof process, "/proc/%d", (int)fields_number(info, "process_id"));
    snprintf(cwd, sizeof cwd, "%s/cwd", process);
    if (stat(cwd, &works_in) != 0 || stat(dir, &data) != 0 || works_in.st_ino != data.st_ino ||
        works_in.st_dev != data.st_dev) {
        doctor_report("machine", VERDICT_SKIPPED,
                      "Run this on the node's machine, as root or as the node's user.",
                      "kernel, limits and disk cannot be seen from here");
        return;
    }
    check_process(process, info);
    check_disk(dir, info);
    check_permissions(dir, info, settings);
    check_kernel();
}
