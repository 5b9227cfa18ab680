#include "cli/copy/channel.h"

#include "cli/copy/import.h"
#include "shard/base/thread.h"

#define POLL_MS 50
#define RETRY_S 0.5
/* If the main thread has missed the request, it goes back to the source after this long. */
#define FORCED_S 10.0

struct bytes channel_next(struct peer *p, int wait_ms)
{
    peer_forget(p);
    if (p->link.used == p->link.in.len && !peer_receive(p, wait_ms)) cli_sleep(wait_ms / 1000.0);
    const struct resp_value *push =
        p->failure == CLI_OK && p->link.used < p->link.in.len ? peer_read(p) : NULL;
    return push != NULL && push->count == 3 && bytes_is(push->items[0].text, "message")
               ? push->items[2].text
               : bytes_view(NULL, 0);
}

static void subscribe(struct lookout *l, struct peer *p)
{
    (void)pthread_mutex_lock(&l->lock);
    p->target = l->at;
    l->has_moved = false;
    (void)pthread_mutex_unlock(&l->lock);
    p->target.gives_up = &l->ends;
    if (peer_connect(p)) (void)PEER_CALL(p, "SUBSCRIBE", IMPORT_CHANNEL);
}

static void *keep_watch(void *lookout)
{
    struct lookout *l = lookout;
    struct peer p = PEER("import");
    for (double forced_until_s = 0, due_s = 0; !l->ends;) {
        if (l->has_moved || (p.failure != CLI_OK && cli_now_s() >= due_s)) {
            subscribe(l, &p);
            due_s = cli_now_s() + RETRY_S;
        }
        struct bytes request = channel_next(&p, POLL_MS);
        if (request.data != NULL) (void)fields_cut(&request, ' ');
        if (bytes_is(request, "force")) forced_until_s = cli_now_s() + FORCED_S;
        l->leaves_source = cli_interrupted || (cli_now_s() < forced_until_s && !l->needs_source);
    }
    peer_close(&p);
    return NULL;
}

void lookout_aim(struct lookout *l, const struct target *at)
{
    (void)pthread_mutex_lock(&l->lock);
    l->at = *at;
    l->has_moved = true;
    (void)pthread_mutex_unlock(&l->lock);
}

void lookout_start(struct lookout *l, const struct target *at)
{
    (void)pthread_mutex_init(&l->lock, NULL);
    lookout_aim(l, at);
    if (thread_start("lookout", keep_watch, l, &l->thread) != 0) mem_die(sizeof *l);
}

void lookout_stop(struct lookout *l)
{
    l->ends = true;
    (void)pthread_join(l->thread, NULL);
    (void)pthread_mutex_destroy(&l->lock);
}
