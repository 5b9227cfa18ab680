#include "shard/resp/fields.h"

#include <ctype.h>
#include <math.h>
#include <stdio.h>

#include "shard/base/num.h"

struct bytes fields_cut(struct bytes *rest, char separator)
{
    struct bytes part = *rest;
    if (part.len == 0) return BYTES_LIT("");
    const uint8_t *end = memchr(part.data, separator, part.len);
    if (end != NULL) part.len = (size_t)(end - part.data);
    size_t taken = part.len + (end != NULL);
    *rest = bytes_view(rest->data + taken, rest->len - taken);
    while (part.len > 0 && isspace(part.data[0]))
        part = bytes_view(part.data + 1, part.len - 1);
    while (part.len > 0 && isspace(part.data[part.len - 1]))
        part.len--;
    return part;
}

bool fields_skip(struct bytes *text, const char *prefix)
{
    size_t len = strlen(prefix);
    if (text->len < len || !bytes_is(bytes_view(text->data, len), prefix)) return false;
    *text = bytes_view(text->data + len, text->len - len);
    return true;
}

bool fields_next(struct bytes *rest, struct bytes *name_out, struct bytes *value_out)
{
    while (rest->len > 0) {
        *value_out = fields_cut(rest, '\n');
        *name_out = fields_cut(value_out, ':');
        if (name_out->len > 0 && name_out->data[0] != '#') return true;
    }
    return false;
}

static struct bytes find(struct bytes text, const char *name, char between, char equals)
{
    while (text.len > 0) {
        struct bytes value = fields_cut(&text, between);
        if (bytes_is(fields_cut(&value, equals), name)) return value;
    }
    return BYTES_LIT("");
}

static double number_or_zero(struct bytes text)
{
    double number = 0;
    return num_parse_double(text, &number) ? number : 0;
}

struct bytes fields_text(struct bytes info, const char *name)
{
    return find(info, name, '\n', ':');
}

double fields_number(struct bytes info, const char *name)
{
    return number_or_zero(fields_text(info, name));
}

struct bytes fields_item_text(struct bytes list, const char *name)
{
    return find(list, name, ',', '=');
}

double fields_item(struct bytes list, const char *name)
{
    return number_or_zero(fields_item_text(list, name));
}

double fields_keys(struct bytes info)
{
    double keys = 0;
    for (struct bytes name, list; fields_next(&info, &name, &list);)
        if (fields_skip(&name, "db")) keys += fields_item(list, "keys");
    return keys;
}

bool fields_replica(struct bytes info, uint32_t index, struct fields_replica *out)
{
    char name[24];
    (void)snprintf(name, sizeof name, "slave%u", index);
    struct bytes list = fields_text(info, name), ip = fields_item_text(list, "ip");
    (void)snprintf(out->address, sizeof out->address, "%.*s:%.0f", (int)ip.len,
                   (const char *)ip.data, fields_item(list, "port"));
    out->state = fields_item_text(list, "state");
    out->lag_bytes =
        fmax(0, fields_number(info, "master_repl_offset") - fields_item(list, "offset"));
    return list.len > 0;
}

const struct resp_value *fields_get(const struct resp_value *map, const char *key)
{
    static const struct resp_value none = {
        .type = RESP_NULL, .null = true, .text.data = (const uint8_t *)""};
    size_t pairs = map->type == RESP_MAP ? map->count : map->count / 2;
    for (size_t i = 0; i < pairs; i++)
        if (bytes_is(map->items[2 * i].text, key)) return &map->items[2 * i + 1];
    return &none;
}
