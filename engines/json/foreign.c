/* Redis compatibility: JSON documents in RDB files, and edits translated into Redis commands. */
#include "engines/json/document.h"
#include "engines/json/path.h"
#include "engines/json/text.h"
#include "shard/base/memory/veto.h"
#include "shard/base/num.h"
#include "shard/rdb/rdb.h"

#define VERSION_WITH_INDEX 2u
#define VERSION_TEXT 3u
#define VERSION_CBOR 4u
#define VALUES_PER_COMMAND 500u
#define STEP_TEXT_BYTES 12u /* The brackets, and the quotes or an index. */
#define MEASURED_BYTES (16u << 10)

/* ---- The form in RDB files. */

/* The conversion does not say why it has failed. If the text cannot grow, that was for lack of memory. */
static bool convert_cbor(struct rdb_in *in, struct bytes cbor, struct buf *text)
{
    if (json_text_of_cbor(cbor, text)) return true;
    if (buf_try_room(text, cbor.len + JSON_NUMBER_TEXT_MAX)) return false;
    return rdb_fail(in, RC_NOMEM, "no memory for a JSON document");
}

static bool load_cbor(struct rdb_in *in, struct engine_value *document)
{
    struct buf text = {.tag = MEM_EXEC};
    struct bytes cbor;
    bool ok = rdb_module_take_text(in, RDB_PASSING, &cbor) && convert_cbor(in, cbor, &text) &&
              json_load(in, (struct rdb_text){.piece = buf_bytes(&text)}, document);
    buf_free(&text);
    return ok;
}

static bool load(struct rdb_in *in, struct rdb_loading l)
{
    struct rdb_text pieces;
    struct bytes text;
    uint64_t indexed = 0;
    if (l.version == VERSION_CBOR) return load_cbor(in, l.value);
    bool ok = rdb_module_begin_text(in, &pieces) && json_load(in, pieces, l.value);
    if (ok && l.version == VERSION_WITH_INDEX) ok = rdb_module_take_unsigned(in, &indexed);
    for (uint32_t i = 0; ok && indexed != 0 && i < 2; i++)
        ok = rdb_module_take_text(in, RDB_PASSING, &text);
    return ok;
}

static void save(struct buf *out, const struct engine_value *v, struct bytes key)
{
    struct buf text = {.tag = MEM_EXEC};
    (void)key;
    veto_begin_exemption();
    /* A DUMP that the veto refuses memory fails as a whole. */
    if (!json_print(&text, json_root(v), NULL, 0) && veto_error() == NULL) mem_die(text.len);
    if (buf_try_room(out, text.len) || veto_error() == NULL)
        rdb_module_add_text(out, buf_bytes(&text));
    veto_end_exemption();
    buf_free(&text);
}

static uint64_t measure_text(json_ref v)
{
    struct buf piece = {.tag = MEM_EXEC};
    uint64_t at[JSON_DEPTH_MAX + 1] = {0}, len = 0;
    for (bool more = true; more; piece.len = 0) {
        more = json_print_piece(&piece, v, at, MEASURED_BYTES);
        len += piece.len;
    }
    buf_free(&piece);
    return len;
}

static_assert(JSON_DEPTH_MAX + 2 <= RDB_FORM_PLACES, "the length, and the printer's position");

static bool save_piece(struct buf *out, const struct engine_value *v, struct bytes key,
                       uint64_t *at, size_t end)
{
    (void)key;
    if (at[0] == 0) {
        at[0] = measure_text(json_root(v));
        buf_add_byte(out, RDB_FIELD_TEXT);
        rdb_add_length(out, at[0]);
    }
    return json_print_piece(out, json_root(v), at + 1, end);
}

/* Returns true if the value's JSON text is short enough to be parsed again. A byte in memory prints
 * as at most six bytes, so small values need no trial. */
static bool text_fits(json_ref v)
{
    return json_memory(v) <= JSON_BYTES_MAX / 8 || measure_text(v) <= JSON_BYTES_MAX;
}

static bool fits(const struct engine_value *v)
{
    return json_root(v) != NULL && text_fits(json_root(v));
}

const struct rdb_form json_form = {
    .module = "ReJSON-RL",
    .oldest = VERSION_WITH_INDEX,
    .newest = VERSION_CBOR,
    .written = VERSION_TEXT,
    .load = load,
    .save = save,
    .save_piece = save_piece,
    .fits = fits,
};

/* ---- Translation to Redis's commands. */

/* A Redis command being built. The arguments after the key are concatenated in `text`, and `ends`
 * has the end offset of each. */
struct command {
    struct engine_commands *to;
    struct buf text;
    size_t ends[VALUES_PER_COMMAND + 2];
    uint32_t count;
};

static void end_word(struct command *c)
{
    c->ends[c->count++] = c->text.len;
}

static void begin(struct command *c, struct bytes place)
{
    c->text.len = c->count = 0;
    json_print_place(&c->text, place);
    end_word(c);
}

/* Prints the value, or without one the name. A translation cannot fail, so nothing may refuse it memory. */
static void print(struct buf *out, json_ref v, struct bytes name)
{
    uint32_t veto = veto_lift();
    veto_begin_exemption();
    if (!(v != NULL ? json_print(out, v, NULL, 0) : json_print_string(out, name)))
        mem_die(out->len);
    veto_end_exemption();
    veto_resume(veto);
}

static void add_value(struct command *c, json_ref v)
{
    print(&c->text, v, BYTES_LIT(""));
    end_word(c);
}

static void add_index(struct command *c, int64_t index)
{
    c->text.len += num_format_i64(buf_room(&c->text, NUM_I64_TEXT_MAX), index);
    end_word(c);
}

static void finish(struct command *c, const char *name)
{
    struct bytes words[2 + COUNT_OF(c->ends)];
    words[0] = bytes_of(name);
    words[1] = c->to->key;
    for (size_t i = 0, from = 0; i < c->count; from = c->ends[i++])
        words[2 + i] = bytes_view(c->text.data + from, c->ends[i] - from);
    c->to->add(c->to, words, 2 + c->count);
}

static void say_elements(struct command *c, const struct json_edit *e)
{
    JSON_EACH (it, e->value) {
        if (it.index % VALUES_PER_COMMAND == 0) {
            begin(c, e->place);
            if (e->verb == EDIT_INSERT) add_index(c, e->from + it.index);
        }
        add_value(c, it.value);
        if (it.index + 1 == it.count || (it.index + 1) % VALUES_PER_COMMAND == 0)
            finish(c, e->verb == EDIT_INSERT ? "JSON.ARRINSERT" : "JSON.ARRAPPEND");
    }
}

static void say_members(struct command *c, const struct json_edit *e)
{
    struct buf place = {.tag = MEM_EXEC};
    buf_add_bytes(&place, e->place);
    JSON_EACH (it, e->value) {
        place.len = e->place.len;
        json_add_step(&place, (struct json_step){it.name, 0});
        begin(c, buf_bytes(&place));
        add_value(c, it.value);
        finish(c, "JSON.SET");
    }
    buf_free(&place);
}

static void say_unset(struct command *c, struct bytes place)
{
    begin(c, bytes_view(NULL, 0));
    buf_add_byte(&c->text, '{');
    print(&c->text, NULL, json_take_step(&place).name);
    buf_add_bytes(&c->text, BYTES_LIT(":null}"));
    end_word(c);
    finish(c, "JSON.MERGE");
}

static void say(struct command *c, const struct json_edit *e)
{
    static const char *const names[] = {[EDIT_SET] = "JSON.SET",
                                        [EDIT_DELETE] = "JSON.DEL",
                                        [EDIT_APPEND] = "JSON.STRAPPEND",
                                        [EDIT_POP] = "JSON.ARRPOP",
                                        [EDIT_TRIM] = "JSON.ARRTRIM"};
    if (e->verb == EDIT_UNSET) {
        say_unset(c, e->place);
    } else if (e->verb != EDIT_SET && e->value != NULL && json_is_container(e->value)) {
        (json_kind(e->value) == KIND_ARRAY ? say_elements : say_members)(c, e);
    } else {
        begin(c, e->place);
        if (e->value != NULL) add_value(c, e->value);
        if (e->verb == EDIT_POP) add_index(c, e->from);
        if (e->verb == EDIT_TRIM) add_index(c, e->count > 0 ? e->from : 1);
        if (e->verb == EDIT_TRIM) add_index(c, e->count > 0 ? e->from + e->count - 1 : 0);
        finish(c, names[e->verb]);
    }
}

/* Returns true if a member name can be written in a path. For Redis, names that need escapes are
 * refused, because its versions interpret them differently. */
static bool name_can_be_said(struct bytes name, bool for_moon)
{
    for (size_t i = 0; !for_moon && i < name.len; i++)
        if (name.data[i] == '"' || name.data[i] == '\\' || name.data[i] < ' ') return false;
    return true;
}

/* Returns about the most that a step takes in a path. */
static size_t said_bytes(struct bytes name)
{
    size_t bytes = name.len + STEP_TEXT_BYTES;
    for (size_t i = 0; i < name.len; i++)
        bytes += name.data[i] == '"' || name.data[i] == '\\';
    return bytes;
}

static bool can_be_said(const struct json_edit *e, bool for_moon)
{
    size_t path_bytes = 1;
    if (e->value != NULL && !text_fits(e->value)) return false;
    for (struct bytes place = e->place; place.len > 0;) {
        struct bytes name = json_take_step(&place).name;
        path_bytes += said_bytes(name);
        if (!name_can_be_said(name, for_moon) || path_bytes > JSON_PATH_BYTES_MAX) return false;
    }
    if (e->verb == EDIT_INSERT) return json_kind(e->value) == KIND_ARRAY;
    if (e->verb != EDIT_APPEND || json_kind(e->value) != KIND_OBJECT) return true;
    JSON_EACH (it, e->value)
        if (!name_can_be_said(it.name, for_moon) ||
            path_bytes + said_bytes(it.name) > JSON_PATH_BYTES_MAX)
            return false;
    return true;
}

bool json_as_commands(struct bytes effect, struct engine_commands *to)
{
    struct command c; /* Not zeroed as a whole, because `ends` is large. */
    struct json_edit e;
    for (struct bytes rest = effect; rest.len > 0;)
        if (!json_take_checked_edit(&rest, &e) || !can_be_said(&e, to->exact)) return false;
    c.to = to;
    buf_init(&c.text, MEM_EXEC);
    while (effect.len > 0) {
        e = json_take_edit(&effect);
        say(&c, &e);
    }
    buf_free(&c.text);
    return true;
}
