/* node/admin/categories.h: the categories of commands, which COMMAND shows and ACL rules name. */
#ifndef MOON_NODE_ADMIN_CATEGORIES_H
#define MOON_NODE_ADMIN_CATEGORIES_H

#include "shard/exec/spec.h"

struct acl_category {
    uint64_t bit;
    const char *name;  /* "@read" */
    const char *group; /* all rows of this group belong to it; NULL: none */
};
extern const struct acl_category acl_categories[];
extern const uint32_t acl_categories_count;
uint64_t acl_category_bit(struct bytes name); /* without @; 0: there is none */
/* Those of a command: of its row, and what follows from its flags. */
uint64_t acl_categories_of(const struct cmd_spec *s);

#endif
