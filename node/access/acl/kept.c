/* node/access/acl/kept.c: keeps the users that commands have changed on a single node without an
 * aclfile, in the file `users` of the data directory. A change appends one line on the command's
 * worker. The file is written anew after a start, after a failure, and when it has doubled. */
#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

#include "node/access/acl/acl_priv.h"
#include "node/operator/config/config.h"
#include "shard/base/base64.h"
#include "shard/base/durable.h"
#include "shard/base/log.h"
#include "shard/base/text_file.h"
#include "shard/base/thread.h"
#include "shard/resp/fields.h"
#include "shard/rt/cipher.h"

#define PATH "./users"
#define HEAD "moon-users 1"
#define FILE_BYTES_MAX (1u << 30)
#define SLACK_BYTES (1u << 20)

_Atomic uint32_t acl__kept_epoch = 1;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static size_t room_bytes; /* What may be appended before the file is written anew. */
static atomic_bool is_stale, is_unsynced;

static bool is_kept(const struct acl_user *u)
{
    return u != NULL && u->kept_epoch == acl__kept_epoch;
}

static bool keeps_users(void)
{
    return !config.cluster_enabled && acl_opts.file[0] == 0;
}

static bool is_one_line(struct bytes text)
{
    return memchr(text.data, '\n', text.len) == NULL && memchr(text.data, '\r', text.len) == NULL;
}

bool acl__can_keep(const struct acl_user *u, struct buf *why)
{
    if (!keeps_users()) return true;
    struct buf line = {.tag = MEM_NODE}, again = {.tag = MEM_NODE};
    user__print(u, &line);
    struct acl_user *read = acl__parse_line(buf_bytes(&line), &again);
    if (read != NULL) user__print(read, &again);
    bool can = is_one_line(buf_bytes(&line)) && bytes_equal(buf_bytes(&line), buf_bytes(&again));
    if (!can)
        buf_addf(why, "This user cannot be stored as a line of text. Look for an empty name, for "
                      "white space in the name or a rule, or for a pattern that ends a selector");
    if (read != NULL) user__free(read);
    buf_free(&line);
    buf_free(&again);
    return can;
}

/* ---- Writing, under `lock`. */

static bool add_line(struct buf *out, struct bytes name)
{
    const struct acl_user *u = users__find(&acl__users, name);
    struct buf line = {.tag = MEM_NODE}, sealed = {.tag = MEM_NODE};
    if (is_kept(u))
        acl__print_to_store(u, &line);
    else
        buf_addf(&line, "gone %.*s", (int)name.len, (const char *)name.data);
    bool ok = !cipher_writes() || cipher_seal(&sealed, buf_bytes(&line));
    if (cipher_writes()) {
        buf_addf(out, "sealed ");
        base64_encode(out, buf_bytes(&sealed));
    } else {
        buf_add_bytes(out, buf_bytes(&line));
    }
    buf_add_byte(out, '\n');
    buf_free(&line);
    buf_free(&sealed);
    return ok;
}

static bool write_anew(void)
{
    struct buf text = {.tag = MEM_NODE};
    bool ok = true;
    buf_addf(&text, HEAD "\n");
    for (uint32_t i = 0; i < acl__users.count && ok; i++)
        if (is_kept(acl__users.at[i])) ok = add_line(&text, user_name(acl__users.at[i]));
    ok = ok && durable_replace(PATH, buf_bytes(&text), true);
    room_bytes = ok ? text.len + SLACK_BYTES : 0;
    is_stale = !ok;
    if (!ok) log_warning("acl", "the file `users` cannot be written: %s{error}", strerror(errno));
    buf_free(&text);
    return ok;
}

static bool append(const struct bytes *names, uint32_t count)
{
    struct buf text = {.tag = MEM_NODE};
    bool ok = true, syncs = config.appendfsync == JOURNAL_ALWAYS;
    for (uint32_t i = 0; i < count && ok; i++)
        if (user__refuse_name(names[i]) == NULL && is_one_line(names[i]))
            ok = add_line(&text, names[i]);
    int fd = ok && text.len < room_bytes ? open(PATH, O_WRONLY | O_APPEND | O_CLOEXEC) : -1;
    ok = fd >= 0 && write(fd, text.data, text.len) == (ssize_t)text.len &&
         (!syncs || fdatasync(fd) == 0);
    if (fd >= 0) (void)close(fd);
    if (ok) room_bytes -= text.len;
    if (ok && !syncs) is_unsynced = true;
    buf_free(&text);
    return ok;
}

bool acl__keep(const struct bytes *names, uint32_t count)
{
    if (!keeps_users()) return true;
    (void)pthread_mutex_lock(&lock);
    bool ok = (!is_stale && append(names, count)) || write_anew();
    (void)pthread_mutex_unlock(&lock);
    return ok;
}

void acl_forget_kept(void)
{
    if (acl_opts.file[0] != 0) return;
    (void)pthread_mutex_lock(&lock);
    acl__kept_epoch++;
    room_bytes = 0;
    is_stale = unlink(PATH) != 0 && errno != ENOENT;
    (void)pthread_mutex_unlock(&lock);
}

static void *sync_file(void *unused)
{
    int fd = open(PATH, O_WRONLY | O_CLOEXEC);
    if (fd >= 0 && fdatasync(fd) != 0) is_stale = true;
    if (fd >= 0) (void)close(fd);
    return unused;
}

void acl__keep_up(void)
{
    if (is_stale) (void)acl__keep(NULL, 0);
    if (atomic_exchange(&is_unsynced, false) && thread_start("users", sync_file, NULL, NULL) != 0)
        is_unsynced = true;
}

/* ---- Reading, at the start. */

static void take_line(struct bytes line, bool default_is_configured, struct buf *why)
{
    struct acl_role_name storage;
    struct bytes rest = line, kind = fields_cut(&rest, ' ');
    struct bytes name = bytes_is(kind, "gone") ? rest : fields_cut(&rest, ' ');
    if (bytes_is(kind, "role")) name = acl_role_name(name, &storage);
    const struct acl_user *old = users__find(&acl__users, name);
    bool is_default = old != NULL && old->id == ACL_DEFAULT;
    if (bytes_is(kind, "gone")) {
        if (is_kept(old) && !is_default) (void)acl__remove(name);
    } else if (is_default ? default_is_configured : old != NULL && !is_kept(old)) {
        log_notice("acl",
                   "user '%.*s{user}' is as the configuration defines it: what commands had "
                   "changed is undone",
                   (int)name.len, (const char *)name.data);
    } else {
        struct acl_user *u = acl__parse_line(line, why);
        if (u != NULL) u->kept_epoch = acl__kept_epoch;
        if (u == NULL || acl__put(u)) return;
        buf_addf(why, "too many users");
        user__free(u);
    }
}

static void take_lines(struct bytes text, bool default_is_configured, struct buf *why)
{
    struct buf sealed = {.tag = MEM_NODE}, plain = {.tag = MEM_NODE};
    if (!fields_skip(&text, HEAD "\n")) buf_addf(why, "it does not begin with \"" HEAD "\"");
    /* A last line without its end was never acknowledged, and may lack rules that restrict. */
    while (why->len == 0 && text.len > 0 && memchr(text.data, '\n', text.len) != NULL) {
        struct bytes line = fields_cut(&text, '\n');
        sealed.len = plain.len = 0;
        if (!fields_skip(&line, "sealed "))
            take_line(line, default_is_configured, why);
        else if (base64_decode(&sealed, line) && cipher_unseal(&plain, buf_bytes(&sealed)) == RC_OK)
            take_line(buf_bytes(&plain), default_is_configured, why);
        else
            buf_addf(why, "it is damaged, or encryption-key-file lacks its key");
    }
    buf_free(&sealed);
    buf_free(&plain);
}

void acl__load_kept(bool default_is_configured, struct buf *why)
{
    struct buf text = {.tag = MEM_NODE};
    if (access(PATH, F_OK) != 0) return;
    if (acl_opts.file[0] != 0) {
        log_warning("acl", "the file `users` of the data directory is not read, because aclfile is "
                           "set: move its users there, and delete it");
        return;
    }
    if (text_file_read(PATH, FILE_BYTES_MAX, &text))
        take_lines(buf_bytes(&text), default_is_configured, why);
    else
        buf_addf(why, "%s", strerror(errno));
    if (why->len > 0)
        buf_addf(why, ". Repair the file `users` of the data directory, or delete it to start with "
                      "only the users of the configuration");
    is_stale = !config.cluster_enabled;
    text_file_free(&text);
}
