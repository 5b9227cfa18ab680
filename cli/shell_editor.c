/* Line editing with libedit. It does not support hints, so they are drawn after the cursor whenever
 * it asks for a key. */
#include "cli/shell.h"

#include <histedit.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <unistd.h>
#include <wchar.h>

#include "cli/output.h"
#include "shard/base/utf8.h"

#define HISTORY_LINES 1000

static struct {
    EditLine *line;
    History *history;
    char history_path[PATH_MAX], prompt[400];
    const struct resp_value *docs;
    void (*find_keys)(void *arg, struct bytes start, struct buf *out);
    void *arg;
} editor;

const char editor_cancelled[] = "";

static char *give_prompt(EditLine *line)
{
    (void)line;
    return editor.prompt;
}

static bool draw_hint(EditLine *line)
{
    const LineInfo *info = el_line(line);
    struct bytes text = bytes_view(info->buffer, (size_t)(info->lastchar - info->buffer));
    struct winsize screen = {.ws_col = 0};
    (void)ioctl(STDOUT_FILENO, TIOCGWINSZ, &screen);
    int room =
        (screen.ws_col > 0 ? screen.ws_col : 80) - (int)(strlen(editor.prompt) + text.len) - 1;
    if (text.len == 0 || info->cursor != info->lastchar || room < 2) return false;
    struct arena arena;
    struct resp_request typed;
    struct buf hint = {.tag = MEM_BASE};
    arena_init(&arena);
    if (text.data[text.len - 1] != ' ') buf_add_byte(&hint, ' ');
    if (shell_split(&arena, text, &typed)) shell_hint(editor.docs, &typed, &hint);
    int len = hint.len < (size_t)room ? (int)hint.len : room;
    if (len > 1) {
        output_style(STYLE_DIM);
        printf("%.*s\033[%dD", len, (const char *)hint.data, len);
        output_style(STYLE_PLAIN);
        fflush(stdout);
    }
    buf_free(&hint);
    arena_free(&arena);
    return len > 1;
}

/* Reads one key press. Returns 1 for a character, 0 at the end of input, or -1 after Ctrl-C. */
static int read_key(EditLine *line, wchar_t *key_out)
{
    bool drawn = draw_hint(line);
    mbstate_t state = {0};
    ssize_t n;
    for (char byte; (n = read(STDIN_FILENO, &byte, 1)) == 1;) {
        size_t used = mbrtowc(key_out, &byte, 1, &state);
        if (used <= 1) break;
        if (used == (size_t)-1) state = (mbstate_t){0};
    }
    if (drawn) fputs("\033[K", stdout);
    return (int)n;
}

static int characters_of(struct bytes text)
{
    int count = 0;
    for (size_t i = 0; i < text.len; i++)
        count += (text.data[i] & 0xc0) != 0x80;
    return count;
}

/* Inserts the common prefix of all completion candidates. If that adds nothing, it lists them. */
static void apply_candidates(EditLine *line, struct bytes candidates, struct bytes typed)
{
    struct bytes rest = candidates, common = fields_cut(&rest, '\n');
    bool unique = true;
    while (rest.len > 0) {
        struct bytes other = fields_cut(&rest, '\n');
        unique &= bytes_equal(common, other);
        while (common.len > other.len || memcmp(common.data, other.data, common.len) != 0)
            common.len--;
    }
    while (!utf8_is_valid(common))
        common.len--;
    if (unique || common.len > typed.len) {
        struct buf word = {.tag = MEM_BASE};
        buf_addf(&word, "%.*s%s%c", BYTES_ARG(common), unique ? " " : "", 0);
        el_deletestr(line, characters_of(typed));
        (void)el_insertstr(line, (const char *)word.data);
        buf_free(&word);
        return;
    }
    putchar('\n');
    for (size_t i = 0; i < candidates.len; i++)
        putchar(candidates.data[i] == '\n' && i + 1 < candidates.len ? ' ' : candidates.data[i]);
}

static unsigned char complete(EditLine *line, int key)
{
    (void)key;
    const LineInfo *info = el_line(line);
    const char *word = info->buffer;
    bool is_quoted = false;
    for (const char *at = word; at < info->cursor; at++) {
        is_quoted ^= *at == '"' && (at == info->buffer || at[-1] != '\\');
        if (*at == ' ' && !is_quoted) word = at + 1;
    }
    struct bytes start = bytes_view(word, (size_t)(info->cursor - word));
    struct arena arena;
    struct resp_request before;
    struct buf candidates = {.tag = MEM_BASE};
    arena_init(&arena);
    if (shell_split(&arena, bytes_view(info->buffer, (size_t)(word - info->buffer)), &before)) {
        shell_candidates(editor.docs, &before, start, &candidates);
        if (shell_expects_key(editor.docs, &before))
            editor.find_keys(editor.arg, start, &candidates);
    }
    if (candidates.len > 0) apply_candidates(line, buf_bytes(&candidates), start);
    buf_free(&candidates);
    arena_free(&arena);
    return CC_REDISPLAY;
}

void editor_open(void (*find_keys)(void *arg, struct bytes start, struct buf *out), void *arg)
{
    HistEvent event;
    editor.find_keys = find_keys;
    editor.arg = arg;
    const char *home = getenv("HOME");
    if (home != NULL)
        snprintf(editor.history_path, sizeof editor.history_path, "%s/.moonctl_history", home);
    editor.history = history_init();
    history(editor.history, &event, H_SETSIZE, HISTORY_LINES);
    history(editor.history, &event, H_SETUNIQUE, 1);
    history(editor.history, &event, H_LOAD, editor.history_path);
    editor.line = el_init("moonctl", stdin, stdout, stderr);
    el_set(editor.line, EL_EDITOR, "emacs");
    el_set(editor.line, EL_PROMPT, give_prompt);
    el_set(editor.line, EL_HIST, history, editor.history);
    el_set(editor.line, EL_GETCFN, read_key);
    el_wset(editor.line, EL_ADDFN, L"complete", L"Complete a command, an option or a key",
            complete);
    el_set(editor.line, EL_BIND, "^I", "complete", NULL);
    el_set(editor.line, EL_BIND, "^R", "em-inc-search-prev", NULL);
    el_set(editor.line, EL_BIND, "^W", "ed-delete-prev-word", NULL);
    el_set(editor.line, EL_BIND, "\033[3~", "ed-delete-next-char", NULL);
}

const char *editor_read(const struct resp_value *docs, const char *prompt)
{
    int count;
    editor.docs = docs;
    snprintf(editor.prompt, sizeof editor.prompt, "%s", prompt);
    cli_interrupted = false;
    el_resize(editor.line);
    const char *line = el_gets(editor.line, &count);
    if (line == NULL) putchar('\n');
    if (line == NULL && cli_interrupted) line = editor_cancelled;
    /* Clear the flag: a Ctrl-C during editing must not interrupt the next command. */
    cli_interrupted = false;
    return line;
}

/* Adds a line to the history file, which libedit makes readable only by its owner. */
void editor_remember(const char *line)
{
    HistEvent event;
    history(editor.history, &event, H_ENTER, line);
    history(editor.history, &event, H_SAVE, editor.history_path);
}

void editor_close(void)
{
    el_end(editor.line);
    history_end(editor.history);
}
