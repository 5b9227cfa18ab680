/* node/operator/config/oom.c: the settings of the kernel's oom_score_adj, which decides which process is
 * killed first when the machine runs out of memory. They are parsed at startup and by CONFIG
 * SET. */
#include <stdio.h>

#include "node/operator/config/rows.h"
#include "shard/base/num.h"

#define SCORE_FILE "/proc/self/oom_score_adj"
#define SCORE_MAX 1000

/* `relative` adds to the score that the process had before the first change, and `no` restores
 * that score. */
static enum oom_how { OOM_NO, OOM_RELATIVE, OOM_ABSOLUTE } how;
NAMES(how_names, {"no", OOM_NO}, {"yes", OOM_RELATIVE}, {"relative", OOM_RELATIVE},
      {"absolute", OOM_ABSOLUTE});
/* The scores for a primary, a replica and a child process. Only the first is used. */
static int64_t scores[3];
static int64_t before;
static bool changed;

static bool read_score(int64_t *out)
{
    char text[16];
    FILE *f = fopen(SCORE_FILE, "r");
    if (f == NULL) return false;
    size_t n = fread(text, 1, sizeof text, f);
    (void)fclose(f);
    return n > 1 && num_parse_i64(bytes_view(text, n - 1), out);
}

static bool write_score(int64_t score)
{
    FILE *f = fopen(SCORE_FILE, "w");
    if (f == NULL) return false;
    bool ok = fprintf(f, "%d", (int)score) > 0;
    return fclose(f) == 0 && ok;
}

static int64_t score_for(enum oom_how with, int64_t score, int64_t base)
{
    if (with == OOM_RELATIVE) score += base;
    return score > SCORE_MAX ? SCORE_MAX : score < -SCORE_MAX ? -SCORE_MAX : score;
}

static void apply_score(void)
{
    if (how == OOM_NO && !changed) return;
    bool ok = changed || read_score(&before);
    changed = how != OOM_NO;
    if (!ok || !write_score(changed ? score_for(how, scores[0], before) : before))
        log_warning("config", "oom-score-adj: the kernel refuses the score");
}

/* Tests whether the kernel accepts a score by setting it and restoring the old one. Lowering it
 * needs privileges. */
static bool may_have(enum oom_how with, int64_t score, const char **error_out)
{
    int64_t now;
    *error_out = "Failed to set the OOM score: the kernel refuses it";
    if (with == OOM_NO) return true;
    if (!read_score(&now)) return false;
    return write_score(score_for(with, score, changed ? before : now)) && write_score(now);
}

static bool check_live_how(struct bytes text, const char **error_out)
{
    for (const struct config_name *n = how_names; n->name != NULL; n++)
        if (bytes_is(text, n->name)) return may_have(n->value, scores[0], error_out);
    return true; /* The general check for the setting's type reports this error. */
}

static bool read_scores(struct bytes text, int64_t out[3], const char **error_out)
{
    struct bytes words[3];
    *error_out = "wrong number of arguments";
    if (config__words(text, words, 3) != 3) return false;
    *error_out = "Invalid oom-score-adj-values, elements must be between -2000 and 2000.";
    for (int i = 0; i < 3; i++)
        if (!num_parse_i64(words[i], &out[i]) || out[i] < -2000 || out[i] > 2000) return false;
    return true;
}

static bool parse_scores(struct bytes text, bool apply, const char **error_out)
{
    int64_t given[3];
    if (!read_scores(text, given, error_out)) return false;
    if (apply) memcpy(scores, given, sizeof scores);
    return true;
}

static void print_scores(struct buf *out)
{
    buf_addf(out, "%d %d %d", (int)scores[0], (int)scores[1], (int)scores[2]);
}

static bool check_live_scores(struct bytes text, const char **error_out)
{
    int64_t given[3];
    return read_scores(text, given, error_out) && may_have(how, given[0], error_out);
}

// clang-format off
static const struct directive rows[] = {
    {.name = "oom-score-adj-values", .type = CONFIG_LIST, LIVE, .preset = "0 200 800", .parse = parse_scores, .print = print_scores, .check_live = check_live_scores, .applied = apply_score},
    ENUM("oom-score-adj", how, how_names, "no", LIVE, .check_live = check_live_how, .applied = apply_score),
};
// clang-format on

CONFIG_SUBJECT(oom);
