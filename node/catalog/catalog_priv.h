/* node/catalog/catalog_priv.h: what the files of this folder share. All of it is worker 0's unless a comment says
 * otherwise. */
#ifndef MOON_NODE_CATALOG_CATALOG_PRIV_H
#define MOON_NODE_CATALOG_CATALOG_PRIV_H

#include "node/catalog/catalog.h"
#include "node/catalog/defs.h"
#include "node/cluster/cluster.h"

#define CATALOG_LEVEL 2u /* the feature level from which definitions are in the Raft log */

/* ---- part.c */

/* What the Raft log says. NULL: this node is in no cluster. */
extern struct defs *catalog__wanted;
void catalog__wake(void); /* any thread: worker 0 looks at everything in its next pass */
void catalog__wake_in(uint32_t ms);
uint64_t catalog__now_ms(void);
/* Users or settings have changed: every worker looks at its connections and its WAL. */
void catalog__begin_review(void);

/* ---- requests.c */

void requests__init(void); /* the main thread, at the start */

/* ---- plan.c: a plan turns a request and the present definitions into changes and a reply */

struct plan {
    const struct bytes *argv;
    uint32_t argc;
    struct shard *shard;
    const struct defs *base;
    struct defs *edit;
    struct reply *reply; /* an error ends the change */
    struct buf *excused;
    bool destroys; /* keys are deleted, so every primary has to take part */
};
typedef void planner(struct plan *p);
const struct def *plan__find(const struct plan *p, enum def_kind kind, struct bytes name);
const struct def *plan__tombstone(const struct plan *p, struct def_key key);
void plan__put(struct plan *p, enum def_kind kind, const struct bytes *words, uint32_t count);
void plan__bury(struct plan *p, const struct def_key *key, struct bytes name, bool documents);
void plan__drop(struct plan *p, const struct def *d);
void plan__prune_tombstones(struct plan *p);
/* Tools send one command to every node. Was `d`, which may be NULL, made by way of another node, and is this the
 * first time that this node is asked for it? Then it is no error that the work is done already. */
bool plan__excuses(struct plan *p, const struct def *d);
void plan__note_committed(uint64_t generation, struct bytes excused);
/* Calls `word` with each word of the command that makes `d`. */
void def_say_command(const struct def *d, void (*word)(void *ctx, struct bytes text), void *ctx);
const char *def_kind_name(enum def_kind kind);

/* ---- the planners: users.c, settings.c, functions.c, indexes.c, tenants.c, secret.c */

planner users__set, users__delete, users__load, users__loaded;
planner settings__set, settings__set_rest, settings__unset, settings__list;
planner functions__load, functions__delete, functions__flush, functions__restore;
planner indexes__create, indexes__alter, indexes__drop, indexes__alias_add, indexes__alias_update,
    indexes__alias_delete, indexes__synonyms, indexes__words_add, indexes__words_delete;
planner tenants__create, tenants__quota, tenants__drop, tenants__retain;
planner secret__rotate, secret__draw;
void users__edit(struct plan *p, struct bytes name, const struct bytes *rules, uint32_t count);
void indexes__remove(struct plan *p, const struct def *index); /* with its aliases and synonyms */
struct bytes synonym_member(struct bytes group, struct bytes word, struct arena *arena);
struct engine_unit;
struct def *tenants__def_of(const struct engine_unit *workspace);
struct library;
struct def *functions__def_of(const struct library *l);
/* A function of `library` that another library in the list has, or NULL. */
const struct bytes *functions__clash(const struct defs *list, const struct def *library);
/* On the worker of the connection. */
bool settings__are_shared(const struct request *rq);
bool settings__check(struct call *c); /* false: replied */

/* ---- change.c: the queue of changes */

struct change_kind {
    planner *plan;
    planner *then; /* runs on this node when the change has taken effect; may be NULL */
    bool is_data;  /* primaries write it to their WAL; otherwise each node applies it by itself */
    bool only_reads;
};
void change__send(struct call *c, const struct change_kind *kind); /* on the connection's worker */
/* A change of the node's own, which goes before those of clients. One at a time: false if there is one. */
bool change__begin_own(const struct change_kind *kind, void (*done)(bool ok));
void change__go_on(void);
bool change__is_awaited(const struct conn *c); /* on the connection's worker */

/* ---- log.c: the ctl thread */

struct defs *log__newest(void); /* any thread; a reference, or NULL */
struct proposal {
    struct topo_cluster_id cluster;
    struct topo_define entry;
    bool confirms, is_data, destroys;
    /* The answer. It has come when `ended` is set. */
    enum { PROPOSAL_APPLIED, PROPOSAL_AGAIN, PROPOSAL_FAILED } outcome;
    uint64_t generation;
    char error[400];
    atomic_bool ended;
};
MUST_CHECK bool log__propose(struct proposal *p); /* one at a time. False: the node stops */
/* The generations that this node has dealt with. */
struct progress {
    struct topo_cluster_id cluster;
    uint64_t node, data;
    bool data_failed;
};
void log__tell_progress(const struct progress *progress);
void log__set_keys(const struct bus_keys *keys);

/* ---- users.c, settings.c, data.c: bringing this node to what the log says */

void users__list(struct defs *out);
void users__start(void); /* before anybody is served */
/* These two return true when all of catalog__wanted is in force. */
bool users__go_on(struct worker *w);
bool settings__go_on(struct worker *w);
void users__doubt(void); /* they may have changed in another way */
void users__close(void);
void settings__close(void);

bool data__is_due(const struct worker *w);
void data__go_on(struct worker *w);
/* Sets the fields about data. Returns NULL, or why this node cannot apply it. */
const char *data__progress(struct progress *progress);
bool data__takes_commands(void); /* any thread */
void data__close(void);
/* listing.c: the indexes, libraries and so on of this node. */
void listing__add(const struct shard *s, struct defs *out);
/* commands.c: the commands that lead from `have` to `want`. */
struct commands {
    struct buf wire;
    uint32_t count;
    bool incomplete; /* they have further effects, so the result has to be listed again */
};
void commands__between(const struct defs *have, const struct defs *want, struct commands *out);

/* ---- rotation.c: the password of the user default, changed by a rolling restart */

#define DEFAULT_USER BYTES_LIT("default")
/* Takes the next password hash off a user's rules. */
bool user_next_hash(struct bytes *rules, struct bytes *hash_out);
bool user_has_hash(const struct def *user, struct bytes hash); /* the user may be NULL */
/* True: `own`, as this node's configuration has it, was put with the former passwords beside its own. */
bool rotation__begin(struct plan *p, const struct def *own, bool joins);
void rotation__go_on(void);
void users__put_edited(struct plan *p, const struct def *user, const struct bytes *rules,
                       uint32_t count);
bool users__was_password(const struct plan *p, struct bytes name, struct bytes hash);

/* ---- merge.c: what this node has and the log does not know */

/* `first`: the node has not compared its definitions with this cluster's before. */
void merge__kind(struct plan *p, const struct defs *own, enum def_kind kind, bool first);
void merge__data(struct plan *p, const struct defs *own, bool first);
void merge__log_aside(const struct defs *before, const struct defs *now);

/* ---- memory.c: what this node remembers between starts */

enum merged { MERGED_USERS = 1, MERGED_DATA = 2 };
void memory__init(void); /* the main thread, at the start */
void memory__open(void);
bool memory__has_merged(enum merged what);
void memory__set_merged(enum merged what);
/* The users that this node's files define otherwise than when it last read or wrote them. Never NULL. */
const struct defs *memory__edited_users(void);
const struct def *memory__configured_default(void); /* as at the start */
void memory__users_are_taken(void);
/* Does this node's file have a later word on that setting than the log? */
bool memory__overrides(const struct def *setting);
void memory__follow_saves(void);
void memory__close(void);

/* ---- secret.c */

void secret__keys(const struct defs *list, bool with_passwords, struct bus_keys *out);
void secret__go_on(void);

#endif
