/* Long-running scripts. A script that exceeds busy-reply-threshold keeps running, but other threads
 * may then inspect it and kill it. It cannot be killed once it has written, because that would
 * leave half of its writes. Each thread may run one such script, so they are kept in a list, oldest
 * first. A script across nodes is on it too. It makes nobody BUSY, and can always be killed. */
#include <pthread.h>

#include "shard/base/clock.h"
#include "shard/script/script_priv.h"

/* How often waiting connections are served while a script runs long. */
#define LISTEN_NS (10u * UINT64_C(1000000))
#define COMMAND_ARGS_MAX 32u

struct late {
    struct late *next;
    bool is_function, is_across, wrote;
    atomic_bool killed;
    uint64_t start_ns;
    struct buf name, args[COMMAND_ARGS_MAX];
    uint32_t args_count;
};
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
/* The list of long-running scripts. The mutex guards it and all its entries. */
static struct late *oldest;
static uint32_t blockers; /* Its entries that are not across nodes. */

static uint64_t now_ns(void)
{
    return clock_ticks_to_ns(clock_ticks());
}

/* ---- Functions for the script's own thread. */

static void copy(struct buf *to, struct bytes text)
{
    buf_init(to, MEM_SCRIPT);
    buf_add_bytes(to, bytes_view(text.data, text.len < 1024 ? text.len : 1024));
}

static struct late **link_to(const struct late *l)
{
    struct late **link = &oldest;
    while (*link != l)
        link = &(*link)->next;
    return link;
}

static void set_busy(bool on)
{
    if (script__host()->set_busy != NULL) script__host()->set_busy(on);
}

static void begin(struct run *r, bool is_across)
{
    struct late *l = r->late = mem_zalloc(MEM_SCRIPT, sizeof *l);
    l->is_function = r->is_function;
    l->is_across = is_across;
    l->wrote = r->wrote && !is_across;
    l->start_ns = r->start_ns;
    copy(&l->name, r->name);
    l->args_count = r->argc < COMMAND_ARGS_MAX ? r->argc : COMMAND_ARGS_MAX;
    for (uint32_t i = 0; i < l->args_count; i++)
        copy(&l->args[i], r->argv[i]);
    (void)pthread_mutex_lock(&lock);
    if (!is_across && blockers++ == 0) set_busy(true);
    *link_to(NULL) = l;
    (void)pthread_mutex_unlock(&lock);
}

/* Publishes whether the script has written. Returns true if it was killed before it wrote. */
static bool exchange_news(struct run *r)
{
    (void)pthread_mutex_lock(&lock);
    r->late->wrote = r->wrote;
    bool killed = r->late->killed && !r->wrote;
    (void)pthread_mutex_unlock(&lock);
    return killed;
}

bool script__is_killed(struct run *r)
{
    const struct script_host *host = script__host();
    uint64_t now = now_ns();
    if (r->late == NULL) begin(r, false);
    if (now - r->listened_ns < LISTEN_NS) return false;
    r->listened_ns = now;
    if (!exchange_news(r) && host->listen != NULL) host->listen();
    return script__is_stopped(r) || exchange_news(r);
}

static const char *why_killed(const struct run *r)
{
    if (r->late == NULL || !r->late->killed) return NULL;
    return r->is_function ? "ERR Script killed by user with FUNCTION KILL."
                          : "ERR Script killed by user with SCRIPT KILL...";
}

/* The host sets `ticks` to when the request began, so a script that runs again is as late as before. */
bool script__goes_on_across(struct shard *s, struct run *r)
{
    r->start_ns = clock_ticks_to_ns(s->ticks);
    if (r->late == NULL && now_ns() - r->start_ns >= r->limit_ns) begin(r, true);
    return script__host()->goes_on_across(s, why_killed(r));
}

bool script__may_write(struct run *r)
{
    if (likely(r->late == NULL)) return true;
    (void)pthread_mutex_lock(&lock);
    bool may = r->late->wrote = !r->late->killed;
    (void)pthread_mutex_unlock(&lock);
    return may;
}

bool script__is_stopped(const struct run *r)
{
    const struct script_host *host = script__host();
    return host->stops != NULL && host->stops(r->wrote);
}

void script__late_over(struct shard *s, struct run *r)
{
    struct late *l = r->late;
    if (likely(l == NULL)) return;
    (void)pthread_mutex_lock(&lock);
    *link_to(l) = l->next;
    if (!l->is_across && --blockers == 0) set_busy(false);
    (void)pthread_mutex_unlock(&lock);
    /* A kill that has come since the last look must end the request, which may otherwise run it again. */
    if (l->is_across && l->killed) (void)script__host()->goes_on_across(s, why_killed(r));
    buf_free(&l->name);
    for (uint32_t i = 0; i < l->args_count; i++)
        buf_free(&l->args[i]);
    mem_free(MEM_SCRIPT, l, sizeof *l);
}

/* ---- Functions for any thread. */

static const char *busy_text(const struct late *l)
{
    return l != NULL && l->is_function ? SCRIPT_BUSY_FUNCTION : SCRIPT_BUSY_EVAL;
}

/* Returns the oldest long-running function or script, as `is_function` selects, or NULL. The caller
 * holds the mutex. */
static struct late *of_kind(bool is_function)
{
    struct late *l = oldest;
    while (l != NULL && l->is_function != is_function)
        l = l->next;
    return l;
}

/* Kills all long-running functions or scripts, as `is_function` selects, that have not written.
 * Returns the error text if there is none to kill. The caller holds the mutex. */
static const char *kill_all(bool is_function)
{
    bool any = false;
    if (oldest == NULL) return "NOTBUSY No scripts in execution right now.";
    if (of_kind(is_function) == NULL) return busy_text(oldest);
    for (struct late *l = oldest; l != NULL; l = l->next)
        if (l->is_function == is_function && !l->wrote) l->killed = any = true;
    if (any) return NULL;
    return "UNKILLABLE Sorry the script already executed write commands against the dataset. "
           "You can either wait the script termination or kill the server in a hard way using "
           "the SHUTDOWN NOSAVE command.";
}

void script__kill(struct reply *reply, bool is_function)
{
    (void)pthread_mutex_lock(&lock);
    const char *error = kill_all(is_function);
    (void)pthread_mutex_unlock(&lock);
    if (error != NULL)
        reply_error(reply, error);
    else
        reply_ok(reply);
}

const char *script_busy(void)
{
    (void)pthread_mutex_lock(&lock);
    const char *error = busy_text(oldest);
    (void)pthread_mutex_unlock(&lock);
    return error;
}

static void reply_function(struct reply *reply, const struct late *l)
{
    reply_map(reply, 2);
    reply_bulk_text(reply, "running_script");
    if (l == NULL) {
        reply_null(reply);
        return;
    }
    reply_map(reply, 3);
    reply_bulk_text(reply, "name");
    reply_bulk(reply, buf_bytes(&l->name));
    reply_bulk_text(reply, "command");
    reply_array(reply, l->args_count);
    for (uint32_t i = 0; i < l->args_count; i++)
        reply_bulk(reply, buf_bytes(&l->args[i]));
    reply_bulk_text(reply, "duration_ms");
    reply_i64(reply, (int64_t)((now_ns() - l->start_ns) / 1000000));
}

bool script__reply_running(struct reply *reply)
{
    (void)pthread_mutex_lock(&lock);
    const struct late *l = of_kind(true);
    bool ok = l != NULL || blockers == 0;
    if (ok)
        reply_function(reply, l);
    else
        reply_error(reply, SCRIPT_BUSY_EVAL);
    (void)pthread_mutex_unlock(&lock);
    return ok;
}
