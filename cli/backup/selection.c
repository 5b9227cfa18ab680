#include "cli/backup/selection.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "cli/output.h"
#include "shard/base/buf_array.h"
#include "shard/base/glob.h"
#include "shard/base/text_file.h"
#include "shard/base/xxh3.h"

#define LIST_BYTES_MAX (1u << 30)
#define NAMED_MAX 100u

struct listed {
    struct bytes key;
    bool is_in_backup;
};

static int by_key(const void *one, const void *other)
{
    struct bytes a = ((const struct listed *)one)->key, b = ((const struct listed *)other)->key;
    if (a.len != b.len) return a.len < b.len ? -1 : 1;
    return memcmp(a.data, b.data, a.len);
}

static struct listed *find_listed(const struct selection *s, struct bytes key)
{
    return s->list.len == 0
               ? NULL
               : bsearch(&(struct listed){.key = key}, s->list.data,
                         COUNT_IN(struct listed, &s->list), sizeof(struct listed), by_key);
}

/* Blanks belong to a key, so a line is taken as it is. */
static void read_list(struct selection *s)
{
    for (const uint8_t *at = s->text.data, *end = at + s->text.len, *next; at < end;
         at = next + 1) {
        next = memchr(at, '\n', (size_t)(end - at));
        if (next == NULL) next = end;
        const struct listed l = {.key = bytes_view(at, (size_t)(next - at))};
        if (l.key.len > 0) buf_add(&s->list, &l, sizeof l);
    }
    if (s->list.len == 0) return;
    struct listed *kept = (void *)s->list.data;
    qsort(kept, COUNT_IN(struct listed, &s->list), sizeof *kept, by_key);
    EACH_IN (const struct listed, l, &s->list) {
        if (by_key(l, kept) != 0) *++kept = *l;
    }
    s->list.len = (size_t)((uint8_t *)(kept + 1) - s->list.data);
}

enum cli_exit selection_open(struct selection *s)
{
    s->text.tag = s->list.tag = s->existing.tag = MEM_CONN;
    if (s->list_file == NULL) return CLI_OK;
    if (!text_file_read(s->list_file, LIST_BYTES_MAX, &s->text))
        return cli_fail(CLI_NOT_FOUND,
                        "--keys takes a file of up to 1 GB, with one key on each line.",
                        "restore: cannot read %s: %s", s->list_file, strerror(errno));
    if (s->text.len > 0) read_list(s);
    return s->list.len > 0 ? CLI_OK
                           : cli_fail(CLI_USAGE, "Write one key on each line.",
                                      "restore: %s names no key", s->list_file);
}

void selection_free(struct selection *s)
{
    buf_free(&s->text);
    buf_free(&s->list);
    buf_free(&s->existing);
}

bool selection_has(const struct selection *s, struct bytes key)
{
    if (s->pattern != NULL) return glob_match(bytes_of(s->pattern), key, false);
    return s->list_file == NULL || find_listed(s, key) != NULL;
}

struct scan {
    const struct selection *selection;
    sink_deletes *deletes;
    void *ctx;
    uint64_t count;
};

static bool visit(void *scan, uint32_t db, struct bytes key)
{
    struct scan *s = scan;
    if (!selection_has(s->selection, key)) return false;
    s->count++;
    return s->deletes != NULL && s->deletes(s->ctx, db, key);
}

uint64_t selection_scan(const struct selection *s, struct sink *sink, struct bytes prefix,
                        sink_deletes *deletes, void *ctx)
{
    struct scan scan = {.selection = s, .deletes = deletes, .ctx = ctx};
    if (s->pattern != NULL) prefix = bytes_view(s->pattern, strcspn(s->pattern, "*?[\\"));
    (void)sink_scan(sink, prefix, visit, &scan);
    return scan.count;
}

/* ---- Conflicts */

static int by_number(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

static bool note_existing(void *existing, uint32_t db, struct bytes key)
{
    buf_add(existing, &(uint64_t){xxh3(key) + db}, sizeof(uint64_t));
    return false;
}

void selection_note_target(struct selection *s, struct sink *target, struct bytes prefix)
{
    s->existing.len = 0;
    (void)selection_scan(s, target, prefix, note_existing, &s->existing);
    if (s->existing.len > 0)
        qsort(s->existing.data, COUNT_IN(uint64_t, &s->existing), sizeof(uint64_t), by_number);
}

static void name_key(const char *what, struct bytes key)
{
    struct buf text = {.tag = MEM_CONN};
    output_escape(&text, key, false);
    cli_progress_end();
    fprintf(stderr, "%s: %.*s\n", what, BYTES_ARG(buf_bytes(&text)));
    buf_free(&text);
}

bool selection_is_conflict(const struct selection *s, uint32_t db, struct bytes key)
{
    return s->existing.len > 0 &&
           bsearch(&(uint64_t){xxh3(key) + db}, s->existing.data, COUNT_IN(uint64_t, &s->existing),
                   sizeof(uint64_t), by_number) != NULL;
}

void selection_note_key(struct selection *s, uint32_t db, struct bytes key, bool names_all)
{
    struct listed *l = find_listed(s, key);
    char what[40] = "conflict";
    if (l != NULL) l->is_in_backup = true;
    if (!selection_is_conflict(s, db, key)) return;
    if (db != 0) snprintf(what, sizeof what, "conflict in database %u", db);
    if (s->conflicts++ < NAMED_MAX || names_all) name_key(what, key);
}

void selection_report(const struct selection *s, bool names_all)
{
    uint64_t missing = 0;
    EACH_IN (const struct listed, l, &s->list) {
        if (!l->is_in_backup && (missing++ < NAMED_MAX || names_all))
            name_key("not in the backup", l->key);
    }
    if (!names_all && (s->conflicts > NAMED_MAX || missing > NAMED_MAX))
        fputs("There are more: --check names all.\n", stderr);
}
