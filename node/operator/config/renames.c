/* node/operator/config/renames.c: the directive rename-command, which the stock files of charts and
 * images use to disable commands. The main thread collects its lines and applies them once all
 * settings are known. */
#include <stdio.h>

#include "node/core/commands.h"
#include "node/operator/config/config_priv.h"

static struct rename {
    struct buf from, to;
    char where[256];
} *all;
static uint32_t count;

void config__take_rename(const struct bytes *words, int n, const char *where)
{
    if (n != 2) {
        config__take_fault(where, "'rename-command' takes a name and a new one, or \"\" for none");
        return;
    }
    all = mem_resize(MEM_NODE, all, count * sizeof *all, (count + 1) * sizeof *all);
    struct rename *r = &all[count++];
    buf_init(&r->from, MEM_NODE);
    buf_init(&r->to, MEM_NODE);
    buf_add_bytes(&r->from, words[0]);
    buf_add_bytes(&r->to, words[1]);
    (void)snprintf(r->where, sizeof r->where, "%s", where);
}

/* Tells whether a name is a command of Redis. Files may disable such a command even if Moon
 * lacks it. */
static bool is_to_come(struct bytes name)
{
    static const char names[] =
        "acl bgrewriteaof bgsave bitcount bitfield bitfield_ro bitop bitpos dump failover "
        "fcall fcall_ro function geoadd geodist geohash geopos georadius georadius_ro "
        "georadiusbymember georadiusbymember_ro geosearch geosearchstore getbit migrate "
        "module monitor pfadd pfcount pfmerge psubscribe psync publish pubsub "
        "punsubscribe replconf replicaof restore restore-asking role save setbit slaveof "
        "sort sort_ro spublish ssubscribe subscribe sunsubscribe sync unsubscribe wait "
        "xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread "
        "xreadgroup xrevrange xsetid xtrim";
    struct bytes words[sizeof names / 2];
    int n = config__words(bytes_of(names), words, COUNT_OF(words));
    for (int i = 0; i < n; i++)
        if (bytes_equal_nocase(name, words[i])) return true;
    return false;
}

static const char *rename_one(const struct rename *r)
{
    struct bytes from = buf_bytes(&r->from);
    if (commands_find(from) == NULL && is_to_come(from)) return NULL;
    return commands_rename(from, buf_bytes(&r->to));
}

void config__settle_renames(struct buf *why)
{
    if (count == 0) return;
    commands_init();
    commands_own_names();
    for (uint32_t i = 0; i < count; i++) {
        struct rename *r = &all[i];
        const char *error = rename_one(r);
        if (error != NULL)
            config__add_reason(why, r->where, "'rename-command %.*s %.*s': %s", (int)r->from.len,
                               (const char *)r->from.data, (int)r->to.len, (const char *)r->to.data,
                               error);
        buf_free(&r->from);
        buf_free(&r->to);
    }
    mem_free(MEM_NODE, all, count * sizeof *all);
    all = NULL;
    count = 0;
}
