/* Archives the WAL after a backup. The new frames of all parts (one part per group) go into one
 * file, a piece, stored with the backup that they continue. A part follows its node for as long as
 * that is a primary, and each part has its own end, so one group's trouble does not hold up the
 * others. A new primary joins as a further part (joins.h). A piece is named by the last moment at
 * which the parts covered all slots. */
#include "cli/backup/archive.h"

#include <stdio.h>

#include "cli/backup/owners.h"
#include "shard/base/assert.h"
#include "shard/base/num.h"
#include "shard/base/time_text.h"
#include "shard/base/xxh3.h"

#define PIECE_FRAME_BYTES (32u << 20)
/* While the cluster is idle, a piece is written in each of the first IDLE_ROUNDS_WRITTEN rounds,
 * then at doubling intervals, and finally once per IDLE_ROUNDS_MAX rounds. */
#define IDLE_ROUNDS_WRITTEN 8u
#define IDLE_ROUNDS_MAX 1024u

/* ---- Finding where the archive ends. */

void archive_init(struct archive *a, struct repository *r)
{
    *a = (struct archive){
        .repository = r, .wanted.tag = MEM_CONN, .frames.tag = MEM_CONN, .file.tag = MEM_CONN};
    manifest_init(&a->tips);
    manifest_init(&a->defined);
}

void archive_free(struct archive *a)
{
    manifest_free(&a->tips);
    manifest_free(&a->defined);
    buf_free(&a->wanted);
    buf_free(&a->frames);
    buf_free(&a->file);
}

static struct segment *tip_of(struct group_copy *p, const struct log_range *r)
{
    EACH_IN (struct segment, s, &p->segments) {
        if (s->generation == r->generation && s->log == r->log) return s;
    }
    const struct segment s = {.generation = r->generation,
                              .log = r->log,
                              .from = r->from,
                              .frames = {.end = r->from, .chain = r->chain}};
    buf_add(&p->segments, &s, sizeof s);
    return (struct segment *)(void *)(p->segments.data + p->segments.len) - 1;
}

static void keep_tips(struct manifest *m)
{
    EACH_IN (struct group_copy, p, &m->parts) {
        struct buf all = p->segments;
        buf_init(&p->segments, MEM_CONN);
        EACH_IN (const struct segment, s, &all) {
            struct segment *tip = tip_of(
                p, &(struct log_range){.generation = s->generation, .log = (uint16_t)s->log});
            tip->frames = s->frames;
            tip->from = s->frames.end;
        }
        buf_free(&all);
    }
    m->users.len = m->settings.len = m->topology.len = 0;
}

enum cli_exit archive_resume(struct archive *a)
{
    struct repository *r = a->repository;
    archive_free(a);
    archive_init(a, r);
    enum cli_exit code = repository_read(r);
    struct backup *b = code == CLI_OK ? repository_newest(r) : NULL;
    struct bytes rest;
    int64_t us;
    if (b == NULL || (code = backup_list_archive(r, b)) != CLI_OK) return code;
    if (b->lacks_piece) {
        fprintf(stderr, "the archive of %s lacks a piece after %s, so a new backup follows\n",
                b->name, time_text_of(b->unbroken_us).text);
        return CLI_OK;
    }
    size_t count = COUNT_IN(struct store_name, &b->pieces);
    if (count == 0) {
        a->last = store_path("%s/" MANIFEST_FILE, b->name);
        manifest_format(&b->manifest, &a->file);
        rest = buf_bytes(&a->file);
        if (manifest_parse(&rest, &a->tips) != NULL) return CLI_OK;
    } else {
        const struct store_name *last = (struct store_name *)(void *)b->pieces.data + count - 1;
        a->last = store_path("%s/archive/%s", b->name, last->text);
        (void)piece_parse_name(last, &a->pieces, &us);
        code = backup_get_piece(&r->store, b, count - 1, &a->file, &a->tips, &rest);
        if (code != CLI_OK) (void)store_fail(&r->store, code, "backup run");
        if (code != CLI_OK) return code == CLI_UNHEALTHY ? CLI_OK : code;
    }
    keep_tips(&a->tips);
    memcpy(a->name, b->name, sizeof a->name);
    a->backup_us = b->until_us;
    return CLI_OK;
}

void archive_join(struct archive *a, struct manifest *base)
{
    EACH_IN (struct group_copy, p, &a->tips.parts) {
        p->is_closed |= strcmp(p->node, manifest_part(base, 0)->node) == 0;
    }
    keep_tips(base);
    manifest_join(&a->tips, base);
    a->has_joined = true;
}

/* ---- Finding how far each group's WAL can be read. */

struct follower { /* The state of reading one group's WAL during one round of archiving. */
    struct source source;
    struct group_copy *known, now;
    /* The archived end of this group's WAL before this round, and the time up to which its node can
     * extend it. */
    int64_t had_us, until_us;
    /* reads: there are frames to read. is_current: they reach the present. is_broken: the node's
     * WAL cannot continue the archive. */
    bool reads, is_current, is_broken;
    /* A slot is leaving key by key, and the node's slot history does not say so. */
    bool is_leaving;
    bool lacks_tenure; /* The node has restarted, and does not know until when it had led. */
    bool closes;       /* The WAL is broken, and all that it had for the archive has been read. */
};

static void swap(struct buf *a, struct buf *b)
{
    struct buf old = *a;
    *a = *b;
    *b = old;
}

/* Returns the WAL timestamp at which the node stopped being a primary, or INT64_MAX. Drops the
 * later lines of its slot history. */
static int64_t cut_tenure(struct group_copy *now, bool in_cluster)
{
    for (struct bytes rest = buf_bytes(&now->slots); in_cluster && rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        int64_t us;
        if (!num_parse_i64(fields_cut(&line, ' '), &us) || !fields_skip(&line, "0 ")) continue;
        now->slots.len -= rest.len;
        return us;
    }
    return INT64_MAX;
}

/* True if another node has led with the part's slots after the part's end. */
static bool is_overtaken(const struct manifest *tips, const struct group_copy *p)
{
    const struct slot_set slots = owners_owned(owners_line(&p->slots, INT64_MAX));
    EACH_IN (const struct group_copy, other, &tips->parts) {
        if (other > p && other->base[0] != 0 && owners_has_some(other, &slots) &&
            part_time_of(other, other->until_us) > part_time_of(p, p->until_us))
            return true;
    }
    return p->replaced_us != 0;
}

/* Returns when a node's time as the part's primary had ended before its restart, or INT64_MAX if it
 * had not. It returns 0 if that time is not known: the node has led again since, or ran 0.2.0. */
static int64_t find_former_end(const struct follower *f)
{
    if (f->lacks_tenure || f->source.promoted_us > f->known->until_us) return 0;
    return f->source.demoted_us != 0 ? f->source.demoted_us : INT64_MAX;
}

static bool is_alone(const struct members *list, const struct member *primary)
{
    EACH_MEMBER (m, list) {
        if (strcmp(m->primary_id, primary->id) == 0) return false;
    }
    return primary->primary_id[0] == 0;
}

/* Works out up to which time the node's WAL can extend the archive. A restarted node knows its
 * slots only since the restart. If it is a primary, they must match those in the archive, and no
 * other may have led meanwhile. If not, or if it is replaced before it has served again, its time as
 * primary ended at the latest with the last frame of its previous run. Its disk may have lost later ones. */
static void find_reach(const struct manifest *tips, struct follower *f, const struct members *list)
{
    bool in_cluster = list->cluster;
    struct group_copy *known = f->known, *now = &f->now;
    struct bytes first = owners_line(&now->slots, known->until_us), rest = buf_bytes(&now->slots);
    bool has_restarted = first.len == 0;
    int64_t back_us = 0;
    if (has_restarted) {
        first = fields_cut(&rest, '\n');
        if (!num_parse_i64(fields_cut(&first, ' '), &back_us)) back_us = 0;
    }
    f->lacks_tenure = has_restarted && in_cluster && f->source.promoted_us == 0 &&
                      !is_alone(list, f->source.member);
    bool has_same_slots = owners_equal(first, owners_line(&known->slots, known->until_us));
    int64_t end_us = cut_tenure(now, in_cluster), former_us = find_former_end(f);
    bool has_not_served = end_us <= back_us || (end_us != INT64_MAX && f->source.led_us == 0);
    if (has_restarted && in_cluster &&
        (!has_same_slots || has_not_served || former_us != INT64_MAX ||
         is_overtaken(tips, known))) {
        end_us = former_us < f->source.woke_us ? former_us : f->source.woke_us;
        now->slots.len = 0;
    } else if (now->from_replica && end_us == INT64_MAX) {
        return; /* The node has yet to learn that it was replaced. */
    } else if (!has_same_slots) {
        end_us = 0;
    }
    f->is_broken = end_us != INT64_MAX;
    if (!f->is_broken) end_us = f->source.led_us;
    f->is_current = end_us == INT64_MAX;
    f->until_us = end_us < now->until_us ? end_us : now->until_us;
    if (f->source.copied_us > known->until_us && f->source.copied_us <= f->until_us)
        f->is_broken = true, f->until_us = 0;
    f->reads = f->until_us > known->until_us || (!f->is_broken && f->is_current);
    if (f->until_us < known->until_us) f->until_us = known->until_us;
    if (f->reads && !journal_extend(&known->log, f->source.history))
        f->is_broken = true, f->reads = false;
    f->is_current &= !f->is_broken;
}

static struct member *member_of(struct sources *sources, const char *id)
{
    EACH_MEMBER (m, &sources->members) {
        if (strcmp(m->id, id) == 0) return m;
    }
    return NULL;
}

/* Asks the group's primary whether one of the slots is leaving key by key, or has just left. */
static bool may_be_leaving(struct sources *sources, struct member *m, const struct slot_set *slots)
{
    if (m->primary_id[0] != 0 && (m = member_of(sources, m->primary_id)) == NULL) return true;
    struct members now = members_read(member_peer(m), false);
    struct bytes ranges = now.self != NULL ? now.self->ranges : BYTES_LIT("");
    struct slot_set all = slot_set_parse(ranges, ' ');
    uint32_t kept = slot_set_count(&all);
    slot_set_unite(&all, slots);
    bool leaves = slot_set_count(&all) > kept ||
                  (ranges.len > 0 && memmem(ranges.data, ranges.len, "->-", 3) != NULL);
    members_free(&now);
    return leaves;
}

static void ask(const struct archive *a, struct follower *f, struct sources *sources)
{
    struct member *m = f->source.member = member_of(sources, f->known->node);
    f->now = (struct group_copy){.log.tag = MEM_CONN,
                                 .slots.tag = MEM_CONN,
                                 .clock.tag = MEM_CONN,
                                 .ancestry.tag = MEM_CONN};
    f->had_us = f->known->until_us;
    f->is_broken = f->known->from_replica || f->known->is_closed;
    if (m == NULL || f->is_broken || m->peer == NULL || m->peer->failure != CLI_OK) return;
    if (source_is_loading(m->peer)) return;
    source_hold(sources, &f->source, SOURCE_LEASE_S, f->known);
    source_ask(sources, &f->source, f->known->until_us, &f->now);
    if (m->peer->failure != CLI_OK) return;
    /* A part whose node was rolled back stays open, since the right disk may come back. */
    f->is_broken = part_has_parted(&f->now, &a->tips);
    if (f->is_broken) {
        source_hold(sources, &f->source, 0, NULL);
        return;
    }
    find_reach(&a->tips, f, &sources->members);
    f->closes = f->is_broken && !f->reads;
    if (f->closes && f->lacks_tenure)
        fprintf(stderr,
                "%s does not know until when it was the primary: it has a new disk, or ran 0.2.0 "
                "before its restart. Its WAL counts up to %s; later moments need the WAL of "
                "another member\n",
                m->address, time_text_of(part_time_of(f->known, f->known->until_us)).text);
    if (!f->reads || f->source.lists_leaving || !sources->members.cluster) return;
    const struct slot_set slots = owners_last_owned(&(struct group_copy){.slots = f->now.slots});
    f->is_leaving = may_be_leaving(sources, m, &slots);
}

/* ---- Writing one piece of the archive. */

/* True if the node's own WAL no longer has the frames after this segment, which only a lease keeps.
 * The node repairs damage by a checkpoint, so it will never repair these. */
static bool is_left_behind(const struct follower *f, const struct segment *s)
{
    struct buf ranges = {.tag = MEM_CONN};
    struct log_facts facts;
    bool is_left = journal_ranges(buf_bytes(&f->now.log), &ranges, &facts);
    EACH_IN (const struct log_range, r, &ranges) {
        is_left &= s->generation != r->generation || s->log != r->log || r->from > s->frames.end;
    }
    buf_free(&ranges);
    return is_left;
}

/* Reads a group's new frames, in the order of the segments, and returns whether the archive piece
 * is full. If the node fails, the group's archived state is unchanged. */
static bool read_part(struct archive *a, struct sources *sources, struct follower *f)
{
    struct group_copy *p = f->known;
    struct peer *node = f->source.member->peer;
    struct buf ranges = {.tag = MEM_CONN}, ordered = {.tag = MEM_CONN};
    size_t had = a->frames.len;
    bool full = false, is_lost = false;
    if (!source_ranges(&f->source, p, &ranges)) ranges.len = 0;
    EACH_IN (const struct log_range, r, &ranges) {
        struct segment s = *tip_of(p, r);
        size_t start = a->frames.len;
        s.frames.first_us = 0;
        full |= source_read(sources, &f->source, r, f->until_us, &s.frames, PIECE_FRAME_BYTES,
                            &a->frames);
        s.bytes = a->frames.len - start;
        s.sum = s.bytes > 0 ? xxh3(bytes_view(a->frames.data + start, s.bytes)) : 0;
        assert(node->failure != CLI_OK || s.bytes == s.frames.end - s.from);
        buf_add(&ordered, &s, sizeof s);
        if (node->failure == CLI_OK) continue;
        is_lost = strncmp(node->why, "IOERR", 5) == 0 && is_left_behind(f, &s);
        break;
    }
    if (node->failure == CLI_OK) {
        swap(&p->segments, &ordered);
    } else {
        a->frames.len = had;
        f->reads = f->is_current = full = false;
        f->closes = is_lost || strncmp(node->why, "LOGGONE", 7) == 0;
        f->is_broken |= f->closes;
    }
    buf_free(&ordered);
    buf_free(&ranges);
    return full;
}

static bool has_one_line(const struct buf *lines)
{
    struct bytes rest = buf_bytes(lines);
    (void)fields_cut(&rest, '\n');
    return rest.len == 0;
}

/* Records the group's new archived end. Returns true if its slots or its clock offset have
 * changed. */
static bool take_end(struct follower *f)
{
    struct group_copy *known = f->known, *now = &f->now;
    bool has_news = !has_one_line(&now->slots) || !has_one_line(&now->clock);
    assert(f->until_us >= known->until_us);
    bool was_leaving =
        !f->source.lists_leaving && !owners_equal(owners_line(&known->slots, known->until_us),
                                                  owners_line(&known->slots, known->until_us + 1));
    if (now->slots.len > 0) swap(&known->slots, &now->slots);
    if (f->is_leaving || was_leaving) owners_restate(known, f->until_us, f->is_leaving);
    swap(&known->clock, &now->clock);
    known->until_us = f->until_us;
    known->keys = now->keys;
    f->reads = false;
    f->closes = f->is_broken;
    return has_news || f->is_leaving != was_leaving;
}

/* An archive piece includes the users and settings only if they have changed, because there may be
 * thousands. */
static bool read_definitions(struct archive *a, struct sources *sources)
{
    sources_read_definitions(sources, &a->tips);
    if (sources->node->failure != CLI_OK ||
        (bytes_equal(buf_bytes(&a->tips.users), buf_bytes(&a->defined.users)) &&
         bytes_equal(buf_bytes(&a->tips.settings), buf_bytes(&a->defined.settings))))
        a->tips.users.len = a->tips.settings.len = 0;
    return a->tips.users.len > 0;
}

/* While a group is down the archive's end stands still, so two archivers would name their pieces
 * alike. To replace the other's piece would tear its later ones from their base. The store refuses
 * that, and this look is for the S3 servers that cannot. */
static bool is_name_taken(struct archive *a, const char *path)
{
    bool stands_still = a->named_us == 0 || a->named_us == a->tips.until_us;
    a->named_us = a->tips.until_us;
    return stands_still && a->repository->store.s3 != NULL &&
           store_get(&a->repository->store, path, &a->file) == CLI_OK;
}

/* A folder can be unmounted, or be replaced by an older copy, and still take new files. A piece
 * that is written there continues nothing. */
static bool is_still_there(struct archive *a)
{
    struct store *store = &a->repository->store;
    if (store->s3 != NULL) return true;
    enum cli_exit code = store_look_at(store, a->last.text);
    if (code != CLI_OK) (void)store_fail(store, code, "backup run");
    return code == CLI_OK;
}

static bool write_piece(struct archive *a)
{
    if (!is_still_there(a)) return false;
    struct store *store = &a->repository->store;
    struct store_name name = piece_name(++a->pieces, a->tips.until_us);
    struct store_path path = store_path("%s/archive/%s", a->name, name.text);
    bool is_taken = is_name_taken(a, path.text);
    a->last = path;
    a->file.len = 0;
    manifest_format(&a->tips, &a->file);
    manifest_take_definitions(&a->defined, &a->tips);
    buf_add_bytes(&a->file, buf_bytes(&a->frames));
    keep_tips(&a->tips);
    enum cli_exit code =
        is_taken ? CLI_REFUSED : store_put_new(store, path.text, buf_bytes(&a->file));
    if (code == CLI_REFUSED)
        (void)cli_fail(CLI_FAILED, NULL, "backup run: another process writes to this archive too");
    else if (code != CLI_OK)
        (void)store_fail(store, code, "backup run");
    return code == CLI_OK;
}

/* ---- One round of archiving. */

/* A node that has led several times has several parts. The last one counts. */
static const struct follower *follower_of(const struct buf *followers, const char *id)
{
    const struct follower *found = NULL;
    EACH_IN (const struct follower, f, followers) {
        if (strcmp(f->known->node, id) == 0) found = f;
    }
    return found;
}

static bool says_it_serves(const struct group_copy *state)
{
    return state != NULL && !state->from_replica &&
           owners_serve(owners_line(&state->slots, INT64_MAX));
}

static void want(struct archive *a, const struct group_copy *state)
{
    struct wanted w;
    memcpy(w.node, state->node, sizeof w.node);
    memcpy(w.address, state->address, sizeof w.address);
    buf_add(&a->wanted, &w, sizeof w);
}

/* Parts can join only an archive of the same cluster that was begun on its primaries. */
static bool takes_joins(const struct archive *a, const struct sources *sources,
                        const struct manifest *states)
{
    const struct manifest *m = &a->tips;
    bool takes = m->of_cluster && sources->members.cluster && m->origin[0] != 0 &&
                 (states->origin[0] == 0 || strcmp(m->origin, states->origin) == 0) &&
                 COUNT_IN(struct group_copy, &m->parts) < BACKUP_PARTS_MAX / 2;
    EACH_IN (const struct group_copy, p, &m->parts) {
        takes &= !p->from_replica;
    }
    return takes;
}

/* Decides the outcome of the round, and sets *until_us to the earliest end among the groups that
 * are up to date. */
static enum round judge(struct archive *a, struct sources *sources, const struct manifest *states,
                        const struct buf *followers, int64_t *until_us)
{
    bool waits = sources->node->failure != CLI_OK, ends = false;
    struct buf current = {.tag = MEM_CONN};
    struct slot_set covered = {{0}};
    uint32_t assigned = 0;
    EACH_MEMBER (m, &sources->members) {
        const struct follower *f = follower_of(followers, m->id);
        const struct group_copy *state = manifest_part_of(states, m->id);
        assigned += m->slots;
        if (m->slots == 0 && !says_it_serves(state)) continue;
        bool lacks = f == NULL || f->is_broken;
        if (lacks && says_it_serves(state) && state->has_lease) want(a, state);
        ends |= lacks;
        waits |= f != NULL && f->is_broken ? m->failed
                 : f != NULL               ? !f->is_current
                                           : m->peer == NULL || m->peer->failure != CLI_OK;
    }
    *until_us = INT64_MAX;
    EACH_IN (const struct follower, f, followers) {
        int64_t us = part_time_of(f->known, f->known->until_us);
        if (f->is_current)
            buf_add(&current, &(struct candidate){.part = f->known}, sizeof(struct candidate));
        if (f->is_current && us < *until_us) *until_us = us;
    }
    (void)owners_resolve(&current, AT_THE_END);
    EACH_IN (const struct candidate, c, &current) {
        slot_set_unite(&covered, &c->slots);
    }
    buf_free(&current);
    a->has_all_primaries = !waits;
    if (ends && takes_joins(a, sources, states)) return ROUND_LACKS;
    if (ends && (!waits || sources->node->failure != CLI_OK)) return ROUND_ENDS;
    if (waits || *until_us == INT64_MAX || slot_set_count(&covered) < assigned) return ROUND_WAITS;
    return ROUND_WHOLE;
}

/* Notes how far the members of a group have come whose primary is archived up to now. */
static void mark_group(struct archive *a, struct sources *sources, const struct manifest *states,
                       const struct follower *f)
{
    manifest_mark_part(&a->tips, &f->now, false);
    EACH_MEMBER (m, &sources->members) {
        const struct group_copy *p = manifest_part_of(states, m->id);
        if (p != NULL && m->primary_id[0] != 0 && strcmp(m->primary_id, f->known->node) == 0)
            manifest_mark_part(&a->tips, p, true);
    }
}

/* Notes which parts have ended. Returns true if that is news. */
static bool note_ends(struct archive *a, const struct buf *followers, bool is_whole)
{
    bool has_news = false;
    a->awaits_former = false;
    EACH_IN (const struct follower, f, followers) {
        struct group_copy *p = f->known;
        const struct member *m = f->source.member;
        p->is_closed |= f->closes;
        bool is_former = p->is_closed || m == NULL || m->primary_id[0] != 0;
        bool is_replaced = is_whole && is_former && !f->is_current && p->replaced_us == 0;
        if (is_replaced) p->replaced_us = a->tips.until_us;
        a->awaits_former |= is_former && !p->is_closed && m != NULL;
        has_news |= f->closes || is_replaced;
    }
    return has_news;
}

static bool is_idle_piece_due(uint64_t rounds)
{
    return rounds <= IDLE_ROUNDS_WRITTEN || (rounds & (rounds - 1)) == 0 ||
           rounds % IDLE_ROUNDS_MAX == 0;
}

/* Reads the new frames of all groups. A piece that fills up is written with the same end time as
 * the previous one, and the next follows at once. */
static bool read_frames(struct archive *a, struct sources *sources, struct buf *followers,
                        bool *has_news_out)
{
    for (bool full = true; full;) {
        full = false;
        a->frames.len = 0;
        EACH_IN (struct follower, f, followers) {
            if (f->reads) full |= read_part(a, sources, f);
        }
        *has_news_out |= a->frames.len > 0;
        if (full && !write_piece(a)) return false;
    }
    EACH_IN (struct follower, f, followers) {
        if (f->reads) *has_news_out |= take_end(f);
    }
    return true;
}

static void free_followers(struct buf *followers)
{
    EACH_IN (struct follower, f, followers) {
        buf_free(&f->now.log);
        buf_free(&f->now.slots);
        buf_free(&f->now.clock);
        buf_free(&f->now.ancestry);
    }
    buf_free(followers);
}

enum round archive_round(struct archive *a, struct sources *sources, const struct manifest *states,
                         bool must_write)
{
    struct buf followers = {.tag = MEM_CONN};
    bool has_news = a->has_joined;
    int64_t until_us;
    enum round result = ROUND_FAILED;
    a->has_joined = false;
    a->wanted.len = 0;
    EACH_IN (struct group_copy, p, &a->tips.parts) {
        struct follower f = {.known = p};
        ask(a, &f, sources);
        buf_add(&followers, &f, sizeof f);
    }
    if (read_frames(a, sources, &followers, &has_news)) {
        EACH_IN (const struct follower, f, &followers) {
            has_news |= !f->is_current && f->known->until_us > f->had_us;
            if (f->is_current) mark_group(a, sources, states, f);
        }
        has_news |= read_definitions(a, sources);
        result = judge(a, sources, states, &followers, &until_us);
        if (result == ROUND_WHOLE && until_us > a->tips.until_us) a->tips.until_us = until_us;
        has_news |= note_ends(a, &followers, result == ROUND_WHOLE);
        has_news |= a->was_whole != (result == ROUND_WHOLE);
        a->was_whole = result == ROUND_WHOLE;
        a->idle_rounds = has_news ? 0 : a->idle_rounds + 1;
        bool is_due =
            has_news || (result != ROUND_ENDS && (must_write || is_idle_piece_due(a->idle_rounds)));
        if (is_due ? !write_piece(a) : !is_still_there(a)) result = ROUND_FAILED;
    }
    EACH_IN (struct follower, f, &followers) {
        if (f->closes && result != ROUND_FAILED) source_hold(sources, &f->source, 0, NULL);
    }
    free_followers(&followers);
    return result;
}

int64_t archive_find_gap(const struct manifest *before, const struct manifest *after)
{
    struct buf all = {.tag = MEM_CONN};
    int64_t gap_us = 0;
    owners_add(&all, before);
    owners_add(&all, after);
    if (before->until_us < after->until_us && owners_resolve(&all, before->until_us + 1) >= 0)
        gap_us = before->until_us + 1;
    EACH_IN (const struct group_copy, p, &before->parts) {
        int64_t us = part_time_of(p, p->until_us) + 1;
        if (us > before->until_us && us < after->until_us && (gap_us == 0 || us < gap_us) &&
            owners_resolve(&all, us) >= 0)
            gap_us = us;
    }
    buf_free(&all);
    return gap_us;
}
