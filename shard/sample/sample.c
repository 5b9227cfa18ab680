/* shard/sample/sample.c: divides loading and removing the sample into steps, and checks the
 * replies. See sample.h. */
#include "shard/sample/sample_priv.h"

#include <stdarg.h>
#include <stdio.h>

#include "shard/base/assert.h"
#include "shard/base/num.h"
#include "shard/resp/fields.h"

#define ABOUT "demo:about"
#define ARGS_MAX 48u
#define NAMES_PER_STEP 2000u
#define QUEUE_MESSAGES 200u

struct rng sample__rng(uint32_t kind, uint32_t n)
{
    struct rng rng;
    rng_seed(&rng, (uint64_t)kind << 32 | n);
    return rng;
}

void sample__send(struct sample *s, uint32_t key_at, struct bytes blob, const char *fmt, ...)
{
    char line[1024];
    struct bytes argv[ARGS_MAX];
    uint32_t argc = 0;
    va_list args;
    va_start(args, fmt);
    int len = vsnprintf(line, sizeof line, fmt, args);
    va_end(args);
    assert(len > 0 && (size_t)len < sizeof line);
    for (struct bytes rest = bytes_of(line); rest.len > 0; argc++) {
        assert(argc < ARGS_MAX);
        argv[argc] = fields_cut(&rest, '|');
        if (blob.len > 0 && bytes_is(argv[argc], "?")) argv[argc] = blob;
    }
    assert(key_at < argc);
    s->send(s, argv[key_at], argv, argc);
    s->unanswered++;
}

/* ---- the names of all keys */

static const char *const single_keys[] = {ABOUT, SAMPLE_VECTOR_SET, SAMPLE_GRAPH, SAMPLE_QUEUE};

static uint32_t count_names(const struct sample *s)
{
    return (uint32_t)COUNT_OF(single_keys) + s->sizes.keys + s->sizes.vectors;
}

static void name_of(const struct sample *s, uint32_t n, char out[static SAMPLE_NAME_BYTES])
{
    uint32_t singles = COUNT_OF(single_keys);
    if (n < singles)
        (void)snprintf(out, SAMPLE_NAME_BYTES, "%s", single_keys[n]);
    else if (n - singles < s->sizes.keys)
        sample__key_name(n - singles, out);
    else
        sample__article_name(n - singles - s->sizes.keys, out);
}

static void ask_names(struct sample *s, uint32_t first, uint32_t end)
{
    char name[SAMPLE_NAME_BYTES];
    for (uint32_t n = first; n < end; n++) {
        name_of(s, n, name);
        SAMPLE_SEND(s, "EXISTS|%s", name);
    }
}

/* Name 0 is ABOUT, which remove_about() deletes last. */
static void remove_names(struct sample *s, uint32_t first, uint32_t end)
{
    char name[SAMPLE_NAME_BYTES];
    for (uint32_t n = first > 0 ? first : 1; n < end; n++) {
        name_of(s, n, name);
        SAMPLE_SEND(s, "UNLINK|%s", name);
    }
}

static void write_about(struct sample *s, uint32_t first, uint32_t end)
{
    (void)first, (void)end;
    SAMPLE_SEND(s,
                "HSET|" ABOUT "|what|Generated sample data. moonctl demo --remove deletes it."
                "|keys|%u|vectors|%u|nodes|%u",
                s->sizes.keys, s->sizes.vectors, s->sizes.nodes);
}

static void remove_about(struct sample *s, uint32_t first, uint32_t end)
{
    (void)first, (void)end;
    SAMPLE_SEND(s, "UNLINK|" ABOUT);
}

static void name_index(struct sample *s, uint32_t first, uint32_t end)
{
    (void)first, (void)end;
    SAMPLE_SEND(s, "%s|" SAMPLE_INDEX, s->removes ? "FT.DROPINDEX" : "FT.INFO");
}

/* ---- steps */

enum expect {
    NO_ERROR,
    NO_KEY,      /* Each reply answers the EXISTS of a name, and must be 0. */
    NO_INDEX,    /* The reply must be the error for an unknown index. */
    MAYBE_INDEX, /* The reply may be the error for an unknown index. */
};
struct phase {
    const char *doing;
    uint32_t items, per_step;
    void (*send)(struct sample *s, uint32_t first, uint32_t end);
    enum expect expect;
};

static bool says_unknown_index(struct bytes error)
{
    return memmem(error.data, error.len, "ndex", 4) != NULL && !fields_skip(&error, "NOPERM");
}

static enum sample_result judge(struct sample *s, enum expect expect, uint32_t n,
                                const struct resp_value *reply)
{
    char name[SAMPLE_NAME_BYTES] = SAMPLE_INDEX;
    if (reply->type == RESP_ERROR) {
        if (expect >= NO_INDEX && says_unknown_index(reply->text)) return SAMPLE_OK;
        (void)snprintf(s->why, sizeof s->why, "%.*s", (int)reply->text.len,
                       (const char *)reply->text.data);
        return SAMPLE_ERROR;
    }
    if (expect != NO_INDEX && (expect != NO_KEY || reply->integer == 0)) return SAMPLE_OK;
    if (expect == NO_KEY) name_of(s, n, name);
    if (strcmp(name, ABOUT) == 0)
        (void)snprintf(s->why, sizeof s->why,
                       "The key " ABOUT " exists, so the sample data seems to be loaded already");
    else
        (void)snprintf(s->why, sizeof s->why,
                       "The %s %s exists, and the sample data needs that name. Nothing was written",
                       expect == NO_KEY ? "key" : "index", name);
    return SAMPLE_CONFLICT;
}

/* Reads every outstanding reply, and returns the first failure. */
static enum sample_result collect(struct sample *s, enum expect expect, uint32_t first)
{
    enum sample_result result = SAMPLE_OK;
    for (uint32_t n = first; s->unanswered > 0; s->unanswered--, n++) {
        struct resp_value reply;
        if (!s->receive(s, &reply)) return SAMPLE_BROKEN;
        if (result == SAMPLE_OK) result = judge(s, expect, n, &reply);
    }
    return result;
}

static enum sample_result run_phases(struct sample *s, const struct phase *phases, size_t count,
                                     uint32_t step)
{
    const struct phase *current = NULL;
    uint32_t first = 0;
    s->steps = 0;
    for (const struct phase *p = phases; p < phases + count; p++) {
        uint32_t steps = (p->items + p->per_step - 1) / p->per_step;
        if (step >= s->steps && step - s->steps < steps) {
            current = p;
            first = (step - s->steps) * p->per_step;
        }
        s->steps += steps;
    }
    s->doing = current != NULL ? current->doing : "Done";
    if (current == NULL) return SAMPLE_OK;
    uint32_t left = current->items - first;
    current->send(s, first, first + (left < current->per_step ? left : current->per_step));
    return collect(s, current->expect, first);
}

static bool read_size(const struct resp_value *reply, uint32_t max, uint32_t *out)
{
    uint64_t size;
    if (!num_parse_u64(reply->text, &size) || size > max) return false;
    *out = (uint32_t)size;
    return true;
}

static enum sample_result read_sizes(struct sample *s)
{
    struct resp_value reply;
    SAMPLE_SEND(s, "HMGET|" ABOUT "|keys|vectors|nodes");
    s->unanswered = 0;
    if (!s->receive(s, &reply)) return SAMPLE_BROKEN;
    if (reply.type == RESP_ERROR) return judge(s, NO_ERROR, 0, &reply);
    if (reply.count == 3 && read_size(&reply.items[0], SAMPLE_KEYS_MAX, &s->sizes.keys) &&
        read_size(&reply.items[1], SAMPLE_VECTORS_MAX, &s->sizes.vectors) &&
        read_size(&reply.items[2], SAMPLE_NODES_MAX, &s->sizes.nodes))
        return SAMPLE_OK;
    (void)snprintf(s->why, sizeof s->why,
                   "There is no sample data here: the key " ABOUT " does not describe any");
    return SAMPLE_CONFLICT;
}

static enum sample_result run_removal(struct sample *s, uint32_t step)
{
    enum sample_result result = read_sizes(s);
    if (result != SAMPLE_OK) return result;
    const struct phase phases[] = {
        {"Dropping the index", s->sizes.vectors > 0, 1, name_index, MAYBE_INDEX},
        {"Deleting keys", count_names(s), NAMES_PER_STEP, remove_names, NO_ERROR},
        {"Deleting keys", 1, 1, remove_about, NO_ERROR},
    };
    return run_phases(s, phases, COUNT_OF(phases), step);
}

enum sample_result sample_run(struct sample *s, uint32_t step)
{
    if (s->removes) return run_removal(s, step);
    const struct phase phases[] = {
        {"Checking that the names are free", count_names(s), NAMES_PER_STEP, ask_names, NO_KEY},
        {"Checking that the names are free", s->sizes.vectors > 0, 1, name_index, NO_INDEX},
        {"Writing keys", 1, 1, write_about, NO_ERROR},
        {"Writing keys", s->sizes.keys, 500, sample__keys_write, NO_ERROR},
        {"Filling the queue", QUEUE_MESSAGES, QUEUE_MESSAGES, sample__queue_write, NO_ERROR},
        {"Building the graph", s->sizes.nodes, 250, sample__people_write, NO_ERROR},
        {"Creating the index", s->sizes.vectors > 0, 1, sample__index_write, NO_ERROR},
        {"Writing articles with vectors", s->sizes.vectors, 200, sample__articles_write, NO_ERROR},
    };
    return run_phases(s, phases, COUNT_OF(phases), step);
}
