/* node/cluster/catalog/memory.c: what this node remembers between starts, in the file `definitions` of
 * its data directory. Runs on worker 0. The file names the cluster with which the node has
 * merged its definitions, and has a digest of each user and setting in its configuration.
 *
 * At startup this distinguishes a configuration that is merely old from one that was edited. An
 * old one yields to the Raft log. An edited user changes the whole cluster, and an edited
 * setting holds on this node until the cluster sets it again. If the file is lost, the node
 * merges again as if it had just joined. */
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "node/access/acl/acl.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "node/operator/config/config_priv.h"
#include "shard/base/durable.h"
#include "shard/base/log.h"
#include "shard/base/sha.h"
#include "shard/base/text_file.h"
#include "shard/resp/fields.h"

#define FILE_HEAD "moon-definitions 1"
#define FILE_BYTES_MAX (64u << 20)

static char path[sizeof node.dir + 16];
static struct def_key cluster; /* A digest of the cluster's permanent name. */
static uint64_t merged;        /* Bits of enum merged. */
/* For each user and setting of the configuration: its digest, and for a setting the generation
 * at which it changed. */
static struct defs *said;
/* The configuration at startup, and the users in it that were edited. */
static struct defs *at_start, *edited;
static uint32_t rewrites_seen, saves_seen;

/* Returns a digest of the cluster's permanent name, or an empty key if it has none yet. The
 * cluster id will not do, because CLUSTER RECOVER changes it but keeps the definitions. */
static struct def_key cluster_now(void)
{
    struct def_range secret = defs_of(catalog__wanted, DEF_SECRET);
    return secret.at < secret.end ? def_key(DEF_SECRET, def_word(*secret.at, 3))
                                  : (struct def_key){0};
}

/* ---- the file: a header, a line for the cluster, then lines of "key digest generation" */

static void read_file(void)
{
    struct buf text = {.tag = MEM_CLUSTER};
    if (!text_file_read(path, FILE_BYTES_MAX, &text)) return;
    struct bytes rest = buf_bytes(&text), head = fields_cut(&rest, '\n'),
                 line = fields_cut(&rest, '\n');
    struct bytes id = fields_cut(&line, ' ');
    if (bytes_is(head, FILE_HEAD) && id.len <= sizeof cluster.text && num_parse_u64(line, &merged))
        memcpy(cluster.text, id.data, cluster.len = (uint8_t)id.len);
    while (cluster.len > 0 && rest.len > 0) {
        line = fields_cut(&rest, '\n');
        struct bytes name = fields_cut(&line, ' '), digest = fields_cut(&line, ' ');
        struct def_key key = {.len = (uint8_t)name.len};
        if (name.len == 0 || name.len > sizeof key.text) continue;
        memcpy(key.text, name.data, name.len);
        defs_add(said, def_new(key, (const struct bytes[]){digest, line}, 2));
    }
    defs_seal(said);
    text_file_free(&text);
}

static void write_file(void)
{
    struct buf text = {.tag = MEM_CLUSTER};
    buf_addf(&text, FILE_HEAD "\n%.*s %u\n", cluster.len, cluster.text, (unsigned)merged);
    for (uint32_t i = 0; i < said->count; i++) {
        const struct def *d = said->at[i];
        buf_addf(&text, "%.*s %.*s %.*s\n", d->key.len, d->key.text, (int)d->words[0].len,
                 (const char *)d->words[0].data, (int)d->words[1].len,
                 (const char *)d->words[1].data);
    }
    if (!durable_replace(path, buf_bytes(&text), true))
        log_warning("catalog", "cannot write %s{path}: %s{error}", path, strerror(errno));
    buf_free(&text);
}

/* ---- digests of the configuration */

static void add_user(void *list, const struct bytes *words, uint32_t count)
{
    defs_add(list, def_new(def_key(DEF_USER, words[0]), words, count));
}

static void add_settings(struct defs *list)
{
    struct buf value = {.tag = MEM_CLUSTER};
    config_lock();
    for (const struct directive *d = config__table; d < config__table + config__count; d++) {
        if (d->sensitive || d->mode == MODE_START || config__is_preset(d)) continue;
        value.len = 0;
        config__print(d, &value);
        const struct bytes words[] = {bytes_of(d->name), buf_bytes(&value)};
        defs_add(list, def_new(def_key(DEF_SETTING, words[0]), words, 2));
    }
    config_unlock();
    buf_free(&value);
}

static bool was_said(const struct def *d)
{
    const struct def *old = defs_find(said, d->key);
    char digest[SHA256_TEXT];
    sha256_text(d->value, digest);
    return old != NULL && bytes_equal(old->words[0], bytes_view(digest, sizeof digest));
}

/* Records the definitions in `files` whose keys have this prefix, and marks those that differ as
 * changed at `generation`. Returns true if anything changed. */
static bool remember(const struct defs *files, struct bytes prefix, uint64_t generation)
{
    struct defs *now = defs_new();
    struct def_range old = defs_under(said, prefix), new = defs_under(files, prefix);
    bool changed = old.end - old.at != new.end - new.at;
    for (struct def *const *at = said->at; at < said->at + said->count; at++)
        if (at < old.at || at >= old.end) defs_add(now, def_hold(*at));
    EACH_DEF(d, new)
    {
        char digest[SHA256_TEXT], number[NUM_I64_TEXT_MAX];
        sha256_text(d->value, digest);
        const struct bytes words[] = {bytes_view(digest, sizeof digest),
                                      bytes_view(number, num_format_u64(number, generation))};
        changed |= !was_said(d);
        defs_add(now, was_said(d) ? def_hold(defs_find(said, d->key)) : def_new(d->key, words, 2));
    }
    defs_seal(now);
    defs_release(said);
    said = now;
    return changed;
}

#define USERS bytes_view(&(const char){DEF_USER}, 1)
#define SETTINGS bytes_view(&(const char){DEF_SETTING}, 1)

void memory__init(void)
{
    (void)snprintf(path, sizeof path, "%s/definitions", node.dir);
    /* Outside cluster mode definitions change without the Raft log, so the file would go stale. */
    if (!config.cluster_enabled) (void)unlink(path);
}

/* Collects the users that were edited in the configuration. An unconfigured default user and a
 * missing user do not count: a node that lost its configuration by mistake must not open the
 * cluster or delete its users. */
static void find_edited_users(void)
{
    EACH_DEF(user, defs_of(at_start, DEF_USER))
    {
        if (was_said(user) || acl_is_built_in(user->words, user->count)) continue;
        log_notice(
            "acl",
            "user '%.*s{user}' has changed in this node's configuration, and changes in the whole "
            "cluster",
            (int)user->words[0].len, (const char *)user->words[0].data);
        defs_add(edited, def_hold(user));
    }
    EACH_DEF(old, defs_of(said, DEF_USER))
    {
        const struct def *user = defs_find(catalog__wanted, old->key);
        if (user != NULL && defs_find(at_start, old->key) == NULL)
            log_warning("acl",
                        "user '%.*s{user}' is no longer in this node's configuration, but stays a "
                        "user of the "
                        "cluster: ACL DELUSER or ACL LOAD removes it",
                        (int)user->words[0].len, (const char *)user->words[0].data);
    }
}

void memory__open(void)
{
    said = defs_new();
    edited = defs_new();
    at_start = defs_new();
    read_file();
    acl_each_user(add_user, at_start);
    add_settings(at_start);
    defs_seal(at_start);
    bool is_known = memory__has_merged(MERGED_USERS);
    if (is_known) find_edited_users();
    bool changed = remember(at_start, SETTINGS, is_known ? catalog__wanted->generation : 0);
    if (edited->count == 0) changed |= remember(at_start, USERS, 0);
    if (changed && is_known) write_file();
}

const struct defs *memory__edited_users(void)
{
    return edited;
}

const struct def *memory__configured_default(void)
{
    return defs_find(at_start, def_key(DEF_USER, DEFAULT_USER));
}

void memory__users_are_taken(void)
{
    if (edited->count == 0) return;
    defs_release(edited);
    edited = defs_new();
    if (remember(at_start, USERS, 0)) write_file();
}

bool memory__overrides(const struct def *setting)
{
    const struct def *own = defs_find(said, setting->key);
    uint64_t changed_at;
    return own != NULL && memory__has_merged(MERGED_USERS) &&
           num_parse_u64(own->words[1], &changed_at) && changed_at >= setting->version;
}

/* Updates the digests after CONFIG REWRITE or ACL SAVE, so that the next start does not mistake
 * those writes for edits. */
void memory__follow_saves(void)
{
    uint32_t rewrites = config_rewrites, saves = acl_file_uses;
    if (rewrites == rewrites_seen && saves == saves_seen) return;
    const struct def_key first_user = def_key(DEF_USER, DEFAULT_USER);
    bool has_file = acl_opts.file[0] != 0, all_users = !has_file || saves != saves_seen;
    struct defs *files = defs_new();
    struct buf why = {.tag = MEM_CLUSTER};
    bool has_users = acl_each_user_as_saved(add_user, files, &why);
    add_settings(files);
    defs_seal(files);
    /* With an aclfile, CONFIG REWRITE writes no users, but its requirepass affects the default
     * user. */
    bool changed = has_users && remember(files, all_users ? USERS : key_bytes(&first_user), 0);
    if (rewrites != rewrites_seen)
        changed |= remember(files, SETTINGS, catalog__wanted->generation);
    if (changed && merged != 0) write_file();
    rewrites_seen = rewrites;
    saves_seen = saves;
    buf_free(&why);
    defs_release(files);
}

/* ---- Remembering which kinds of definition this node has merged with the cluster's. */

bool memory__has_merged(enum merged what)
{
    const struct def_key now = cluster_now();
    return (merged & what) != 0 && now.len > 0 && bytes_equal(key_bytes(&cluster), key_bytes(&now));
}

void memory__set_merged(enum merged what)
{
    if (memory__has_merged(what) || cluster_now().len == 0) return;
    if (!memory__has_merged(MERGED_USERS | MERGED_DATA)) {
        /* The stored generations belong to another cluster, so reset them. */
        merged = 0;
        cluster = cluster_now();
        for (uint32_t i = 0; i < said->count; i++) {
            struct def *old = said->at[i];
            said->at[i] =
                def_new(old->key, (const struct bytes[]){old->words[0], BYTES_LIT("0")}, 2);
            def_release(old);
        }
    }
    merged |= what;
    write_file();
}

void memory__close(void)
{
    defs_release(said);
    defs_release(at_start);
    defs_release(edited);
    said = at_start = edited = NULL;
}
