/* moonctl backup: create, list, verify, restore. A backup is a data directory of its own, made from the log of a node while that
 * works; `moon --copy-log` does it. It gets its name when it is whole. */
#include "cli/backup.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "cli/moon.h"
#include "shard/base/clock.h"
#include "shard/base/rng.h"

#define USAGE                                                                                      \
    "moonctl backup create FOLDER | list FOLDER | verify BACKUP | restore BACKUP DIR [OPTION…]"
#define NEXT_USAGE "`moonctl backup --help` shows the form."
#define PART ".part"

static const char epilogue[] =
    "create writes all data of a node, as of now, into a new folder inside FOLDER. The node goes "
    "on\nserving; files that have not changed since the last backup there are shared with it.\n"
    "verify reads every byte. restore makes a data directory for a new node, with any number of "
    "shards;\nDIR must not exist, or be empty. To remove a backup, remove its folder.\n"
    "The node's directory must be reached from here. Of one that is stopped: --dir.\n"
    "\nexamples:\n"
    "  moonctl backup create /backup\n"
    "  moonctl backup list /backup\n"
    "  moonctl backup verify /backup/20261224T031500.120Z-5f1c\n"
    "  moonctl backup restore /backup/20261224T031500.120Z-5f1c /var/lib/moon-new\n";

struct backup_args {
    const char *action, *words[2];
    uint32_t output;
    struct log_source source;
};

/* ---- the folder */

static int by_name(const void *a, const void *b)
{
    return strcmp(((const struct backup *)a)->name, ((const struct backup *)b)->name);
}

/* Bytes of its files; 0: it is no backup, or not finished. */
static uint64_t size_of(const char *folder, const char *name)
{
    char path[PATH_MAX];
    struct stat st;
    uint64_t bytes = 0;
    size_t len = strlen(name), part = strlen(PART);
    if (name[0] == '.' || (len > part && strcmp(name + len - part, PART) == 0)) return 0;
    int n = snprintf(path, sizeof path, "%s/%s/log", folder, name);
    if (n < 0 || (size_t)n + 300 > sizeof path) return 0;
    DIR *d = opendir(path);
    if (d == NULL) return 0;
    bool whole = faccessat(dirfd(d), "SOURCE", F_OK, 0) == 0;
    for (const struct dirent *e = readdir(d); e != NULL; e = readdir(d))
        if (fstatat(dirfd(d), e->d_name, &st, 0) == 0 && S_ISREG(st.st_mode))
            bytes += (uint64_t)st.st_size;
    (void)closedir(d);
    return whole ? bytes : 0;
}

size_t backup_list(const char *folder, struct buf *out)
{
    DIR *d = opendir(folder);
    if (d == NULL) return 0;
    for (const struct dirent *e = readdir(d); e != NULL; e = readdir(d)) {
        struct backup b = {.bytes = 0};
        if (strlen(e->d_name) < sizeof b.name) b.bytes = size_of(folder, e->d_name);
        if (b.bytes == 0) continue;
        memcpy(b.name, e->d_name, strlen(e->d_name) + 1);
        buf_add(out, &b, sizeof b);
    }
    (void)closedir(d);
    size_t count = out->len / sizeof(struct backup);
    if (count > 1) qsort(out->data, count, sizeof(struct backup), by_name);
    return count;
}

/* ---- the log */

static enum cli_exit find_node(struct log_source *s)
{
    bool logs = fields_number(PEER_CALL(&s->node, "INFO", "persistence")->text, "aof_enabled") != 0;
    enum cli_exit code = peer_check(&s->node);
    if (code != CLI_OK) return code;
    if (!logs)
        return cli_fail(CLI_REFUSED, "`moonctl export rdb` writes its keys to a file.",
                        "%s: the node keeps no log (appendonly no)", s->node.verb);
    code = peer_setting(&s->node, "dir", s->path, sizeof s->path);
    if (code != CLI_OK || moon_key_file != NULL) return code;
    moon_key_file = s->key_file;
    return peer_setting(&s->node, "encryption-key-file", s->key_file, sizeof s->key_file);
}

enum cli_exit log_source_find(struct log_source *s)
{
    if (s->dir != NULL) {
        (void)snprintf(s->path, sizeof s->path, "%s", s->dir);
        return CLI_OK;
    }
    enum cli_exit code = peer_open(&s->node);
    if (code == CLI_OK) code = find_node(s);
    peer_close(&s->node);
    return code;
}

/* ---- the actions */

/* By time, and unlike any that another node makes at that moment. */
static void name_of(int64_t now_us, char out[static BACKUP_NAME_BYTES])
{
    uint16_t id;
    struct tm tm;
    time_t s = now_us / 1000000;
    size_t n = strftime(out, BACKUP_NAME_BYTES, "%Y%m%dT%H%M%S", gmtime_r(&s, &tm));
    rng_secret(&id, sizeof id);
    (void)snprintf(out + n, BACKUP_NAME_BYTES - n, ".%03dZ-%04x", (int)(now_us / 1000 % 1000), id);
}

static bool sync_folder(const char *path)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool ok = fd >= 0 && fsync(fd) == 0;
    if (fd >= 0) (void)close(fd);
    return ok;
}

static enum cli_exit create(struct backup_args *a)
{
    static char path[PATH_MAX], part[PATH_MAX], last[PATH_MAX]; /* too much for a stack */
    char name[BACKUP_NAME_BYTES], now[32];
    const char *folder = a->words[0];
    struct buf there;
    enum cli_exit code = log_source_find(&a->source);
    if (code != CLI_OK) return code;
    if (mkdir(folder, 0750) != 0 && errno != EEXIST)
        return cli_fail(CLI_FAILED, NULL, "backup: cannot create %s: %s", folder, strerror(errno));
    buf_init(&there, MEM_CONN);
    size_t count = backup_list(folder, &there);
    if (count > 0)
        (void)snprintf(last, sizeof last, "%s/%s", folder, backup_at(&there, count - 1)->name);
    buf_free(&there);
    int64_t now_us = clock_wall_us(&clock_real);
    name_of(now_us, name);
    (void)snprintf(path, sizeof path, "%s/%s", folder, name);
    (void)snprintf(part, sizeof part, "%s/%s" PART, folder, name);
    (void)snprintf(now, sizeof now, "%lld", (long long)now_us);
    code = moon_run((const char *const[]){"--copy-log", a->source.path, part, now, "", last, NULL});
    if (code != CLI_OK) return cli_fail(code, NULL, "backup: not made; %s can be removed", part);
    if (rename(part, path) != 0 || !sync_folder(folder))
        return cli_fail(CLI_FAILED, NULL, "backup: cannot name %s: %s", path, strerror(errno));
    printf("%s\n", path);
    return CLI_OK;
}

static enum cli_exit list(const struct backup_args *a)
{
    struct buf there;
    bool json = a->output == 1;
    buf_init(&there, MEM_CONN);
    size_t count = backup_list(a->words[0], &there);
    if (json) fputs("{\"schema\": \"moonctl.backup.list/1\", \"backups\": [", stdout);
    for (size_t i = 0; i < count; i++)
        if (json)
            printf("%s{\"name\": \"%s\", \"bytes\": %llu}", i > 0 ? ", " : "",
                   backup_at(&there, i)->name, (unsigned long long)backup_at(&there, i)->bytes);
        else
            printf("%-24s %10.1f MB\n", backup_at(&there, i)->name,
                   (double)backup_at(&there, i)->bytes / 1e6);
    if (json) fputs("]}\n", stdout);
    buf_free(&there);
    return count > 0 || json
               ? CLI_OK
               : cli_fail(CLI_NOT_FOUND, NULL, "backup: there is none in %s", a->words[0]);
}

static enum cli_exit run(struct backup_args *a)
{
    if (strcmp(a->action, "create") == 0) return create(a);
    if (strcmp(a->action, "list") == 0) return list(a);
    if (strcmp(a->action, "verify") == 0)
        return moon_run(
            (const char *const[]){"--log-repair", "no", "--check-log", a->words[0], NULL});
    return moon_run(
        (const char *const[]){"--copy-log", a->words[0], a->words[1], "0", "", "", NULL});
}

static enum cli_exit parse(struct backup_args *a, int argc, char **argv, bool *helped)
{
    static const char *const outputs[] = {"table", "json", NULL};
    static const struct {
        const char *name;
        uint32_t words;
    } actions[] = {{"create", 1}, {"list", 1}, {"verify", 1}, {"restore", 2}};
    const struct args_option options[] = {
        PEER_OPTIONS(&a->source.node),
        {.name = "dir",
         .kind = ARGS_TEXT,
         .target = &a->source.dir,
         .help = "data directory of a node, instead of asking it"},
        {.name = "key-file",
         .kind = ARGS_TEXT,
         .target = &moon_key_file,
         .help = "keys of what is encrypted (those of the node)"},
        {.letter = 'o',
         .name = "output",
         .kind = ARGS_CHOICE,
         .target = &a->output,
         .choices = outputs,
         .help = "of list: table or json"},
    };
    struct args args = {.usage = USAGE,
                        .epilogue = epilogue,
                        .options = options,
                        .options_count = COUNT_OF(options)};
    const char *words[3];
    uint32_t count = 0;
    enum args_result result = args_parse_words(&args, argc, argv, words, COUNT_OF(words), &count);
    *helped = result == ARGS_HELPED;
    if (result != ARGS_DONE) return *helped ? CLI_OK : CLI_USAGE;
    a->action = words[0];
    a->words[0] = words[1];
    a->words[1] = words[2];
    for (size_t i = 0; i < COUNT_OF(actions) && count > 0; i++)
        if (strcmp(a->action, actions[i].name) == 0 && count == actions[i].words + 1) return CLI_OK;
    return cli_fail(CLI_USAGE, NEXT_USAGE, "backup: create, list, verify or restore, and where");
}

enum cli_exit cli_backup(int argc, char **argv)
{
    struct backup_args a = {.source.node = PEER("backup")};
    bool helped = false;
    enum cli_exit code = parse(&a, argc, argv, &helped);
    return code != CLI_OK || helped ? code : run(&a);
}
