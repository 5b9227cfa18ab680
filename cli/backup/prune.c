/* moonctl backup prune. A backup is deleted only if a later one is shown to be restorable, and a
 * file only if no manifest names it. */
#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/choice.h"
#include "cli/backup/local.h"
#include "shard/base/assert.h"
#include "shard/base/clock.h"

/* A folder without a manifest that is older than this is a leftover. */
#define UNFINISHED_US (INT64_C(86400) * 1000000)

/* ---- Choosing the backups to delete */

/* Returns the time against which backups' ages are measured. One wrong clock must not make backups
 * look old, so it is the earlier of this machine's time and the newest backup's. A forward clock
 * jump counts only once it has lasted for the retention period. */
static int64_t present_us(const struct repository *r, double kept_s)
{
    const struct backup *newest = repository_newest(r);
    int64_t us = clock_wall_us(&clock_real);
    if (newest == NULL) return us;
    const struct manifest *m = &newest->manifest;
    bool has_leapt = m->step_by_us > 0 && (double)(m->until_us - m->step_us) < kept_s * 1e6;
    int64_t theirs_us = m->until_us - (has_leapt ? m->step_by_us : 0);
    return theirs_us < us ? theirs_us : us;
}

/* Checks a backup's files. Returns CLI_UNHEALTHY if it could not be restored. */
static enum cli_exit check_backup(struct repository *r, const struct backup *b)
{
    if (b->kind != BACKUP_WHOLE) return CLI_OK;
    enum cli_exit code = store_has(&r->store, b->name, DISPROVEN_FILE);
    if (code == CLI_OK) return backup_damaged(&r->store, b->name, "its trial restore has failed");
    return code == CLI_NOT_FOUND ? backup_check_files(&r->store, b->name, &b->manifest, false)
                                 : code;
}

/* Counts how many of the oldest backups may be deleted. The last backup before the retention period
 * is kept, since the oldest retained moment needs it. Damaged and partial backups do not count as
 * kept. */
static enum cli_exit count_surplus(struct repository *r, const struct retention *keep,
                                   size_t *count_out)
{
    const struct backup *all = (const void *)r->backups.data;
    double limit_us = (double)present_us(r, keep->seconds) - keep->seconds * 1e6;
    size_t first = COUNT_IN(struct backup, &r->backups), young = 0;
    while (keep->seconds > 0 && young < first && (double)all[young].until_us <= limit_us)
        young++;
    for (uint32_t count = 0; first > 0;) {
        const struct backup *b = &all[--first];
        if (first == 0 || b->kind == BACKUP_DAMAGED || backup_is_partial(r, b)) continue;
        bool is_old = keep->seconds == 0 || first < young;
        enum cli_exit code = is_old ? check_backup(r, b) : CLI_OK;
        if (code == CLI_UNHEALTHY) fprintf(stderr, "%s; it does not count\n", r->store.why);
        if (code != CLI_OK && code != CLI_UNHEALTHY) return code;
        if (code == CLI_OK && ++count >= keep->count && is_old) break;
    }
    *count_out = first;
    return CLI_OK;
}

/* Lowers *surplus so that the backup with the newest moment is kept. */
static enum cli_exit spare_furthest(struct repository *r, size_t *surplus)
{
    struct backup *all = (void *)r->backups.data, *newest = repository_newest(r), *b = newest;
    if (*surplus == 0 || newest == NULL) return CLI_OK;
    enum cli_exit code = choice_find_furthest(r, &b);
    if (code != CLI_OK || b == newest || b >= all + *surplus) return code;
    fprintf(stderr, "%s/%s is kept, because its archive has the newest moment\n", r->store.root,
            b->name);
    *surplus = (size_t)(b - all);
    return CLI_OK;
}

/* Deletes a backup's manifest and archive; its other files may still be shared. The manifest goes
 * first, because a batch of deletions has no order, and an interruption could leave a gap. A mark
 * then tells the rest from a damaged backup. A full store cannot take it, and is pruned anyway. */
static enum cli_exit unlist(struct store *s, const struct backup *b)
{
    struct store_path mark = store_path("%s/" PRUNED_FILE, b->name);
    if (cli_interrupted) return store_interrupted(s);
    bool is_marked = store_put(s, mark.text, BYTES_LIT("")) == CLI_OK;
    if (!is_marked && cli_interrupted) return store_interrupted(s);
    enum cli_exit code = store_remove(s, store_path("%s/log/SOURCE", b->name).text);
    if (code == CLI_OK) code = store_remove(s, store_path("%s/" MANIFEST_FILE, b->name).text);
    if (code == CLI_OK)
        code = store_remove_all(s, store_path("%s/archive", b->name).text, NULL, NULL);
    return code == CLI_OK ? store_remove(s, mark.text) : code;
}

/* ---- Choosing the files to delete */

struct shared_file {
    char path[256];
};

static int by_path(const void *a, const void *b)
{
    return strcmp(a, b);
}

static bool is_shared(void *files, const char *path)
{
    const struct buf *all = files;
    return all->len > 0 && bsearch(path, all->data, COUNT_IN(struct shared_file, all),
                                   sizeof(struct shared_file), by_path) != NULL;
}

/* Lists the files that the remaining backups share. Returns a backup in a bucket whose manifest is
 * unreadable, since it might use any file, or else NULL. */
static const struct backup *list_shared(const struct repository *r, struct buf *out)
{
    EACH_IN (const struct backup, b, &r->backups) {
        if (b->kind == BACKUP_DAMAGED && r->store.s3 != NULL) return b;
        EACH_IN (const struct group_copy, p, &b->manifest.parts) {
            EACH_IN (const struct segment, s, &p->segments) {
                struct shared_file f;
                snprintf(f.path, sizeof f.path, "%.255s", segment_path("", s).text);
                if (s->home[0] != 0) buf_add(out, &f, sizeof f);
            }
        }
    }
    if (out->len > 0)
        qsort(out->data, COUNT_IN(struct shared_file, out), sizeof(struct shared_file), by_path);
    return NULL;
}

static bool is_listed(const struct repository *r, const char *name)
{
    EACH_IN (const struct backup, b, &r->backups) {
        if (strcmp(b->name, name) == 0) return true;
    }
    return false;
}

struct sweep {
    struct buf shared;
    uint64_t removed;
};

static bool keeps_file(void *sweep, const char *path)
{
    struct sweep *s = sweep;
    bool keeps = is_shared(&s->shared, path);
    s->removed += !keeps;
    return keeps;
}

/* Deletes a folder's unused files. Only folders that moonctl has named are touched, and only after
 * checking once more that there is no manifest. */
static enum cli_exit sweep_folder(struct repository *r, struct sweep *s, const char *name,
                                  bool was_backup)
{
    assert(backup_name_time(name) != 0 && !is_listed(r, name));
    enum cli_exit code = strstr(name, BACKUP_UNFINISHED) != NULL
                             ? CLI_NOT_FOUND
                             : store_has(&r->store, name, MANIFEST_FILE);
    if (code != CLI_NOT_FOUND) return code;
    s->removed = 0;
    code = store_remove_all(&r->store, name, keeps_file, s);
    if (s->removed > 0 && !was_backup)
        fprintf(stderr, "removed %llu files that no backup needs from %s/%s\n",
                (unsigned long long)s->removed, r->store.root, name);
    return code;
}

/* Reads the backups again, because one that was finished meanwhile may share these files. `gone` is sorted. */
static enum cli_exit remove_files(struct repository *r, const struct buf *gone)
{
    struct sweep s = {.shared.tag = MEM_CONN};
    struct buf names = {.tag = MEM_CONN};
    enum cli_exit code = repository_read(r);
    if (code != CLI_OK) return code;
    EACH_IN (const struct store_name, n, gone) {
        if (is_listed(r, n->text))
            return cli_fail(CLI_FAILED, "Run it again.", "%s: the store has not removed %s",
                            r->verb, n->text);
    }
    int64_t limit_us = present_us(r, 86400) - UNFINISHED_US;
    const struct backup *unknown = list_shared(r, &s.shared);
    if (unknown != NULL)
        fprintf(stderr,
                "no files are removed while %s is kept: its manifest is damaged, so it may share "
                "any of them\n",
                unknown->name);
    else if (r->backups.len > 0)
        code = store_list(&r->store, "", &names);
    EACH_IN (struct store_name, n, &names) {
        int64_t us = backup_name_time(n->text);
        char *slash = strchr(n->text, '/');
        if (code != CLI_OK || slash == NULL || us == 0) continue;
        *slash = 0;
        bool was_backup = store_find(gone, n->text) != NULL;
        if ((was_backup || us < limit_us) && !is_listed(r, n->text))
            code = sweep_folder(r, &s, n->text, was_backup);
    }
    buf_free(&s.shared);
    buf_free(&names);
    return code == CLI_OK ? CLI_OK : store_fail(&r->store, code, r->verb);
}

enum cli_exit repository_prune(struct repository *r, const struct retention *keep)
{
    struct buf gone = {.tag = MEM_CONN};
    size_t surplus = 0;
    if (r->backups.len == 0) return repository_none(r);
    enum cli_exit code = count_surplus(r, keep, &surplus);
    if (code != CLI_OK) return store_fail(&r->store, code, r->verb);
    code = spare_furthest(r, &surplus);
    if (code != CLI_OK) return code;
    assert(surplus < COUNT_IN(struct backup, &r->backups));
    for (const struct backup *b = (const void *)r->backups.data; surplus-- > 0 && code == CLI_OK;
         b++) {
        if (backup_name_time(b->name) == 0) continue; /* A backup that was renamed is kept. */
        if (!keep->dry_run) code = unlist(&r->store, b);
        if (code == CLI_OK)
            fprintf(stderr, "%s %s/%s\n", keep->dry_run ? "would remove" : "removed", r->store.root,
                    b->name);
        store_add_name(&gone, bytes_of(b->name), false, 0);
    }
    if (gone.len > 0)
        qsort(gone.data, COUNT_IN(struct store_name, &gone), sizeof(struct store_name), by_path);
    if (code != CLI_OK)
        code = store_fail(&r->store, code, r->verb);
    else if (!keep->dry_run)
        code = remove_files(r, &gone);
    buf_free(&gone);
    return code;
}
