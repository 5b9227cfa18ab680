/* Replies as redis-cli shows them. */
#include "cli/shell.h"

#include <stdio.h>

#include "cli/output.h"

static void add_value(struct buf *out, const struct resp_value *v, int indent, bool decodes);

static void add_aggregate(struct buf *out, const struct resp_value *v, int indent, bool decodes)
{
    bool is_map = v->type == RESP_MAP;
    int digits = snprintf(NULL, 0, "%u", v->count), inner = indent + digits + 2;
    if (v->count == 0)
        buf_addf(out, "(empty %s)", is_map ? "map" : v->type == RESP_SET ? "set" : "array");
    for (size_t i = 0; i < v->count; i++) {
        if (i > 0) buf_addf(out, "\n%*s", indent, "");
        buf_addf(out, "%*zu%c ", digits, i + 1,
                 is_map                  ? '#'
                 : v->type == RESP_ARRAY ? ')'
                                         : (char)v->type);
        add_value(out, &v->items[is_map ? 2 * i : i], inner, decodes);
        if (!is_map) continue;
        const struct resp_value *value = &v->items[2 * i + 1];
        buf_addf(out, " =>%s%*s", value->count > 0 ? "\n" : "", value->count > 0 ? inner : 1, "");
        add_value(out, value, inner, decodes);
    }
}

static void add_lines(struct buf *out, struct bytes text, int indent)
{
    while (text.len > 0) {
        while (fields_skip(&text, " "))
            buf_add_byte(out, ' ');
        output_escape(out, fields_cut(&text, '\n'), false);
        if (text.len > 0) buf_addf(out, "\n%*s", indent, "");
    }
}

static void add_value(struct buf *out, const struct resp_value *v, int indent, bool decodes)
{
    switch (v->null ? RESP_NULL : v->type) {
    case RESP_NULL:
        buf_addf(out, "(nil)");
        break;
    case RESP_BOOL:
        buf_addf(out, v->integer ? "(true)" : "(false)");
        break;
    case RESP_INTEGER:
    case RESP_BIGNUM:
    case RESP_DOUBLE:
        buf_addf(out, "(%s) %.*s", v->type == RESP_DOUBLE ? "double" : "integer",
                 BYTES_ARG(v->text));
        break;
    case RESP_BULK:
        if (!decodes || !shell_add_decoded(out, v->text, indent)) output_escape(out, v->text, true);
        break;
    case RESP_ERROR:
    case RESP_BLOB_ERROR:
        buf_addf(out, "(error) ");
        add_lines(out, v->text, indent);
        break;
    case RESP_SIMPLE:
    case RESP_VERBATIM:
        add_lines(out, v->text, indent);
        break;
    case RESP_ARRAY:
    case RESP_MAP:
    case RESP_SET:
    case RESP_PUSH:
    case RESP_ATTRIBUTE:
        add_aggregate(out, v, indent, decodes);
        break;
    }
}

void shell_format(struct buf *out, const struct resp_value *reply, bool decodes)
{
    add_value(out, reply, 0, decodes);
    buf_add_byte(out, '\n');
}
