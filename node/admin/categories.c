/* Categories of commands. Most follow from flags, so that a row says a thing once. */
#include "node/admin/categories.h"

#include "shard/base/attr.h"

/* Those that flags alone decide; the others have the bits of enum cmd_acl. */
enum derived_category {
    CATEGORY_READ = 1u << 24,
    CATEGORY_WRITE = 1u << 25,
    CATEGORY_FAST = 1u << 26,
    CATEGORY_SLOW = 1u << 27,
};

const struct acl_category acl_categories[] = {
    {ACL_KEYSPACE, "@keyspace"},
    {CATEGORY_READ, "@read"},
    {CATEGORY_WRITE, "@write"},
    {ACL_SET, "@set"},
    {ACL_SORTEDSET, "@sortedset"},
    {ACL_LIST, "@list"},
    {ACL_HASH, "@hash"},
    {ACL_STRING, "@string"},
    {ACL_BITMAP, "@bitmap"},
    {ACL_HYPERLOGLOG, "@hyperloglog"},
    {ACL_GEO, "@geo"},
    {ACL_STREAM, "@stream"},
    {ACL_PUBSUB, "@pubsub"},
    {ACL_ADMIN, "@admin"},
    {CATEGORY_FAST, "@fast"},
    {CATEGORY_SLOW, "@slow"},
    {ACL_BLOCKING, "@blocking"},
    {ACL_DANGEROUS, "@dangerous"},
    {ACL_CONNECTION, "@connection"},
    {ACL_TRANSACTION, "@transaction"},
    {ACL_SCRIPTING, "@scripting"},
    {ACL_SEARCH, "@search"},
};
const uint32_t acl_categories_count = COUNT_OF(acl_categories);

uint32_t acl_categories_of(const struct cmd_spec *s)
{
    uint32_t all = s->acl;
    if (s->flags & CMD_WRITE) all |= CATEGORY_WRITE;
    /* Scripts that only read may still run for long: @read is not the place to allow them. */
    if ((s->flags & CMD_READONLY) && !(all & ACL_SCRIPTING)) all |= CATEGORY_READ;
    if (s->flags & CMD_ADMIN) all |= ACL_ADMIN | ACL_DANGEROUS;
    if (s->preset == PRESET_SEARCH) all |= ACL_SEARCH;
    if (s->flags & CMD_PUBSUB) all |= ACL_PUBSUB;
    if (s->flags & CMD_BLOCKING) all |= ACL_BLOCKING;
    return all | (s->flags & CMD_FAST ? CATEGORY_FAST : CATEGORY_SLOW);
}

uint32_t acl_category_bit(struct bytes name)
{
    for (size_t i = 0; i < COUNT_OF(acl_categories); i++)
        if (bytes_is(name, acl_categories[i].name + 1)) return acl_categories[i].bit;
    return 0;
}
