/* engines/ops/ops.h: effects that are a row of operations. An operation is one byte for its kind, the length of its payload as a
 * u32, and the payload. Sketches and time series write their effects so. The functions may run on any thread. */
#ifndef MOON_OPS_OPS_H
#define MOON_OPS_OPS_H

#include "shard/base/num.h"
#include "shard/types/engine_value.h"

#define OP_HEAD_BYTES 5u
#define PAYLOAD(value) bytes_view(&(value), sizeof(value))
#define NO_BYTES bytes_view(NULL, 0)

/* ---- writing. An operation is begun, its payload is appended, and it is ended. */

size_t op_begin(struct buf *out, uint8_t kind);
void op_end(struct buf *out, size_t begun);
/* The three steps at once, for a payload of `fixed` and then `rest`. */
void op_add(struct buf *out, uint8_t kind, struct bytes fixed, struct bytes rest);
/* The text is preceded by its length, as a u32. */
void payload_add_text(struct buf *out, struct bytes text);

/* ---- reading. Each moves `in` on, or returns false because it is too short. */

MUST_CHECK bool op_take(struct bytes *in, uint8_t *kind_out, struct bytes *payload_out);
MUST_CHECK bool payload_take(struct bytes *in, void *out, size_t len);
MUST_CHECK bool payload_take_text(struct bytes *in, struct bytes *out);
/* The payload has exactly this length, and is copied. */
MUST_CHECK bool payload_is(struct bytes in, void *out, size_t len);

/* ---- Applying operations. */

/* A replica applies an effect again after it ran out of memory. With this, the value remembers
 * where to continue. */
struct ops_resume {
    uint64_t hash;
    size_t at;
};
/* `perform` changes nothing if it fails. Any failure but RC_NOMEM becomes RC_CORRUPT. */
enum rc ops_apply(struct engine_value *v, struct ops_resume *resume, struct bytes effect,
                  enum rc (*perform)(struct engine_value *v, uint8_t kind, struct bytes payload));

/* ---- as commands of Redis */

struct wording {
    struct engine_commands *to;
    uint32_t count, numbers_count;
    char numbers[8][NUM_DOUBLE_TEXT_MAX];
    struct buf text; /* A buffer in which a word is assembled. */
    struct bytes words[ENGINE_COMMAND_WORDS_MAX];
};
void wording_add(struct wording *w, struct bytes word);
void wording_add_u64(struct wording *w, uint64_t number);
void wording_add_double(struct wording *w, double number);
/* Returns the command that has the effect of an operation, and adds its arguments behind the key. It returns "" if the command of
 * another operation has this effect too, and NULL if there is no such command. */
typedef const char *op_wording(struct wording *w, uint8_t kind, struct bytes payload);
bool ops_as_commands(struct bytes effect, struct engine_commands *to, op_wording *word);

#endif
