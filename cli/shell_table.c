/* Shows the replies of Cypher, searches and aggregations as tables. */
#include "cli/shell.h"

#include "cli/output.h"
#include "shard/base/utf8.h"

#define COLUMNS_MAX 64u
#define BLOB_SHOWN 48 /* At most this many bytes of a blob are shown. */

struct table {
    struct column {
        struct bytes title;
        int width;
    } columns[COLUMNS_MAX];
    uint32_t column_count, row_count;
    bool is_too_wide;
    struct buf cells; /* An array of struct table_cell, row by row. */
};

struct table_cell {
    uint32_t row, column;
    const struct resp_value *value;
};

/* ---- Values on one line, in the notation of Cypher */

static void add_inner(struct buf *out, const struct resp_value *v);

static void add_map(struct buf *out, const struct resp_value *map)
{
    buf_add_byte(out, '{');
    for (size_t i = 0; i < map->count; i++) {
        if (i > 0) buf_addf(out, ", ");
        output_escape(out, map->items[2 * i].text, false);
        buf_addf(out, ": ");
        add_inner(out, &map->items[2 * i + 1]);
    }
    buf_add_byte(out, '}');
}

/* `names` is the labels of a node, or the type of an edge. */
static void add_entity(struct buf *out, const struct resp_value *entity,
                       const struct resp_value *names, const char *brackets)
{
    const struct resp_value *properties = fields_get(entity, "properties");
    bool is_list = names->type == RESP_ARRAY;
    buf_addf(out, "%c%.*s", brackets[0], BYTES_ARG(fields_get(entity, "id")->text));
    for (size_t i = 0; i < (is_list ? names->count : 1); i++) {
        buf_add_byte(out, ':');
        output_escape(out, (is_list ? &names->items[i] : names)->text, false);
    }
    if (properties->count > 0) {
        buf_add_byte(out, ' ');
        add_map(out, properties);
    }
    buf_addf(out, "%c", brackets[1]);
}

static void add_path(struct buf *out, const struct resp_value *nodes,
                     const struct resp_value *edges)
{
    add_inner(out, nodes->items);
    for (size_t i = 0; i < edges->count; i++) {
        bool forward = fields_get(&edges->items[i], "src_node")->integer ==
                       fields_get(&nodes->items[i], "id")->integer;
        buf_addf(out, forward ? "-" : "<-");
        add_inner(out, &edges->items[i]);
        buf_addf(out, forward ? "->" : "-");
        add_inner(out, &nodes->items[i + 1]);
    }
}

static bool has(const struct resp_value *map, const char *name, enum resp_type type)
{
    return fields_get(map, name)->type == type;
}

static void add_graph_map(struct buf *out, const struct resp_value *v)
{
    const struct resp_value *nodes = fields_get(v, "nodes"), *edges = fields_get(v, "edges");
    bool is_entity = has(v, "id", RESP_INTEGER) && has(v, "properties", RESP_MAP);
    if (is_entity && v->count == 3 && has(v, "labels", RESP_ARRAY))
        add_entity(out, v, fields_get(v, "labels"), "()");
    else if (is_entity && v->count == 5 && has(v, "src_node", RESP_INTEGER))
        add_entity(out, v, fields_get(v, "type"), "[]");
    else if (v->count == 2 && has(v, "nodes", RESP_ARRAY) && has(v, "edges", RESP_ARRAY) &&
             nodes->count == edges->count + 1 && has(nodes->items, "labels", RESP_ARRAY))
        add_path(out, nodes, edges);
    else
        add_map(out, v);
}

static void add_list(struct buf *out, const struct resp_value *list)
{
    bool is_vector = list->count >= VECTOR_LONG;
    for (size_t i = 0; i < list->count; i++)
        is_vector &= list->items[i].type == RESP_DOUBLE;
    buf_add_byte(out, '[');
    for (size_t i = 0; i < (is_vector ? VECTOR_SHOWN : list->count); i++) {
        if (i > 0) buf_addf(out, ", ");
        add_inner(out, &list->items[i]);
    }
    if (is_vector) buf_addf(out, ", … %u numbers", list->count);
    buf_add_byte(out, ']');
}

static void add_inner(struct buf *out, const struct resp_value *v)
{
    if (v->null)
        buf_addf(out, "null");
    else if (v->type == RESP_BOOL)
        buf_addf(out, v->integer ? "true" : "false");
    else if (v->type == RESP_MAP)
        add_graph_map(out, v);
    else if (v->type == RESP_ARRAY || v->type == RESP_SET)
        add_list(out, v);
    else
        output_escape(out, v->text, v->type == RESP_BULK);
}

static void add_cell(struct buf *out, const struct resp_value *v)
{
    if (v->null || v->type != RESP_BULK) {
        add_inner(out, v);
    } else if (!shell_add_decoded(out, v->text, ON_ONE_LINE)) {
        bool is_long_blob = v->text.len > BLOB_SHOWN && !utf8_is_valid(v->text);
        output_escape(out, is_long_blob ? bytes_view(v->text.data, BLOB_SHOWN / 4) : v->text,
                      false);
        if (is_long_blob) buf_addf(out, "… %zu bytes", v->text.len);
    }
}

/* ---- The layout */

static uint32_t new_column(struct table *t, struct bytes title)
{
    t->is_too_wide |= t->column_count == COLUMNS_MAX;
    if (t->is_too_wide) return 0;
    t->columns[t->column_count].title = title;
    return t->column_count++;
}

static void put(struct table *t, uint32_t column, const struct resp_value *value)
{
    struct table_cell cell = {.row = t->row_count, .column = column, .value = value};
    buf_add(&t->cells, &cell, sizeof cell);
}

static void put_named(struct table *t, struct bytes title, const struct resp_value *value)
{
    uint32_t column = 0;
    while (column < t->column_count && !bytes_equal(t->columns[column].title, title))
        column++;
    put(t, column < t->column_count ? column : new_column(t, title), value);
}

/* Appends a row, or the titles if `row` is NULL. It also widens the columns to fit. */
static void add_row(struct buf *out, struct table *t, const struct resp_value *const *row)
{
    size_t end = out->len;
    for (uint32_t i = 0; i < t->column_count; i++) {
        struct column *c = &t->columns[i];
        size_t start = out->len;
        if (row == NULL)
            output_escape(out, c->title, false);
        else if (row[i] != NULL)
            add_cell(out, row[i]);
        if (out->len > start) end = out->len;
        *(char *)buf_room(out, 1) = 0;
        int width = output_width((const char *)out->data + start);
        if (width > c->width) c->width = width;
        buf_addf(out, "%*s", c->width - width + 2, "");
    }
    out->len = end;
    buf_add_byte(out, '\n');
}

static void add_rows(struct buf *out, struct table *t)
{
    const struct table_cell *cells = (const void *)t->cells.data;
    size_t count = t->cells.len / sizeof *cells, at = 0;
    add_row(out, t, NULL);
    for (uint32_t i = 0; i < t->column_count; i++)
        for (int dash = -2 * (i > 0); dash < t->columns[i].width; dash++)
            buf_add_byte(out, dash < 0 ? ' ' : '-');
    buf_add_byte(out, '\n');
    for (uint32_t number = 0; number < t->row_count; number++) {
        const struct resp_value *row[COLUMNS_MAX] = {NULL};
        for (; at < count && cells[at].row == number; at++)
            row[cells[at].column] = cells[at].value;
        add_row(out, t, row);
    }
}

/* The first pass only finds the widths. */
static void add_table(struct buf *out, struct table *t)
{
    size_t before = out->len;
    for (int pass = 0; pass < 2 && t->column_count > 0; pass++) {
        out->len = before;
        add_rows(out, t);
    }
    buf_addf(out, "(%u row%s", t->row_count, t->row_count == 1 ? "" : "s");
}

/* ---- Recognizing the replies */

static void add_notes(struct buf *out, const char *prefix, const struct resp_value *notes)
{
    for (size_t i = 0; i < notes->count; i++) {
        buf_addf(out, "%s", prefix);
        output_escape(out, notes->items[i].text, false);
        buf_add_byte(out, '\n');
    }
}

static bool add_cypher(struct buf *out, struct table *t, const struct resp_value *reply)
{
    if (reply->type != RESP_ARRAY || (reply->count != 1 && reply->count != 3)) return false;
    if (reply->count == 3) {
        const struct resp_value *titles = &reply->items[0], *rows = &reply->items[1];
        for (size_t i = 0; i < titles->count; i++) {
            /* A reply with --compact has another header, and is not shown as a table. */
            if (titles->items[i].type != RESP_BULK) return false;
            (void)new_column(t, titles->items[i].text);
        }
        for (; t->row_count < rows->count; t->row_count++)
            for (uint32_t i = 0; i < rows->items[t->row_count].count && i < t->column_count; i++)
                put(t, i, &rows->items[t->row_count].items[i]);
        add_table(out, t);
        buf_addf(out, ")\n");
    }
    add_notes(out, "", &reply->items[reply->count - 1]);
    return true;
}

/* Fills a row from `fields`, a map or a list of names and values. In a row of FT.SEARCH, the
 * document's fields are nested one level deeper. */
static void put_fields(struct table *t, const struct resp_value *fields)
{
    for (size_t i = 0; i < (fields->type == RESP_MAP ? fields->count : fields->count / 2); i++) {
        const struct resp_value *name = &fields->items[2 * i], *value = name + 1;
        bool is_ours = name->type == RESP_SIMPLE;
        if (is_ours && bytes_is(name->text, "extra_attributes"))
            put_fields(t, value);
        else if (is_ours && (bytes_is(name->text, "id") || bytes_is(name->text, "score")))
            put_named(t, bytes_of(name->text.len == 2 ? "__key" : "__score"), value);
        else if (!is_ours || !bytes_is(name->text, "values"))
            put_named(t, name->text, value);
    }
}

/* Handles the search commands that always reply in the RESP2 form: a total, and then each key with
 * its fields, if any. */
static bool add_listed_hits(struct buf *out, struct table *t, const struct resp_value *reply)
{
    for (size_t i = 1; i < reply->count; i++, t->row_count++) {
        put_named(t, BYTES_LIT("__key"), &reply->items[i]);
        if (i + 1 < reply->count && reply->items[i + 1].type == RESP_ARRAY)
            put_fields(t, &reply->items[++i]);
    }
    add_table(out, t);
    buf_addf(out, " of %.*s)\n", BYTES_ARG(reply->items[0].text));
    return true;
}

static bool add_results(struct buf *out, struct table *t, const struct resp_value *reply)
{
    bool has_cursor =
        reply->type == RESP_ARRAY && reply->count == 2 && reply->items[1].type == RESP_INTEGER;
    const struct resp_value *page = has_cursor ? reply->items : reply,
                            *rows = fields_get(page, "results");
    if (page->type != RESP_MAP || rows->type != RESP_ARRAY) return false;
    for (; t->row_count < rows->count; t->row_count++)
        put_fields(t, &rows->items[t->row_count]);
    add_table(out, t);
    buf_addf(out, has_cursor ? "; cursor %.*s)\n" : " of %.*s)\n",
             BYTES_ARG((has_cursor ? &reply->items[1] : fields_get(page, "total_results"))->text));
    add_notes(out, "(warning) ", fields_get(page, "warning"));
    add_notes(out, "(warning) ", fields_get(page, "warnings"));
    return true;
}

bool shell_add_table(struct buf *out, struct bytes command, const struct resp_value *reply)
{
    struct table t = {.cells.tag = MEM_BASE};
    size_t before = out->len;
    bool done = false;
    if (shell_is_one_of(command, "GRAPH.QUERY GRAPH.RO_QUERY"))
        done = add_cypher(out, &t, reply);
    else if (shell_is_one_of(command, "FT.SEARCH FT.AGGREGATE FT.HYBRID FT.CURSOR"))
        done = add_results(out, &t, reply);
    else if (shell_is_one_of(command, "FT.CACHESEARCH FT.RECOMMEND FT.NAVIGATE FT.EXPAND"))
        done = reply->type == RESP_ARRAY && reply->count > 0 && add_listed_hits(out, &t, reply);
    buf_free(&t.cells);
    if (done && !t.is_too_wide) return true;
    out->len = before;
    return false;
}
