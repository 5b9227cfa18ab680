/* node/cluster/catalog/merge.c: merges definitions that a node has and the Raft log lacks. These
 * planners run on worker 0 when a cluster is founded or upgraded, and when a node joins with
 * definitions of its own.
 *
 * A missing definition is added, and sets of words are united. Of two indexes or retention
 * rules, the one that includes the other wins. In any other conflict the Raft log's version
 * stays, and this node's version is set aside in the log, where CLUSTER DEFINITIONS ASIDE shows
 * it. */
#include "engines/workspace/workspace.h"
#include "node/access/acl/acl.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "shard/base/log.h"

static void set_aside(struct plan *p, const struct def *own)
{
    const struct worker *w = worker_self();
    const struct topo_hex me = topo_id_hex(w->map->nodes[w->map_me].info.id);
    const struct bytes head[] = {own->words[0], bytes_view(own->key.text, 1), bytes_of(me.text)};
    struct buf words = {.tag = MEM_CLUSTER};
    buf_add(&words, head, sizeof head);
    buf_add(&words, own->words + 1, (own->count - 1) * sizeof *head);
    defs_add(p->edit, def_new(def_key_under(DEF_ASIDE, &own->key, me.text),
                              (const void *)words.data, (uint32_t)(words.len / sizeof *head)));
    buf_free(&words);
}

/* Returns true if `a` covers `b`: an index with further fields, or a retention that is at least
 * as long. */
static bool includes(const struct def *a, const struct def *b)
{
    int64_t a_ms, b_ms;
    if (def_kind(a) == DEF_INDEX) return def_extends(a, b);
    return def_kind(a) == DEF_RULE && num_parse_i64(def_word(a, 1), &a_ms) &&
           num_parse_i64(def_word(b, 1), &b_ms) && a_ms >= b_ms;
}

/* Returns true if the Raft log will have this node's index of that name after the merge. */
static bool has_index(const struct plan *p, struct bytes name)
{
    return plan__find(p, DEF_INDEX, name) != NULL ||
           (plan__tombstone(p, def_key(DEF_INDEX, name)) == NULL &&
            plan__find(p, DEF_ALIAS, name) == NULL);
}

/* Returns true if the definition conflicts with one that has a different key, for example an
 * alias with the name of an index. */
static bool collides(const struct plan *p, const struct def *own)
{
    if (def_kind(own) == DEF_LIBRARY) return functions__clash(p->base, own) != NULL;
    if (def_kind(own) == DEF_INDEX) return plan__find(p, DEF_ALIAS, own->words[0]) != NULL;
    return def_kind(own) == DEF_ALIAS &&
           (plan__find(p, DEF_INDEX, own->words[0]) != NULL || !has_index(p, def_word(own, 1)));
}

/* Returns true if `own` is not worth setting aside: it is a default user that is unconfigured,
 * or has only a requirepass that the cluster has or once had. */
static bool says_nothing_new(const struct plan *p, const struct def *own, const struct def *theirs)
{
    struct bytes rules = def_word(own, 1), hash;
    if (def_kind(own) != DEF_USER || !acl_is_plain_default(own->words, own->count)) return false;
    return !user_next_hash(&rules, &hash) || user_has_hash(theirs, hash) ||
           users__was_password(p, own->words[0], hash);
}

static void merge_one(struct plan *p, const struct def *own, bool first)
{
    const struct def *theirs = defs_find(p->base, own->key),
                     *tombstone = plan__tombstone(p, own->key);
    bool is_new = theirs == NULL && tombstone == NULL;
    if (def_same(own, theirs) || (!first && !is_new)) return;
    if (own->value.len > DEF_BYTES_MAX) {
        log_warning(
            "catalog",
            "%s{kind} '%.*s{name}' is too large for the Raft log, and stays on this node alone",
            def_kind_name(def_kind(own)), (int)own->words[0].len, (const char *)own->words[0].data);
        return;
    }
    if (def_kind(own) == DEF_USER && rotation__begin(p, own, true)) return;
    bool is_alone = worker_self()->map->nodes_count == 1;
    if (is_alone || (is_new && !collides(p, own)) || (theirs != NULL && includes(own, theirs))) {
        plan__put(p, def_kind(own), own->words, own->count);
    } else if (theirs == NULL || !includes(theirs, own)) {
        if (!says_nothing_new(p, own, theirs)) set_aside(p, own);
        /* The tombstone lets this node remove its definition. A merge never deletes keys. */
        if (theirs == NULL && def_kind(own) != DEF_ALIAS)
            plan__bury(p, &own->key, own->words[0], false);
    }
}

void merge__kind(struct plan *p, const struct defs *own, enum def_kind kind, bool first)
{
    EACH_DEF(d, defs_of(own, kind))
    {
        merge_one(p, d, first);
    }
}

/* Merges workspaces. If the cluster has dropped one in which this node has keys, it is
 * recreated, because dropping it here would delete those keys. */
static void merge_workspaces(struct plan *p, const struct defs *own, bool first)
{
    const struct worker *w = worker_self();
    EACH_DEF(d, defs_of(own, DEF_WORKSPACE))
    {
        const struct workspace *ws = workspace_find(&w->shard, d->words[0]);
        if (first && defs_find(p->base, d->key) == NULL && ws != NULL && ws->totals->keys > 0)
            plan__put(p, DEF_WORKSPACE, d->words, d->count);
        else
            merge_one(p, d, first);
    }
}

static void unite(struct plan *p, const struct defs *own, enum def_kind kind)
{
    EACH_DEF(d, defs_of(own, kind))
    {
        if (kind == DEF_WORDS || has_index(p, d->words[0]))
            (void)defs_change_set(p->edit, p->base, kind, d->words[0], d->words + 1, d->count - 1,
                                  true);
    }
}

void merge__data(struct plan *p, const struct defs *own, bool first)
{
    merge_workspaces(p, own, first);
    merge__kind(p, own, DEF_LIBRARY, first);
    merge__kind(p, own, DEF_RULE, first);
    merge__kind(p, own, DEF_INDEX, first);
    if (!first)
        /* The other kinds have no tombstones, so after the first merge a missing one means that
         * it was removed. */
        return;
    merge__kind(p, own, DEF_ALIAS, true);
    unite(p, own, DEF_WORDS);
    unite(p, own, DEF_SYNONYMS);
}

void merge__log_aside(const struct defs *before, const struct defs *now)
{
    EACH_DEF(d, defs_of(now, DEF_ASIDE))
    {
        if (d->version <= before->generation || def_word(d, 1).len != 1) continue;
        log_warning("catalog",
                    "node %.*s{node} had defined %s{kind} '%.*s{name}' differently from the "
                    "cluster, whose version "
                    "is in force. CLUSTER DEFINITIONS ASIDE shows the other one",
                    (int)def_word(d, 2).len, (const char *)def_word(d, 2).data,
                    def_kind_name((enum def_kind)d->words[1].data[0]), (int)d->words[0].len,
                    (const char *)d->words[0].data);
    }
}
