/* node/operator/config/config_file.c: CONFIG REWRITE writes the current values back into the file that
 * was loaded, keeping its comments and order. A mutex lets one rewrite run at a time. */
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

#include "node/core/node.h"
#include "node/operator/config/config_priv.h"
#include "shard/base/durable.h"

static void add_quoted(struct buf *out, struct bytes text)
{
    bool plain = text.len > 0;
    for (size_t i = 0; i < text.len; i++)
        plain &= text.data[i] > ' ' && text.data[i] != '"' && text.data[i] != '\'' &&
                 text.data[i] != '#' && text.data[i] != '\\' && text.data[i] < 127;
    if (plain) {
        buf_add_bytes(out, text);
        return;
    }
    buf_add_byte(out, '"');
    for (size_t i = 0; i < text.len; i++) {
        uint8_t ch = text.data[i];
        if (ch == '"' || ch == '\\')
            buf_addf(out, "\\%c", ch);
        else if (ch < ' ' || ch >= 127)
            buf_addf(out, "\\x%02x", ch);
        else
            buf_add_byte(out, ch);
    }
    buf_add_byte(out, '"');
}

/* ---- Keeping lines whose combined result is still the current value. */

/* The value that resulted from the files at the start, indexed like the table. */
static struct buf *followed;

void config__remember(const struct directive *d, struct bytes text)
{
    if (followed == NULL) followed = mem_zalloc(MEM_NODE, config__count * sizeof *followed);
    struct buf *to = &followed[d - config__table];
    buf_free(to);
    buf_init(to, MEM_NODE);
    buf_add_bytes(to, text);
}

static bool still_follows(const struct directive *d)
{
    const struct buf *text = &followed[d - config__table];
    return text->len > 0 && config__is_value(d, buf_bytes(text));
}

/* ---- rewriting lines. Directives get their current values, and all other lines are kept. */

static void add_directive(const struct directive *d, struct buf *out)
{
    struct buf value;
    buf_init(&value, MEM_NODE);
    config__print(d, &value);
    buf_addf(out, "%s ", d->name);
    /* A list or a repeated directive is written as several words, a string as one. */
    if (d->type == CONFIG_LIST || d->repeats)
        buf_add_bytes(out, value.len > 0 ? buf_bytes(&value) : BYTES_LIT("\"\""));
    else
        add_quoted(out, buf_bytes(&value));
    buf_add_byte(out, '\n');
    buf_free(&value);
}

/* Tells whether a line already means d's current value, so that it can stay with its comment. */
static bool says_value(const struct directive *d, const struct bytes *words, int n)
{
    bool flag, same = false;
    struct buf text;
    if (still_follows(d)) return true;
    buf_init(&text, MEM_NODE);
    config__join_words(words, n, &text);
    struct bytes value = buf_bytes(&text);
    if (d->type == CONFIG_BOOL && config__lenient_bool(value, &flag))
        value = flag ? BYTES_LIT("yes") : BYTES_LIT("no");
    same = n > 0 && config__is_value(d, value);
    buf_free(&text);
    return same;
}

/* Tells whether a subject writes this line itself, as for `user`. Such lines are dropped and
 * written anew. */
static bool is_subject_line(const struct config_words *words)
{
    return words->count > 0 && config__subject_of_line(words->at[0]) != NULL;
}

/* Appends lines whose words are separated by single spaces, quoting each word as needed.
 * Password hashes are not quoted. */
static void add_lines(struct bytes lines, struct buf *out)
{
    for (size_t at = 0, from = 0; at < lines.len; at++) {
        if (lines.data[at] != ' ' && lines.data[at] != '\n') continue;
        struct bytes word = bytes_view(lines.data + from, at - from);
        if (word.len > 0 && word.data[0] == '#')
            buf_add_bytes(out, word);
        else
            add_quoted(out, word);
        buf_add_byte(out, lines.data[at]);
        from = at + 1;
    }
}

static void rewrite_lines(struct bytes old, struct buf *out, bool *seen)
{
    for (size_t at = 0; at < old.len;) {
        const uint8_t *start = old.data + at, *end = memchr(start, '\n', old.len - at);
        size_t len = end != NULL ? (size_t)(end - start) : old.len - at;
        at += len + 1;
        struct config_words words;
        config__read_words(bytes_view(start, len), &words);
        const struct directive *d = words.count > 0 ? config__find(words.at[0]) : NULL;
        bool first = d != NULL && !seen[d - config__table];
        if (first ? says_value(d, words.at + 1, words.count - 1)
                  : d == NULL && !is_subject_line(&words)) {
            buf_add(out, start, len);
            buf_add_byte(out, '\n');
        } else if (first) {
            add_directive(d, out);
        }
        if (first && !still_follows(d))
            seen[d - config__table] = true; /* Later lines of this directive are dropped. */
        config__free_words(&words);
    }
}

static bool goes_without_saying(const struct directive *d)
{
    return config__is_preset(d) &&
           (!d->stating_matters || config__source_of(d->name) == FROM_PRESET);
}

bool config__render(struct bytes old, bool all, struct buf *out)
{
    bool *seen = mem_zalloc(MEM_NODE, config__count * sizeof *seen);
    bool titled = false, has_secrets = false;
    config_lock();
    rewrite_lines(old, out, seen);
    for (uint32_t i = 0; i < config__count; i++) {
        const struct directive *d = &config__table[i];
        has_secrets |= d->sensitive && !still_follows(d) && !config__is_preset(d);
        if (seen[i] || still_follows(d) || (!all && goes_without_saying(d))) continue;
        if (!titled) buf_addf(out, "# Generated by CONFIG REWRITE\n");
        titled = true;
        add_directive(d, out);
    }
    struct buf lines;
    buf_init(&lines, MEM_NODE);
    for (const struct config_subject *const *s = config__subjects; *s != NULL; s++)
        if ((*s)->write_lines != NULL) (*s)->write_lines(&lines);
    add_lines(buf_bytes(&lines), out);
    has_secrets |= lines.len > 0;
    buf_free(&lines);
    config_unlock();
    mem_free(MEM_NODE, seen, config__count * sizeof *seen);
    return has_secrets;
}

_Atomic uint32_t config_rewrites;

bool config__rewrite(bool all, struct buf *why)
{
    static pthread_mutex_t one = PTHREAD_MUTEX_INITIALIZER;
    if (node.config_file[0] == 0) {
        buf_addf(why, "The server is running without a config file");
        return false;
    }
    struct buf old, out;
    (void)pthread_mutex_lock(&one);
    bool ok = config__read_file(node.config_file, &old);
    int error = errno;
    if (ok) {
        buf_init(&out, MEM_NODE);
        bool has_secrets = config__render(buf_bytes(&old), all, &out);
        ok = durable_replace(node.config_file, buf_bytes(&out), has_secrets);
        error = errno;
        buf_free(&out);
    }
    config_rewrites += ok;
    for (const struct config_subject *const *s = config__subjects; ok && *s != NULL; s++)
        if ((*s)->rewritten != NULL) (*s)->rewritten();
    if (!ok) buf_addf(why, "Rewriting config file: %s", strerror(error));
    (void)pthread_mutex_unlock(&one);
    buf_free(&old);
    return ok;
}
