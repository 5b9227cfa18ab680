/* node/access/acl/list.c: a list of tagged strings packed into one buffer, for the patterns, rules and
 * passwords of a user. It has no state of its own and runs on any thread. */
#include "node/access/acl/acl_priv.h"

static size_t item_bytes(size_t len)
{
    return (sizeof(struct acl_item) + len + 7) & ~(size_t)7;
}

struct acl_item *list__next(const struct buf *list, size_t *at)
{
    if (*at >= list->len) return NULL;
    struct acl_item *i = (struct acl_item *)(void *)(list->data + *at);
    *at += item_bytes(i->len);
    return i;
}

struct acl_item *list__find(const struct buf *list, uint32_t tag, struct bytes text)
{
    struct acl_item *i;
    for (size_t at = 0; (i = list__next(list, &at)) != NULL;)
        if (i->tag == tag && bytes_equal(item_text(i), text)) return i;
    return NULL;
}

void list__add(struct buf *list, uint32_t tag, struct bytes text)
{
    size_t bytes = item_bytes(text.len);
    struct acl_item *i = buf_room(list, bytes);
    *i = (struct acl_item){.len = (uint32_t)text.len, .tag = tag};
    if (text.len > 0) memcpy(i->text, text.data, text.len);
    list->len += bytes;
}

void list__drop(struct buf *list, struct acl_item *i)
{
    uint8_t *from = (uint8_t *)i, *end = list->data + list->len;
    size_t bytes = item_bytes(i->len);
    memmove(from, from + bytes, (size_t)(end - from) - bytes);
    list->len -= bytes;
}
