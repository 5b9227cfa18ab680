/* node/cluster/across/watch.c: WATCH over several nodes, on the client's worker. A key is watched as usual,
 * by the client itself or by its peer on the key's primary. This file remembers which, so that an
 * EXEC across nodes can claim the keys and then have each watch checked. */
#include "node/cluster/across/across_priv.h"

/* The client's list has an item for each key. Its arguments are the name and the id of the node that
 * watches it, and its kind is one of these. */
enum watched_by { BY_PEER, BY_CLIENT };

void across_note_watch(struct conn *c, const struct request *rq, bool is_here)
{
    if (!across_is_on(c) && (proxy__of(c) == NULL || !proxy__of(c)->watch.is_wide)) return;
    for (uint32_t i = 1; i < rq->argc; i++) {
        struct topo_id id = route__primary_of(c->worker->map, slot_of_key(rq->argv[i]));
        const struct bytes argv[] = {rq->argv[i], bytes_view(&id, sizeof id)};
        wire__add_item(
            &proxy__client(c)->watch.list,
            &(struct item){.kind = is_here ? BY_CLIENT : BY_PEER, .argc = 2, .argv = argv});
    }
}

/* Counts the keys that one watcher on that node has. */
static uint64_t count_watched(struct conn *c, struct topo_id id, enum watched_by by)
{
    struct arena *arena = &c->worker->args;
    struct arena_mark mark = arena_mark(arena);
    struct bytes rest = buf_bytes(&proxy__of(c)->watch.list);
    uint64_t count = 0;
    for (struct item item; wire__take_item(&rest, arena, &item); arena_rewind(arena, mark))
        count += item.kind == by && bytes_equal(item.argv[1], bytes_view(&id, sizeof id));
    return count;
}

void across_watch(struct conn *c, const struct request *rq)
{
    struct proxy_job *j = job__new(c, JOB_READS, replies__first);
    struct pieces all = split__deal(c->worker, j->map, rq, &c->worker->args);
    for (const struct piece *p = all.piece; p < all.piece + all.count; p++) {
        struct fragment *f = job__add(j, p->keys);
        /* The peer may still have the keys of an earlier transaction. @UNWATCH has no reply. */
        if (count_watched(c, route__primary_of(j->map, p->keys.slot), BY_PEER) == 0)
            resp_write_command(&f->request, &BYTES_LIT("@UNWATCH"), 1);
        fragment__add_command(f, p->argv, p->argc);
    }
    j->watches = j->client->watch.is_wide = true;
    across_note_watch(c, rq, false);
    job__submit(j);
}

static void queue_check(struct attempt *a, const struct member *m, struct watch_proof proof)
{
    const struct bytes argument = bytes_view(&proof, sizeof proof);
    steps__queue(
        a, m->slot,
        &(struct item){
            .kind = ITEM_WATCH, .proto = a->conn->session.proto, .argc = 1, .argv = &argument},
        NULL, NULL);
}

void watched__queue(struct attempt *a)
{
    struct conn *c = a->conn;
    if (c == NULL || (proxy__of(c)->watch.list.len == 0 && !proxy_watches(c))) return;
    struct bytes rest = buf_bytes(&proxy__of(c)->watch.list);
    bool holds = rest.len > 0;
    uint32_t own_keys = 0;
    for (struct item item; wire__take_item(&rest, &a->arena, &item);) {
        struct topo_id id = route__primary_of(a->map, slot_of_key(item.argv[0]));
        holds &= bytes_equal(item.argv[1], bytes_view(&id, sizeof id));
        own_keys += item.kind == BY_CLIENT;
        steps__queue(a, slot_of_key(item.argv[0]),
                     &(struct item){.kind = ITEM_CLAIM, .argc = 1, .argv = item.argv}, NULL, NULL);
    }
    if (!holds || own_keys < multi_watched(c) || (own_keys > 0 && multi_watched(c) == 0))
        steps__fail_with(a, FAILED_FINAL, bytes_of(c->session.proto == 3 ? "_\r\n" : "*-1\r\n"));
    EACH_MEMBER (m, a) {
        uint64_t keys = count_watched(c, m->node, BY_PEER);
        if (keys > 0) queue_check(a, m, (struct watch_proof){.keys = keys});
        if (count_watched(c, m->node, BY_CLIENT) > 0)
            queue_check(a, m, (struct watch_proof){.ticket = multi_watch_ticket(c)});
    }
}

/* A key that is only watched makes its transaction cross nodes too. */
void watched__show_to_agent(struct attempt *a)
{
    struct bytes rest =
        a->conn != NULL ? buf_bytes(&proxy__of(a->conn)->watch.list) : BYTES_LIT("");
    for (struct item item; wire__take_item(&rest, &a->arena, &item);)
        (void)families_add_key(&a->use, item.argv[0]);
}
