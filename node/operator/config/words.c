/* node/operator/config/words.c: splits lines into words, with quotes as redis-server reads them. Any
 * thread may call these functions. */
#include "node/operator/config/config_priv.h"

int config__words(struct bytes text, struct bytes *words, int words_max)
{
    int n = 0;
    for (size_t at = 0; at < text.len;) {
        while (at < text.len && text.data[at] == ' ')
            at++;
        size_t from = at;
        while (at < text.len && text.data[at] != ' ')
            at++;
        if (at == from) break;
        if (n == words_max) return -1;
        words[n++] = bytes_view(text.data + from, at - from);
    }
    return n;
}

static int hex_digit(uint8_t ch)
{
    if (ch >= '0' && ch <= '9') return ch - '0';
    if (ch >= 'a' && ch <= 'f') return ch - 'a' + 10;
    if (ch >= 'A' && ch <= 'F') return ch - 'A' + 10;
    return -1;
}

/* Decodes the escape after a backslash in double quotes. Returns how many bytes it has read. */
static size_t unescape(const uint8_t *at, const uint8_t *end, char *out)
{
    if (at + 2 < end && *at == 'x' && hex_digit(at[1]) >= 0 && hex_digit(at[2]) >= 0) {
        *out = (char)(hex_digit(at[1]) * 16 + hex_digit(at[2]));
        return 3;
    }
    static const char from[] = "nrtba", to[] = "\n\r\t\b\a";
    const char *p = *at != 0 ? strchr(from, *at) : NULL;
    *out = p != NULL ? to[p - from] : (char)*at;
    return 1;
}

/* Copies the word at *at to *to without its quotes, and advances both. Returns false if a quote
 * is not closed, or if its word goes on after it. */
static bool split_word(const uint8_t **at, const uint8_t *end, char **to)
{
    const uint8_t *p = *at;
    uint8_t quote = 0;
    for (; p < end && (quote != 0 || !byte_is_space(*p)); p++) {
        if (quote == 0 && (*p == '"' || *p == '\'')) {
            quote = *p;
        } else if (quote != 0 && *p == quote) {
            if (p + 1 < end && !byte_is_space(p[1])) return false;
            quote = 0;
        } else if (quote == '"' && *p == '\\' && p + 1 < end) {
            p += unescape(p + 1, end, (*to)++);
        } else {
            if (quote == '\'' && *p == '\\' && p + 1 < end && p[1] == '\'') p++;
            *(*to)++ = (char)*p;
        }
    }
    *at = p;
    return quote == 0;
}

/* A '#' begins a comment at the start of a line and after a value, where redis-server would
 * ignore or refuse the line. It does not begin one in the first value, which may be a password,
 * or in the password hashes of a user. */
static bool is_comment(const uint8_t *at, const uint8_t *end, const struct bytes *words, int n)
{
    if (*at != '#' || n == 1) return false;
    return n == 0 || !bytes_is(words[0], "user") || at + 1 == end || byte_is_space(at[1]);
}

static int split(struct bytes line, bool comments, char *scratch, struct bytes *words,
                 int words_max)
{
    if (line.len == 0) return 0; /* An empty line may have a NULL data pointer. */
    const uint8_t *at = line.data, *end = line.data + line.len;
    int n = 0;
    for (;;) {
        while (at < end && byte_is_space(*at))
            at++;
        if (at >= end || (comments && is_comment(at, end, words, n))) return n;
        char *start = scratch;
        if (n == words_max || !split_word(&at, end, &scratch)) return -1;
        words[n++] = bytes_view(start, (size_t)(scratch - start));
    }
}

int config__split(struct bytes line, char *scratch, struct bytes *words, int words_max)
{
    return split(line, false, scratch, words, words_max);
}

void config__read_words(struct bytes line, struct config_words *out)
{
    out->room = (uint32_t)line.len / 2 + 1;
    out->scratch_bytes = line.len + 1;
    out->at = mem_alloc(MEM_NODE, out->room * sizeof *out->at);
    out->scratch = mem_alloc(MEM_NODE, out->scratch_bytes);
    out->count = split(line, true, out->scratch, out->at, (int)out->room);
}

void config__free_words(struct config_words *w)
{
    mem_free(MEM_NODE, w->at, w->room * sizeof *w->at);
    mem_free(MEM_NODE, w->scratch, w->scratch_bytes);
}

void config__join_words(const struct bytes *words, int n, struct buf *out)
{
    for (int i = 0; i < n; i++) {
        if (i > 0) buf_add_byte(out, ' ');
        buf_add_bytes(out, words[i]);
    }
}
