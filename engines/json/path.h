/* engines/json/path.h: Redis's dialect of JSONPath, and its legacy paths (those without `$`). A
 * path is parsed into a tree once and can then be evaluated on any number of values. The functions
 * are pure. */
#ifndef MOON_JSON_PATH_H
#define MOON_JSON_PATH_H

#include "engines/json/edit.h"
#include "shard/base/arena.h"
#include "shard/base/memory/budget.h"

#define JSON_PATH_BYTES_MAX (64u << 10)

struct json_expr;
struct json_segment {
    struct json_segment *next;
    enum { SEGMENT_NAME, SEGMENT_INDEX, SEGMENT_SLICE, SEGMENT_ALL, SEGMENT_FILTER } kind;
    bool descends;                /* True if the segment is preceded by `..` */
    struct json_segment *sibling; /* The next selector between the same brackets. */
    struct bytes name;
    int64_t index, end, step;
    const struct json_expr *filter;
};

struct json_path {
    const struct json_segment *first; /* NULL if the path is just the root. */
    /* If set, the path computes values with this expression instead of selecting locations. */
    const struct json_expr *projection;
    bool is_legacy;
    bool is_static; /* True if every segment is a single name or index. */
};

/* Parses a path into the arena; it borrows from the text. If it returns false, `why` has an error
 * for the client. */
MUST_CHECK bool json_path_read(struct json_path *path, struct bytes text, struct arena *arena,
                               struct buf *why);

/* A plain path has no `..`, filter or union, so it selects no value twice. */
bool json_path_is_plain(const struct json_path *path);
/* Returns true if neither path selects a value that the other selects, or one inside such a
 * value. */
bool json_paths_are_apart(const struct json_path *one, const struct json_path *other);
/* Returns true if the command that is opening the document (see engine_opener) cannot change
 * anything that the plain path selects. */
struct exec;
bool json_change_spares(const struct exec *opener, const struct json_path *path);
/* The path of the command that is opening the document. */
extern _Thread_local const struct json_path *json__opening;

/* The path to a match, as a list linked from the match up to the root. NULL is the root. */
struct json_trail {
    const struct json_trail *up;
    struct json_step step;
};
/* Receives a match, and returns false to stop. A computed value lasts as long as the arena, and has
 * no trail. */
typedef bool json_found(void *ctx, json_ref v, const struct json_trail *trail);
/* A step budget shared by several path evaluations: those of one query, or of all indexed fields of
 * a document. Each document adds steps in proportion to its size. */
struct json_meter {
    int64_t used;    /* The steps used beyond the documents' allowances. */
    json_ref last;   /* The document that was counted last. */
    uint64_t end_ns; /* The deadline of the query's TIMEOUT, or 0. */
};
/* Returns false if the paths take too much work for values of this size; the error is then
 * JSON_PATH_TOO_COSTLY. `meter` may be NULL. */
MUST_CHECK bool json_path_select(const struct json_path *path, json_ref root, struct arena *arena,
                                 struct json_meter *meter, json_found *found, void *ctx);
struct json_limits {
    int64_t steps_left;
    /* If set, memory for the expressions' lists is charged to the same workspace. */
    const struct work_memory *memory;
    /* A long evaluation calls this every few milliseconds, and fails if it returns true. */
    bool (*must_stop)(const void *arg);
    const void *arg;
};
/* Like json_path_select(), but spends the steps of `limits` and adds none for the document. */
MUST_CHECK bool json_path_select_within(const struct json_path *path, json_ref root,
                                        struct arena *arena, struct json_limits *limits,
                                        json_found *found, void *ctx);
/* Returns the steps that a document adds to a command's budget, in proportion to its size. */
int64_t json_path_steps_for(json_ref root);
#define JSON_PATH_TOO_COSTLY                                                                       \
    "ERR the path takes too many steps for a document of this size: use fewer `..` and filters, "  \
    "or a simpler regular expression"

/* Resolves a static segment (one name or index) against v. Returns false if v is the wrong kind of
 * container, or the index is out of range. */
bool json_segment_step(const struct json_segment *s, json_ref v, struct json_step *out);
/* Prints a place as JSONPath. */
void json_print_place(struct buf *out, struct bytes place);

#endif
