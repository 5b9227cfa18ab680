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

struct shell {
    struct peer node;
    struct arena docs_arena;
    const struct resp_value *docs;
    char role[48]; /* "primary", "cluster replica" */
    bool interactive, yes, raw, in_multi, in_txn, done;
    double reply_timeout_s;
};

static bool is_one_of(struct bytes word, const char *names)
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
    sh->docs_arena = sh->node.arena; /* taken over, to outlast the connection */
    arena_init(&sh->node.arena);
    return sh->docs;
}

static void learn_role(struct shell *sh)
{
    const struct resp_value *hello = PEER_TRY(&sh->node, "HELLO");
    snprintf(sh->role, sizeof sh->role, "%s%s",
             bytes_is(fields_get(hello, "mode")->text, "cluster") ? "cluster " : "",
             bytes_is(fields_get(hello, "role")->text, "master") ? "primary" : "replica");
}

static bool reconnect(struct shell *sh)
{
    sh->in_multi = sh->in_txn = false;
    if (peer_connect(&sh->node)) learn_role(sh);
    return sh->node.failure == CLI_OK;
}

/* ---- replies */

static void add_raw(struct buf *out, const struct resp_value *v)
{
    for (size_t i = 0; i < (v->type == RESP_MAP ? 2 : 1) * (size_t)v->count; i++)
        add_raw(out, &v->items[i]);
    buf_add_bytes(out, v->text);
    if (v->count == 0) buf_add_byte(out, '\n');
}

static void print_reply(const struct shell *sh, const struct resp_value *reply)
{
    struct buf text = {.tag = MEM_BASE};
    bool json = output_format == OUTPUT_JSON || output_format == OUTPUT_JSONL,
         error = !json && reply->type == RESP_ERROR;
    if (json) {
        to_json_reply(&text, reply);
        buf_add_byte(&text, '\n');
    } else if (sh->raw || output_format == OUTPUT_TSV) {
        add_raw(&text, reply);
    } else {
        shell_format(&text, reply);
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

/* Pushes that come before the reply are printed. Of (UN)SUBSCRIBE the first confirmation counts as the reply. */
static const struct resp_value *ask(struct shell *sh, const struct resp_request *command)
{
    link_add(&sh->node.link, command->argv, (uint32_t)command->argc);
    for (;;) {
        const struct resp_value *reply = read_within(&sh->node, sh->reply_timeout_s);
        if (reply->type != RESP_PUSH || reply->count == 0 ||
            bytes_equal_nocase(reply->items[0].text, command->argv[0]))
            return reply;
        print_reply(sh, reply);
    }
}

/* Not within MULTI or TXN: the earlier commands would stay behind, and the others run at once. */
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

/* What the prompt shows, and what a new connection must do again. */
static void note_state(struct shell *sh, const struct resp_request *command, bool succeeded)
{
    struct bytes name = command->argv[0], last = command->argv[command->argc - 1];
    if (is_one_of(name, "EXEC DISCARD RESET")) sh->in_multi = false;
    struct bytes verb =
        bytes_is(name, "TXN") && command->argc > 1 ? command->argv[1] : BYTES_LIT("-");
    if (is_one_of(name, "TXN.COMMIT TXN.ABORT RESET") || is_one_of(verb, "COMMIT ABORT"))
        sh->in_txn = false;
    if (!succeeded || sh->in_multi) return;
    sh->in_txn |= bytes_is(name, "TXN.BEGIN") || bytes_is(verb, "BEGIN");
    sh->in_multi = bytes_is(name, "MULTI");
    if (is_one_of(name, "SELECT RESET"))
        sh->node.target.db = (uint32_t)strtoul(cli_keep(last), NULL, 10);
    if (is_one_of(name, "REPLICAOF SLAVEOF CLUSTER")) learn_role(sh);
    if (is_one_of(name, "AUTH HELLO") && !sh->in_txn)
        sh->docs = NULL; /* this user may be told more */
    if (!bytes_is(name, "AUTH")) return;
    sh->node.target.user = command->argc == 3 ? cli_keep(command->argv[1]) : NULL;
    sh->node.target.password = cli_keep(last);
}

static void print_until_interrupted(struct shell *sh)
{
    if (sh->interactive) puts("Waiting for messages; Ctrl-C ends it.");
    for (const struct resp_value *v = read_within(&sh->node, 0); sh->node.failure == CLI_OK;
         v = read_within(&sh->node, 0))
        print_reply(sh, v);
}

/* ---- commands */

static enum cli_exit send_command(struct shell *sh, const struct resp_request *command)
{
    const struct resp_value *reply = ask(sh, command);
    for (int i = 0; i < REDIRECTS_MAX && follow_redirect(sh, reply); i++)
        reply = ask(sh, command);
    if (sh->node.failure == CLI_FAILED && bytes_is(command->argv[0], "SHUTDOWN"))
        return CLI_OK; /* it has no reply */
    if (sh->node.failure == CLI_OK) {
        print_reply(sh, reply);
        note_state(sh, command, reply->type != RESP_ERROR);
        if (reply->type == RESP_ERROR)
            return peer_exit_of(reply->text) == CLI_REFUSED ? CLI_FAILED
                                                            : peer_exit_of(reply->text);
        if (!sh->in_multi && is_one_of(command->argv[0], "SUBSCRIBE PSUBSCRIBE SSUBSCRIBE MONITOR"))
            print_until_interrupted(sh);
    }
    if (cli_interrupted) { /* a new connection is the only way to end a wait */
        cli_interrupted = false;
        putchar('\n');
        (void)reconnect(sh);
    }
    return peer_check(&sh->node);
}

static enum cli_exit run_command(struct shell *sh, const struct resp_request *command)
{
    struct bytes name = command->argv[0];
    sh->done = is_one_of(name, "exit quit");
    if (sh->done) return CLI_OK;
    if (sh->node.failure != CLI_OK && !reconnect(sh)) return peer_check(&sh->node);
    if (bytes_is(name, "help"))
        return shell_help(docs_of(sh), &(struct resp_request){.argv = command->argv + 1,
                                                              .argc = command->argc - 1});
    if (!sh->yes && is_one_of(name, "FLUSHALL FLUSHDB SHUTDOWN")) {
        char question[400];
        snprintf(question, sizeof question, "Run %.*s on %s (%s)?", BYTES_ARG(name),
                 sh->node.address, sh->role);
        if (!cli_confirm(question)) return CLI_REFUSED;
    }
    return send_command(sh, command);
}

static enum cli_exit run_line(struct shell *sh, struct bytes line)
{
    struct arena arena;
    struct resp_request command;
    enum cli_exit code = CLI_OK;
    (void)fields_skip(&line, "\xef\xbb\xbf");
    struct bytes rest = line, text = fields_cut(&rest, '\n');
    if (text.len == 0 || text.data[0] == '#') return CLI_OK;
    arena_init(&arena);
    if (!shell_split(&arena, text, &command)) {
        code = cli_fail(CLI_USAGE, NULL, "shell: %s",
                        memchr(text.data, 0, text.len) != NULL
                            ? "the line has a NUL byte: save the file as UTF-8"
                        : text.len >= INLINE_BYTES_MAX ? "the line is longer than 64 KiB"
                                                       : "quotes do not match");
    } else if (command.argc > 0) {
        if (sh->interactive && shell_may_remember(docs_of(sh), &command))
            editor_remember(cli_keep(text));
        code = run_command(sh, &command);
    }
    arena_free(&arena);
    return code;
}

/* ---- the three ways in */

static enum cli_exit run_terminal(struct shell *sh)
{
    editor_open();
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
        const char *line = editor_read(docs_of(sh), prompt);
        if (line == NULL) break;
        (void)run_line(sh, bytes_of(line));
    }
    editor_close();
    return CLI_OK;
}

/* UTF-16 cannot be read line by line: the rest is added to its start, and the lines come from the decoded whole. */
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
    static char *line; /* getline's, until the process ends */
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
    for (size_t number = 1; len >= 0; number++) {
        struct bytes text = bytes_view(line, (size_t)len);
        (void)fields_skip(&text, "\xef\xbb\xbf");
        enum cli_exit code = run_line(sh, text);
        if (code != CLI_OK) return cli_fail(code, NULL, "shell: stopped at line %zu", number);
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
    struct shell sh = {.node = PEER("shell")};
    const struct args_option options[] = {
        {.name = "raw",
         .kind = ARGS_FLAG,
         .target = &sh.raw,
         .help = "values as they are, one a line"},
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
    return code;
}
