#include "cli/backup/local.h"

#include <errno.h>
#include <stdio.h>
#include <sys/stat.h>
#include <time.h>

#include "cli/moon.h"
#include "shard/base/clock.h"
#include "shard/base/durable.h"
#include "shard/base/rng.h"

void backup_name_of(int64_t us, char out[static BACKUP_NAME_BYTES])
{
    uint16_t id;
    struct tm tm;
    time_t s = us / 1000000;
    size_t n = strftime(out, BACKUP_NAME_BYTES, "%Y%m%dT%H%M%S", gmtime_r(&s, &tm));
    rng_secret(&id, sizeof id);
    (void)snprintf(out + n, BACKUP_NAME_BYTES - n, ".%03dZ-%04x", (int)(us / 1000 % 1000), id);
}

int64_t backup_name_time(const char *name)
{
    struct tm tm = {0};
    unsigned ms, id;
    int end = 0;
    const char *at = strptime(name, "%Y%m%dT%H%M%S", &tm);
    if (at == NULL || sscanf(at, ".%3uZ-%4x%n", &ms, &id, &end) != 2) return 0;
    at += end;
    if (strncmp(at, BACKUP_UNFINISHED, strlen(BACKUP_UNFINISHED)) == 0)
        at += strlen(BACKUP_UNFINISHED);
    return *at == 0 || *at == '/' ? (int64_t)timegm(&tm) * 1000000 + (int64_t)ms * 1000 : 0;
}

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

/* Checks that the directory belongs to this repository's installation. No check is needed if there
 * are full backups, since a directory copy then counts as partial and displaces none. An unreadable
 * WAL is reported later, by the copy. */
static enum cli_exit admit(struct repository *r, const struct log_source *s, const char *adopted)
{
    char path[sizeof s->path + 16];
    struct manifest m;
    snprintf(path, sizeof path, "%s/log/MANIFEST", s->path);
    const char *log = cli_read_file(path);
    if (log == NULL || repository_newest(r) != NULL) return CLI_OK;
    manifest_init(&m);
    buf_add_bytes(&manifest_add_part(&m)->log, bytes_of(log));
    enum cli_exit code = repository_admit(r, &m, adopted);
    manifest_free(&m);
    return code;
}

enum cli_exit local_create(struct repository *r, struct log_source *s, const char *adopted)
{
    char name[BACKUP_NAME_BYTES], part[STORE_PATH_BYTES], last[STORE_PATH_BYTES] = "";
    const char *folder = r->store.root;
    if (r->store.s3 != NULL)
        return cli_fail(CLI_REFUSED, "Give a folder, and upload that.",
                        "backup: a copy of a node's directory cannot go to S3");
    enum cli_exit code = log_source_find(s);
    if (code == CLI_OK) code = admit(r, s, adopted);
    if (code != CLI_OK) return code;
    if (!durable_make_folder(folder, 0750))
        return cli_fail(CLI_FAILED, NULL, "backup: cannot create %s: %s", folder, strerror(errno));
    int64_t name_us = clock_wall_us(&clock_real);
    EACH_IN (const struct backup, b, &r->backups) {
        snprintf(last, sizeof last, "%s/%s", folder, b->name);
        /* A directory backup has no sequence number, so its name must sort after all others. */
        if (backup_name_time(b->name) + 1000 > name_us) name_us = backup_name_time(b->name) + 1000;
    }
    backup_name_of(name_us, name);
    snprintf(part, sizeof part, "%s/%s" BACKUP_UNFINISHED, folder, name);

    code = moon_run((const char *const[]){"--copy-log", s->path, part, s->dir != NULL ? "0" : "now",
                                          "", last, NULL});
    if (code != CLI_OK) return cli_fail(code, NULL, "backup: not made; %s can be removed", part);
    code = store_rename(&r->store, store_path("%s" BACKUP_UNFINISHED, name).text, name);
    if (code != CLI_OK) return store_fail(&r->store, code, "backup");
    printf("%s/%s\n", folder, name);
    return CLI_OK;
}
