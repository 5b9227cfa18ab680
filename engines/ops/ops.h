/* engines/ops/ops.h: effects that are a sequence of operations, as sketches and time series use
 * them. An operation is one byte for its kind, the length of its payload as a u32, and the payload.
 * The functions may run on any thread. */
#ifndef MOON_OPS_OPS_H
#define MOON_OPS_OPS_H

#include "shard/base/num.h"
#include "shard/types/engine_value.h"

#define OP_HEAD_BYTES 5u
#define PAYLOAD(value) bytes_view(&(value), sizeof(value))
#define NO_BYTES bytes_view(NULL, 0)

/* ---- Writing. Begin an operation, append its payload, then end it. */

size_t op_begin(struct buf *out, uint8_t kind);
void op_end(struct buf *out, size_t begun);
/* Appends a complete operation whose payload is `fixed` followed by `rest`. */
void op_add(struct buf *out, uint8_t kind, struct bytes fixed, struct bytes rest);
/* The text is preceded by its length, as a u32. */
void payload_add_text(struct buf *out, struct bytes text);

/* ---- Reading. Each function advances `in`, or returns false if `in` is too short. */

MUST_CHECK bool op_take(struct bytes *in, uint8_t *kind_out, struct bytes *payload_out);
MUST_CHECK bool payload_take_text(struct bytes *in, struct bytes *out);
/* Copies the payload to `out` if it is exactly `len` bytes long. Returns false otherwise. */
MUST_CHECK bool payload_is(struct bytes in, void *out, size_t len);

/* ---- Applying operations. */

/* A replica retries an effect after it has run out of memory. This records how much of the effect
 * was applied, so that the retry continues from there. */
struct ops_resume {
    uint64_t hash;
    size_t at;
};
/* `perform` changes nothing if it fails. Any failure but RC_NOMEM becomes RC_CORRUPT. */
enum rc ops_apply(struct engine_value *v, struct ops_resume *resume, struct bytes effect,
                  enum rc (*perform)(struct engine_value *v, uint8_t kind, struct bytes payload));

/* ---- Translation to Redis commands. */

struct wording {
    struct engine_commands *to;
    uint32_t count, numbers_count;
    char numbers[8][NUM_DOUBLE_TEXT_MAX];
    struct buf text; /* A buffer in which one argument is assembled. */
    struct bytes words[ENGINE_COMMAND_WORDS_MAX];
};
void wording_add(struct wording *w, struct bytes word);
void wording_add_u64(struct wording *w, uint64_t number);
void wording_add_double(struct wording *w, double number);
/* Translates one operation: returns the name of the equivalent Redis command, and adds the
 * arguments that follow the key. Returns "" if the command of another operation already covers this
 * one, and NULL if no command is equivalent. */
typedef const char *op_wording(struct wording *w, uint8_t kind, struct bytes payload);
bool ops_as_commands(struct bytes effect, struct engine_commands *to, op_wording *word);

#endif
