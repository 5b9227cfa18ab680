#include "engines/search/question.h"

void profile_start(struct profile *p, bool on)
{
    p->on = on;
    if (on) p->begin_ns = p->last_ns = clock_mono_ns(&clock_real);
}

void profile_note(struct profile *p, const char *name)
{
    if (!p->on || p->count == PROFILE_NOTES_MAX) return;
    uint64_t now = clock_mono_ns(&clock_real);
    p->notes[p->count].name = name;
    p->notes[p->count++].ns = now - p->last_ns;
    p->last_ns = now;
}

void profile_begin_reply(const struct profile *p, struct reply *r)
{
    if (!p->on) return;
    if (r->proto != 3) {
        reply_array(r, 2);
        return;
    }
    reply_map(r, 2);
    reply_status(r, "Results");
}

static void reply_note(struct reply *r, const char *name, uint64_t ns)
{
    if (r->proto != 3) reply_array(r, 2);
    reply_status(r, name);
    reply_double(r, (double)ns / 1e6);
}

/* Milliseconds. */
void profile_end_reply(const struct profile *p, struct reply *r)
{
    if (!p->on) return;
    if (r->proto == 3) {
        reply_status(r, "Profile");
        reply_map(r, p->count + 1);
    } else {
        reply_array(r, p->count + 1);
    }
    reply_note(r, "Total profile time", clock_mono_ns(&clock_real) - p->begin_ns);
    for (uint32_t i = 0; i < p->count; i++)
        reply_note(r, p->notes[i].name, p->notes[i].ns);
}

/* The query as a command of its own: its name, the index, what stands behind QUERY. */
void search__run_profile(struct call *c)
{
    struct args a = {.v = c->argv, .count = c->argc, .at = 2};
    bool finds = args_word(&a, "SEARCH");
    if (!finds && !args_word(&a, "AGGREGATE")) {
        reply_error(c->reply, "No `SEARCH` or `AGGREGATE` provided");
        return;
    }
    (void)args_word(&a, "LIMITED");
    if (!args_word(&a, "QUERY") || !args_left(&a)) {
        reply_error(c->reply, "The QUERY keyword is expected");
        return;
    }
    uint32_t argc = a.count - a.at + 2;
    struct bytes *argv = mem_alloc(MEM_EXEC, argc * sizeof *argv);
    argv[0] = c->argv[0];
    argv[1] = c->argv[1];
    memcpy(argv + 2, a.v + a.at, (argc - 2) * sizeof *argv);
    struct call query = *c;
    query.argv = argv;
    query.argc = argc;
    if (finds)
        search__find(&query, true);
    else
        search__aggregate(&query, true);
    mem_free(MEM_EXEC, argv, argc * sizeof *argv);
}
