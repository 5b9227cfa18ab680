/* moonctl shell: commands from the terminal, from the command line or from a pipe. */
#include "cli/shell.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "cli/output.h"
#include "cli/peer.h"
#include "shard/base/limits.h"
#include "shard/base/text_file.h"
#include "shard/resp/to_json.h"

#define REDIRECTS_MAX 5
#define KEY_SCAN_S 0.3
#define KEYS_OFFERED 100u

struct shell {
    struct peer node;
    struct arena docs_arena;
    const struct resp_value *docs;
    char role[48]; /* The role, such as "primary" or "cluster replica". */
    struct shell_command typed;
    bool interactive, yes, raw, pretty, in_multi, in_txn, in_workspace, done;
    bool in_cluster, watches;
    bool proxies, keeps_proxy; /* The shell, or else its user, has sent CLIENT CAPA proxy. */
    double reply_timeout_s;
};

bool shell_is_one_of(struct bytes word, const char *names)
{
    for (struct bytes rest = bytes_of(names); rest.len > 0;)
        if (bytes_equal_nocase(word, fields_cut(&rest, ' '))) return true;
    return false;
}

static const struct resp_value *docs_of(struct shell *sh)
{
    if (sh->docs != NULL) return sh->docs;
    sh->docs = PEER_TRY(&sh->node, "COMMAND", "DOCS");
    if (sh->interactive && sh->docs->count == 0)
        puts("No hints, and no new history, until you log in as a user who may run COMMAND DOCS.");
    arena_free(&sh->docs_arena);
    /* The arena is taken over, so that it outlasts the connection. */
    sh->docs_arena = sh->node.arena;
    arena_init(&sh->node.arena);
    return sh->docs;
}

static void learn_role(struct shell *sh)
{
    const struct resp_value *hello = PEER_TRY(&sh->node, "HELLO");
    sh->in_cluster = bytes_is(fields_get(hello, "mode")->text, "cluster");
    snprintf(sh->role, sizeof sh->role, "%s%s", sh->in_cluster ? "cluster " : "",
             bytes_is(fields_get(hello, "role")->text, "master") ? "primary" : "replica");
}

static bool reconnect(struct shell *sh)
{
    sh->in_multi = sh->in_txn = sh->in_workspace = sh->watches = sh->proxies = sh->keeps_proxy =
        false;
    if (peer_connect(&sh->node)) learn_role(sh);
    return sh->node.failure == CLI_OK;
}

/* ---- Replies */

static void add_raw(struct buf *out, const struct resp_value *v)
{
    for (size_t i = 0; i < (v->type == RESP_MAP ? 2 : 1) * (size_t)v->count; i++)
        add_raw(out, &v->items[i]);
    buf_add_bytes(out, v->text);
    if (v->count == 0) buf_add_byte(out, '\n');
}

static void print_reply(const struct shell *sh, struct bytes command,
                        const struct resp_value *reply)
{
    struct buf text = {.tag = MEM_BASE};
    bool json = output_format == OUTPUT_JSON || output_format == OUTPUT_JSONL,
         error = !json && reply->type == RESP_ERROR;
    if (json) {
        to_json_reply(&text, reply);
        buf_add_byte(&text, '\n');
    } else if (sh->raw || output_format == OUTPUT_TSV) {
        add_raw(&text, reply);
    } else if (!sh->pretty || !shell_add_table(&text, command, reply)) {
        shell_format(&text, reply, sh->pretty);
    }
    if (error && sh->interactive) output_style(STYLE_RED);
    fwrite(text.data, 1, text.len, error && !sh->interactive ? stderr : stdout);
    if (error && sh->interactive) output_style(STYLE_PLAIN);
    fflush(stdout);
    buf_free(&text);
}

static const struct resp_value *read_within(struct peer *node, double timeout_s)
{
    double usual_s = node->target.timeout_s;
    node->target.timeout_s = timeout_s;
    peer_forget(node);
    const struct resp_value *reply = peer_read(node);
    node->target.timeout_s = usual_s;
    return reply;
}

/* Sends a command and returns its reply, printing any push messages that come first. For
 * (UN)SUBSCRIBE, the first confirmation counts as the reply. */
static const struct resp_value *ask(struct shell *sh, const struct resp_request *command)
{
    link_add(&sh->node.link, command->argv, (uint32_t)command->argc);
    for (;;) {
        const struct resp_value *reply = read_within(&sh->node, sh->reply_timeout_s);
        if (reply->type != RESP_PUSH || reply->count == 0 ||
            bytes_equal_nocase(reply->items[0].text, command->argv[0]))
            return reply;
        print_reply(sh, BYTES_LIT(""), reply);
    }
}

/* Follows a MOVED or ASK redirect, except inside MULTI or TXN. There the earlier commands would
 * stay on the old node, and the later ones would run outside the transaction. */
static bool follow_redirect(struct shell *sh, const struct resp_value *reply)
{
    struct bytes text = reply->text;
    bool asks = fields_skip(&text, "ASK ");
    if (reply->type != RESP_ERROR || sh->in_multi || sh->in_txn ||
        !(asks || fields_skip(&text, "MOVED ")))
        return false;
    (void)fields_cut(&text, ' ');
    if (!target_set_address(&sh->node.target, text)) return false;
    if (reconnect(sh) && asks) PEER_CALL(&sh->node, "ASKING");
    if (sh->interactive) printf("-> redirected to %s\n", sh->node.address);
    return true;
}

/* Makes the node forward what it cannot serve, or stop that. Outside a transaction the shell stays with
 * redirects, so that FLUSHALL and its like concern the node that the prompt names. */
static bool use_proxy(struct shell *sh, bool on)
{
    if (!sh->in_cluster || sh->keeps_proxy || sh->proxies == on || sh->in_multi || sh->in_txn)
        return false;
    link_add(&sh->node.link,
             (struct bytes[]){BYTES_LIT("CLIENT"), BYTES_LIT("CAPA"),
                              bytes_of(on ? "proxy" : "noproxy")},
             3);
    const struct resp_value *reply = peer_read(&sh->node);
    for (; reply->type == RESP_PUSH; reply = peer_read(&sh->node))
        print_reply(sh, BYTES_LIT(""), reply);
    if (reply->type != RESP_ERROR) sh->proxies = on;
    return reply->type != RESP_ERROR;
}

/* Tracks the session state that the prompt shows, and that must be restored after a reconnect. */
static void note_state(struct shell *sh, const struct resp_request *command, bool succeeded)
{
    struct bytes name = command->argv[0], last = command->argv[command->argc - 1];
    if (shell_is_one_of(name, "EXEC DISCARD RESET")) sh->in_multi = sh->watches = false;
    if (bytes_is(name, "RESET")) sh->proxies = sh->keeps_proxy = false;
    struct bytes verb =
        bytes_is(name, "TXN") && command->argc > 1 ? command->argv[1] : BYTES_LIT("-");
    if (shell_is_one_of(name, "TXN.COMMIT TXN.ABORT RESET") ||
        shell_is_one_of(verb, "COMMIT ABORT"))
        sh->in_txn = false;
    if (!succeeded || sh->in_multi) return;
    sh->in_txn |= bytes_is(name, "TXN.BEGIN") || bytes_is(verb, "BEGIN");
    sh->in_multi = bytes_is(name, "MULTI");
    if (shell_is_one_of(name, "WATCH UNWATCH")) sh->watches = bytes_is(name, "WATCH");
    /* After CLIENT REPLY, the shell's own command might get no reply. */
    sh->keeps_proxy |= bytes_is(name, "CLIENT") && shell_is_one_of(command->argv[1], "CAPA REPLY");
    sh->in_workspace |=
        bytes_is(name, "WS") && command->argc > 1 && bytes_is(command->argv[1], "AUTH");
    if (shell_is_one_of(name, "SELECT RESET"))
        sh->node.target.db = (uint32_t)strtoul(cli_keep(last), NULL, 10);
    if (shell_is_one_of(name, "REPLICAOF SLAVEOF CLUSTER")) learn_role(sh);
    if (shell_is_one_of(name, "AUTH HELLO") && !sh->in_txn)
        sh->docs = NULL; /* Reload the command docs, since the new user may see more commands. */
    if (!bytes_is(name, "AUTH")) return;
    sh->node.target.user = command->argc == 3 ? cli_keep(command->argv[1]) : NULL;
    sh->node.target.password = cli_keep(last);
}

static void print_until_interrupted(struct shell *sh)
{
    if (sh->interactive) puts("Waiting for messages; Ctrl-C ends it.");
    for (const struct resp_value *v = read_within(&sh->node, 0); sh->node.failure == CLI_OK;
         v = read_within(&sh->node, 0))
        print_reply(sh, BYTES_LIT(""), v);
}

/* ---- Commands */

static enum cli_exit send_command(struct shell *sh, const struct resp_request *command)
{
    (void)use_proxy(sh,
                    sh->watches || shell_is_one_of(command->argv[0], "MULTI WATCH TXN TXN.BEGIN"));
    const struct resp_value *reply = ask(sh, command);
    if (reply->type == RESP_ERROR &&
        fields_skip(&(struct bytes){reply->text.data, reply->text.len}, "CROSSSLOT") &&
        use_proxy(sh, true))
        reply = ask(sh, command);
    for (int i = 0; i < REDIRECTS_MAX && follow_redirect(sh, reply); i++)
        reply = ask(sh, command);
    if (sh->node.failure == CLI_FAILED && bytes_is(command->argv[0], "SHUTDOWN"))
        return CLI_OK; /* This command has no reply. */
    if (sh->node.failure == CLI_OK) {
        print_reply(sh, command->argv[0], reply);
        note_state(sh, command, reply->type != RESP_ERROR);
        if (reply->type == RESP_ERROR)
            return peer_exit_of(reply->text) == CLI_REFUSED ? CLI_FAILED
                                                            : peer_exit_of(reply->text);
        if (!sh->in_multi &&
            shell_is_one_of(command->argv[0], "SUBSCRIBE PSUBSCRIBE SSUBSCRIBE MONITOR"))
            print_until_interrupted(sh);
    }
    if (cli_interrupted) { /* Reconnect after Ctrl-C, the only way to end a blocked command. */
        cli_interrupted = false;
        putchar('\n');
        (void)reconnect(sh);
    }
    return peer_check(&sh->node);
}

static enum cli_exit run_command(struct shell *sh, const struct resp_request *command)
{
    struct bytes name = command->argv[0];
    sh->done = shell_is_one_of(name, "exit quit");
    if (sh->done) return CLI_OK;
    if (sh->node.failure != CLI_OK && !reconnect(sh)) return peer_check(&sh->node);
    if (bytes_is(name, "help"))
        return shell_help(docs_of(sh), &(struct resp_request){.argv = command->argv + 1,
                                                              .argc = command->argc - 1});
    if (!sh->yes && shell_is_one_of(name, "FLUSHALL FLUSHDB SHUTDOWN")) {
        char question[400];
        bool covers_all =
            sh->proxies && (sh->in_multi || sh->watches) && !bytes_is(name, "SHUTDOWN");
        snprintf(question, sizeof question, "Run %.*s on %s (%s)?", BYTES_ARG(name),
                 covers_all ? "all primaries through the node" : sh->node.address, sh->role);
        if (!cli_confirm(question)) return CLI_REFUSED;
    }
    return send_command(sh, command);
}

/* Runs the command that the input lines have built, and clears the buffer for the next one. */
static enum cli_exit run_gathered(struct shell *sh)
{
    struct arena arena;
    struct resp_request command;
    enum cli_exit code = CLI_OK;
    struct bytes text = buf_bytes(&sh->typed.text);
    bool is_open = sh->typed.quote != 0;
    sh->typed = (struct shell_command){.text = sh->typed.text};
    sh->typed.text.len = 0;
    if (text.len == 0) return CLI_OK;
    arena_init(&arena);
    if (is_open || !shell_split(&arena, text, &command)) {
        code =
            cli_fail(CLI_USAGE, NULL, "shell: %s",
                     memchr(text.data, 0, text.len) != NULL
                         ? "the line has a NUL byte: save the file as UTF-8"
                     : text.len >= INLINE_BYTES_MAX && !is_open ? "the line is longer than 64 KiB"
                                                                : "quotes do not match");
    } else if (command.argc > 0) {
        if (sh->interactive && shell_may_remember(docs_of(sh), &command))
            editor_remember(cli_keep(text));
        code = run_command(sh, &command);
    }
    arena_free(&arena);
    return code;
}

static enum cli_exit take_line(struct shell *sh, struct bytes line)
{
    bool is_whole = shell_add_line(&sh->typed, line);
    return is_whole || sh->typed.text.len >= INLINE_BYTES_MAX ? run_gathered(sh) : CLI_OK;
}

/* ---- Tab completion of keys */

static void offer_key(struct bytes key, bool is_quoted, struct buf *out)
{
    size_t before = out->len;
    output_escape(out, key, false);
    if (is_quoted || key.len == 0 || out->len - before != key.len ||
        memchr(key.data, ' ', key.len) != NULL || memchr(key.data, '"', key.len) != NULL ||
        memchr(key.data, '\'', key.len) != NULL) {
        out->len = before;
        output_escape(out, key, true);
    }
    buf_add_byte(out, '\n');
}

/* Scans for keys that begin with `start`. The user is waiting, so it stops early on a large
 * database. */
static void scan_keys(struct peer *node, struct bytes start, struct buf *out)
{
    bool is_quoted = fields_skip(&start, "\"");
    struct buf pattern = {.tag = MEM_BASE};
    char cursor[64] = "0";
    for (size_t i = 0; i < start.len; i++)
        buf_addf(&pattern, "%s%c", strchr("*?[]\\", start.data[i]) != NULL ? "\\" : "",
                 start.data[i]);
    buf_addf(&pattern, "*%c", 0);
    double deadline_s = cli_now_s() + KEY_SCAN_S;
    for (uint32_t found = 0; found < KEYS_OFFERED && cli_now_s() < deadline_s;) {
        const struct resp_value *page =
            PEER_TRY(node, "SCAN", cursor, "MATCH", (const char *)pattern.data, "COUNT", "5000");
        if (page->count != 2) break;
        for (uint32_t i = 0; i < page->items[1].count && found < KEYS_OFFERED; i++, found++)
            offer_key(page->items[1].items[i].text, is_quoted, out);
        snprintf(cursor, sizeof cursor, "%.*s", BYTES_ARG(page->items[0].text));
        if (strcmp(cursor, "0") == 0) break;
    }
    buf_free(&pattern);
}

/* Completes key names over a separate connection, which covers the whole cluster and stays out of
 * MULTI and TXN. In a workspace it uses the user's connection, the only one that is in that
 * workspace. */
static void find_keys(void *arg, struct bytes start, struct buf *out)
{
    struct shell *sh = arg;
    struct peer other = PEER("shell");
    if (sh->in_workspace) {
        if (!sh->in_multi && !sh->in_txn) scan_keys(&sh->node, start, out);
        return;
    }
    other.target = sh->node.target;
    other.target.timeout_s = 1;
    if (peer_connect(&other)) {
        (void)PEER_TRY(&other, "CLIENT", "CAPA", "proxy");
        scan_keys(&other, start, out);
    }
    peer_close(&other);
}

/* ---- Input from the terminal, the command line or a pipe */

static enum cli_exit run_terminal(struct shell *sh)
{
    static const struct resp_value no_docs = {.type = RESP_MAP};
    editor_open(find_keys, sh);
    cli_catch_interrupt();
    puts("Type a command, or `help`.");
    while (!sh->done) {
        char prompt[400], db[16] = "";
        if (sh->node.target.db != 0) snprintf(db, sizeof db, "[%u]", sh->node.target.db);
        snprintf(prompt, sizeof prompt, "%s%s %s%s> ", sh->node.address, db,
                 sh->node.failure == CLI_OK ? sh->role : "not connected",
                 sh->in_multi ? " (MULTI)"
                 : sh->in_txn ? " (TXN)"
                              : "");
        bool goes_on = sh->typed.lines > 0;
        const char *line =
            goes_on ? editor_read(&no_docs, "...> ") : editor_read(docs_of(sh), prompt);
        if (line == NULL) break;
        if (line == editor_cancelled) sh->typed.text.len = sh->typed.quote = 0;
        (void)take_line(sh, bytes_of(line));
    }
    editor_close();
    return CLI_OK;
}

/* UTF-16 input cannot be read line by line. This reads the rest of stdin into `text`, decodes it
 * all, and returns a stream over the result. */
static FILE *decoded_input(struct buf *text)
{
    for (size_t n; (n = fread(buf_room(text, BUFSIZ), 1, BUFSIZ, stdin)) > 0;)
        text->len += n;
    text_file_decode(text);
    buf_add_byte(text, '\n');
    return fmemopen(text->data, text->len, "r");
}

static enum cli_exit run_pipe(struct shell *sh)
{
    static char *line; /* getline() manages this buffer, which is never freed. */
    static size_t room;
    static struct buf whole = {.tag = MEM_BASE};
    static FILE *input;
    ssize_t len = getline(&line, &room, input = stdin);
    if (len > 0 && text_file_is_utf16(bytes_view(line, (size_t)len))) {
        buf_add(&whole, line, (size_t)len);
        if ((input = decoded_input(&whole)) == NULL)
            return cli_fail(CLI_FAILED, NULL, "shell: no memory for the input");
        len = getline(&line, &room, input);
    }
    for (size_t number = 1; len >= 0 || sh->typed.lines > 0; number++) {
        size_t first = number - sh->typed.lines;
        enum cli_exit code =
            len >= 0 ? take_line(sh, bytes_view(line, (size_t)len))
                     : cli_fail(CLI_USAGE, NULL, "shell: %s",
                                sh->typed.quote != 0 ? "quotes do not match"
                                                     : "the last line ends with a backslash");
        if (code != CLI_OK) return cli_fail(code, NULL, "shell: stopped at line %zu", first);
        len = sh->done ? -1 : getline(&line, &room, input);
    }
    return CLI_OK;
}

static enum cli_exit run_words(struct shell *sh, char **words, uint32_t count)
{
    struct resp_request command = {.argv = mem_alloc(MEM_BASE, count * sizeof(struct bytes)),
                                   .argc = count};
    for (uint32_t i = 0; i < count; i++)
        command.argv[i] = bytes_of(words[i]);
    enum cli_exit code = run_command(sh, &command);
    mem_free(MEM_BASE, command.argv, count * sizeof(struct bytes));
    return code;
}

enum cli_exit cli_shell(int argc, char **argv)
{
    struct shell sh = {.node = PEER("shell"), .typed.text.tag = MEM_BASE};
    const struct args_option options[] = {
        {.name = "raw",
         .kind = ARGS_FLAG,
         .target = &sh.raw,
         .help = "values as they are, one a line"},
        {.name = "pretty",
         .kind = ARGS_FLAG,
         .target = &sh.pretty,
         .help = "tables, indented JSON and short vectors, as at a terminal"},
        {.name = "yes",
         .kind = ARGS_FLAG,
         .target = &sh.yes,
         .help = "do not ask before FLUSHALL, FLUSHDB, SHUTDOWN"},
        TARGET_DB_OPTION(&sh.node.target),
        PEER_OPTIONS(&sh.node),
        OUTPUT_OPTIONS,
    };
    struct args args = ARGS(
        "moonctl shell [OPTION…] [COMMAND…]", options,
        "Runs the command, or each line of a pipe up to the first error, or asks for commands with "
        "hints\n"
        "and completion. It follows the redirects of a cluster. Options stand before the command.\n"
        "\nexamples:\n"
        "  moonctl shell\n"
        "  moonctl shell -o json HGETALL user:1\n"
        "  moonctl shell -n 2 < commands.txt\n");
    enum args_result parsed = args_parse(&args, argc, argv);
    if (parsed != ARGS_DONE) return parsed == ARGS_HELPED ? CLI_OK : CLI_USAGE;
    sh.interactive = args.rest_count == 0 && isatty(STDIN_FILENO) && isatty(STDOUT_FILENO);
    sh.pretty |= isatty(STDOUT_FILENO) != 0;
    sh.reply_timeout_s = sh.interactive ? 0 : sh.node.target.timeout_s;
    enum cli_exit code = peer_open(&sh.node);
    if (code == CLI_OK) {
        learn_role(&sh);
        code = sh.interactive        ? run_terminal(&sh)
               : args.rest_count > 0 ? run_words(&sh, args.rest, args.rest_count)
                                     : run_pipe(&sh);
    }
    peer_close(&sh.node);
    arena_free(&sh.docs_arena);
    buf_free(&sh.typed.text);
    return code;
}
