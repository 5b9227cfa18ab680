/* node/operator/admin/categories.c: the table of command categories, for any thread. Most of a command's
 * categories are derived from its flags and group, so that its spec states each fact once. */
#include "node/operator/admin/categories.h"

#include "shard/base/attr.h"

/* The categories that are derived from flags alone. The others use the bits of enum cmd_acl. */
enum derived_category {
    CATEGORY_READ = 1u << 24,
    CATEGORY_WRITE = 1u << 25,
    CATEGORY_FAST = 1u << 26,
    CATEGORY_SLOW = 1u << 27,
};

/* Defines the category of a command family, which holds the commands whose spec has this
 * `group`. A new family takes the next number. */
#define FAMILY(number, name, group) {(uint64_t)1 << (32 + (number)), "@" name, group}

const struct acl_category acl_categories[] = {
    {ACL_KEYSPACE, "@keyspace", NULL},
    {CATEGORY_READ, "@read", NULL},
    {CATEGORY_WRITE, "@write", NULL},
    {ACL_SET, "@set", NULL},
    {ACL_SORTEDSET, "@sortedset", NULL},
    {ACL_LIST, "@list", NULL},
    {ACL_HASH, "@hash", NULL},
    {ACL_STRING, "@string", NULL},
    {ACL_BITMAP, "@bitmap", NULL},
    {ACL_HYPERLOGLOG, "@hyperloglog", NULL},
    {ACL_GEO, "@geo", NULL},
    {ACL_STREAM, "@stream", NULL},
    {ACL_PUBSUB, "@pubsub", NULL},
    {ACL_ADMIN, "@admin", NULL},
    {CATEGORY_FAST, "@fast", NULL},
    {CATEGORY_SLOW, "@slow", NULL},
    {ACL_BLOCKING, "@blocking", NULL},
    {ACL_DANGEROUS, "@dangerous", NULL},
    {ACL_CONNECTION, "@connection", NULL},
    {ACL_TRANSACTION, "@transaction", NULL},
    {ACL_SCRIPTING, "@scripting", NULL},
    {ACL_SEARCH, "@search", "search"},
    FAMILY(0, "graph", "graph"),
    FAMILY(1, "vectorset", "vector_set"),
    FAMILY(2, "queue", "queue"),
    FAMILY(3, "json", "json"),
    FAMILY(4, "bloom", "bf"),
    FAMILY(5, "cuckoo", "cf"),
    FAMILY(6, "cms", "cms"),
    FAMILY(7, "topk", "topk"),
    FAMILY(8, "tdigest", "tdigest"),
    FAMILY(9, "timeseries", "timeseries"),
    FAMILY(10, "array", "array"),
};
const uint32_t acl_categories_count = COUNT_OF(acl_categories);

static uint64_t category_of_group(const char *group)
{
    for (size_t i = 0; group != NULL && i < COUNT_OF(acl_categories); i++)
        if (acl_categories[i].group != NULL && strcmp(acl_categories[i].group, group) == 0)
            return acl_categories[i].bit;
    return 0;
}

uint64_t acl_categories_of(const struct cmd_spec *s)
{
    uint64_t all = s->acl | category_of_group(s->group);
    if (s->flags & CMD_WRITE) all |= CATEGORY_WRITE;
    /* A read-only script may still run for long, so @read does not include scripts. */
    if ((s->flags & CMD_READONLY) && !(all & ACL_SCRIPTING)) all |= CATEGORY_READ;
    if (s->flags & CMD_ADMIN) all |= ACL_ADMIN | ACL_DANGEROUS;
    if (s->flags & CMD_PUBSUB) all |= ACL_PUBSUB;
    if (s->flags & CMD_BLOCKING) all |= ACL_BLOCKING;
    return all | (s->flags & CMD_FAST ? CATEGORY_FAST : CATEGORY_SLOW);
}

uint64_t acl_category_bit(struct bytes name)
{
    for (size_t i = 0; i < COUNT_OF(acl_categories); i++)
        if (bytes_is(name, acl_categories[i].name + 1)) return acl_categories[i].bit;
    return 0;
}
