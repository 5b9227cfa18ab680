/* cli/output.h: a verb's output, described once for all formats as named values and tables.
 *
 *   table        for people: aligned, with units
 *   json         one object: "schema", the values, and an array of objects for each table;
 *                sizes in bytes, times in seconds
 *   jsonl, tsv   a line for each row of the first table */
#ifndef MOON_CLI_OUTPUT_H
#define MOON_CLI_OUTPUT_H

#include "cli/args.h"
#include "shard/base/buf.h"

enum output_format { OUTPUT_TABLE, OUTPUT_JSON, OUTPUT_JSONL, OUTPUT_TSV };
extern uint32_t output_format, output_color;
extern const char *const output_formats[], *const output_colors[];
// clang-format off
#define OUTPUT_OPTIONS \
    {.letter = 'o', .name = "output", .kind = ARGS_CHOICE, .target = &output_format, .choices = output_formats, .help = "table, json, jsonl or tsv", .shared = true}, \
    {.name = "color", .kind = ARGS_CHOICE, .target = &output_color, .choices = output_colors, .value = "WHEN", .help = "auto, always or never (NO_COLOR)", .shared = true}
// clang-format on

enum style {
    STYLE_PLAIN = 0,
    STYLE_BOLD = 1,
    STYLE_DIM = 2,
    STYLE_RED = 31,
    STYLE_GREEN = 32,
    STYLE_YELLOW = 33
};
struct cell {
    enum { CELL_TEXT, CELL_NUMBER, CELL_BYTES, CELL_SECONDS } kind;
    struct bytes text;
    double number; /* NAN means unknown. */
    enum style style;
    bool is_literal; /* A table shows its backslashes singly, so that it can be pasted. */
};
#define AS_TEXT(text_) ((struct cell){.kind = CELL_TEXT, .text = (text_)})
#define AS_WORDS(words, style_)                                                                    \
    ((struct cell){.kind = CELL_TEXT, .text = bytes_of(words), .style = (style_)})
#define AS_LITERAL(text_, style_)                                                                  \
    ((struct cell){.kind = CELL_TEXT, .text = (text_), .style = (style_), .is_literal = true})
#define AS_NUMBER(n) ((struct cell){.kind = CELL_NUMBER, .number = (double)(n)})
#define AS_BYTES(n) ((struct cell){.kind = CELL_BYTES, .number = (double)(n)})
#define AS_SECONDS(n) ((struct cell){.kind = CELL_SECONDS, .number = (double)(n)})

void output_begin(const char *schema); /* The schema "status" is printed as "moonctl.status/1". */
void output_fact(const char *name, struct cell value);
/* Begins a table. `columns` has the names, separated by spaces. The human-readable format drops a
 * trailing "_bytes" or "_seconds" from them, and omits empty tables. */
void output_table(const char *name, const char *columns);
void output_row(const struct cell *cells);
#define OUTPUT_ROW(...) output_row((const struct cell[]){__VA_ARGS__})
void output_end(void);

/* Does nothing unless the table format is being written to a terminal. */
void output_clear_screen(void);
/* Returns the text's width in terminal columns. Only its first 60 characters count, so a longer
 * cell misaligns only its own row. */
int output_width(const char *text);
/* Sets the style of what is printed next, if colours are on. */
void output_style(enum style style);
/* Appends bytes so that they cannot act as terminal control codes. UTF-8 is kept, and the rest is
 * escaped as in \n or \xff. With `quoted`, the result is valid input for moonctl shell. */
void output_escape(struct buf *out, struct bytes text, bool quoted);
/* Like output_escape(), for a name in a message, as in printf("%s", output_name(key).text). A long
 * name is truncated. */
struct output_name {
    char text[256];
};
struct output_name output_name(struct bytes name);

#endif
