/* Hints, completion, help and what the history may keep, all from the node's COMMAND DOCS. */
#include "cli/shell.h"

#include <ctype.h>
#include <stdio.h>

#include "cli/output.h"

static bool lists(const struct resp_value *list, struct bytes word)
{
    for (uint32_t i = 0; i < list->count; i++)
        if (bytes_equal_nocase(list->items[i].text, word)) return true;
    return false;
}

static bool has_flag(const struct resp_value *argument, const char *flag)
{
    return lists(fields_get(argument, "flags"), bytes_of(flag));
}

static void add_arguments(struct buf *out, const struct resp_value *list, uint32_t from,
                          const char *between);

static void add_once(struct buf *out, const struct resp_value *argument, bool with_token)
{
    const struct resp_value *parts = fields_get(argument, "arguments"),
                            *shown = fields_get(argument, "display_text");
    struct bytes token = fields_get(argument, "token")->text,
                 type = fields_get(argument, "type")->text;
    bool is_token = bytes_is(type, "pure-token"), is_choice = bytes_is(type, "oneof");
    bool brackets = is_choice && (token.len > 0 || !has_flag(argument, "optional"));
    if (token.len > 0 && (with_token || is_token))
        buf_addf(out, "%.*s%s", BYTES_ARG(token), is_token ? "" : " ");
    if (brackets) buf_add_byte(out, '<');
    add_arguments(out, parts, 0, is_choice ? " | " : " ");
    if (brackets) buf_add_byte(out, '>');
    if (!is_token && parts->count == 0)
        buf_add_bytes(out, (shown->null ? fields_get(argument, "name") : shown)->text);
}

static void add_arguments(struct buf *out, const struct resp_value *list, uint32_t from,
                          const char *between)
{
    for (uint32_t i = from; i < list->count; i++) {
        const struct resp_value *argument = &list->items[i];
        bool optional = has_flag(argument, "optional");
        buf_addf(out, "%s%s", i > from ? between : "", optional ? "[" : "");
        add_once(out, argument, true);
        if (has_flag(argument, "multiple")) {
            buf_addf(out, " [");
            add_once(out, argument, has_flag(argument, "multiple_token"));
            buf_addf(out, " ...]");
        }
        if (optional) buf_add_byte(out, ']');
    }
}

/* Returns the COMMAND DOCS entry of the typed command. *used_out is the number of words in its
 * name. */
static const struct resp_value *find(const struct resp_value *docs,
                                     const struct resp_request *words, uint32_t *used_out)
{
    char name[128] = "";
    if (words->argc > 0) snprintf(name, sizeof name, "%.*s", BYTES_ARG(words->argv[0]));
    const struct resp_value *doc = fields_get(docs, name),
                            *subcommands = fields_get(doc, "subcommands");
    *used_out = words->argc > 1 && !subcommands->null ? 2 : 1;
    if (*used_out == 1) return doc;
    snprintf(name, sizeof name, "%.*s|%.*s", BYTES_ARG(words->argv[0]), BYTES_ARG(words->argv[1]));
    return fields_get(subcommands, name);
}

bool shell_may_remember(const struct resp_value *docs, const struct resp_request *command)
{
    uint32_t used;
    const struct resp_value *doc = find(docs, command, &used), *list = fields_get(doc, "arguments");
    const struct resp_value *from = fields_get(doc, "secrets_from");
    if (doc->null) return false;
    /* Redis and older Moon nodes do not mark secret arguments. None of their commands whose first
     * argument is a key takes a password. */
    if (from->null)
        return command->argc == used ||
               (list->count > 0 && bytes_is(fields_get(list->items, "type")->text, "key"));
    for (int64_t i = from->integer; i > 0 && i < command->argc; i += 2)
        if (!lists(fields_get(doc, "plain_names"), command->argv[i])) return false;
    return true;
}

static bool is_plain(const struct resp_value *argument)
{
    return fields_get(argument, "flags")->null && fields_get(argument, "token")->null &&
           fields_get(argument, "arguments")->null;
}

static uint32_t plain_arguments_typed(const struct resp_value *list, uint32_t typed)
{
    uint32_t done = 0;
    while (done < list->count && done < typed && is_plain(&list->items[done]))
        done++;
    return done;
}

/* The hint omits the required arguments that were already typed. From the first optional or
 * repeated argument on, it shows everything. */
void shell_hint(const struct resp_value *docs, const struct resp_request *typed, struct buf *out)
{
    uint32_t used;
    const struct resp_value *list = fields_get(find(docs, typed, &used), "arguments");
    add_arguments(out, list, plain_arguments_typed(list, typed->argc - used), " ");
}

static bool has_key(const struct resp_value *argument)
{
    const struct resp_value *parts = fields_get(argument, "arguments");
    bool found = bytes_is(fields_get(argument, "type")->text, "key");
    for (uint32_t i = 0; i < parts->count; i++)
        found |= has_key(&parts->items[i]);
    return found;
}

/* After the first optional or repeated argument the position in the syntax is unknown, so any later
 * key argument counts. */
bool shell_expects_key(const struct resp_value *docs, const struct resp_request *before)
{
    uint32_t used;
    const struct resp_value *list = fields_get(find(docs, before, &used), "arguments");
    uint32_t next = plain_arguments_typed(list, before->argc - used);
    if (next < list->count && is_plain(&list->items[next])) return has_key(&list->items[next]);
    while (next < list->count && !has_key(&list->items[next]))
        next++;
    return next < list->count;
}

/* Appends a name such as "config|get" as "CONFIG GET". */
static void add_upper(struct buf *out, struct bytes name)
{
    for (size_t i = 0; i < name.len; i++)
        buf_add_byte(out, (uint8_t)(name.data[i] == '|' ? ' ' : toupper(name.data[i])));
}

static void offer(struct bytes word, struct bytes start, struct buf *out)
{
    if (word.len == 0 || word.len < start.len ||
        !bytes_equal_nocase(bytes_view(word.data, start.len), start))
        return;
    add_upper(out, word);
    buf_add_byte(out, '\n');
}

static void offer_tokens(const struct resp_value *entry, struct bytes start, struct buf *out)
{
    const struct resp_value *list = fields_get(entry, "arguments");
    offer(fields_get(entry, "token")->text, start, out);
    for (uint32_t i = 0; i < list->count; i++)
        offer_tokens(&list->items[i], start, out);
}

void shell_candidates(const struct resp_value *docs, const struct resp_request *before,
                      struct bytes start, struct buf *out)
{
    uint32_t used;
    const struct resp_value *doc = find(docs, before, &used),
                            *names = before->argc == 0 ? docs : fields_get(doc, "subcommands");
    for (size_t i = 0; i < names->count; i++) {
        struct bytes name = names->items[2 * i].text;
        if (before->argc > 0) (void)fields_cut(&name, '|');
        offer(name, start, out);
    }
    const struct resp_value *list = fields_get(doc, "arguments");
    uint32_t next = plain_arguments_typed(list, before->argc - used);
    if (next == list->count || !is_plain(&list->items[next])) offer_tokens(doc, start, out);
}

static void show_entry(struct bytes name, const struct resp_value *doc)
{
    struct buf title = {.tag = MEM_BASE}, syntax = {.tag = MEM_BASE};
    struct bytes summary = fields_get(doc, "summary")->text;
    add_upper(&title, name);
    add_arguments(&syntax, fields_get(doc, "arguments"), 0, " ");
    if (output_format == OUTPUT_TABLE) {
        output_style(STYLE_BOLD);
        printf("%.*s", BYTES_ARG(title));
        output_style(STYLE_PLAIN);
        if (syntax.len > 0) printf(" %.*s", BYTES_ARG(syntax));
        printf("\n    %.*s\n", BYTES_ARG(summary));
    } else {
        OUTPUT_ROW(AS_TEXT(buf_bytes(&title)), AS_TEXT(buf_bytes(&syntax)), AS_TEXT(summary),
                   AS_TEXT(fields_get(doc, "group")->text));
    }
    buf_free(&title);
    buf_free(&syntax);
}

/* Prints help for the command `wanted`, or for all commands of `group`, with their subcommands.
 * Returns how many it printed. */
static uint32_t show_entries(const struct resp_value *entries, const struct resp_value *wanted,
                             struct bytes group)
{
    uint32_t count = 0;
    for (size_t i = 0; i < entries->count; i++) {
        const struct resp_value *doc = &entries->items[2 * i + 1];
        bool chosen = doc == wanted || bytes_is(group, "all") ||
                      bytes_equal_nocase(group, fields_get(doc, "group")->text);
        if (chosen) show_entry(entries->items[2 * i].text, doc);
        count += chosen + show_entries(fields_get(doc, "subcommands"), wanted,
                                       doc == wanted ? BYTES_LIT("all") : group);
    }
    return count;
}

enum cli_exit shell_help(const struct resp_value *docs, const struct resp_request *topic)
{
    if (topic->argc == 0) {
        puts("help COMMAND   its arguments and what it does\n"
             "help @GROUP    all commands of a group: @string, @hash, @server, … @all\n"
             "A command goes on in the next line after \\, and while a quote is open.\n"
             "Tab completes, Ctrl-R searches the history, Ctrl-C ends a wait, Ctrl-D or `exit` "
             "leaves.");
        return CLI_OK;
    }
    uint32_t used;
    struct bytes group = topic->argv[0];
    if (!fields_skip(&group, "@")) group = BYTES_LIT("-");
    output_begin("shell.help");
    output_table("commands", "name arguments summary group");
    uint32_t count = show_entries(docs, find(docs, topic, &used), group);
    output_end();
    return count > 0
               ? CLI_OK
               : cli_fail(CLI_NOT_FOUND, "`help @all` lists them.", "no such command or group");
}
