/* moonctl backup create. A backup has one part for each group. All primaries pause writes briefly
 * while the end of each WAL is noted, so the parts are consistent whatever their clocks say. The
 * WALs are then read up to those ends while the cluster works. Segments that the last backup has
 * are shared with it. The manifest is written last: without it there is no backup. The base of
 * a part that joins an archive (joins.h) is a partial backup of one primary, inside another. */
#include "cli/backup/create.h"

#include <stdio.h>

#include "cli/backup/local.h"
#include "cli/backup/owners.h"
#include "cli/copy/sink.h"
#include "shard/base/clock.h"
#include "shard/base/rng.h"
#include "shard/base/xxh3.h"

#define SEGMENT_FRAME_BYTES (16u << 20)
#define SETTLE_S 0.5    /* how long transactions across nodes get to finish in the pause */
#define PAUSE_MS "1000" /* The timeout of CLIENT PAUSE, which ends the pause if moonctl dies. */
/* How long replicas get to catch up before the pause, and in it. */
#define CATCH_UP_MS "200"
#define REPLICA_WAIT_MS "20"
#define COMMIT_S 2.0 /* how long the groups get to commit the backup's last writes */
#define TRIES 5u

struct creating {
    struct repository *repository;
    const struct create_options *options;
    struct sources sources;
    struct manifest manifest;
    const struct backup *previous;
    char name[256 + BACKUP_NAME_BYTES], folder[256 + BACKUP_NAME_BYTES + 8];
    struct buf frames, file;
    struct file_check check;
    uint64_t total_bytes, shared_bytes;
    uint32_t lost_slots;
    bool has_stand_in;
    bool takes_any_primary; /* A primary in doubt makes the backup partial, instead of a retry. */
    bool is_in_doubt;       /* A primary lacks its lease, or could not commit its last writes. */
    char uncommitted[sizeof((struct member *)NULL)->address]; /* The latter's address. */
    /* The address of a member whose WAL an earlier attempt could not read, or an empty text. */
    char *damaged;
    bool turns; /* This attempt has met the first damage, and the next one can avoid it. */
};

/* ---- Fixing the moment of the backup. */

static void ask_all(struct creating *c)
{
    for (size_t i = 0; i < c->sources.count; i++)
        source_ask(&c->sources, &c->sources.all[i], 0, manifest_part(&c->manifest, i));
}

/* Sends what is queued without waiting for the reply, so that all members work at once. */
static void send_queued(struct peer *p)
{
    bool sent = p->failure == CLI_OK && link_send(&p->link);
    (void)sent; /* The read that follows reports it. */
}

/* Returns a replica of `primary` that is up and has a WAL, and takes a lease on that WAL. If there
 * is none, the result's `member` is NULL. *count_out counts all replicas. */
static struct source find_replica(struct creating *c, const struct member *primary,
                                  uint32_t *count_out)
{
    struct source found = {.member = NULL};
    EACH_MEMBER (m, &c->sources.members) {
        if (strcmp(m->primary_id, primary->id) != 0 || m->primary_id[0] == 0) continue;
        ++*count_out;
        if (found.member != NULL || m->failed || member_peer(m)->failure != CLI_OK) continue;
        if (strcmp(m->address, c->damaged) == 0) continue;
        if (m->peer == c->sources.node &&
            PEER_TRY(m->peer, "BACKUP.STATE", "0")->type == RESP_ERROR)
            continue;
        found.member = m;
        source_hold(&c->sources, &found, SOURCE_LEASE_S, NULL);
        if (m->peer->failure != CLI_OK) found.member = NULL;
    }
    return found;
}

struct stand_in {
    struct source source;
    uint32_t replicas;
    bool has_all;
};

/* Returns true if the replicas get all of their primary's writes in time. WAIT does not say which
 * replicas confirmed, so all must. It also counts PSYNC followers, so a primary with a PSYNC
 * backlog is skipped. */
static bool catches_up(struct peer *primary, const struct stand_in *s)
{
    if (fields_number(PEER_TRY(primary, "INFO", "replication")->text,
                      "repl_backlog_first_byte_offset") > 0)
        return false;
    PEER_SEND(primary, BYTES_LIT("WAIT"), NUMBER(s->replicas), BYTES_LIT(CATCH_UP_MS));
    return peer_read(primary)->integer >= s->replicas;
}

/* A pause stops new transactions across nodes, and lets the others finish. Once no node has an
 * undecided part, the WALs hold only whole transactions. The replicas must then have that too. */
static void await_transactions(struct creating *c, size_t i, struct stand_in *stand_in)
{
    struct source *s = &c->sources.all[i];
    struct peer *p = s->member->peer;
    for (double until_s = cli_now_s() + SETTLE_S;
         s->undecided && p->failure == CLI_OK && cli_now_s() < until_s;)
        source_ask(&c->sources, s, 0, manifest_part(&c->manifest, i));
    if (!stand_in->has_all) return;
    PEER_SEND(p, BYTES_LIT("WAIT"), NUMBER(stand_in->replicas), BYTES_LIT(REPLICA_WAIT_MS));
    stand_in->has_all = peer_read(p)->integer >= stand_in->replicas && !s->undecided;
}

static void pause_primaries(struct creating *c, struct stand_in *stand_ins)
{
    for (size_t i = 0; i < c->sources.count; i++) {
        struct peer *p = c->sources.all[i].member->peer;
        PEER_SEND(p, BYTES_LIT("CLIENT"), BYTES_LIT("PAUSE"), BYTES_LIT(PAUSE_MS),
                  BYTES_LIT("WRITE"));
        if (c->sources.count > 1) source_queue_question(&c->sources, &c->sources.all[i], 0);
        if (stand_ins[i].has_all)
            PEER_SEND(p, BYTES_LIT("WAIT"), NUMBER(stand_ins[i].replicas),
                      BYTES_LIT(REPLICA_WAIT_MS));
        send_queued(p);
    }
    for (size_t i = 0; i < c->sources.count; i++) {
        struct source *s = &c->sources.all[i];
        struct peer *p = s->member->peer;
        bool was_paused = s->paused;
        (void)peer_expect(p, peer_read(p));
        if (c->sources.count > 1)
            source_take_answer(&c->sources, s, manifest_part(&c->manifest, i));
        stand_ins[i].has_all =
            stand_ins[i].has_all && peer_read(p)->integer >= stand_ins[i].replicas;
        if (s->undecided && !c->manifest.is_partial) await_transactions(c, i, &stand_ins[i]);
        s->paused = was_paused;
    }
}

static void ask_replicas(struct creating *c, struct stand_in *stand_ins, struct manifest *theirs)
{
    for (struct stand_in *s = stand_ins; s < stand_ins + c->sources.count; s++) {
        if (s->has_all) source_queue_question(&c->sources, &s->source, 0);
        if (s->has_all) send_queued(s->source.member->peer);
    }
    for (size_t i = 0; i < c->sources.count; i++) {
        struct stand_in *s = &stand_ins[i];
        struct group_copy *part = manifest_add_part(theirs), *own = manifest_part(&c->manifest, i);
        if (!s->has_all) continue;
        source_take_answer(&c->sources, &s->source, part);
        s->has_all =
            s->source.member->peer->failure == CLI_OK &&
            owners_equal(owners_line(&part->slots, INT64_MAX), owners_line(&own->slots, INT64_MAX));
    }
}

/* Each primary goes on as soon as it has answered, unless another client had paused it. Returns
 * false if a pause did not last. */
static bool ask_and_release_primaries(struct creating *c)
{
    bool held = true;
    for (struct source *s = c->sources.all; s < c->sources.all + c->sources.count; s++) {
        source_queue_question(&c->sources, s, 0);
        if (!s->paused) PEER_SEND(s->member->peer, BYTES_LIT("CLIENT"), BYTES_LIT("UNPAUSE"));
        send_queued(s->member->peer);
    }
    for (size_t i = 0; i < c->sources.count; i++) {
        struct source *s = &c->sources.all[i];
        bool was_paused = s->paused;
        source_take_answer(&c->sources, s, manifest_part(&c->manifest, i));
        /* A part may wait for a lost primary for ever. A restore settles such parts. */
        held &= s->paused && (!s->undecided || c->manifest.is_partial);
        if (!was_paused) (void)peer_expect(s->member->peer, peer_read(s->member->peer));
    }
    return held;
}

static void take_replicas(struct creating *c, struct stand_in *stand_ins, struct manifest *theirs)
{
    for (size_t i = 0; i < c->sources.count; i++) {
        struct source unused = stand_ins[i].source;
        if (stand_ins[i].has_all) {
            struct group_copy own = *manifest_part(&c->manifest, i);
            *manifest_part(&c->manifest, i) = *manifest_part(theirs, i);
            *manifest_part(theirs, i) = own;
            manifest_part(&c->manifest, i)->ancestry.len = 0;
            buf_add_bytes(&manifest_part(&c->manifest, i)->ancestry, buf_bytes(&own.ancestry));
            unused = c->sources.all[i];
            c->sources.all[i] = stand_ins[i].source;
        }
        if (unused.member != NULL) source_hold(&c->sources, &unused, 0, NULL);
    }
}

static uint64_t sum_of_slots(const struct manifest *m)
{
    uint64_t sum = 0;
    EACH_IN (const struct group_copy, p, &m->parts) {
        sum = sum * 31 + xxh3(buf_bytes(&p->slots));
    }
    return sum;
}

/* Pauses writes and notes the ends of the WALs. Returns false if slots moved meanwhile, or the
 * pause expired. */
static bool mark_in_pause(struct creating *c, struct stand_in *stand_ins, struct manifest *theirs)
{
    uint64_t slots = sum_of_slots(&c->manifest);
    pause_primaries(c, stand_ins);
    ask_replicas(c, stand_ins, theirs);
    return ask_and_release_primaries(c) && slots == sum_of_slots(&c->manifest);
}

/* A single node has no id, so any member of the cluster that it has become may be that node. */
static const struct group_copy *held_part(const struct creating *c, const struct member *m)
{
    if (c->options->held == NULL) return NULL;
    const struct group_copy *own = manifest_part_of(c->options->held, m->id);
    return own != NULL ? own : manifest_part_of(c->options->held, "");
}

/* Starts the backup at the older checkpoint that the archiver's lease has kept. Starting at a
 * checkpoint written after the archive's last piece would leave a gap. That cannot be helped if the
 * older WAL is damaged. */
static void reach_back(struct creating *c, size_t index)
{
    const struct source *s = &c->sources.all[index];
    const struct group_copy *held = held_part(c, s->member);
    struct group_copy *part = manifest_part(&c->manifest, index);
    struct buf log = {.tag = MEM_CONN};
    if (held == NULL || s->woke_us > held->until_us || part->from_us > held->until_us) return;
    if (strcmp(s->member->address, c->damaged) == 0) return;
    buf_add_bytes(&log, buf_bytes(&held->log));
    if (journal_extend(&log, s->history)) {
        part->log.len = 0;
        buf_add_bytes(&part->log, buf_bytes(&log));
    }
    buf_free(&log);
}

/* After a rollback, any member may be the one that leads. */
static void mark_members(struct creating *c)
{
    EACH_MEMBER (m, &c->sources.members) {
        if (!c->sources.members.cluster || m->failed || member_peer(m)->failure != CLI_OK) continue;
        const struct resp_value *state = PEER_TRY(m->peer, "BACKUP.STATE", SINCE_NOW);
        struct bytes wal = wal_identity(fields_get(state, "manifest")->text),
                     ancestry = fields_get(state, "ancestry")->text;
        if (m->primary_id[0] != 0) manifest_set_mark(&c->manifest, wal, ancestry, true);
        if (fields_get(state, "recovered")->integer != 0)
            buf_addf(&c->manifest.recoverers, "%s %.*s %.*s\n", m->address, BYTES_ARG(wal),
                     BYTES_ARG(ancestry));
    }
}

static void describe_moment(struct creating *c)
{
    const struct source *first = c->sources.all;
    struct manifest *m = &c->manifest;
    snprintf(m->origin, sizeof m->origin, "%.*s", BYTES_ARG(first->origin));
    m->step_us = first->step_us;
    for (size_t i = 0; i < c->sources.count; i++) {
        if (c->sources.all[i].stands_in) manifest_part(m, i)->ancestry.len = 0;
        manifest_mark_part(m, manifest_part(m, i), false);
        reach_back(c, i);
        /* This node's clock was never stepped, so record no step for the backup. */
        if (c->sources.all[i].step_us == 0) m->step_us = 0;
    }
    m->step_by_us = m->step_us != 0 ? first->step_by_us : 0;
    mark_members(c);
}

/* A primary without its lease may have been replaced, or may have started on an old disk. One that
 * has it may still be cut off, and its successor would lack the writes that are not committed. */
static bool primaries_serve(struct creating *c, const struct stand_in *stand_ins)
{
    double until_s = cli_now_s() + COMMIT_S;
    for (size_t i = 0; i < c->sources.count; i++) {
        const struct source *s = &c->sources.all[i];
        if (!s->stands_in && s->led_us != INT64_MAX) return false;
        if (s->office == 0 || stand_ins[i].has_all || c->options->only.member != NULL) continue;
        if (source_await_commit(s, until_s)) continue;
        if (!cli_interrupted) memcpy(c->uncommitted, s->member->address, sizeof c->uncommitted);
        return false;
    }
    return true;
}

static bool mark_moment(struct creating *c)
{
    size_t count = c->sources.count;
    struct stand_in *stand_ins = mem_zalloc(MEM_CONN, count * sizeof *stand_ins);
    struct manifest theirs;
    bool fits = true, any = false;
    manifest_init(&theirs);
    for (size_t i = 0; i < count; i++) {
        (void)manifest_add_part(&c->manifest);
        /* End any old lease first, because it would keep a different checkpoint. */
        if (c->options->token != 0 && held_part(c, c->sources.all[i].member) == NULL)
            source_hold(&c->sources, &c->sources.all[i], 0, NULL);
        source_hold(&c->sources, &c->sources.all[i], SOURCE_LEASE_S, NULL);
        if (!c->options->from_primaries)
            stand_ins[i].source = find_replica(c, c->sources.all[i].member, &stand_ins[i].replicas);
        stand_ins[i].has_all = stand_ins[i].source.member != NULL &&
                               catches_up(c->sources.all[i].member->peer, &stand_ins[i]);
        any |= stand_ins[i].has_all;
    }
    ask_all(c);
    if ((count > 1 || any) && sources_failed(&c->sources) == NULL)
        fits = mark_in_pause(c, stand_ins, &theirs);
    c->is_in_doubt = !primaries_serve(c, stand_ins);
    fits &= !c->is_in_doubt || c->takes_any_primary;
    c->manifest.is_partial |= c->is_in_doubt;
    if (sources_failed(&c->sources) == NULL) take_replicas(c, stand_ins, &theirs);
    if (sources_failed(&c->sources) == NULL) describe_moment(c);
    manifest_free(&theirs);
    mem_free(MEM_CONN, stand_ins, count * sizeof *stand_ins);
    return fits;
}

/* True if every slot that has an owner is in one of the backup's parts. */
static bool covers_cluster(const struct creating *c)
{
    uint32_t assigned = 0;
    if (c->options->only.member != NULL) return true;
    EACH_MEMBER (m, &c->sources.members) {
        assigned += m->slots;
    }
    return owners_count(&c->manifest) + c->lost_slots == assigned;
}

/* Checks that the roles are unchanged: a node that was a primary when the members were listed may
 * have been replaced since. */
static bool roles_hold(const struct creating *c)
{
    for (size_t i = 0; i < c->sources.count && c->sources.members.cluster; i++) {
        const struct group_copy *p = manifest_part(&c->manifest, i);
        struct bytes line = owners_line(&p->slots, INT64_MAX);
        if (!p->from_replica && fields_skip(&line, "0 ")) return false;
    }
    return true;
}

/* ---- Saving the definitions that are not in the WAL. */

static void read_definitions(struct creating *c)
{
    struct manifest *m = &c->manifest;
    sources_read_definitions(&c->sources, m);
    m->of_cluster = c->sources.members.cluster;
    if (m->of_cluster)
        buf_add_bytes(&m->topology, PEER_CALL(c->sources.node, "CLUSTER", "NODES")->text);
}

/* ---- Copying the WAL files. */

static void report_progress(const struct creating *c)
{
    double done = (double)(c->sources.read_bytes + c->shared_bytes),
           seconds = cli_now_s() - c->sources.begun_s;
    cli_progress("%.1f of %.1f MB, %.1f MB/s", done / 1e6, (double)c->total_bytes / 1e6,
                 (double)c->sources.read_bytes / 1e6 / seconds);
}

/* Reuses a segment file of an earlier backup, after checking it. In a folder it is hard-linked, so
 * each backup is self-contained. In a bucket the manifest refers to the earlier backup's file. */
static bool share_file(struct creating *c, const char *from_folder, const char *to_folder,
                       struct segment *s)
{
    struct store *store = &c->repository->store;
    struct store_path from = segment_path(from_folder, s);
    if (backup_check_segment(store, &c->check, from_folder, s) != CLI_OK) return false;
    if (store->s3 != NULL) {
        if (s->home[0] == 0)
            snprintf(s->home, sizeof s->home, "%.*s", (int)sizeof s->home - 1, from_folder);
        return true;
    }
    s->home[0] = 0;
    return store_link(store, from.text, segment_path(to_folder, s).text) == CLI_OK;
}

/* Returns the part of the previous backup that was read from the same WAL, and its index in
 * *index_out. */
static const struct group_copy *earlier_part(const struct creating *c,
                                             const struct group_copy *part, size_t *index_out)
{
    struct buf ranges = {.tag = MEM_CONN};
    struct log_facts ours, theirs;
    const struct group_copy *found = NULL;
    if (c->previous == NULL || !journal_ranges(buf_bytes(&part->log), &ranges, &ours)) return NULL;
    for (size_t i = 0;
         found == NULL && i < COUNT_IN(struct group_copy, &c->previous->manifest.parts); i++) {
        const struct group_copy *p = manifest_part(&c->previous->manifest, *index_out = i);
        if (journal_ranges(buf_bytes(&p->log), &ranges, &theirs) &&
            theirs.identity == ours.identity)
            found = p;
    }
    buf_free(&ranges);
    return found;
}

static void share_range(struct creating *c, size_t index, const struct log_range *r,
                        struct log_frames *seen)
{
    struct group_copy *part = manifest_part(&c->manifest, index);
    size_t earlier_index = 0;
    const struct group_copy *earlier = earlier_part(c, part, &earlier_index);
    const struct segment *first = NULL, *last = NULL;
    if (earlier == NULL) return;
    EACH_IN (const struct segment, s, &earlier->segments) {
        if (s->generation != r->generation || s->log != r->log || s->frames.end <= r->from ||
            s->frames.last_lsn >= r->to)
            continue;
        if (first == NULL) first = s;
        last = s;
    }
    if (first == NULL || first->from > r->from || !source_has(&c->sources.all[index], last)) return;
    for (const struct segment *s = first; s <= last; s++) {
        struct segment shared = *s;
        if (!share_file(c, part_folder(c->previous->name, earlier_index).text,
                        part_folder(c->folder, index).text, &shared))
            return;
        buf_add(&part->segments, &shared, sizeof shared);
        c->shared_bytes += shared.bytes;
        *seen = shared.frames;
        report_progress(c);
    }
}

static enum cli_exit copy_range(struct creating *c, size_t index, const struct log_range *r)
{
    struct group_copy *part = manifest_part(&c->manifest, index);
    struct source *source = &c->sources.all[index];
    struct log_frames seen = {.end = r->from, .chain = r->chain};
    share_range(c, index, r, &seen);
    for (bool more = true; more;) {
        if (cli_interrupted && c->options->may_stop)
            return store_interrupted(&c->repository->store);
        struct segment s = {.generation = r->generation, .log = r->log, .from = seen.end};
        c->frames.len = c->file.len = 0;
        seen.first_us = 0;
        more = source_read(&c->sources, source, r, part->until_us, &seen, SEGMENT_FRAME_BYTES,
                           &c->frames);
        if (c->frames.len == 0 || source->member->peer->failure != CLI_OK) break;
        if (!journal_make_segment(buf_bytes(&part->log), buf_bytes(&c->frames), &c->file))
            return backup_damaged(&c->repository->store, c->folder,
                                  "the node has sent frames of another log");
        s.frames = seen;
        s.bytes = c->file.len;
        s.sum = xxh3(buf_bytes(&c->file));
        enum cli_exit code = store_put(&c->repository->store,
                                       segment_path(part_folder(c->folder, index).text, &s).text,
                                       buf_bytes(&c->file));
        if (code != CLI_OK) return code;
        buf_add(&part->segments, &s, sizeof s);
        report_progress(c);
    }
    return CLI_OK;
}

/* Sets the earliest time that this part can restore. With a checkpoint that is the time of its
 * first frames, which is slightly after the checkpoint's moment. Otherwise it is the time of the
 * WAL's first frame. */
static void find_reach(struct group_copy *part, const struct log_range *first)
{
    int64_t us = 0;
    EACH_IN (const struct segment, s, &part->segments) {
        /* The frames of a shard that has had no write carry no time. */
        bool begins = s->generation == first->generation && s->from == 0 && s->frames.first_us != 0;
        if (begins && (us == 0 || (s->frames.first_us > us) == first->is_checkpoint))
            us = s->frames.first_us;
    }
    if (us == 0) us = part->until_us;
    if (first->is_checkpoint && us > part->from_us) part->from_us = us;
    if (part->from_us == 0) part->from_us = us;
}

static enum cli_exit copy_part(struct creating *c, size_t index)
{
    struct group_copy *part = manifest_part(&c->manifest, index);
    struct store *store = &c->repository->store;
    struct buf ranges = {.tag = MEM_CONN};
    enum cli_exit code = CLI_OK;
    if (source_ranges(&c->sources.all[index], part, &ranges)) {
        EACH_IN (const struct log_range, r, &ranges) {
            if (code == CLI_OK) code = copy_range(c, index, r);
        }
        find_reach(part, (const void *)ranges.data);
    }
    buf_free(&ranges);
    /* These files make the folder usable as a data directory. */
    static const char *const names[] = {"MANIFEST", "SOURCE", "RESTORED"};
    for (size_t i = 0; i < COUNT_OF(names) && code == CLI_OK && store->s3 == NULL; i++)
        code = store_put(store,
                         store_path("%s/log/%s", part_folder(c->folder, index).text, names[i]).text,
                         i < 2 ? buf_bytes(&part->log) : BYTES_LIT(""));
    return code;
}

static void count_total(struct creating *c)
{
    struct buf ranges = {.tag = MEM_CONN};
    c->manifest.until_us = INT64_MAX;
    for (size_t i = 0; i < c->sources.count; i++) {
        const struct group_copy *part = manifest_part(&c->manifest, i);
        int64_t until_us = part_time_of(part, part->until_us);
        if (until_us < c->manifest.until_us) c->manifest.until_us = until_us;
        if (!source_ranges(&c->sources.all[i], part, &ranges)) break;
        EACH_IN (const struct log_range, r, &ranges) {
            c->total_bytes += r->to - r->from;
        }
    }
    buf_free(&ranges);
}

/* A folder lacks the files that were written while it was not mounted.
 *
 * In a bucket the shared files belong to the earlier backup, which a concurrent prune may remove. A
 * prune deletes that manifest first and then looks for new ones, so either it sees our manifest, or
 * we see that the earlier one is gone. */
static enum cli_exit check_files(struct creating *c)
{
    struct store *store = &c->repository->store;
    bool borrows = store->s3 != NULL && c->shared_bytes > 0;
    enum cli_exit code = borrows ? store_has(store, c->previous->name, MANIFEST_FILE) : CLI_OK;
    if (code == CLI_NOT_FOUND)
        return cli_fail(CLI_FAILED, "Make the backup again.",
                        "backup: not made: it shares files with %s, which was pruned meanwhile",
                        c->previous->name);
    if (code == CLI_OK) code = store_has(store, c->folder, MANIFEST_FILE);
    if (code == CLI_NOT_FOUND)
        code = backup_damaged(store, c->name, "the store has dropped its manifest");
    if (code == CLI_OK) code = backup_check_files(store, c->folder, &c->manifest, true);
    return code == CLI_OK ? CLI_OK : store_fail(store, code, "backup: not made");
}

/* Removes a failed backup. Its manifest may exist although the upload reported failure, so that is
 * deleted first. If it cannot be, the backup's files are kept. */
static void withdraw(struct creating *c)
{
    struct store *store = &c->repository->store;
    if (store_remove(store, store_path("%s/" MANIFEST_FILE, c->folder).text) == CLI_OK)
        (void)store_remove_all(store, c->folder, NULL, NULL);
}

/* A replica with a damaged WAL is left for another member. A primary first has to repair its own. */
static bool turn_from_damage(struct creating *c)
{
    const struct member *m = c->sources.damaged;
    if (m == NULL || strcmp(m->address, c->damaged) == 0) return false;
    memcpy(c->damaged, m->address, sizeof m->address);
    if (m->primary_id[0] != 0 && !c->has_stand_in) {
        fprintf(stderr, "%s has not given an intact WAL; another member is read\n", m->address);
        return peer_connect(m->peer);
    }
    char why[sizeof m->peer->why];
    memcpy(why, m->peer->why, sizeof why);
    return sources_await_repair(&c->sources) || peer_fail(m->peer, CLI_FAILED, NULL, "%s", why);
}

static enum cli_exit write_backup(struct creating *c)
{
    struct store *store = &c->repository->store;
    enum cli_exit code = CLI_OK;
    if (c->options->only.member != NULL)
        snprintf(c->name, sizeof c->name, "%s/%s", c->options->only.backup, c->options->only.base);
    else
        backup_name_of(c->manifest.until_us, c->name);
    snprintf(c->folder, sizeof c->folder, "%s%s", c->name,
             store->s3 == NULL ? BACKUP_UNFINISHED : "");
    for (size_t i = 0;
         i < c->sources.count && code == CLI_OK && sources_failed(&c->sources) == NULL; i++)
        code = copy_part(c, i);
    cli_progress_end();
    bool read = sources_failed(&c->sources) == NULL;
    c->file.len = 0;
    manifest_format(&c->manifest, &c->file);
    if (code == CLI_OK && read)
        code =
            store_put(store, store_path("%s/" MANIFEST_FILE, c->folder).text, buf_bytes(&c->file));
    if (code == CLI_OK && read) {
        code = check_files(c);
        if (code == CLI_OK && store->s3 == NULL &&
            store_rename(store, c->folder, c->name) != CLI_OK)
            code = store_fail(store, CLI_FAILED, "backup: not made");
        if (code != CLI_OK) withdraw(c);
        return code;
    }
    c->turns = code == CLI_OK && turn_from_damage(c);
    if (!c->turns)
        code = code != CLI_OK ? store_fail(store, code, "backup: not made")
                              : sources_check(&c->sources);
    withdraw(c);
    return code;
}

static void report(struct creating *c)
{
    size_t replicas = 0;
    EACH_IN (const struct group_copy, p, &c->manifest.parts) {
        replicas += p->from_replica;
    }
    if (c->options->only.member != NULL)
        printf("the base of %s: ", c->sources.all->member->address);
    else if (c->manifest.of_cluster)
        printf("%s cluster: %zu groups, %zu of them read from a replica\n",
               c->lost_slots > 0 ? "ONLY A PART of the" : "the whole", c->sources.count, replicas);
    printf("%s, %.1f MB copied and checked", keys_text(manifest_keys(&c->manifest)).text,
           (double)manifest_bytes(&c->manifest) / 1e6);
    if (c->shared_bytes > 0)
        printf(", %.1f MB of them shared with %s", (double)c->shared_bytes / 1e6,
               c->previous->name);
    printf("\n%s/%s\n", c->repository->store.root, c->name);
    if (!c->manifest.is_partial)
        sources_note(&c->sources, c->manifest.until_us,
                     c->options->token != 0 ? c->manifest.until_us : 0);
}

/* Sets the backup's sequence number and era. The repository was read before this backup's moment,
 * so if it already has a later time, the clock has gone back and a new era begins. */
static enum cli_exit take_place(struct creating *c)
{
    struct manifest *m = &c->manifest;
    const struct backup *last = NULL;
    count_total(c);
    m->sequence = 1;
    EACH_IN (const struct backup, b, &c->repository->backups) {
        m->sequence = b->sequence + 1;
        if (b->kind == BACKUP_WHOLE) last = b;
    }
    bool adopts =
        last != NULL && c->options->adopted != NULL && strcmp(c->options->adopted, last->name) == 0;
    if (last != NULL)
        m->era = last->manifest.era + (adopts || m->until_us + CLOCKS_AGREE_US < last->archived_us);
    return repository_admit(c->repository, m, c->options->adopted);
}

/* Makes one attempt at a backup. If the cluster changed at that very moment, it sets *again_out,
 * and nothing was printed or written. */
static enum cli_exit attempt(struct creating *c, bool *again_out)
{
    const char *only = c->options->only.member;
    *again_out =
        only != NULL && c->sources.node->failure == CLI_OK && !sources_keep_only(&c->sources, only);
    if (*again_out) return CLI_OK;
    bool fits = sources_failed(&c->sources) == NULL && mark_moment(c);
    c->manifest.is_partial |= only != NULL;
    if (sources_failed(&c->sources) == NULL) read_definitions(c);
    enum cli_exit code = sources_check(&c->sources);
    *again_out = code == CLI_OK && !(fits && covers_cluster(c) && roles_hold(c));
    if (code == CLI_OK && !*again_out) code = take_place(c);
    if (code == CLI_OK && !*again_out) code = write_backup(c);
    *again_out |= c->turns;
    if (code == CLI_OK && !*again_out) report(c);
    for (size_t i = 0; i < c->sources.count && c->options->token == 0; i++)
        source_hold(&c->sources, &c->sources.all[i], 0, NULL);
    return code;
}

#define UNCOMMITTED "%s cannot commit its last writes: its group lacks replicas, or is failing over"

static enum cli_exit report_partial(const struct creating *c)
{
    return cli_fail(
        CLI_UNHEALTHY,
        "It is restored only if it is named. Make another when `moonctl health` passes.",
        "backup: it is partial: %s",
        c->lost_slots > 0 ? store_path("it lacks %u slots", c->lost_slots).text
        : c->has_stand_in ? "a replica stood in for its primary"
        : c->uncommitted[0] != 0
            ? store_path(UNCOMMITTED, c->uncommitted).text
            : "a primary does not serve, and may differ from its group in the last writes");
}

enum cli_exit backup_create(struct repository *r, struct peer *node, const struct create_options *o)
{
    uint64_t token = o->token;
    struct backup *newest = repository_newest(r);
    enum cli_exit known = newest != NULL ? backup_list_archive(r, newest) : CLI_OK;
    if (known != CLI_OK) return known;
    if (o->only.member != NULL && (newest == NULL || strcmp(newest->name, o->only.backup) != 0))
        return cli_fail(CLI_FAILED, NULL, "backup: %s is no longer the newest", o->only.backup);
    bool shares = newest != NULL && !o->full &&
                  store_has(&r->store, newest->name, DISPROVEN_FILE) == CLI_NOT_FOUND;
    char damaged[sizeof((struct member *)NULL)->address] = "";
    if (token == 0) rng_secret(&token, sizeof token - 1);
    for (uint32_t i = 0; i < TRIES && !cli_interrupted; i++) {
        struct creating c = {.repository = r,
                             .options = o,
                             .damaged = damaged,
                             .previous = shares ? newest : NULL,
                             .check = FILE_CHECK,
                             .frames.tag = MEM_CONN,
                             .file.tag = MEM_CONN};
        bool again;
        cli_sleep(0.05 * i * i);
        manifest_init(&c.manifest);
        sources_open(&c.sources, node, token, o->epoch_us);
        if (o->token == 0) c.lost_slots = sources_replace_lost(&c.sources);
        for (size_t k = 0; k < c.sources.count; k++)
            c.has_stand_in |= c.sources.all[k].stands_in;
        c.manifest.is_partial = c.lost_slots > 0 || c.has_stand_in;
        c.takes_any_primary = c.manifest.is_partial || (o->token == 0 && i + 1 == TRIES);
        c.sources.max_rate = (double)o->max_rate;
        enum cli_exit code = attempt(&c, &again);
        sources_close(&c.sources);
        manifest_free(&c.manifest);
        buf_free(&c.frames);
        buf_free(&c.file);
        file_check_free(&c.check);
        if (!again && code == CLI_OK && (c.lost_slots > 0 || c.has_stand_in || c.is_in_doubt))
            return report_partial(&c);
        if (!again) return code;
        if (i + 1 == TRIES && c.uncommitted[0] != 0)
            return cli_fail(CLI_REFUSED, "Try again when `moonctl health` passes.",
                            "backup: not made: " UNCOMMITTED, c.uncommitted);
    }
    return cli_fail(CLI_REFUSED, "Try again when `moonctl health` passes.",
                    "backup: not made: at each of %u tries, slots or roles changed, a primary did "
                    "not serve or was too slow for the pause of writes, or a transaction across "
                    "nodes was undecided",
                    TRIES);
}

enum cli_exit backup_create_apart(const struct repository *r, const struct peer *node,
                                  const struct create_options *o)
{
    struct repository own;
    struct peer p = {.verb = node->verb, .target = node->target, .link.fd = -1};
    enum cli_exit code = repository_open(&own, r->verb, r->store.root);
    if (code != CLI_OK) return code;
    return peer_connect(&p) ? backup_create(&own, &p, o) : peer_check(&p);
}
