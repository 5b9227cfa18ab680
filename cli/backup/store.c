/* See store.h. This file does the work for a folder, and passes it to s3.c for a bucket. */
#include "cli/backup/store.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include "shard/base/durable.h"
#include "shard/base/rng.h"

struct store_path store_path(const char *fmt, ...)
{
    struct store_path p;
    va_list args;
    va_start(args, fmt);
    vsnprintf(p.text, sizeof p.text, fmt, args);
    va_end(args);
    if (p.text[0] == '/') memmove(p.text, p.text + 1, strlen(p.text));
    return p;
}

struct file_path {
    char text[STORE_PATH_BYTES * 2];
};
static struct file_path file_of(const struct store *s, const char *path)
{
    struct file_path p;
    snprintf(p.text, sizeof p.text, "%s/%s", s->root, path);
    return p;
}

enum cli_exit store_open(struct store *s, const char *url)
{
    size_t len = strlen(url);
    *s = (struct store){.s3 = NULL};
    if (len == 0 || len >= sizeof s->root)
        return cli_fail(CLI_USAGE, NULL, "the place of backups has 1 to %zu bytes",
                        sizeof s->root - 1);
    while (len > 0 && url[len - 1] == '/')
        len--;
    memcpy(s->root, url, len);
    if (strncmp(url, "s3://", 5) == 0) return s3_open(s);
    if (strstr(url, "://") == NULL) return CLI_OK;
    return cli_fail(CLI_USAGE, "Other services that speak S3 take --s3-endpoint.",
                    "backups lie in a folder or at s3://bucket/prefix");
}

void store_close(struct store *s)
{
    if (s->s3 != NULL) s3_close(s);
}

enum cli_exit store_fail(const struct store *s, enum cli_exit code, const char *verb)
{
    cli_progress_end();
    return cli_fail(code, s->next_step, "%s: %s", verb, s->why);
}

enum cli_exit store_interrupted(struct store *s)
{
    snprintf(s->why, sizeof s->why, "interrupted");
    s->next_step = NULL;
    return CLI_FAILED;
}

struct store_path store_step_up(struct store *s)
{
    char whole[PATH_MAX];
    if (s->s3 == NULL && realpath(s->root, whole) != NULL && strlen(whole) < sizeof s->root)
        memcpy(s->root, whole, strlen(whole) + 1);
    char *slash = strrchr(s->root + (s->s3 != NULL ? 5 : 0), '/');
    if (slash == NULL) return store_path("%s", "");
    *slash = 0;
    return store_path("%s", slash + 1);
}

static enum cli_exit fail(struct store *s, const char *what, const char *path)
{
    int err = errno;
    snprintf(s->why, sizeof s->why, "cannot %s %.1200s: %s", what, path, strerror(err));
    s->next_step = NULL;
    return err == ENOENT || err == ENOTDIR ? CLI_NOT_FOUND : CLI_FAILED;
}

/* Creates a file's parent folders, or only the innermost. Errors are ignored here, and reported when
 * creating the file fails. */
static void make_folders_of(struct file_path file, bool all)
{
    for (char *slash = file.text; (slash = strchr(slash + 1, '/')) != NULL; *slash = '/') {
        *slash = 0;
        if (all || strchr(slash + 1, '/') == NULL) (void)durable_make_folder(file.text, 0750);
    }
}

/* In a larger write the kernel keeps the CPU for milliseconds, while a node beside us may need it. */
#define WRITE_BYTES_MAX (32u << 10)

static bool write_all(int fd, struct bytes data)
{
    for (size_t done = 0; done < data.len;) {
        size_t left = data.len - done;
        ssize_t n = write(fd, data.data + done, left < WRITE_BYTES_MAX ? left : WRITE_BYTES_MAX);
        if (n < 0 && errno != EINTR) return false;
        if (n > 0) done += (size_t)n;
    }
    return true;
}

/* Some file systems have no hard links. There a look must do. */
static bool rename_unless_taken(const char *from, const char *to)
{
    if (link(from, to) == 0) return unlink(from) == 0;
    if (errno != EEXIST && access(to, F_OK) != 0) return rename(from, to) == 0;
    errno = EEXIST;
    return false;
}

static enum cli_exit put_file(struct store *s, const char *path, struct bytes data, bool replaces)
{
    uint32_t own = 0; /* Rivals for one name write to different files. 0 is not printed. */
    if (!replaces) rng_secret(&own, sizeof own);
    struct file_path file = file_of(s, path),
                     fresh = file_of(s, store_path("%s%.0u.tmp", path, own).text);
    make_folders_of(file, replaces);
    int fd = open(fresh.text, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0640);
    bool ok = fd >= 0 && write_all(fd, data) && (s->is_temporary || fdatasync(fd) == 0) &&
              (replaces ? rename(fresh.text, file.text) == 0
                        : rename_unless_taken(fresh.text, file.text)) &&
              (s->is_temporary || durable_sync_folder_of(file.text));
    enum cli_exit code = ok ? CLI_OK : !replaces && errno == EEXIST ? CLI_REFUSED : CLI_FAILED;
    if (!ok) (void)fail(s, "write", file.text);
    if (fd >= 0) (void)close(fd);
    if (!ok) (void)unlink(fresh.text);
    return code;
}

enum cli_exit store_put(struct store *s, const char *path, struct bytes data)
{
    return s->s3 != NULL ? s3_request(s, "PUT", path, data, NULL) : put_file(s, path, data, true);
}

enum cli_exit store_put_new(struct store *s, const char *path, struct bytes data)
{
    return s->s3 != NULL ? s3_put_new(s, path, data) : put_file(s, path, data, false);
}

enum cli_exit store_get(struct store *s, const char *path, struct buf *out)
{
    out->len = 0;
    if (s->s3 != NULL) return s3_request(s, "GET", path, BYTES_LIT(""), out);
    struct file_path file = file_of(s, path);
    int fd = open(file.text, O_RDONLY | O_CLOEXEC);
    ssize_t n = -1;
    while (fd >= 0 && (n = read(fd, buf_room(out, 1u << 20), 1u << 20)) > 0)
        out->len += (size_t)n;
    enum cli_exit code = n == 0 ? CLI_OK : fail(s, "read", file.text);
    if (fd >= 0) (void)close(fd);
    return code;
}

enum cli_exit store_remove(struct store *s, const char *path)
{
    if (s->s3 != NULL) {
        enum cli_exit code = s3_request(s, "DELETE", path, BYTES_LIT(""), NULL);
        return code == CLI_NOT_FOUND ? CLI_OK : code;
    }
    struct file_path file = file_of(s, path);
    return unlink(file.text) == 0 || errno == ENOENT ? CLI_OK : fail(s, "remove", file.text);
}

enum cli_exit store_remove_files(struct store *s, const char *folder, const struct buf *names)
{
    const struct store_name *all = (const void *)names->data;
    enum cli_exit code = CLI_OK;
    for (size_t end = COUNT_IN(struct store_name, names), first; end > 0 && code == CLI_OK;
         end = first) {
        first = end > S3_REMOVE_MAX ? end - S3_REMOVE_MAX : 0;
        if (s->s3 != NULL && end - first > 1 && s3_remove_many(s, folder, all + first, end - first))
            continue;
        for (size_t i = end; i > first && code == CLI_OK; i--)
            code = store_remove(s, store_path("%s/%s", folder, all[i - 1].text).text);
    }
    return code;
}

void store_add_name(struct buf *names, struct bytes name, bool is_folder, uint64_t bytes)
{
    struct store_name n = {.bytes = bytes};
    if (name.len == 0 || name.len + 2 > sizeof n.text || name.data[0] == '.') return;
    memcpy(n.text, name.data, name.len);
    if (is_folder) n.text[name.len] = '/';
    buf_add(names, &n, sizeof n);
}

static enum cli_exit list_folder(struct store *s, const char *folder, struct buf *out)
{
    DIR *d = opendir(file_of(s, folder).text);
    struct stat st;
    const struct dirent *e;
    if (d == NULL) return errno == ENOENT ? CLI_OK : fail(s, "list", file_of(s, folder).text);
    while ((errno = 0, e = readdir(d)) != NULL) {
        if (fstatat(dirfd(d), e->d_name, &st, AT_SYMLINK_NOFOLLOW) == 0)
            store_add_name(out, bytes_of(e->d_name), S_ISDIR(st.st_mode), (uint64_t)st.st_size);
        else if (errno != ENOENT)
            break;
    }
    enum cli_exit code = errno == 0 ? CLI_OK : fail(s, "list", file_of(s, folder).text);
    (void)closedir(d);
    return code;
}

static int by_text(const void *a, const void *b)
{
    return strcmp(a, b);
}

enum cli_exit store_list(struct store *s, const char *folder, struct buf *out)
{
    out->len = 0;
    enum cli_exit code = s->s3 != NULL ? s3_list(s, folder, out) : list_folder(s, folder, out);
    if (out->len > 0)
        qsort(out->data, COUNT_IN(struct store_name, out), sizeof(struct store_name), by_text);
    return code;
}

const struct store_name *store_find(const struct buf *names, const char *name)
{
    return names->len == 0 ? NULL
                           : bsearch(name, names->data, COUNT_IN(struct store_name, names),
                                     sizeof(struct store_name), by_text);
}

enum cli_exit store_has(struct store *s, const char *folder, const char *name)
{
    struct buf names = {.tag = MEM_CONN};
    enum cli_exit code = store_list(s, folder, &names);
    if (code == CLI_OK && store_find(&names, name) == NULL) code = CLI_NOT_FOUND;
    buf_free(&names);
    return code;
}

enum cli_exit store_look_at(struct store *s, const char *path)
{
    struct file_path file = file_of(s, path);
    return access(file.text, F_OK) == 0 ? CLI_OK : fail(s, "find", file.text);
}

enum cli_exit store_link(struct store *s, const char *from, const char *to)
{
    make_folders_of(file_of(s, to), true);
    return link(file_of(s, from).text, file_of(s, to).text) == 0 ? CLI_OK : fail(s, "link", from);
}

enum cli_exit store_rename(struct store *s, const char *from, const char *to)
{
    struct file_path target = file_of(s, to);
    bool ok =
        rename(file_of(s, from).text, target.text) == 0 && durable_sync_folder_of(target.text);
    return ok ? CLI_OK : fail(s, "name", target.text);
}

/* The recursion is bounded, because backups are only three folders deep. */
// NOLINTNEXTLINE(misc-no-recursion)
enum cli_exit store_remove_all(struct store *s, const char *folder, store_keeps *keeps, void *ctx)
{
    struct buf names = {.tag = MEM_CONN}, files = {.tag = MEM_CONN};
    enum cli_exit code = store_list(s, folder, &names);
    EACH_IN (struct store_name, n, &names) {
        size_t len = strlen(n->text);
        bool is_folder = n->text[len - 1] == '/';
        struct store_path path = store_path("%s/%.*s", folder, (int)(len - is_folder), n->text);
        if (code == CLI_OK && is_folder) code = store_remove_all(s, path.text, keeps, ctx);
        if (code == CLI_OK && !is_folder && (keeps == NULL || !keeps(ctx, path.text)))
            buf_add(&files, n, sizeof *n);
    }
    if (code == CLI_OK) code = store_remove_files(s, folder, &files);
    buf_free(&files);
    if (s->s3 == NULL) (void)rmdir(file_of(s, folder).text);
    buf_free(&names);
    return code;
}
