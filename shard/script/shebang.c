/* Parses the shebang line. A script's may declare flags, as in "#!lua flags=no-writes,allow-oom",
 * and a library's gives its name. Error messages are the same as in Redis. */
#include "shard/script/script_priv.h"

const struct script_flag_name script__flags[SCRIPT_FLAGS_COUNT] = {
    {"no-writes", SCRIPT_NO_WRITES},
    {"allow-oom", SCRIPT_ALLOW_OOM},
    {"allow-stale", SCRIPT_ALLOW_STALE},
    {"no-cluster", SCRIPT_NO_CLUSTER},
    {"allow-cross-slot-keys", SCRIPT_CROSS_SLOT},
};

static bool equals(struct bytes a, const char *text)
{
    return bytes_equal(a, bytes_of(text));
}

static bool add_flag(struct bytes name, uint32_t *to, struct buf *why)
{
    for (size_t i = 0; i < SCRIPT_FLAGS_COUNT; i++) {
        if (!equals(name, script__flags[i].name)) continue;
        *to |= script__flags[i].flag;
        return true;
    }
    buf_addf(why, "ERR Unexpected flag in script shebang: %.*s", (int)name.len,
             (const char *)name.data);
    return false;
}

static bool add_flags(struct bytes list, uint32_t *to, struct buf *why)
{
    if (list.len == 0) return true;
    for (;;) {
        const uint8_t *comma = memchr(list.data, ',', list.len);
        size_t len = comma == NULL ? list.len : (size_t)(comma - list.data);
        if (!add_flag(bytes_view(list.data, len), to, why)) return false;
        if (comma == NULL) return true;
        list = bytes_view(comma + 1, list.len - len - 1);
    }
}

static bool next_word(struct bytes *line, struct bytes *word_out)
{
    size_t at = 0;
    while (at < line->len &&
           (line->data[at] == ' ' || (line->data[at] >= '\t' && line->data[at] <= '\r')))
        at++;
    size_t end = at;
    while (end < line->len && line->data[end] != ' ' &&
           !(line->data[end] >= '\t' && line->data[end] <= '\r'))
        end++;
    *word_out = bytes_view(line->data + at, end - at);
    *line = bytes_view(line->data + end, line->len - end);
    return end > at;
}

bool script__shebang(struct bytes text, uint32_t *flags_out, size_t *skip_out, struct buf *why)
{
    *flags_out = 0;
    *skip_out = 0;
    if (text.len < 2 || memcmp(text.data, "#!", 2) != 0) return true;
    const uint8_t *end = memchr(text.data, '\n', text.len);
    if (end == NULL) {
        buf_addf(why, "ERR Invalid script shebang");
        return false;
    }
    /* Do not skip the line feed, so that line numbers stay the same. */
    *skip_out = (size_t)(end - text.data);
    *flags_out = SCRIPT_HAS_FLAGS;
    struct bytes line = bytes_view(text.data, *skip_out), word;
    if (!next_word(&line, &word) || !equals(word, "#!lua")) {
        buf_addf(why, "ERR Unexpected engine in script shebang: %.*s", (int)word.len,
                 (const char *)word.data);
        return false;
    }
    while (next_word(&line, &word)) {
        if (word.len < 6 || memcmp(word.data, "flags=", 6) != 0) {
            buf_addf(why, "ERR Unknown lua shebang option: %.*s", (int)word.len,
                     (const char *)word.data);
            return false;
        }
        if (!add_flags(bytes_view(word.data + 6, word.len - 6), flags_out, why)) return false;
    }
    return true;
}

/* ---- A library's first line: "#!lua name=mylib" */

/* Decodes one character or escape sequence of a quoted word. Returns the number of bytes
 * consumed. */
static size_t unquote(struct bytes in, char quote, uint8_t *out)
{
    static const char letters[] = "nrtba", meant[] = "\n\r\t\b\a";
    *out = in.data[0];
    if (in.data[0] != '\\' || in.len < 2) return 1;
    if (quote == '\'') {
        if (in.data[1] != '\'') return 1;
        *out = '\'';
        return 2;
    }
    const char *letter = memchr(letters, in.data[1], sizeof letters - 1);
    *out = letter != NULL ? (uint8_t)meant[letter - letters] : in.data[1];
    return 2;
}

/* Reads the next word of the line, parts of which may be quoted. Returns false if the quotes do not
 * match. At the end of the line, *word is empty and *some_out is false. */
static bool quoted_word(struct bytes *line, struct buf *word, bool *some_out)
{
    size_t at = 0;
    word->len = 0;
    while (at < line->len && byte_is_space(line->data[at]))
        at++;
    *some_out = at < line->len;
    while (at < line->len && !byte_is_space(line->data[at])) {
        char quote = (char)line->data[at];
        if (quote != '"' && quote != '\'') {
            buf_add_byte(word, line->data[at++]);
            continue;
        }
        for (at++; at < line->len && line->data[at] != (uint8_t)quote;) {
            uint8_t c;
            at += unquote(bytes_view(line->data + at, line->len - at), quote, &c);
            buf_add_byte(word, c);
        }
        /* There must be a closing quote, followed by a space or the end of the line. */
        if (at >= line->len || (at + 1 < line->len && !byte_is_space(line->data[at + 1])))
            return false;
        at++;
    }
    *line = bytes_view(line->data + at, line->len - at);
    return true;
}

static bool take_word(struct bytes word, struct buf *name, bool *named, struct buf *why)
{
    if (word.len < 5 || !bytes_is(bytes_view(word.data, 5), "name=")) {
        buf_addf(why, "ERR Invalid metadata value given: %.*s", (int)word.len,
                 (const char *)word.data);
    } else if (*named) {
        buf_addf(why, "ERR Invalid metadata value, name argument was given multiple times");
    } else {
        *named = true;
        buf_add_bytes(name, bytes_view(word.data + 5, word.len - 5));
    }
    return why->len == 0;
}

static bool read_words(struct bytes line, struct buf *word, struct buf *name, struct buf *why)
{
    bool some, named = false;
    if (!quoted_word(&line, word, &some) || !some || word->len < 2) {
        buf_addf(why, "ERR Invalid library metadata");
        return false;
    }
    struct bytes engine = bytes_view(word->data + 2, word->len - 2);
    bool is_lua = bytes_is(engine, "lua");
    if (!is_lua)
        buf_addf(why, "ERR Engine '%.*s' not found", (int)engine.len, (const char *)engine.data);
    while (why->len == 0 && some) {
        if (!quoted_word(&line, word, &some))
            buf_addf(why, "ERR Invalid library metadata");
        else if (some)
            (void)take_word(buf_bytes(word), name, &named, why);
    }
    if (why->len == 0 && !named) buf_addf(why, "ERR Library name was not given");
    if (why->len == 0 && !library_is_name(buf_bytes(name))) buf_addf(why, "ERR " BAD_LIBRARY_NAME);
    return why->len == 0;
}

bool script__library_line(struct bytes text, struct buf *name_out, size_t *skip_out,
                          struct buf *why)
{
    struct buf word;
    if (text.len < 2 || memcmp(text.data, "#!", 2) != 0) {
        buf_addf(why, "ERR Missing library metadata");
        return false;
    }
    const uint8_t *end = memchr(text.data, '\n', text.len);
    if (end == NULL) {
        buf_addf(why, "ERR Invalid library metadata");
        return false;
    }
    *skip_out = (size_t)(end - text.data);
    buf_init(&word, MEM_SCRIPT);
    bool ok = read_words(bytes_view(text.data, *skip_out), &word, name_out, why);
    buf_free(&word);
    return ok;
}
