/* node/operator/admin/categories.h: the categories of commands, which COMMAND shows and ACL rules name.
 * They are constant, so any thread may use them. */
#ifndef MOON_NODE_OPERATOR_ADMIN_CATEGORIES_H
#define MOON_NODE_OPERATOR_ADMIN_CATEGORIES_H

#include "shard/exec/spec.h"

struct acl_category {
    uint64_t bit;
    const char *name;  /* The name with its "@", such as "@read". */
    const char *group; /* Every command of this group belongs to the category. May be NULL. */
};
extern const struct acl_category acl_categories[];
extern const uint32_t acl_categories_count;
/* Looks up a category by its name without the "@". Returns 0 if there is none. */
uint64_t acl_category_bit(struct bytes name);
/* Returns a command's categories: those of its spec, and those implied by its flags and group. */
uint64_t acl_categories_of(const struct cmd_spec *s);

#endif
