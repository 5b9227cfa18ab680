#include "cli/backup/joins.h"

#include <stdio.h>

#include "cli/backup/chore.h"
#include "cli/backup/local.h"
#include "cli/backup/owners.h"
#include "shard/base/num.h"
#include "shard/base/time_text.h"

#define CHILDREN_MAX 8u
#define PAUSE_S_MIN 0.1
#define PAUSE_S_MAX 30.0
/* Wait this long before reporting a gap. A node that only restarts is back by then, and closes it. */
#define GAP_PATIENCE_S 10.0
/* Once the archive has gone on for this long after a join, some process has had that patience. */
#define GAP_RECALL_US INT64_C(600000000)

struct join {
    struct wanted who;
    char base[BACKUP_NAME_BYTES];
    pid_t child;
    bool is_copied;
    bool lacks_held; /* The WAL that the archiver's lease described is gone. */
    /* After a failure, the next child starts after a pause that doubles. */
    double pause_s, due_s;
};
/* A time in which other parts must have slots of a joined part. */
struct gap {
    int64_t from_us, until_us;
    struct slot_set slots;
    char base[BACKUP_NAME_BYTES]; /* The base backup of the joined part. */
    double since_s;
    bool was_reported;
};

void joins_init(struct joins *j)
{
    *j = (struct joins){.all.tag = MEM_CONN, .gaps.tag = MEM_CONN};
}

void joins_stop(struct joins *j)
{
    EACH_IN (struct join, n, &j->all) {
        chore_stop(&n->child);
    }
    j->all.len = 0;
}

void joins_free(struct joins *j)
{
    joins_stop(j);
    buf_free(&j->all);
    buf_free(&j->gaps);
}

static uint32_t count_children(const struct joins *j)
{
    uint32_t count = 0;
    EACH_IN (const struct join, n, &j->all) {
        count += n->child != 0;
    }
    return count;
}

bool joins_are_running(const struct joins *j)
{
    return count_children(j) > 0;
}

bool joins_have_news(const struct joins *j)
{
    EACH_IN (const struct join, n, &j->all) {
        if (chore_is_over(n->child)) return true;
    }
    return false;
}

bool joins_await_former(const struct joins *j)
{
    return j->gaps.len > 0;
}

/* ---- Copying a base */

struct copying {
    const struct repository *repository;
    const struct peer *node;
    struct create_options options;
};

static enum cli_exit copy_in_child(void *copying)
{
    const struct copying *c = copying;
    return backup_create_apart(c->repository, c->node, &c->options);
}

static struct join *join_of(struct joins *j, const struct wanted *w)
{
    EACH_IN (struct join, n, &j->all) {
        if (strcmp(n->who.node, w->node) == 0) return n;
    }
    fprintf(stderr, "%s is a new primary or its WAL has a gap, so it joins the archive\n",
            w->address);
    buf_add(&j->all, &(struct join){.who = *w}, sizeof(struct join));
    return (struct join *)(void *)(j->all.data + j->all.len) - 1;
}

static void put_off(struct join *n)
{
    n->due_s = cli_now_s() + n->pause_s;
    n->pause_s = 2 * n->pause_s + PAUSE_S_MIN;
    if (n->pause_s > PAUSE_S_MAX) n->pause_s = PAUSE_S_MAX;
}

void joins_begin(struct joins *j, const struct archive *a, const struct peer *node,
                 const struct create_options *options)
{
    memcpy(j->backup, a->name, sizeof j->backup);
    EACH_IN (const struct wanted, w, &a->wanted) {
        struct join *n = join_of(j, w);
        struct copying c = {a->repository, node, *options};
        char name[BACKUP_NAME_BYTES];
        if (n->child != 0 || n->is_copied || cli_now_s() < n->due_s ||
            count_children(j) >= CHILDREN_MAX)
            continue;
        backup_name_of(options->epoch_us + (int64_t)(cli_now_s() * 1e6), name);
        snprintf(n->base, sizeof n->base, "base-%.40s", name);
        c.options.only.member = n->who.node;
        c.options.only.backup = a->name;
        c.options.only.base = n->base;
        c.options.adopted = NULL;
        c.options.may_stop = true;
        if (n->lacks_held) c.options.held = NULL;
        n->child = chore_start("the copy of a base", copy_in_child, &c);
        if (n->child == 0) put_off(n);
    }
}

/* ---- Adding it to the archive */

static void add_gap(struct joins *j, const struct group_copy *p, struct gap g)
{
    memcpy(g.base, p->base, sizeof g.base);
    g.since_s = cli_now_s();
    if (slot_set_count(&g.slots) > 0) buf_add(&j->gaps, &g, sizeof g);
}

/* A base lacks the time before it begins. It also lacks a slot while that was to leave the group and
 * the node was a replica, even if the move then failed. `whole_us` is the archive's end when it joined. */
static void note_gaps(struct joins *j, int64_t whole_us, const struct group_copy *p)
{
    int64_t from_us = (whole_us > j->covered_us ? whole_us : j->covered_us) + 1, us;
    add_gap(j, p,
            (struct gap){.from_us = from_us,
                         .until_us = part_time_of(p, p->from_us),
                         .slots = owners_owned(owners_line(&p->slots, p->from_us))});
    struct slot_set had = {{0}}, before = {{0}};
    bool was_replica = false;
    for (struct bytes rest = buf_bytes(&p->slots); rest.len > 0;) {
        struct bytes line = fields_cut(&rest, '\n');
        if (!num_parse_i64(fields_cut(&line, ' '), &us)) continue;
        const struct slot_set owned = owners_owned(line);
        struct gap g = {.from_us = from_us, .until_us = part_time_of(p, us)};
        for (size_t i = 0; was_replica && i < COUNT_OF(g.slots.bits); i++)
            g.slots.bits[i] = owned.bits[i] & had.bits[i] & ~before.bits[i];
        add_gap(j, p, g);
        if (g.until_us > from_us) from_us = g.until_us;
        slot_set_unite(&had, &owned);
        before = owned;
        was_replica = bytes_begins(line, "0 ");
    }
}

static bool has_joined(const struct join *n, const struct archive *a)
{
    return n->is_copied &&
           manifest_find_base(&a->tips, n->base) < COUNT_IN(struct group_copy, &a->tips.parts);
}

/* If the store does not answer, the next round asks again. */
static void add_base(struct joins *j, struct join *n, struct archive *a)
{
    struct store *store = &a->repository->store;
    struct manifest base;
    manifest_init(&base);
    enum cli_exit code = backup_get_base(store, a->name, n->base, &base);
    if (code == CLI_OK) {
        note_gaps(j, a->tips.until_us, manifest_part(&base, 0));
        archive_join(a, &base);
    } else {
        (void)store_fail(store, code, "backup run");
    }
    n->is_copied = code != CLI_UNHEALTHY;
    if (!n->is_copied) put_off(n);
    manifest_free(&base);
}

bool joins_collect(struct joins *j, struct archive *a, bool waits)
{
    bool ok = true;
    EACH_IN (struct join, n, &j->all) {
        enum cli_exit code;
        while (waits && n->child != 0 && !chore_is_over(n->child))
            cli_sleep(PAUSE_S_MIN);
        if (chore_has_ended(&n->child, &code)) {
            n->is_copied = code == CLI_OK;
            n->lacks_held |= code == CLI_NOT_FOUND;
            if (!n->is_copied) put_off(n);
            ok &= n->is_copied;
        }
        if (n->is_copied && !has_joined(n, a)) add_base(j, n, a);
    }
    return ok;
}

/* ---- Gaps */

void gap_report(struct sources *sources, int64_t from_us, int64_t until_us)
{
    fprintf(stderr, "THE ARCHIVE HAS A GAP: moments between %s and %s may not be restorable\n",
            time_text_of(from_us).text, time_text_of(until_us).text);
    sources_note_event(sources, "GAP");
}

/* Returns the last end of the archive before that time. */
static int64_t end_before(const struct backup *b, int64_t time_us)
{
    int64_t end_us = b->until_us, us;
    EACH_IN (const struct store_name, n, &b->pieces) {
        if (piece_parse_name(n, &(uint64_t){0}, &us) && us < time_us && us > end_us) end_us = us;
    }
    return end_us;
}

void joins_recall_gaps(struct joins *j, const struct archive *a)
{
    const struct backup *b = repository_newest(a->repository);
    struct manifest base;
    manifest_init(&base);
    for (size_t i = COUNT_IN(struct group_copy, &a->tips.parts);
         i > manifest_own_parts(&a->tips);) {
        const char *name = manifest_part(&a->tips, --i)->base;
        if (backup_get_base(&a->repository->store, a->name, name, &base) != CLI_OK) continue;
        const struct group_copy *p = manifest_part(&base, 0);
        int64_t copied_us = part_time_of(p, p->until_us);
        if (end_before(b, a->tips.until_us) > copied_us + GAP_RECALL_US) break;
        note_gaps(j, end_before(b, copied_us), p);
    }
    manifest_free(&base);
}

/* Moves the gap's start past the parts that have its slots then. */
static void narrow(struct gap *g, const struct manifest *tips)
{
    for (int64_t before_us = 0; before_us != g->from_us;) {
        before_us = g->from_us;
        EACH_IN (const struct group_copy, p, &tips->parts) {
            if (g->from_us < g->until_us && part_covers(p, g->from_us) &&
                strcmp(p->base, g->base) != 0 && owners_has_some(p, &g->slots))
                g->from_us = part_time_of(p, p->until_us) + 1;
        }
    }
}

/* Returns true if the gap may still be closed. */
static bool follow_gap(struct gap *g, const struct archive *a, struct sources *sources,
                       bool may_close)
{
    double age_s = cli_now_s() - g->since_s;
    narrow(g, &a->tips);
    if (g->from_us >= g->until_us) {
        if (g->was_reported)
            fprintf(stderr, "the gap before %s is closed\n", time_text_of(g->until_us).text);
        return false;
    }
    may_close &= age_s < SOURCE_LEASE_S;
    if (!g->was_reported && (!may_close || age_s > GAP_PATIENCE_S)) {
        gap_report(sources, g->from_us, g->until_us);
        g->was_reported = true;
    }
    return may_close;
}

static bool is_wanted(const struct join *n, const struct archive *a)
{
    EACH_IN (const struct wanted, w, &a->wanted) {
        if (strcmp(n->who.node, w->node) == 0) return true;
    }
    return false;
}

void joins_settle(struct joins *j, const struct archive *a, struct sources *sources, bool is_last)
{
    struct join *next = (void *)j->all.data;
    struct gap *open = (void *)j->gaps.data;
    EACH_IN (const struct join, n, &j->all) {
        if (n->is_copied ? !has_joined(n, a) : n->child != 0 || is_wanted(n, a)) *next++ = *n;
    }
    j->all.len = (size_t)((uint8_t *)next - j->all.data);
    bool may_close = !is_last && (a->awaits_former || joins_are_running(j));
    EACH_IN (struct gap, g, &j->gaps) {
        if (follow_gap(g, a, sources, may_close)) *open++ = *g;
    }
    j->gaps.len = (size_t)((uint8_t *)open - j->gaps.data);
}
