#include "cli/backup/repository.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/backup/local.h"
#include "shard/base/assert.h"
#include "shard/base/num.h"
#include "shard/base/xxh3.h"
#include "shard/resp/fields.h"

enum cli_exit backup_damaged(struct store *s, const char *path, const char *how)
{
    snprintf(s->why, sizeof s->why, "the backup is damaged: %s/%.800s: %s", s->root, path, how);
    s->next_step =
        "Put the file back from a copy, or use another backup: `moonctl backup list` shows them.";
    return CLI_UNHEALTHY;
}

/* Reads a folder without a manifest as a data directory; `names` lists its contents. If it has
 * part-1 or an archive, it is a backup that has lost its manifest, unless a prune has taken that. */
static enum cli_exit read_directory(struct store *s, struct backup *b, const char *mark,
                                    struct buf *names)
{
    bool has_archive = store_find(names, "archive/") != NULL,
         has_parts = store_find(names, "part-1/") != NULL;
    enum cli_exit code = CLI_OK;
    if (store_find(names, PRUNED_FILE) != NULL) return CLI_NOT_FOUND;
    /* Some S3 servers go on listing a folder whose files were removed. */
    if (has_archive && s->s3 != NULL) {
        code = store_list(s, store_path("%s/archive", b->name).text, names);
        has_archive = names->len > 0;
    }
    if (code == CLI_OK) code = store_list(s, store_path("%s/log", b->name).text, names);
    if (code == CLI_OK && !has_archive && store_find(names, mark) == NULL) code = CLI_NOT_FOUND;
    b->kind = has_archive || has_parts ? BACKUP_DAMAGED : BACKUP_DIRECTORY;
    if (code == CLI_OK && b->kind == BACKUP_DAMAGED)
        (void)backup_damaged(s, store_path("%s/" MANIFEST_FILE, b->name).text, "it is missing");
    EACH_IN (const struct store_name, n, names) {
        b->bytes += n->bytes;
    }
    return code;
}

static enum cli_exit read_manifest(struct store *s, struct backup *b)
{
    struct buf text = {.tag = MEM_CONN};
    struct store_path path = store_path("%s/" MANIFEST_FILE, b->name);
    enum cli_exit code = store_get(s, path.text, &text);
    struct bytes rest = buf_bytes(&text);
    const char *fault = code == CLI_OK ? manifest_parse(&rest, &b->manifest) : NULL;
    if (fault != NULL) manifest_free(&b->manifest);
    buf_free(&text);
    return fault != NULL ? backup_damaged(s, path.text, fault) : code;
}

/* Adds the folder to the list of backups, or returns CLI_NOT_FOUND if it is not one. A data
 * directory counts only if it has the file `mark`. A manifest that seems missing or damaged is read
 * again, because a prune would act on that. */
static enum cli_exit add_backup(struct repository *r, const char *name, const char *mark)
{
    struct backup b = {.kind = BACKUP_WHOLE, .pieces.tag = MEM_CONN};
    struct buf names = {.tag = MEM_CONN};
    snprintf(b.name, sizeof b.name, "%.255s", name);
    manifest_init(&b.manifest);
    enum cli_exit code = read_manifest(&r->store, &b);
    if (code == CLI_NOT_FOUND || code == CLI_UNHEALTHY) {
        code = store_list(&r->store, name, &names);
        if (code == CLI_OK)
            code = store_find(&names, MANIFEST_FILE) != NULL
                       ? read_manifest(&r->store, &b)
                       : read_directory(&r->store, &b, mark, &names);
    }
    if (code == CLI_UNHEALTHY) b.kind = BACKUP_DAMAGED;
    if (b.kind == BACKUP_WHOLE) b.bytes = manifest_bytes(&b.manifest);
    b.archived_us = b.unbroken_us = b.until_us =
        b.kind == BACKUP_WHOLE ? b.manifest.until_us : backup_name_time(name);
    if (code == CLI_OK || code == CLI_UNHEALTHY) buf_add(&r->backups, &b, sizeof b);
    buf_free(&names);
    return code == CLI_UNHEALTHY ? CLI_OK : code;
}

static int by_sequence(const void *one, const void *other)
{
    const struct backup *a = one, *b = other;
    return a->sequence != b->sequence ? (a->sequence > b->sequence ? 1 : -1)
                                      : strcmp(a->name, b->name);
}

/* Sorts the backups by sequence number. One without a number stays right after the backup whose
 * name precedes its own. */
static void put_in_order(struct repository *r)
{
    uint64_t sequence = 0;
    EACH_IN (struct backup, b, &r->backups) {
        b->sequence = sequence = b->manifest.sequence != 0 ? b->manifest.sequence : sequence;
    }
    if (r->backups.len > 0)
        qsort(r->backups.data, COUNT_IN(struct backup, &r->backups), sizeof(struct backup),
              by_sequence);
}

static void forget_backups(struct repository *r)
{
    EACH_IN (struct backup, b, &r->backups) {
        manifest_free(&b->manifest);
        buf_free(&b->pieces);
    }
    r->backups.len = 0;
}

enum cli_exit repository_read(struct repository *r)
{
    struct buf names = {.tag = MEM_CONN};
    forget_backups(r);
    enum cli_exit code = store_list(&r->store, "", &names);
    EACH_IN (struct store_name, n, &names) {
        size_t len = strlen(n->text);
        if (code != CLI_OK || n->text[len - 1] != '/' ||
            strstr(n->text, BACKUP_UNFINISHED "/") != NULL)
            continue;
        n->text[len - 1] = 0;
        code = add_backup(r, n->text, "SOURCE");
        if (code == CLI_NOT_FOUND) code = CLI_OK;
    }
    buf_free(&names);
    put_in_order(r);
    if (code != CLI_OK) return store_fail(&r->store, code, r->verb);
    r->had_backup |= repository_newest(r) != NULL;
    if (!r->had_backup || r->backups.len > 0 || r->store.s3 != NULL) return CLI_OK;
    return cli_fail(CLI_FAILED,
                    "Mount it again. If it was emptied on purpose, `moonctl backup create` makes a "
                    "new start there.",
                    "%s: %s had backups, and has none now", r->verb, r->store.root);
}

enum cli_exit repository_open(struct repository *r, const char *verb, const char *url)
{
    struct buf names = {.tag = MEM_CONN};
    *r = (struct repository){.verb = verb, .backups.tag = MEM_CONN};
    enum cli_exit code = store_open(&r->store, url);
    if (code != CLI_OK) return code;
    code = store_list(&r->store, "", &names);
    r->named = store_find(&names, MANIFEST_FILE) != NULL;
    if (code == CLI_OK && !r->named && store_find(&names, "log/") != NULL) {
        code = store_list(&r->store, "log", &names);
        r->named = store_find(&names, "MANIFEST") != NULL;
    }
    buf_free(&names);
    if (code == CLI_OK && !r->named) return repository_read(r);
    if (code == CLI_OK) code = add_backup(r, store_step_up(&r->store).text, "MANIFEST");
    if (code == CLI_OK && ((struct backup *)(void *)r->backups.data)->kind == BACKUP_DAMAGED)
        code = CLI_UNHEALTHY;
    return code == CLI_OK ? CLI_OK : store_fail(&r->store, code, verb);
}

void repository_close(struct repository *r)
{
    forget_backups(r);
    buf_free(&r->backups);
    store_close(&r->store);
}

struct backup *repository_newest(const struct repository *r)
{
    struct backup *newest = NULL;
    EACH_IN (struct backup, b, &r->backups) {
        if (b->kind == BACKUP_WHOLE && !b->manifest.is_partial) newest = b;
    }
    return newest;
}

/* ---- Checking which cluster owns the repository. */

static bool shares_member(const struct manifest *a, const struct manifest *b)
{
    for (struct bytes rest = buf_bytes(&a->topology); rest.len > 0 && b->topology.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n'), id = fields_cut(&line, ' ');
        if (id.len > 0 && memmem(b->topology.data, b->topology.len, id.data, id.len) != NULL)
            return true;
    }
    return false;
}

static bool has_wal(const struct manifest *m, struct bytes log)
{
    EACH_IN (const struct group_copy, p, &m->parts) {
        if (bytes_equal(wal_identity(buf_bytes(&p->log)), wal_identity(log))) return true;
    }
    return false;
}

/* True if two manifests are of the same cluster or node. Format 1 has no cluster id, nor has a
 * standalone node, so a shared member or WAL also counts. */
static bool is_same_installation(const struct manifest *a, const struct manifest *b)
{
    bool same = (a->origin[0] != 0 && strcmp(a->origin, b->origin) == 0) || shares_member(a, b);
    EACH_IN (const struct group_copy, p, &a->parts) {
        same |= has_wal(b, buf_bytes(&p->log));
    }
    return same;
}

/* Sets *address_out to a member that lacks writes of the backup or of its archive, if there is one. */
static enum cli_exit find_parted(struct repository *r, const struct backup *b,
                                 const struct manifest *m, struct bytes *address_out)
{
    struct buf file = {.tag = MEM_CONN};
    struct manifest piece;
    struct bytes frames;
    size_t count = COUNT_IN(struct store_name, &b->pieces);
    manifest_init(&piece);
    enum cli_exit code = count > 0
                             ? backup_get_piece(&r->store, b, count - 1, &file, &piece, &frames)
                             : CLI_UNHEALTHY;
    *address_out =
        manifest_parted_from(m, code == CLI_OK && piece.marks.len > 0 ? &piece : &b->manifest);
    manifest_free(&piece);
    buf_free(&file);
    return code == CLI_UNHEALTHY ? CLI_OK : code;
}

enum cli_exit repository_admit(struct repository *r, const struct manifest *m, const char *adopted)
{
    const struct backup *last = NULL;
    struct buf log = {.tag = MEM_CONN};
    enum cli_exit code = CLI_OK;
    EACH_IN (const struct backup, b, &r->backups) {
        if (b->kind == BACKUP_WHOLE ||
            (b->kind == BACKUP_DIRECTORY && (last == NULL || last->kind != BACKUP_WHOLE)))
            last = b;
    }
    if (last == NULL || (adopted != NULL && strcmp(adopted, last->name) == 0)) return CLI_OK;
    if (last->kind == BACKUP_DIRECTORY)
        code = store_get(&r->store, store_path("%s/log/SOURCE", last->name).text, &log);
    bool same = last->kind == BACKUP_WHOLE ? is_same_installation(&last->manifest, m)
                                           : has_wal(m, buf_bytes(&log));
    buf_free(&log);
    struct bytes parted = BYTES_LIT("");
    if (code == CLI_OK) code = find_parted(r, last, m, &parted);
    /* A partial backup has no marks of the groups that it lacks. */
    const struct backup *whole = repository_newest(r);
    if (code == CLI_OK && parted.len == 0 && whole != NULL && whole != last &&
        whole->manifest.era == last->manifest.era)
        code = find_parted(r, whole, m, &parted);
    if (code != CLI_OK) return store_fail(&r->store, code, r->verb);
    if (same && parted.len == 0) return CLI_OK;
    struct store_path next_step =
        store_path("Restore them if they are needed, or choose another URL. To go on here, which "
                   "lets prune remove them, add --adopt %s",
                   last->name);
    if (same)
        return cli_fail(CLI_REFUSED, next_step.text,
                        "backup: not made: the backups in %s have writes that the group of %.*s "
                        "lacks. It is a clone, or was rolled back",
                        r->store.root, BYTES_ARG(parted));
    return cli_fail(CLI_REFUSED, next_step.text,
                    "backup: not made: %s holds the backups of another cluster or node",
                    r->store.root);
}

/* ---- Checking a backup's files. */

enum cli_exit backup_get_segment(struct store *s, const char *folder, const struct segment *segment,
                                 struct buf *out)
{
    struct store_path path = segment_path(folder, segment);
    enum cli_exit code = store_get(s, path.text, out);
    if (code == CLI_NOT_FOUND) return backup_damaged(s, path.text, "it is missing");
    if (code != CLI_OK || (out->len == segment->bytes && xxh3(buf_bytes(out)) == segment->sum))
        return code;
    return backup_damaged(
        s, path.text, out->len != segment->bytes ? "it has another size" : "its checksum is wrong");
}

enum cli_exit backup_check_segment(struct store *s, struct file_check *k, const char *folder,
                                   const struct segment *segment)
{
    if (s->s3 == NULL && !k->by_size) return backup_get_segment(s, folder, segment, &k->file);
    struct store_path path = segment_path(folder, segment), log = path;
    char *name = strrchr(log.text, '/');
    assert(name != NULL);
    *name++ = 0;
    enum cli_exit code =
        strcmp(log.text, k->listed.text) == 0 ? CLI_OK : store_list(s, log.text, &k->names);
    k->listed = code == CLI_OK ? log : store_path("%s", "");
    const struct store_name *found = store_find(&k->names, name);
    if (code != CLI_OK || (found != NULL && found->bytes == segment->bytes)) return code;
    return backup_damaged(s, path.text, found == NULL ? "it is missing" : "it has another size");
}

void file_check_free(struct file_check *k)
{
    buf_free(&k->names);
    buf_free(&k->file);
}

enum cli_exit backup_check_files(struct store *s, const char *name, const struct manifest *m,
                                 bool by_size)
{
    struct file_check k = FILE_CHECK;
    k.by_size = by_size;
    enum cli_exit code = CLI_OK;
    for (size_t i = 0; i < COUNT_IN(struct group_copy, &m->parts); i++)
        EACH_IN (const struct segment, segment, &manifest_part(m, i)->segments) {
            if (code == CLI_OK)
                code = backup_check_segment(s, &k, part_folder(name, i).text, segment);
        }
    file_check_free(&k);
    return code;
}

/* ---- Reading the archive. */

struct store_name piece_name(uint64_t number, int64_t until_us)
{
    struct store_name n = {.bytes = 0};
    snprintf(n.text, sizeof n.text, "%" PRIu64 "-%" PRId64, 1000000000 + number, until_us);
    return n;
}

bool piece_parse_name(const struct store_name *name, uint64_t *number_out, int64_t *until_us_out)
{
    struct bytes rest = bytes_of(name->text);
    bool ok =
        num_parse_u64(fields_cut(&rest, '-'), number_out) && num_parse_i64(rest, until_us_out);
    if (ok) *number_out -= 1000000000;
    return ok;
}

enum cli_exit backup_list_archive(struct repository *r, struct backup *b)
{
    struct buf names = {.tag = MEM_CONN};
    uint64_t number, before = 0;
    int64_t us;
    b->pieces.len = 0;
    b->lacks_piece = false;
    enum cli_exit code = b->kind == BACKUP_WHOLE
                             ? store_list(&r->store, store_path("%s/archive", b->name).text, &names)
                             : CLI_OK;
    EACH_IN (const struct store_name, n, &names) {
        if (!piece_parse_name(n, &number, &us)) continue;
        buf_add(&b->pieces, n, sizeof *n);
        if (us > b->archived_us) b->archived_us = us;
        b->lacks_piece |= number > before + 1;
        if (us > b->unbroken_us && !b->lacks_piece) b->unbroken_us = us;
        before = number;
    }
    buf_free(&names);
    return code == CLI_OK ? CLI_OK : store_fail(&r->store, code, r->verb);
}

bool backup_ends_unevenly(const struct backup *b)
{
    const struct store_name *names = (const void *)b->pieces.data;
    size_t count = COUNT_IN(struct store_name, &b->pieces);
    uint64_t number;
    int64_t before_us = b->until_us;
    if (count > 1) (void)piece_parse_name(&names[count - 2], &number, &before_us);
    return count > 0 && before_us == b->archived_us;
}

enum cli_exit backup_get_base(struct store *s, const char *backup, const char *base,
                              struct manifest *out)
{
    struct buf text = {.tag = MEM_CONN};
    struct store_path path = store_path("%s/%s/" MANIFEST_FILE, backup, base);
    enum cli_exit code = store_get(s, path.text, &text);
    struct bytes rest = buf_bytes(&text);
    manifest_free(out);
    const char *fault = code == CLI_OK ? manifest_parse(&rest, out) : NULL;
    buf_free(&text);
    if (code == CLI_NOT_FOUND) fault = "it is missing";
    if (code == CLI_OK && fault == NULL && COUNT_IN(struct group_copy, &out->parts) != 1)
        fault = "it does not belong there";
    if (fault != NULL) return backup_damaged(s, path.text, fault);
    if (code == CLI_OK) snprintf(manifest_part(out, 0)->base, BACKUP_NAME_BYTES, "%s", base);
    return code;
}

enum cli_exit backup_count_bases(struct repository *r, struct backup *b)
{
    struct buf names = {.tag = MEM_CONN};
    struct manifest base;
    manifest_init(&base);
    enum cli_exit code = b->kind == BACKUP_WHOLE ? store_list(&r->store, b->name, &names) : CLI_OK;
    EACH_IN (struct store_name, n, &names) {
        if (code != CLI_OK || strncmp(n->text, "base-", 5) != 0) continue;
        n->text[strcspn(n->text, "/")] = 0;
        code = backup_get_base(&r->store, b->name, n->text, &base);
        if (code == CLI_OK) b->bytes += manifest_bytes(&base);
        if (code == CLI_UNHEALTHY) code = CLI_OK; /* It is still being copied, or was given up. */
    }
    manifest_free(&base);
    buf_free(&names);
    return code == CLI_OK ? CLI_OK : store_fail(&r->store, code, r->verb);
}

static const char *check_frames(const struct manifest *m, struct bytes frames)
{
    EACH_IN (const struct group_copy, p, &m->parts) {
        EACH_IN (const struct segment, s, &p->segments) {
            if (s->bytes > frames.len || s->bytes != s->frames.end - s->from)
                return "it is too short";
            if (s->bytes > 0 && xxh3(bytes_view(frames.data, s->bytes)) != s->sum)
                return "its checksum is wrong";
            frames = bytes_view(frames.data + s->bytes, frames.len - s->bytes);
        }
    }
    return frames.len == 0 ? NULL : "it is too long";
}

enum cli_exit backup_get_piece(struct store *s, const struct backup *b, size_t index,
                               struct buf *file, struct manifest *out, struct bytes *frames_out)
{
    const struct store_name *names = (const void *)b->pieces.data;
    struct store_path path = store_path("%s/archive/%s", b->name, names[index].text);
    uint64_t number = 0, before = 0;
    int64_t us = 0;
    if (index > 0) (void)piece_parse_name(&names[index - 1], &before, &us);
    (void)piece_parse_name(&names[index], &number, &us);
    if (number > before + 1) return backup_damaged(s, path.text, "the piece before it is missing");
    enum cli_exit code = store_get(s, path.text, file);
    if (code == CLI_NOT_FOUND) return backup_damaged(s, path.text, "it is missing");
    if (code != CLI_OK) return code;
    *frames_out = buf_bytes(file);
    manifest_free(out);
    const char *fault = manifest_parse(frames_out, out);
    if (fault == NULL &&
        (manifest_own_parts(out) != manifest_own_parts(&b->manifest) || out->until_us != us))
        fault = "it does not belong there";
    if (fault == NULL) fault = check_frames(out, *frames_out);
    return fault == NULL ? CLI_OK : backup_damaged(s, path.text, fault);
}
