/* engines/json/path.h: JSONPath as Redis has it, and its legacy paths. A path is read into a tree once, and is then followed
 * through any number of values. Pure functions. */
#ifndef MOON_JSON_PATH_H
#define MOON_JSON_PATH_H

#include "engines/json/edit.h"
#include "shard/base/arena.h"
#include "shard/base/budget.h"

#define JSON_PATH_BYTES_MAX (64u << 10)

struct json_expr;
struct json_segment {
    struct json_segment *next;
    enum { SEGMENT_NAME, SEGMENT_INDEX, SEGMENT_SLICE, SEGMENT_ALL, SEGMENT_FILTER } kind;
    bool descends;                /* It is preceded by `..` */
    struct json_segment *sibling; /* The next selector between the same brackets. */
    struct bytes name;
    int64_t index, end, step;
    const struct json_expr *filter;
};

struct json_path {
    const struct json_segment *first; /* It is NULL for the root. */
    /* If it is set, the path computes values and names no places. */
    const struct json_expr *projection;
    bool is_legacy;
    bool is_static; /* Each segment is one name or one index. */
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
/* Returns true if the command that is opening the document (engine_opener) cannot change what a
 * plain path selects. */
struct exec;
bool json_change_spares(const struct exec *opener, const struct json_path *path);
extern _Thread_local const struct json_path *json__opening; /* The path of that command. */

/* The way to a match, linked from its end. NULL is the root. */
struct json_trail {
    const struct json_trail *up;
    struct json_step step;
};
/* Receives a match, and returns false to stop. A computed value lasts as long as the arena, and has
 * no trail. */
typedef bool json_found(void *ctx, json_ref v, const struct json_trail *trail);
/* The steps that several paths share: those of a query, or of all fields of a document. Each document adds what it is worth. */
struct json_meter {
    int64_t used;  /* The steps used beyond the documents' allowances. */
    json_ref last; /* The document that was counted last. */
};
/* Returns false if the paths take too much work for values of this size; the error is then
 * JSON_PATH_TOO_COSTLY. `meter` may be NULL. */
MUST_CHECK bool json_path_select(const struct json_path *path, json_ref root, struct arena *arena,
                                 struct json_meter *meter, json_found *found, void *ctx);
/* The same within what is left of a command's steps, to which it adds nothing. The lists of its expressions are charged to the
 * workspace of `memory`. */
MUST_CHECK bool json_path_select_within(const struct json_path *path, json_ref root,
                                        struct arena *arena, int64_t *steps_left,
                                        const struct work_memory *memory, json_found *found,
                                        void *ctx);
/* The steps that each document adds to those of a command. */
int64_t json_path_steps_for(json_ref root);
#define JSON_PATH_TOO_COSTLY                                                                       \
    "ERR the path takes too many steps for a document of this size: use fewer `..` and filters, "  \
    "or a simpler regular expression"

/* Gives the step of a static segment in v. Returns false if v is of another kind, or has no such
 * index. */
bool json_segment_step(const struct json_segment *s, json_ref v, struct json_step *out);
/* Prints a place as JSONPath. */
void json_print_place(struct buf *out, struct bytes place);

#endif
