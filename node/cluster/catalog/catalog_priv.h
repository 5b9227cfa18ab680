/* node/cluster/catalog/catalog_priv.h: the functions and state shared by the files of the catalog. They
 * belong to worker 0 unless a comment says otherwise.
 *
 * The generation is the Raft index of the last change of any definition. A change is planned
 * against one generation and commits only if that is still current. */
#ifndef MOON_NODE_CLUSTER_CATALOG_CATALOG_PRIV_H
#define MOON_NODE_CLUSTER_CATALOG_CATALOG_PRIV_H

#include "node/cluster/catalog/catalog.h"
#include "node/cluster/catalog/defs.h"
#include "node/cluster/member/cluster.h"

#define CATALOG_LEVEL 2u /* From this feature level on, definitions are kept in the Raft log. */

/* ---- The catalog's hooks in the workers (hooks.c). */

/* The definitions according to the Raft log, or NULL outside cluster mode. */
extern struct defs *catalog__wanted;
/* Makes worker 0 run the catalog in its next event-loop iteration. Any thread may call it. */
void catalog__wake(void);
void catalog__wake_in(uint32_t ms);
uint64_t catalog__now_ms(void);
/* Makes every worker recheck its connections and its WAL policy after users or settings have
 * changed. The other workers must be paused. */
void catalog__begin_review(void);

/* ---- Deciding which requests go to the catalog (requests.c). */

void requests__init(void); /* Called on the main thread at startup. */

/* ---- Planning a change (plan.c). A planner reads a request and the current definitions
 * (`base`), and produces a list of changes (`edit`) and a reply. */

struct plan {
    const struct cmd_spec *spec; /* NULL if no command asked for the change. */
    const struct bytes *argv;
    uint32_t argc;
    struct shard *shard;
    const struct defs *base;
    struct defs *edit;
    struct reply *reply; /* An error reply cancels the change. */
    struct buf *excused;
    bool destroys; /* The change deletes keys, so every primary must take part. */
};
typedef void planner(struct plan *p);
const struct def *plan__find(const struct plan *p, enum def_kind kind, struct bytes name);
const struct def *plan__tombstone(const struct plan *p, struct def_key key);
void plan__put(struct plan *p, enum def_kind kind, const struct bytes *words, uint32_t count);
void plan__bury(struct plan *p, const struct def_key *key, struct bytes name, bool documents);
void plan__drop(struct plan *p, const struct def *d);
void plan__prune_tombstones(struct plan *p);
/* Tools send the same command to every node, and it must not fail because an earlier copy has
 * already done the work. Returns true if this command is such a copy: `d` was written through
 * another node, and this node gets the command for the first time. `d` may be NULL. */
bool plan__excuses(struct plan *p, const struct def *d);
void plan__note_committed(uint64_t generation, struct bytes excused);
/* Calls `word` with each argument of the command that would create `d`. */
void def_say_command(const struct def *d, void (*word)(void *ctx, struct bytes text), void *ctx);
const char *def_kind_name(enum def_kind kind);

/* ---- The planners of the commands (users.c, settings.c, functions.c, indexes.c, tenants.c,
 * secret.c). */

planner users__set, users__delete, users__set_role, users__delete_roles, users__load, users__loaded;
planner settings__set, settings__set_rest, settings__unset, settings__list;
planner functions__load, functions__delete, functions__flush, functions__restore;
planner indexes__create, indexes__alter, indexes__drop, indexes__alias_add, indexes__alias_update,
    indexes__alias_delete, indexes__synonyms, indexes__words_add, indexes__words_delete;
planner tenants__create, tenants__quota, tenants__drop, tenants__retain;
planner secret__rotate, secret__draw;
void users__edit(struct plan *p, struct bytes name, const struct bytes *rules, uint32_t count);
/* Plans the removal of an index, with its aliases and synonyms. */
void indexes__remove(struct plan *p, const struct def *index);
struct bytes synonym_member(struct bytes group, struct bytes word, struct arena *arena);
struct engine_record;
struct def *tenants__def_of(const struct engine_record *workspace);
struct library;
struct def *functions__def_of(const struct library *l);
/* Returns the name of a function of `library` that another library in the list also has, or
 * NULL. */
const struct bytes *functions__clash(const struct defs *list, const struct def *library);
/* settings__are_shared() and settings__check() run on the connection's worker. */
bool settings__are_shared(const struct request *rq);
bool settings__check(struct call *c); /* On false it has replied with an error. */

/* ---- The queue of definition changes (change.c). */

struct change_kind {
    planner *plan;
    planner *then; /* Runs on this node after the change has taken effect. May be NULL. */
    /* Primaries apply the change through their WAL. Otherwise every node applies it directly. */
    bool is_data;
    bool only_reads;
};
/* Sends a client's change to the queue on worker 0. Called on the connection's worker. */
void change__send(struct call *c, const struct change_kind *kind);
/* Returns true if a change that the node itself initiates would have nothing to propose. */
bool change__is_empty(const struct change_kind *kind);
/* Queues a change that the node makes on its own initiative, ahead of those of clients. There is
 * one at a time; returns false if another is pending. */
bool change__begin_own(const struct change_kind *kind, void (*done)(bool ok));
void change__go_on(void);
/* Returns true if the connection waits for a change. Called on its worker. */
bool change__is_awaited(const struct conn *c);

/* ---- The catalog's side on the control thread (log.c). */

/* Returns a reference to the newest list of definitions, or NULL. Any thread may call it. */
struct defs *log__newest(void);
struct proposal {
    struct topo_cluster_id cluster;
    struct topo_define entry;
    bool confirms, is_data, destroys;
    /* The result, which is valid once `ended` is set. */
    enum { PROPOSAL_APPLIED, PROPOSAL_AGAIN, PROPOSAL_FAILED } outcome;
    uint64_t generation;
    bool has_kept; /* A primary has left documents at this generation or a later one. */
    char error[400];
    atomic_bool ended;
};
/* Sends one proposal at a time to the control thread. Returns false if the node is stopping. */
MUST_CHECK bool log__propose(struct proposal *p);
/* The generations up to which this node has applied users and settings (`node`) and the other
 * definitions (`data`). */
struct progress {
    struct topo_cluster_id cluster;
    uint64_t node, data;
    uint64_t kept; /* The last generation at which a drop with DD has left documents. */
    bool data_failed;
    bool data_follows; /* The node is a replica, so its primary applies the data definitions. */
    /* The node cannot apply data at present: it may not write, or its own definitions are yet to be
     * merged. That merge may be queued behind the very change that waits for this node. */
    bool data_waits;
};
void log__report_progress(const struct progress *progress);
void log__set_keys(const struct bus_keys *keys);

/* ---- Applying the definitions of the Raft log on this node (users.c, settings.c, data.c). */

void users__list(struct defs *out);
void users__start(void); /* Called before any client is served. */
/* users__go_on() and settings__go_on() return true once the users, or the settings, of
 * catalog__wanted have been applied. */
bool users__go_on(struct worker *w);
bool settings__go_on(struct worker *w);
/* Drops the cached list of users, which may have changed by other means. */
void users__doubt(void);
void users__close(void);
void settings__close(void);

bool data__is_due(const struct worker *w);
void data__go_on(struct worker *w);
/* Fills in the data fields of `progress`. Returns why this node cannot apply those definitions,
 * or NULL. */
const char *data__progress(struct progress *progress);
/* Opens a connection to this node, with the node's own rights. With `is_local`, requests take
 * effect on this node alone; otherwise they are routed like a client's. Returns NULL on failure. */
struct flow_link *data__connect_to_self(struct worker *w, bool is_local, void (*notify)(void *));
/* True while "@APPLY" commands are expected. Any thread may call it. */
bool data__takes_commands(void);
void data__close(void);
/* listing.c: adds this node's indexes, libraries, workspaces and so on to `out`. */
void listing__add(const struct shard *s, struct defs *out);
/* commands.c: a batch of commands that turns the definitions `have` into `want`. */
struct commands {
    struct buf wire;
    /* The commands repeat names, so they can be far larger than the definitions. `wire` gets only
     * a part of the `total`: `count` commands from `first` on, which the caller sets. */
    uint32_t first, count, total;
    /* The commands do not reach `want` yet, so the node's definitions must be listed again
     * afterwards. */
    bool incomplete;
};
void commands__between(const struct defs *have, const struct defs *want, struct commands *out);

/* ---- Changing the default user's password with a rolling restart (rotation.c). */

#define DEFAULT_USER BYTES_LIT("default")
/* Advances *rules past its next password hash, which goes to *hash_out. Returns false if there
 * is none. */
bool user_next_hash(struct bytes *rules, struct bytes *hash_out);
bool user_has_hash(const struct def *user, struct bytes hash); /* `user` may be NULL. */
/* Starts a rotation if `own`, the default user from this node's configuration, has a new
 * password. Returns true if it did; the user then has both the new and the previous passwords. */
bool rotation__begin(struct plan *p, const struct def *own, bool joins);
void rotation__go_on(void);
void users__put_edited(struct plan *p, const struct def *user, const struct bytes *rules,
                       uint32_t count);
bool users__was_password(const struct plan *p, struct bytes name, struct bytes hash);

/* ---- The cluster's tag rules (tags.c, tags_cmd.c, tags_agent.c). */

bool tags__init(void); /* Called on the main thread. On false it has logged the reason. */
bool tags__go_on(struct worker *w); /* Returns true if the node's rules are the cluster's. */
bool tags__are_moving(void);        /* Returns true while a change has keys in parcels. */
/* Records the event that the newer list tells of, on the control thread. */
void tags__note_news(const struct defs *before, const struct defs *now);
cmd_run_conn tags__run;
planner tags__mark_new_cluster; /* Goes with the first change that a cluster ever makes. */

/* ---- Merging definitions that this node has and the Raft log lacks (merge.c). */

/* `first` means that the node has never merged its definitions with this cluster's. */
void merge__kind(struct plan *p, const struct defs *own, enum def_kind kind, bool first);
void merge__data(struct plan *p, const struct defs *own, bool first);
void merge__log_aside(const struct defs *before, const struct defs *now);

/* ---- The state that this node remembers between starts (memory.c). */

enum merged { MERGED_USERS = 1, MERGED_DATA = 2 };
void memory__init(void); /* Called on the main thread at startup. */
void memory__open(void);
bool memory__has_merged(enum merged what);
void memory__set_merged(enum merged what);
/* Returns the users that have been edited in this node's files since it last read or wrote them.
 * Never NULL. */
const struct defs *memory__edited_users(void);
/* Returns the default user as it was configured at startup. */
const struct def *memory__configured_default(void);
void memory__users_are_taken(void);
/* Returns true if this node's configuration file changed the setting after the Raft log last
 * did. */
bool memory__overrides(const struct def *setting);
void memory__follow_saves(void);
void memory__close(void);

/* ---- The keys with which nodes authenticate on the bus (secret.c). */

void secret__keys(const struct defs *list, bool with_passwords, struct bus_keys *out);
void secret__go_on(void);

#endif
