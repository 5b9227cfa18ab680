#include "cli/backup/repository.h"

#include <inttypes.h>
#include <stdio.h>
#include <time.h>

#include "cli/backup/local.h"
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

/* A data directory. With part-1 or an archive it is a backup that has lost its manifest. */
static enum cli_exit read_directory(struct store *s, struct backup *b, const char *mark)
{
    struct buf names = {.tag = MEM_CONN};
    uint64_t bytes;
    bool has_archive =
        store_list(s, store_path("%s/archive", b->name).text, &names) == CLI_OK && names.len > 0;
    enum cli_exit code =
        has_archive ? CLI_OK : store_size(s, store_path("%s/log/%s", b->name, mark).text, &bytes);
    if (code == CLI_OK && !has_archive)
        code = store_list(s, store_path("%s/part-1", b->name).text, &names);
    b->kind = names.len > 0 ? BACKUP_DAMAGED : BACKUP_DIRECTORY;
    if (names.len > 0)
        (void)backup_damaged(s, store_path("%s/" MANIFEST_FILE, b->name).text, "it is missing");
    if (code == CLI_OK) code = store_list(s, store_path("%s/log", b->name).text, &names);
    EACH_IN (const struct store_name, n, &names) {
        if (code == CLI_OK &&
            store_size(s, store_path("%s/log/%s", b->name, n->text).text, &bytes) == CLI_OK)
            b->bytes += bytes;
    }
    b->until_us = backup_name_time(b->name);
    buf_free(&names);
    return code;
}

/* CLI_NOT_FOUND: that is no backup. `mark` is the file by which a data directory counts as one. */
static enum cli_exit add_backup(struct repository *r, const char *name, const char *mark)
{
    struct backup b = {.kind = BACKUP_WHOLE, .pieces.tag = MEM_CONN};
    struct buf text = {.tag = MEM_CONN};
    struct store_path path = store_path("%s/" MANIFEST_FILE, name);
    snprintf(b.name, sizeof b.name, "%.255s", name);
    manifest_init(&b.manifest);
    enum cli_exit code = store_get(&r->store, path.text, &text);
    struct bytes rest = buf_bytes(&text);
    const char *fault = code == CLI_OK ? manifest_parse(&rest, &b.manifest) : NULL;
    b.until_us = b.manifest.until_us;
    b.bytes = manifest_bytes(&b.manifest);
    if (fault != NULL) {
        (void)backup_damaged(&r->store, path.text, fault);
        manifest_free(&b.manifest);
        b.kind = BACKUP_DAMAGED;
        b.until_us = backup_name_time(name);
    }
    if (code == CLI_NOT_FOUND) code = read_directory(&r->store, &b, mark);
    b.archived_us = b.until_us;
    if (code == CLI_OK) buf_add(&r->backups, &b, sizeof b);
    buf_free(&text);
    return code;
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
    return code == CLI_OK ? CLI_OK : store_fail(&r->store, code, r->verb);
}

enum cli_exit repository_open(struct repository *r, const char *verb, const char *url)
{
    struct buf names = {.tag = MEM_CONN};
    *r = (struct repository){.verb = verb, .backups.tag = MEM_CONN};
    enum cli_exit code = store_open(&r->store, url);
    if (code != CLI_OK) return code;
    code = store_list(&r->store, "", &names);
    EACH_IN (const struct store_name, n, &names) {
        uint64_t bytes;
        r->named |= strcmp(n->text, MANIFEST_FILE) == 0 ||
                    (strcmp(n->text, "log/") == 0 &&
                     store_size(&r->store, "log/MANIFEST", &bytes) == CLI_OK);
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

/* ---- the archive */

struct store_name piece_name(uint64_t number, int64_t until_us)
{
    struct store_name n;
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
    uint64_t number;
    int64_t us;
    b->pieces.len = 0;
    enum cli_exit code = b->kind == BACKUP_WHOLE
                             ? store_list(&r->store, store_path("%s/archive", b->name).text, &names)
                             : CLI_OK;
    EACH_IN (const struct store_name, n, &names) {
        if (!piece_parse_name(n, &number, &us)) continue;
        buf_add(&b->pieces, n, sizeof *n);
        if (us > b->archived_us) b->archived_us = us;
    }
    buf_free(&names);
    return code == CLI_OK ? CLI_OK : store_fail(&r->store, code, r->verb);
}

static const char *check_frames(const struct manifest *m, struct bytes frames)
{
    EACH_IN (const struct part, p, &m->parts) {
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
    if (code != CLI_OK) return code;
    *frames_out = buf_bytes(file);
    manifest_free(out);
    const char *fault = manifest_parse(frames_out, out);
    if (fault == NULL && (out->parts.len != b->manifest.parts.len || out->until_us != us))
        fault = "it does not belong there";
    if (fault == NULL) fault = check_frames(out, *frames_out);
    return fault == NULL ? CLI_OK : backup_damaged(s, path.text, fault);
}
