/* raftlog/io.c: implements struct raft_io. libraft's requests are copied at once and queued: file
 * operations go through the store, and rl__pump() sends the messages. Nothing fails here, since a
 * disk error stops the member (core.c) and a message that cannot be sent is dropped. No callback
 * runs inside the call that asked for it. */
#include "raftlog/raftlog_priv.h"

#include <stdio.h>

#include "shard/base/assert.h"

static struct rl *rl_of(struct raft_io *io)
{
    return io->impl;
}

/* ---- Disk operations */

static struct disk_op *disk_new(struct rl *rl, enum disk_kind kind, uint32_t entries)
{
    size_t bytes = sizeof(struct disk_op) + entries * sizeof(struct store_entry);
    struct disk_op *d = mem_zalloc(MEM_RAFT, bytes);
    d->rl = rl;
    d->kind = kind;
    d->entry_count = entries;
    d->term = rl->term;
    d->members.tag = d->data.tag = MEM_RAFT;
    if (rl->disk_last != NULL)
        rl->disk_last->next = d;
    else
        rl->disk_first = d;
    rl->disk_last = d;
    return d;
}

static void disk_free(struct disk_op *d)
{
    buf_free(&d->members);
    buf_free(&d->data);
    mem_free(MEM_RAFT, d, sizeof *d + d->entry_count * sizeof d->entries[0]);
}

bool rl__disk_appends(const struct rl *rl)
{
    return rl__disk_other_term(rl, 0);
}

bool rl__disk_other_term(const struct rl *rl, uint64_t term)
{
    for (const struct disk_op *d = rl->disk_first; d != NULL; d = d->next)
        if (d->kind == DISK_APPEND && d->term != term) return true;
    return false;
}

bool rl__disk_calls_back(const struct rl *rl)
{
    for (const struct disk_op *d = rl->disk_first; d != NULL; d = d->next)
        if (d->request != NULL) return true;
    return false;
}

/* Reports a finished disk operation to libraft. If the term has changed meanwhile, libraft's reply
 * is dropped, because it would go to a leader that never sent those entries. */
static void call_back(struct rl *rl, const struct disk_op *d, int status)
{
    if (d->kind == DISK_APPEND) {
        struct raft_io_append *request = d->request;
        rl->silent = guard_on(GUARD_STALE_RESULT) && d->term != rl->term;
        rl->cap = d->last;
        request->cb(request, status);
        rl->silent = false;
        rl->cap = UINT64_MAX;
    } else if (d->kind == DISK_SNAPSHOT) {
        struct raft_io_snapshot_put *request = d->request;
        request->cb(request, status);
    }
}

static struct disk_op *disk_take(struct rl *rl)
{
    struct disk_op *d = rl->disk_first;
    rl->disk_first = d->next;
    if (rl->disk_first == NULL) rl->disk_last = NULL;
    return d;
}

static void disk_done(struct store_op *op)
{
    struct rl *rl = container_of(op, struct disk_op, op)->rl;
    struct disk_op *d = disk_take(rl);
    assert(op == &d->op); /* The store completes operations in order. */
    if (d->kind == DISK_META) rl->meta_done = d->number;
    if (d->kind == DISK_APPEND) rl->stored = d->last;
    if (d->kind == DISK_SNAPSHOT) {
        bool good = rl__log_note_snapshot(rl, &op->snapshot, op->keep_from);
        assert(good);
        rl->snapshots_taken++;
    }
    call_back(rl, d, 0);
    rl__after_call(rl);
    if (d->kind == DISK_INSTALL) rl__installed(rl, d);
    disk_free(d);
}

/* Cancels the queued disk operations. libraft is closed, so their callbacks only free memory. */
void rl__io_cancel(struct rl *rl)
{
    while (rl->disk_first != NULL) {
        struct disk_op *d = disk_take(rl);
        call_back(rl, d, LIBRAFT_CANCELLED);
        disk_free(d);
    }
}

void rl__set_vote(struct rl *rl, uint64_t term, uint64_t vote)
{
    assert(term >= rl->term);
    if (vote != 0) rl__reset_timer(rl);
    if (term == rl->term && (vote == 0 || vote == rl->vote)) return;
    if (term != rl->term) rl->leader = 0;
    rl->term = term;
    rl->vote = vote;
    struct disk_op *d = disk_new(rl, DISK_META, 0);
    d->number = ++rl->meta_number;
    d->op = (struct store_op){.done = disk_done, .kind = OP_META, .term = term, .vote = vote};
    store_submit(&rl->store, &d->op);
}

static int io_set_term(struct raft_io *io, raft_term term)
{
    rl__set_vote(rl_of(io), term, 0);
    return 0;
}

static int io_set_vote(struct raft_io *io, raft_id id)
{
    rl__set_vote(rl_of(io), rl_of(io)->term, id);
    return 0;
}

static int io_append(struct raft_io *io, struct raft_io_append *request,
                     const struct raft_entry entries[], unsigned n, raft_io_append_cb cb)
{
    struct rl *rl = rl_of(io);
    struct disk_op *d = disk_new(rl, DISK_APPEND, n);
    request->cb = cb;
    d->request = request;
    for (uint32_t i = 0; i < n; i++) {
        d->entries[i] =
            (struct store_entry){.term = entries[i].term,
                                 .type = (uint8_t)entries[i].type,
                                 .payload = bytes_view(entries[i].buf.base, entries[i].buf.len)};
        rl__log_add(rl, d->entries[i]);
    }
    d->last = rl__last_index(rl);
    d->op = (struct store_op){.done = disk_done,
                              .kind = OP_APPEND,
                              .index = d->last - n + 1,
                              .entries = d->entries,
                              .count = n};
    store_submit(&rl->store, &d->op);
    return 0;
}

void rl__disk_truncate(struct rl *rl, uint64_t index)
{
    struct disk_op *d = disk_new(rl, DISK_TRUNCATE, 0);
    d->op = (struct store_op){.done = disk_done,
                              .kind = OP_TRUNCATE,
                              .index = index,
                              .prev_term = rl__term_of(rl, index - 1)};
    rl__log_truncate(rl, index);
    store_submit(&rl->store, &d->op);
}

static int io_truncate(struct raft_io *io, raft_index index)
{
    /* libraft 0.22 requests a truncation before each append, even if there is nothing to drop. */
    if (index <= rl__last_index(rl_of(io))) rl__disk_truncate(rl_of(io), index);
    return 0;
}

/* Submits a snapshot whose members and data are in the buffers of `d`. */
static void submit_snapshot(struct disk_op *d, struct store_snapshot s, uint64_t keep_from)
{
    s.members = buf_bytes(&d->members);
    s.data = buf_bytes(&d->data);
    d->op = (struct store_op){.done = disk_done,
                              .kind = OP_SNAPSHOT,
                              .install = d->kind == DISK_INSTALL,
                              .keep_from = keep_from,
                              .snapshot = s};
    store_submit(&d->rl->store, &d->op);
}

static int io_snapshot_put(struct raft_io *io, unsigned trailing,
                           struct raft_io_snapshot_put *request, const struct raft_snapshot *s,
                           raft_io_snapshot_put_cb cb)
{
    struct rl *rl = rl_of(io);
    struct disk_op *d = disk_new(rl, DISK_SNAPSHOT, 0);
    struct members_at members;
    assert(s->index >= rl->applied && s->term == rl__term_of(rl, s->index));
    request->cb = cb;
    d->request = request;
    rl__members_at(rl, s->index, &members);
    if (!guard_on(GUARD_SAVE_MEMBERS)) members_from_raft(&s->configuration, &members.list);
    members_encode(&members.list, &d->members);
    rl__machine_save(rl, &d->data);
    submit_snapshot(
        d,
        (struct store_snapshot){.index = s->index, .term = s->term, .members_index = members.index},
        s->index > trailing ? s->index - trailing + 1 : 1);
    return 0;
}

void rl__disk_install(struct rl *rl, const struct store_snapshot *s, uint64_t leader)
{
    struct disk_op *d = disk_new(rl, DISK_INSTALL, 0);
    d->leader = leader;
    rl->installing = true;
    buf_add_bytes(&d->members, s->members);
    buf_add_bytes(&d->data, s->data);
    submit_snapshot(d, *s, s->index + 1);
}

static int io_snapshot_get(struct raft_io *io, struct raft_io_snapshot_get *request,
                           raft_io_snapshot_get_cb cb)
{
    struct rl *rl = rl_of(io);
    struct snapshot_wanted *w = mem_alloc(MEM_RAFT, sizeof *w);
    *w = (struct snapshot_wanted){.next = rl->wanted, .request = request, .cb = cb};
    rl->wanted = w;
    return 0;
}

/* ---- Messages */

void rl__queue_message(struct rl *rl, uint64_t to, struct bytes message)
{
    struct out_message *m = mem_alloc(MEM_RAFT, sizeof *m + message.len);
    *m = (struct out_message){
        .to = to, .needs_meta = rl->meta_number, .bytes = (uint32_t)message.len};
    (void)snprintf(m->address, sizeof m->address, "%s", rl__address_of(rl, to));
    memcpy(m->data, message.data, message.len);
    if (rl->out_last != NULL)
        rl->out_last->next = m;
    else
        rl->out_first = m;
    rl->out_last = m;
}

/* Sends the queued messages. One that depends on a term or vote waits until these are on disk. */
void rl__send_ready(struct rl *rl)
{
    while (rl->out_first != NULL && rl->out_first->needs_meta <= rl->meta_done) {
        struct out_message *m = rl->out_first;
        rl->out_first = m->next;
        if (rl->out_first == NULL) rl->out_last = NULL;
        if (!rl->failed && !rl->closing)
            rl->opts.link.send(rl->opts.link.ctx, m->to, m->address, bytes_view(m->data, m->bytes));
        mem_free(MEM_RAFT, m, sizeof *m + m->bytes);
    }
}

void rl__send(struct rl *rl, const struct raft_message *m)
{
    struct buf out = {.tag = MEM_RAFT};
    wire_put(&out, rl, m);
    rl__queue_message(rl, m->server_id, buf_bytes(&out));
    buf_free(&out);
}

static void amend_and_send(struct rl *rl, struct raft_message m)
{
    if (rl->closing) return;
    if (m.type == RAFT_INSTALL_SNAPSHOT) {
        if (m.install_snapshot.term == rl->term) rl__pieces_send(rl, m.server_id);
        return;
    }
    if (m.type == RAFT_APPEND_ENTRIES_RESULT) {
        if (rl->silent || m.server_id == 0) return;
        rl__amend_result(rl, &m.append_entries_result);
    }
    if (m.type == RAFT_REQUEST_VOTE_RESULT) rl__amend_vote(rl, &m.request_vote_result);
    if (m.type == RAFT_APPEND_ENTRIES) rl__amend_append(&m.append_entries);
    rl__send(rl, &m);
}

static int io_send(struct raft_io *io, struct raft_io_send *request,
                   const struct raft_message *message, raft_io_send_cb cb)
{
    struct rl *rl = rl_of(io);
    amend_and_send(rl, *message);
    if (cb == NULL) return 0;
    struct send_done *s = mem_alloc(MEM_RAFT, sizeof *s);
    *s = (struct send_done){.request = request, .cb = cb};
    if (rl->sent_last != NULL)
        rl->sent_last->next = s;
    else
        rl->sent_first = s;
    rl->sent_last = s;
    return 0;
}

bool rl__io_finish(struct rl *rl)
{
    bool any = rl->sent_first != NULL || rl->wanted != NULL;
    while (rl->sent_first != NULL || rl->wanted != NULL) {
        struct send_done *s = rl->sent_first;
        if (s != NULL) {
            rl->sent_first = s->next;
            if (rl->sent_first == NULL) rl->sent_last = NULL;
            s->cb(s->request, 0);
            mem_free(MEM_RAFT, s, sizeof *s);
            continue;
        }
        struct snapshot_wanted *w = rl->wanted;
        rl->wanted = w->next;
        w->cb(w->request, rl__snapshot_for_raft(rl), 0);
        mem_free(MEM_RAFT, w, sizeof *w);
    }
    return any;
}

/* ---- Starting and stopping */

static int io_init(struct raft_io *io, raft_id id, const char *address)
{
    (void)io;
    (void)id;
    (void)address;
    return 0;
}

static void io_close(struct raft_io *io, raft_io_close_cb cb)
{
    rl_of(io)->close_cb = cb;
}

static int io_load(struct raft_io *io, raft_term *term, raft_id *voted_for,
                   struct raft_snapshot **snapshot, raft_index *start_index,
                   struct raft_entry *entries[], size_t *n_entries)
{
    const struct rl *rl = rl_of(io);
    *term = rl->term;
    *voted_for = rl->vote;
    *snapshot = rl->log.snapshot_index != 0 ? rl__snapshot_for_raft(rl) : NULL;
    *start_index = rl->log.first;
    *n_entries = rl->log.count;
    *entries = rl__entries_for_raft(rl->log.entries, rl->log.count);
    return 0;
}

static int io_start(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick, raft_io_recv_cb recv)
{
    struct rl *rl = rl_of(io);
    (void)msecs;
    rl->tick = tick;
    rl->recv = recv;
    return 0;
}

static int io_bootstrap(struct raft_io *io, const struct raft_configuration *conf)
{
    (void)io;
    (void)conf;
    return RAFT_INVALID; /* rl_bootstrap() writes the files itself. */
}

static raft_time io_time(struct raft_io *io)
{
    return rl_of(io)->now_ms + rl_of(io)->skew_ms;
}

static int io_random(struct raft_io *io, int min, int max)
{
    return min + (int)rng_below(&rl_of(io)->rng, (uint64_t)max - (uint64_t)min + 1);
}

void rl__io_init(struct rl *rl)
{
    rl->io = (struct raft_io){
        .version = 1,
        .impl = rl,
        .init = io_init,
        .close = io_close,
        .load = io_load,
        .start = io_start,
        .bootstrap = io_bootstrap,
        .recover = io_bootstrap,
        .set_term = io_set_term,
        .set_vote = io_set_vote,
        .send = io_send,
        .append = io_append,
        .truncate = io_truncate,
        .snapshot_put = io_snapshot_put,
        .snapshot_get = io_snapshot_get,
        .time = io_time,
        .random = io_random,
    };
}
