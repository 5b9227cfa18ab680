/* node/access/acl/file.c: loads and saves users as "user ..." lines, in the configuration or in
 * aclfile. It runs on the main thread at startup, and on a worker for ACL SAVE, ACL LOAD and
 * CONFIG REWRITE. */
#include <errno.h>
#include <stdio.h>

#include "node/access/acl/acl_priv.h"
#include "node/core/commands.h"
#include "node/core/node.h"
#include "node/operator/config/rows.h"
#include "shard/base/durable.h"
#include "shard/base/log.h"
#include "shard/base/text_file.h"

#define FILE_BYTES_MAX (64u << 20)
/* A line has "user", the name and the rules. One extra entry detects a line that has too many. */
#define WORDS_MAX (USER_RULES_MAX + 3u)

struct acl_opts acl_opts;
_Atomic uint32_t acl_file_uses;
/* Used during startup. `taken` has the "user" lines of the configuration, each a list of words
 * preceded by its location. `lines` has the users made from them. */
static struct buf *taken;
static uint32_t taken_count;
static struct acl_users lines;
static bool password_is_private;    /* The value of requirepass is that of the environment. */
static bool password_is_configured; /* The configuration has requirepass, if only an empty one. */

/* ---- the default user as requirepass alone defines it */

static void set_password(struct acl_user *u)
{
    struct buf rule;
    buf_init(&rule, MEM_NODE);
    buf_addf(&rule, config.requirepass[0] != 0 ? ">%s" : "nopass", config.requirepass);
    (void)user__apply(u, BYTES_LIT("resetpass"));
    const char *error = user__apply(u, buf_bytes(&rule));
    assert(error == NULL);
    buf_free(&rule);
}

static struct acl_user *new_default(void)
{
    static const char *const rules[] = {"on", "~*", "&*", "+@all"};
    struct acl_user *u = user__new(BYTES_LIT("default"));
    for (size_t i = 0; i < COUNT_OF(rules); i++)
        (void)user__apply(u, bytes_of(rules[i]));
    set_password(u);
    return u;
}

/* If requirepass is set, it overrides `nopass` for the default user, so that an overlooked line
 * cannot leave the node open. It is also the password of a default user who has none. */
void acl__complete(struct acl_users *all)
{
    struct acl_user *u = users__find(all, BYTES_LIT("default"));
    if (u == NULL) {
        (void)users__put(all, new_default());
    } else if (u->no_password && config.requirepass[0] != 0) {
        log_warning("acl", "'user default … nopass' has no effect: requirepass is in force");
        set_password(u);
    } else if (u->on && u->passwords.len == 0 && config.requirepass[0] != 0) {
        set_password(u);
    }
}

/* A member's files keep the hash, because a start without the variable would otherwise lock the
 * default user out of the whole cluster. */
void acl__print_to_store(const struct acl_user *u, struct buf *out)
{
    struct acl_user *copy = user__copy(u);
    if (u->id == ACL_DEFAULT && password_is_private && !config.cluster_enabled) {
        set_password(copy);
        bool has_only_that =
            !u->no_password && bytes_equal(buf_bytes(&copy->passwords), buf_bytes(&u->passwords));
        (void)user__apply(copy, BYTES_LIT("resetpass"));
        if (has_only_that) u = copy;
    }
    user__print(u, out);
    user__free(copy);
}

void acl_password_changed(void)
{
    const struct acl_user *old = users__by_id(ACL_DEFAULT);
    struct acl_user *u = user__copy(old);
    password_is_private = false;
    set_password(u);
    u->kept_epoch = acl__kept_epoch;
    (void)acl__put(u);
    (void)acl__keep(&BYTES_LIT("default"), 1);
}

/* ---- Parsing the "user" lines of the configuration */

static bool is_entry(const struct bytes *words, uint32_t n)
{
    return n >= 2 && (bytes_is(words[0], "user") || bytes_is(words[0], "role"));
}

/* Adds a user or role from the words of its line. On false, *why has the error. */
static bool take_user(struct acl_users *to, const struct bytes *words, uint32_t n,
                      const char *where, struct buf *why)
{
    struct acl_role_name storage;
    bool is_role = bytes_is(words[0], "role");
    struct bytes name = is_role ? acl_role_name(words[1], &storage) : words[1];
    const char *error = is_role ? user__refuse_name(name) : acl_refuse_user_name(name);
    if (error != NULL) {
        buf_addf(why, "%s", error);
        return false;
    }
    if (users__find(to, name) != NULL) {
        buf_addf(why, "Duplicate %s '%.*s' found", is_role ? "role" : "user", (int)words[1].len,
                 (const char *)words[1].data);
        return false;
    }
    struct acl_user *u = user__new(name);
    if (user__apply_all(u, words + 2, n - 2, where, why)) {
        if (users__put(to, u)) return true;
        buf_addf(why, "too many users");
    }
    user__free(u);
    return false;
}

/* A line may name a role that a later one defines, so this is checked at the end. */
static void check_roles(const struct acl_users *all, struct buf *why)
{
    for (uint32_t i = 0; i < all->count && why->len == 0; i++)
        if (!user__has_known_roles(all->at[i], all, why))
            buf_addf(why, ", or with a 'role' line. The user '%s' needs it. ", all->at[i]->name);
}

void acl_take_line(const struct bytes *words, int n, const char *where)
{
    taken =
        mem_resize(MEM_NODE, taken, taken_count * sizeof *taken, (taken_count + 1) * sizeof *taken);
    struct buf *line = &taken[taken_count++];
    buf_init(line, MEM_NODE);
    list__add(line, 0, bytes_view(where, strlen(where) + 1));
    for (int i = 0; i < n; i++)
        list__add(line, 0, words[i]);
}

/* Parses one configuration line. `words` is scratch space for WORDS_MAX + 1 elements. */
static void check_line(const struct buf *line, struct bytes *words, struct buf *why)
{
    const struct acl_item *i;
    uint32_t n = 0;
    for (size_t at = 0; n <= WORDS_MAX && (i = list__next(line, &at)) != NULL;)
        words[n++] = item_text(i);
    if (acl_opts.file[0] != 0)
        buf_addf(why, "define users either in aclfile or in 'user' lines, not in both");
    else if (n == 2 || n > WORDS_MAX)
        buf_addf(why, "'%.*s' wants a name, and at most %u rules", (int)words[1].len,
                 (const char *)words[1].data, USER_RULES_MAX);
    else
        (void)take_user(&lines, words + 1, n - 1, "rule", why);
}

void acl_validate_lines(struct buf *reasons)
{
    struct buf why;
    struct bytes *words = mem_alloc(MEM_NODE, (WORDS_MAX + 1) * sizeof *words);
    buf_init(&why, MEM_NODE);
    commands_init();
    password_is_private = config__source_of("requirepass") == FROM_ENVIRONMENT;
    password_is_configured = config__source_of("requirepass") != FROM_PRESET;
    for (uint32_t i = 0; i < taken_count; i++) {
        size_t at = 0;
        why.len = 0;
        check_line(&taken[i], words, &why);
        buf_add_byte(&why, 0);
        if (why.len > 1)
            config__add_reason(reasons, (const char *)list__next(&taken[i], &at)->text, "%s",
                               (const char *)why.data);
        buf_free(&taken[i]);
    }
    mem_free(MEM_NODE, words, (WORDS_MAX + 1) * sizeof *words);
    mem_free(MEM_NODE, taken, taken_count * sizeof *taken);
    taken = NULL;
    taken_count = 0;
    buf_free(&why);
}

/* ---- Reading and writing aclfile */

static bool is_space(uint8_t c)
{
    return c == ' ' || c == '\t';
}

static uint32_t split(struct bytes line, struct bytes *words)
{
    uint32_t n = 0;
    for (size_t at = 0; at < line.len && n < WORDS_MAX;) {
        while (at < line.len && is_space(line.data[at]))
            at++;
        size_t from = at;
        while (at < line.len && !is_space(line.data[at]))
            at++;
        if (at > from) words[n++] = bytes_view(line.data + from, at - from);
    }
    return n;
}

/* Parses one line of aclfile. `words` is scratch space for WORDS_MAX elements. */
static void take_file_line(struct acl_users *to, struct bytes line, uint32_t number,
                           struct bytes *words, struct buf *why)
{
    uint32_t n = split(line, words);
    size_t before = why->len;
    if (n == 0 || words[0].data[0] == '#') return;
    buf_addf(why, "%s:%u", acl_opts.file, number);
    if (n == WORDS_MAX) {
        buf_addf(why, " has too many words. ");
    } else if (!is_entry(words, n)) {
        buf_addf(why, " should start with user keyword followed by the username%s. ",
                 text_file_lookalike(line));
    } else {
        buf_addf(why, ": ");
        if (take_user(to, words, n, "applying operation", why))
            why->len = before;
        else
            buf_addf(why, "%s. ", text_file_lookalike(line));
    }
}

struct acl_user *acl__parse_line(struct bytes line, struct buf *why)
{
    struct bytes *words = mem_alloc(MEM_NODE, WORDS_MAX * sizeof *words);
    struct acl_users one = {.at = NULL};
    uint32_t n = split(line, words);
    if (n == WORDS_MAX || !is_entry(words, n))
        buf_addf(why, "a line does not describe a user");
    else
        (void)take_user(&one, words, n, "rule", why);
    struct acl_user *u = one.count > 0 ? one.at[--one.count] : NULL;
    users__free(&one);
    mem_free(MEM_NODE, words, WORDS_MAX * sizeof *words);
    return u;
}

bool acl__read_file(struct acl_users *out, struct buf *why)
{
    struct buf text;
    buf_init(&text, MEM_NODE);
    if (!text_file_read(acl_opts.file, FILE_BYTES_MAX, &text)) {
        buf_addf(why, "Error loading ACLs, opening file '%s': %s", acl_opts.file, strerror(errno));
        buf_free(&text);
        return false;
    }
    struct bytes *words = mem_alloc(MEM_NODE, WORDS_MAX * sizeof *words);
    uint32_t number = 1;
    for (size_t at = 0; at < text.len; number++) {
        const uint8_t *start = text.data + at, *end = memchr(start, '\n', text.len - at);
        size_t len = end != NULL ? (size_t)(end - start) : text.len - at;
        take_file_line(out, bytes_view(start, len), number, words, why);
        at += len + 1;
    }
    mem_free(MEM_NODE, words, WORDS_MAX * sizeof *words);
    text_file_free(&text);
    check_roles(out, why);
    if (why->len == 0) return true;
    buf_addf(why, "WARNING: ACL errors detected, no change to the previously active ACL rules was "
                  "performed");
    users__free(out);
    return false;
}

bool acl__write_file(struct buf *why)
{
    struct buf text;
    buf_init(&text, MEM_NODE);
    for (uint32_t i = 0; i < acl__users.count; i++) {
        acl__print_to_store(acl__users.at[i], &text);
        buf_add_byte(&text, '\n');
    }
    bool ok = durable_replace(acl_opts.file, buf_bytes(&text), true);
    acl_file_uses += ok;
    if (!ok) buf_addf(why, "There was an error trying to save the ACLs: %s", strerror(errno));
    buf_free(&text);
    return ok;
}

/* ---- Loading the users at startup */

/* Makes the path of aclfile absolute, because other threads write the file and sync its
 * directory. Returns false if the path is too long. */
static bool find_file(void)
{
    char path[sizeof acl_opts.file];
    if (acl_opts.file[0] == '/') return true;
    int n = snprintf(path, sizeof path, "%s/%s", node.dir, acl_opts.file);
    if (n >= (int)sizeof path) return false;
    memcpy(acl_opts.file, path, sizeof path);
    return true;
}

bool acl_start(void)
{
    struct buf why;
    buf_init(&why, MEM_NODE);
    if (acl_opts.file[0] != 0) {
        if (!find_file())
            buf_addf(&why, "the path of aclfile is too long");
        else
            (void)acl__read_file(&lines, &why);
    }
    check_roles(&lines, &why);
    if (why.len == 0) {
        bool has_default = users__find(&lines, BYTES_LIT("default")) != NULL;
        acl__complete(&lines);
        acl__replace(&lines);
        acl__load_kept(has_default || password_is_configured, &why);
    }
    bool ok = why.len == 0;
    if (!ok) log_warning("start", "users: %.*s{reason}", (int)why.len, (const char *)why.data);
    buf_free(&why);
    return ok;
}

/* ---- CONFIG REWRITE */

static bool is_as_new(const struct acl_user *u)
{
    struct buf one, other;
    struct acl_user *plain = new_default();
    buf_init(&one, MEM_NODE);
    buf_init(&other, MEM_NODE);
    user__print(u, &one);
    user__print(plain, &other);
    bool same = bytes_equal(buf_bytes(&one), buf_bytes(&other));
    buf_free(&one);
    buf_free(&other);
    user__free(plain);
    return same;
}

void acl_write_lines(struct buf *out)
{
    if (acl_opts.file[0] != 0) return;
    for (uint32_t i = 0; i < acl__users.count; i++) {
        const struct acl_user *u = acl__users.at[i];
        /* requirepass already describes this user. */
        if (u->id == ACL_DEFAULT && is_as_new(u)) continue;
        acl__print_to_store(u, out);
        buf_add_byte(out, '\n');
    }
}
