#include "cli/output.h"

#include <ctype.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include <wchar.h>

#include "cli/cli.h"
#include "shard/base/assert.h"
#include "shard/base/utf8.h"
#include "shard/resp/fields.h"
#include "shard/resp/to_json.h"

#define COLUMNS_MAX 12u
#define WIDTH_MAX 60 /* The maximum column width. A longer cell misaligns only its own row. */
/* Rows are buffered up to this many bytes, so that their columns can be aligned. */
#define ALIGNED_BYTES (256u << 10)

enum { COLOR_AUTO, COLOR_ALWAYS };
uint32_t output_format, output_color;
const char *const output_formats[] = {"table", "json", "jsonl", "tsv", NULL};
const char *const output_colors[] = {"auto", "always", "never", NULL};

static struct {
    struct column {
        struct bytes name;
        int width;
        bool right;
    } columns[COLUMNS_MAX];
    uint32_t column_count; /* 0 while no table is open. */
    uint64_t tables, rows;
    bool printed;
    /* Output that is not printed yet. In the table format, each cell is its style, its text and a
     * NUL. */
    struct buf text;
} out;

void output_style(enum style style)
{
    static int on = -1;
    if (on < 0) {
        const char *no = getenv("NO_COLOR");
        on = output_color == COLOR_ALWAYS ||
             (output_color == COLOR_AUTO && (no == NULL || no[0] == 0) && isatty(STDOUT_FILENO));
    }
    if (on) printf("\033[%dm", (int)style);
}

void output_clear_screen(void)
{
    if (output_format == OUTPUT_TABLE && isatty(STDOUT_FILENO)) fputs("\033[H\033[J", stdout);
}

static void escape(struct buf *to, struct bytes text, bool quoted, bool is_literal)
{
    if (quoted) buf_add_byte(to, '"');
    for (size_t at = 0, len; at < text.len; at += len) {
        uint8_t c = text.data[at];
        len = utf8_char_len(text.data + at, text.len - at);
        if ((c == '\\' && !is_literal) || (c == '"' && quoted)) buf_add_byte(to, '\\');
        if (c == '\n' || c == '\r' || c == '\t') {
            buf_addf(to, "\\%c", c == '\n' ? 'n' : c == '\r' ? 'r' : 't');
        } else if (len == 0 || c < ' ' || c == 0x7f || (c == 0xc2 && text.data[at + 1] < 0xa0)) {
            buf_addf(to, "\\x%02x", c);
            len = 1;
        } else {
            buf_add(to, text.data + at, len);
        }
    }
    if (quoted) buf_add_byte(to, '"');
}

void output_escape(struct buf *to, struct bytes text, bool quoted)
{
    escape(to, text, quoted, false);
}

/* ---- Formatting the cells of a table. */

struct unit {
    double size; /* A size of 0 ends the list. */
    const char *name;
};

static void add_with_unit(double n, const struct unit *unit)
{
    while (unit[1].size != 0 && n >= unit[1].size)
        unit++;
    n /= unit->size;
    buf_addf(&out.text, "%.*f%s", n < 100 && n != floor(n), n, unit->name);
}

static void add_cell(const struct cell *c)
{
    static const struct unit units[][7] = {
        [CELL_NUMBER] = {{1, ""}},
        [CELL_BYTES] =
            {{1, " B"}, {0x1p10, " KiB"}, {0x1p20, " MiB"}, {0x1p30, " GiB"}, {0x1p40, " TiB"}},
        [CELL_SECONDS] =
            {{1e-6, " us"}, {1e-3, " ms"}, {1, " s"}, {60, " min"}, {3600, " h"}, {86400, " d"}},
    };
    bool json = output_format == OUTPUT_JSON || output_format == OUTPUT_JSONL;
    if (c->kind == CELL_TEXT && json)
        to_json_bytes(&out.text, c->text);
    else if (c->kind == CELL_TEXT)
        escape(&out.text, c->text, false, c->is_literal && output_format == OUTPUT_TABLE);
    else if (!isfinite(c->number))
        buf_addf(&out.text, json ? "null" : "-");
    else if (output_format == OUTPUT_TABLE && c->number != 0)
        add_with_unit(c->number, units[c->kind]);
    else
        buf_addf(&out.text, "%.15g", c->number);
}

static void add_title(struct bytes name, bool upper)
{
    const uint8_t *last = memrchr(name.data, '_', name.len);
    struct bytes ending =
        bytes_view(last, last != NULL ? name.len - (size_t)(last - name.data) : 0);
    if (bytes_is(ending, "_bytes") || bytes_is(ending, "_seconds")) name.len -= ending.len;
    for (size_t i = 0; i < name.len; i++)
        buf_add_byte(&out.text, (uint8_t)(name.data[i] == '_' ? ' '
                                          : upper             ? toupper(name.data[i])
                                                              : name.data[i]));
}

static void print_text(void)
{
    if (out.text.len > 0) fwrite(out.text.data, 1, out.text.len, stdout);
    out.text.len = 0;
}

/* ---- The human-readable table format */

int output_width(const char *text)
{
    wchar_t wide[WIDTH_MAX];
    size_t count = mbstowcs(wide, text, WIDTH_MAX);
    int width = count == (size_t)-1 ? -1 : wcswidth(wide, count);
    return width < 0 ? (int)strnlen(text, WIDTH_MAX) : width;
}

static void print_aligned(void)
{
    const char *text = (const char *)out.text.data;
    for (size_t at = 1, i = 0; at < out.text.len; at += strlen(text + at) + 2, i++) {
        struct column *c = &out.columns[i % out.column_count];
        int width = output_width(text + at);
        if (width > c->width) c->width = width;
    }
    for (size_t at = 1, i = 0; at < out.text.len; at += strlen(text + at) + 2, i++) {
        const struct column *c = &out.columns[i % out.column_count];
        bool last = (i + 1) % out.column_count == 0;
        int padding = c->width - output_width(text + at);
        output_style((enum style)text[at - 1]);
        printf("%*s%s", c->right ? padding : 0, "", text + at);
        output_style(STYLE_PLAIN);
        printf("%*s%s", c->right || last ? 0 : padding, "", last ? "\n" : "  ");
    }
    out.text.len = 0;
}

static void add_aligned_row(const struct cell *cells)
{
    if (out.rows == 0 && out.printed) putchar('\n');
    out.printed = true;
    for (uint32_t i = 0; i < out.column_count && out.rows == 0; i++) {
        out.columns[i].right = cells[i].kind != CELL_TEXT;
        buf_add_byte(&out.text, STYLE_BOLD);
        add_title(out.columns[i].name, true);
        buf_add_byte(&out.text, 0);
    }
    for (uint32_t i = 0; i < out.column_count; i++) {
        buf_add_byte(&out.text, (uint8_t)cells[i].style);
        add_cell(&cells[i]);
        buf_add_byte(&out.text, 0);
    }
    if (out.text.len > ALIGNED_BYTES) print_aligned();
}

/* ---- Functions for every output format. */

static void print_row(const struct cell *cells)
{
    if (output_format == OUTPUT_JSON && out.rows > 0) putchar(',');
    for (uint32_t i = 0; i < out.column_count; i++) {
        if (output_format != OUTPUT_TSV)
            buf_addf(&out.text, "%c\"%.*s\":", i == 0 ? '{' : ',', BYTES_ARG(out.columns[i].name));
        else if (i > 0)
            buf_add_byte(&out.text, '\t');
        add_cell(&cells[i]);
    }
    print_text();
    if (output_format != OUTPUT_TSV) putchar('}');
    if (output_format != OUTPUT_JSON) putchar('\n');
}

void output_row(const struct cell *cells)
{
    if (output_format == OUTPUT_TABLE)
        add_aligned_row(cells);
    else if (output_format == OUTPUT_JSON || out.tables == 1)
        print_row(cells);
    out.rows++;
}

static void close_table(void)
{
    if (out.column_count > 0 && output_format == OUTPUT_TABLE) print_aligned();
    if (out.column_count > 0 && output_format == OUTPUT_JSON) putchar(']');
    out.column_count = 0;
}

void output_table(const char *name, const char *columns)
{
    close_table();
    out.tables++;
    out.rows = 0;
    for (struct bytes rest = bytes_of(columns); rest.len > 0;) {
        assert(out.column_count < COLUMNS_MAX);
        out.columns[out.column_count++] = (struct column){.name = fields_cut(&rest, ' ')};
    }
    if (output_format == OUTPUT_JSON) printf(",\"%s\":[", name);
}

void output_fact(const char *name, struct cell value)
{
    close_table();
    if (output_format == OUTPUT_JSON) {
        printf(",\"%s\":", name);
        add_cell(&value);
        print_text();
    } else if (output_format == OUTPUT_TABLE) {
        add_title(bytes_of(name), false);
        printf("%-14.*s ", BYTES_ARG(out.text));
        out.text.len = 0;
        add_cell(&value);
        output_style(value.style);
        print_text();
        output_style(STYLE_PLAIN);
        putchar('\n');
        out.printed = true;
    }
}

void output_begin(const char *schema)
{
    out.tables = 0;
    out.printed = false;
    if (output_format == OUTPUT_JSON) printf("{\"schema\":\"moonctl.%s/1\"", schema);
}

void output_end(void)
{
    close_table();
    if (output_format == OUTPUT_JSON) puts("}");
    fflush(stdout);
}

struct output_name output_name(struct bytes name)
{
    struct output_name shown;
    struct buf escaped = {.tag = MEM_CONN};
    output_escape(
        &escaped,
        bytes_view(name.data, name.len < sizeof shown.text ? name.len : sizeof shown.text), false);
    snprintf(shown.text, sizeof shown.text, "%.*s", (int)escaped.len,
             escaped.len > 0 ? (const char *)escaped.data : "");
    buf_free(&escaped);
    return shown;
}
