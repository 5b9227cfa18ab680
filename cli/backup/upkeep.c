/* moonctl backup list and verify. */
#include <stdio.h>

#include "cli/backup/repository.h"
#include "cli/moon.h"
#include "cli/output.h"

#include "shard/base/time_text.h"

enum cli_exit repository_none(const struct repository *r)
{
    return cli_fail(CLI_NOT_FOUND, NULL, "%s: there is no backup in %s", r->verb, r->store.root);
}

/* ---- moonctl backup list */

static void list_one(const struct backup *b)
{
    const struct manifest *m = &b->manifest;
    bool whole = b->kind == BACKUP_WHOLE;
    int64_t from_us = manifest_from_us(m);
    struct time_text from = time_text_of(from_us + 999), until = time_text_of(b->unbroken_us);
    const char *kind = b->kind == BACKUP_DAMAGED ? "damaged"
                       : !whole                  ? "directory"
                       : m->is_partial           ? "partial"
                       : m->of_cluster           ? "cluster"
                                                 : "node";
    OUTPUT_ROW(AS_WORDS(b->name, STYLE_PLAIN), AS_BYTES(b->bytes),
               AS_WORDS(kind, b->kind == BACKUP_DAMAGED ? STYLE_RED : STYLE_PLAIN),
               AS_NUMBER(whole ? COUNT_IN(struct group_copy, &m->parts) : 1),
               AS_NUMBER(whole ? (double)manifest_keys(m) : __builtin_nan("")),
               AS_WORDS(whole ? from.text : "", STYLE_PLAIN), AS_WORDS(until.text, STYLE_PLAIN));
}

enum cli_exit repository_list(struct repository *r)
{
    if (r->backups.len == 0 && output_format == OUTPUT_TABLE) return repository_none(r);
    EACH_IN (struct backup, b, &r->backups) {
        enum cli_exit code = backup_list_archive(r, b);
        if (code == CLI_OK && b->pieces.len > 0) code = backup_count_bases(r, b);
        if (code != CLI_OK) return code;
    }
    output_begin("backup.list");
    output_table("backups", "name bytes kind parts keys from until");
    EACH_IN (const struct backup, b, &r->backups) {
        list_one(b);
    }
    output_end();
    return CLI_OK;
}

/* ---- moonctl backup verify */

struct check {
    struct store *store;
    struct buf file;
    uint64_t bytes, faults;
    enum cli_exit failure; /* A failure other than damaged files. */
};

static void count_result(struct check *k, enum cli_exit code)
{
    k->bytes += code == CLI_OK ? k->file.len : 0;
    k->faults += code == CLI_UNHEALTHY;
    if (code == CLI_UNHEALTHY) cli_progress_end();
    if (code == CLI_UNHEALTHY) printf("%s\n", k->store->why);
    if (code != CLI_UNHEALTHY) k->failure = code;
    cli_progress("%.1f MB checked", (double)k->bytes / 1e6);
}

static void check_part(struct check *k, const struct backup *b, size_t part)
{
    struct store_path folder = manifest_folder(&b->manifest, b->name, part);
    EACH_IN (const struct segment, s, &manifest_part(&b->manifest, part)->segments) {
        if (k->failure == CLI_OK)
            count_result(k, backup_get_segment(k->store, folder.text, s, &k->file));
    }
}

/* Adds the parts that first appear in this piece to the backup's manifest. A base that cannot be
 * read gets an empty part, so that it is reported once. */
static void add_bases(struct check *k, struct backup *b, const struct manifest *piece)
{
    struct manifest base;
    manifest_init(&base);
    EACH_IN (const struct group_copy, p, &piece->parts) {
        size_t count = COUNT_IN(struct group_copy, &b->manifest.parts);
        if (p->base[0] == 0 || k->failure != CLI_OK ||
            manifest_find_base(&b->manifest, p->base) < count)
            continue;
        enum cli_exit code = backup_get_base(k->store, b->name, p->base, &base);
        if (code == CLI_OK) {
            manifest_join(&b->manifest, &base);
        } else {
            count_result(k, code);
            memcpy(manifest_add_part(&b->manifest)->base, p->base, sizeof p->base);
        }
    }
    manifest_free(&base);
}

static void check_whole(struct check *k, struct backup *b)
{
    struct manifest piece;
    struct bytes frames;
    manifest_init(&piece);
    for (size_t i = 0; i < COUNT_IN(struct store_name, &b->pieces) && k->failure == CLI_OK; i++) {
        enum cli_exit code = backup_get_piece(k->store, b, i, &k->file, &piece, &frames);
        count_result(k, code);
        if (code == CLI_OK) add_bases(k, b, &piece);
    }
    for (size_t i = 0; i < COUNT_IN(struct group_copy, &b->manifest.parts); i++)
        check_part(k, b, i);
    manifest_free(&piece);
}

/* If a key file is given, also checks that the parts in a local folder can be decrypted. Checksums
 * alone need no key. */
static enum cli_exit check_key(const struct store *s, const struct backup *b)
{
    enum cli_exit code = CLI_OK;
    if (moon_key_file == NULL) return code;
    if (s->s3 != NULL) fprintf(stderr, "--key-file is not tried on a backup in S3\n");
    for (size_t i = 0;
         i < COUNT_IN(struct group_copy, &b->manifest.parts) && s->s3 == NULL && code == CLI_OK;
         i++) {
        char path[2 * STORE_PATH_BYTES];
        snprintf(path, sizeof path, "%s/%s", s->root,
                 manifest_folder(&b->manifest, b->name, i).text);
        code = moon_run((const char *const[]){"--log-repair", "no", "--check-log", path, NULL});
    }
    return code;
}

static enum cli_exit verify_one(struct repository *r, struct backup *b)
{
    struct check k = {.store = &r->store, .file.tag = MEM_CONN};
    char path[STORE_PATH_BYTES];
    snprintf(path, sizeof path, "%s/%s", r->store.root, b->name);
    if (b->kind == BACKUP_DAMAGED) {
        printf("the backup is damaged: %s/" MANIFEST_FILE " cannot be read\n", path);
        return CLI_UNHEALTHY;
    }
    if (b->kind == BACKUP_DIRECTORY && r->store.s3 != NULL)
        return cli_fail(CLI_REFUSED, "Download it, and verify the folder.",
                        "backup: %s is a data directory without checksums", path);
    if (b->kind == BACKUP_DIRECTORY)
        return moon_run((const char *const[]){"--log-repair", "no", "--check-log", path, NULL});
    enum cli_exit code = backup_list_archive(r, b);
    if (code != CLI_OK) return code;
    check_whole(&k, b);
    buf_free(&k.file);
    cli_progress_end();
    if (k.failure != CLI_OK) return store_fail(&r->store, k.failure, r->verb);
    code = k.faults > 0 ? CLI_UNHEALTHY : check_key(&r->store, b);
    if (code != CLI_OK) return code;
    size_t parts = COUNT_IN(struct group_copy, &b->manifest.parts);
    printf("%s is intact: %.1f MB in %zu part%s, archived up to %s\n", path, (double)k.bytes / 1e6,
           parts, parts == 1 ? "" : "s", time_text_of(b->archived_us).text);
    return CLI_OK;
}

enum cli_exit repository_verify(struct repository *r)
{
    size_t damaged = 0;
    EACH_IN (struct backup, b, &r->backups) {
        enum cli_exit code = verify_one(r, b);
        if (code != CLI_OK && code != CLI_UNHEALTHY) return code;
        damaged += code == CLI_UNHEALTHY;
    }
    if (r->backups.len == 0) return repository_none(r);
    return damaged == 0
               ? CLI_OK
               : cli_fail(
                     CLI_UNHEALTHY,
                     "`moonctl backup create --full` makes one that shares no file with these.",
                     "backup: %zu of %zu are damaged", damaged,
                     COUNT_IN(struct backup, &r->backups));
}
