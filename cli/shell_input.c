/* Turns the shell's input lines into commands. */
#include "cli/shell.h"

#include "cli/output.h"

/* Uses the parser of inline commands. A leading space keeps it from taking '*' as the start of a
 * RESP array. */
bool shell_split(struct arena *arena, struct bytes line, struct resp_request *out)
{
    static const struct resp_limits limits = {
        .multibulk_max = INT32_MAX, .bulk_max = INT32_MAX, .authenticated = true};
    struct resp_parser parser = {.resume_at = 0};
    uint8_t *text = arena_alloc(arena, line.len + 2);
    text[0] = ' ';
    memcpy(text + 1, line.data, line.len);
    text[line.len + 1] = '\n';
    return resp_parse(&parser, &limits, arena, text, line.len + 2, out) == RESP_DONE;
}

/* Single quotes cannot express a newline, so an argument that spans lines is rewritten with double
 * quotes. */
static void requote(struct shell_command *c)
{
    struct buf plain = {.tag = MEM_BASE};
    for (size_t i = c->quoted_at + 1; i + 1 < c->text.len; i++)
        if (c->text.data[i] != '\\' || c->text.data[i + 1] != '\'')
            buf_add_byte(&plain, c->text.data[i]);
    c->text.len = c->quoted_at;
    output_escape(&c->text, buf_bytes(&plain), true);
    buf_free(&plain);
}

static void add_character(struct shell_command *c, uint8_t character)
{
    buf_add_byte(&c->text, character);
    if (c->quote == 0 && (character == '"' || character == '\'')) {
        c->quote = character;
        c->quoted_at = c->text.len - 1;
    } else if (c->quote != 0 && character == c->quote) {
        if (memchr(c->text.data + c->quoted_at, '\n', c->text.len - c->quoted_at) != NULL)
            requote(c);
        c->quote = 0;
    }
}

bool shell_add_line(struct shell_command *c, struct bytes line)
{
    while (line.len > 0 && (line.data[line.len - 1] == '\n' || line.data[line.len - 1] == '\r'))
        line.len--;
    if (c->lines == 0) {
        (void)fields_skip(&line, "\xef\xbb\xbf");
        while (fields_skip(&line, " ") || fields_skip(&line, "\t"))
            continue;
        /* Skip a leading "> ", so that examples from the manual can be pasted. */
        (void)fields_skip(&line, "> ");
        if (line.len > 0 && line.data[0] == '#') line.len = 0;
    }
    c->lines++;
    for (size_t i = 0; i < line.len; i++) {
        bool is_backslash = line.data[i] == '\\', is_last = i + 1 == line.len;
        if (is_backslash && is_last &&
            (c->quote == '"' || i == 0 || line.data[i - 1] == ' ' || line.data[i - 1] == '\t'))
            return false;
        if (is_backslash && !is_last &&
            (c->quote == '"' || (c->quote == '\'' && line.data[i + 1] == '\'')))
            buf_add(&c->text, line.data + i++, 2);
        else
            add_character(c, line.data[i]);
    }
    if (c->quote != 0) buf_add_bytes(&c->text, bytes_of(c->quote == '"' ? "\\n" : "\n"));
    return c->quote == 0;
}
