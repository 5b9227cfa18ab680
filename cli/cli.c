/* Error messages, suggestions for misspelt words, and small helpers for all verbs. */
#include "cli/cli.h"

#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#include "shard/base/arena.h"
#include "shard/base/clock.h"
#include "shard/base/text_file.h"
#include "shard/resp/fields.h"

#define WORD_BYTES_MAX 32u

enum cli_exit cli_fail(enum cli_exit code, const char *next, const char *fmt, ...)
{
    va_list args;
    /* Flush stdout first, so that earlier output precedes the error even when both streams go to
     * one file. */
    fflush(stdout);
    cli_progress_end();
    fputs("moonctl: ", stderr);
    va_start(args, fmt);
    vfprintf(stderr, fmt, args);
    va_end(args);
    fputc('\n', stderr);
    if (next != NULL) fprintf(stderr, "  %s\n", next);
    return code;
}

static size_t least(size_t a, size_t b, size_t c)
{
    size_t ab = a < b ? a : b;
    return ab < c ? ab : c;
}

/* Computes the Levenshtein distance with a single row. Words longer than the row count as far
 * apart. */
static size_t edit_distance(const char *a, const char *b)
{
    size_t a_len = strlen(a);
    size_t b_len = strlen(b);
    size_t row[WORD_BYTES_MAX + 1];
    if (a_len > WORD_BYTES_MAX || b_len > WORD_BYTES_MAX) return SIZE_MAX;
    for (size_t j = 0; j <= b_len; j++)
        row[j] = j;
    for (size_t i = 1; i <= a_len; i++) {
        size_t diagonal = row[0];
        row[0] = i;
        for (size_t j = 1; j <= b_len; j++) {
            size_t above = row[j];
            row[j] = least(above + 1, row[j - 1] + 1, diagonal + (a[i - 1] != b[j - 1]));
            diagonal = above;
        }
    }
    return row[b_len];
}

const char *cli_nearest(const char *word, const char *const *candidates, size_t count)
{
    const char *best = NULL;
    /* Allow a third of the letters to be wrong, plus one. A single letter such as "x" gets no
     * suggestion. */
    size_t limit = strlen(word) / 3 + (strlen(word) > 1);
    for (size_t i = 0; i < count; i++) {
        size_t distance = edit_distance(word, candidates[i]);
        if (distance > limit) continue;
        best = candidates[i];
        if (distance == 0) break;
        limit = distance - 1;
    }
    return best;
}

char *cli_keep(struct bytes text)
{
    static struct arena kept;
    char *copy = arena_alloc(&kept, text.len + 1);
    if (text.len > 0) memcpy(copy, text.data, text.len);
    copy[text.len] = 0;
    return copy;
}

char *cli_read_file(const char *path)
{
    struct buf text = {.tag = MEM_BASE};
    if (!text_file_read(path, 1u << 20, &text)) return NULL;
    char *kept = cli_keep(buf_bytes(&text));
    text_file_free(&text);
    return kept;
}

double cli_now_s(void)
{
    return (double)clock_mono_ns(&clock_real) / 1e9;
}

void cli_sleep(double seconds)
{
    int64_t ns = (int64_t)(seconds * 1e9);
    if (ns > 0) (void)nanosleep(&(struct timespec){ns / 1000000000, ns % 1000000000}, NULL);
}
