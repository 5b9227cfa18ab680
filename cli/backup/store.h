/* cli/backup/store.h: where backups are stored: a folder, or a prefix in an S3 bucket. A file is
 * written whole, and is durable when the call returns. A failure leaves its reason in `why`, which
 * store_fail() prints. */
#ifndef MOON_CLI_BACKUP_STORE_H
#define MOON_CLI_BACKUP_STORE_H

#include "cli/args.h"
#include "shard/base/buf.h"
#include "shard/base/buf_array.h"

#define STORE_PATH_BYTES 1024u
struct store_path {
    char text[STORE_PATH_BYTES];
};
/* Formats a path. A leading slash is dropped, so that "%s/x" of an empty folder is "x". */
struct store_path store_path(const char *fmt, ...) PRINTF_LIKE(1, 2);

struct s3_options {
    const char *endpoint, *region;
    double patience_s;
};
extern struct s3_options s3_options;
// clang-format off
#define S3_OPTIONS \
    {.name = "s3-endpoint", .kind = ARGS_TEXT, .target = &s3_options.endpoint, .value = "URL", .help = "an S3 server other than Amazon's (AWS_ENDPOINT_URL)"}, \
    {.name = "s3-region", .kind = ARGS_TEXT, .target = &s3_options.region, .value = "NAME", .help = "of the bucket (AWS_REGION)"}, \
    {.name = "s3-patience", .kind = ARGS_SECONDS, .target = &s3_options.patience_s, .help = "so long a request to S3 is tried again (3m)"}
// clang-format on

struct store {
    /* The URL or path as it was given, without a trailing slash. */
    char root[STORE_PATH_BYTES / 2];
    struct s3 *s3;     /* NULL if the store is a local folder. */
    bool is_temporary; /* Files are not synced to disk. */
    char why[1536];
    const char *next_step;
};
enum cli_exit store_open(struct store *s, const char *url); /* Prints the reason if it fails. */
void store_close(struct store *s);
enum cli_exit store_fail(const struct store *s, enum cli_exit code, const char *verb);
enum cli_exit store_interrupted(struct store *s); /* Makes an interrupt the store's failure. */
/* Moves the store's root up to its parent folder, and returns the old root's name within it. */
struct store_path store_step_up(struct store *s);

/* In the following functions, paths are relative to the root, and CLI_NOT_FOUND means that there is
 * no such file. */
enum cli_exit store_put(struct store *s, const char *path, struct bytes data);
/* The same, but returns CLI_REFUSED if the file exists. An S3 server that ignores If-None-Match
 * replaces it. The folder above the file's own must exist. */
enum cli_exit store_put_new(struct store *s, const char *path, struct bytes data);
/* Reads the file, replacing the contents of *out. */
enum cli_exit store_get(struct store *s, const char *path, struct buf *out);
enum cli_exit store_remove(struct store *s, const char *path); /* The file need not exist. */
/* An entry of a folder listing. store_list() replaces *out by a sorted array of these. The names of
 * folders end in a slash. */
struct store_name {
    char text[256];
    uint64_t bytes;
};
enum cli_exit store_list(struct store *s, const char *folder, struct buf *out);
/* Removes the files of a folder that `names`, a part of its listing, has. It begins with the last.
 * A bucket is sent a thousand names in one request. */
enum cli_exit store_remove_files(struct store *s, const char *folder, const struct buf *names);
/* Returns the listing's entry with that name, or NULL. */
const struct store_name *store_find(const struct buf *names, const char *name);
enum cli_exit store_has(struct store *s, const char *folder, const char *name);
/* Fails unless the file exists. It works only in a local folder, as do the next two. */
enum cli_exit store_look_at(struct store *s, const char *path);
enum cli_exit store_link(struct store *s, const char *from, const char *to); /* A hard link. */
enum cli_exit store_rename(struct store *s, const char *from, const char *to);
/* Removes a folder with all in it, except the files for which `keeps`, which may be NULL, is
 * true. Each folder's files go last name first. */
typedef bool store_keeps(void *ctx, const char *path);
enum cli_exit store_remove_all(struct store *s, const char *folder, store_keeps *keeps, void *ctx);

/* ---- The functions of s3.c that store.c calls */
enum cli_exit s3_open(struct store *s);
void s3_close(struct store *s);
enum cli_exit s3_request(struct store *s, const char *method, const char *path, struct bytes body,
                         struct buf *reply_out);
enum cli_exit s3_put_new(struct store *s, const char *path, struct bytes body);
enum cli_exit s3_list(struct store *s, const char *folder, struct buf *out);
#define S3_REMOVE_MAX 1000u
/* Returns false unless the server has confirmed that it removed them all. Some lack that request. */
bool s3_remove_many(struct store *s, const char *folder, const struct store_name *names,
                    size_t count);
void store_add_name(struct buf *names, struct bytes name, bool is_folder, uint64_t bytes);

#endif
