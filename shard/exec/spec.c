/* Functions over command specs: presets, the positions and flags of a call's keys, and HELP.
 * They keep no state, so any thread may call them. */
#include "shard/exec/spec.h"

#include "shard/base/num.h"
#include "shard/resp/reply.h"

void spec_apply_preset(struct cmd_spec *spec)
{
    static const struct {
        uint8_t txn, workspace, proxy;
    } presets[] = {
        [PRESET_DATA] = {IN_TXN_KEYS, IN_WS_KEYS, VIA_SLOT},
        [PRESET_SEARCH] = {IN_TXN_DATABASE, IN_WS_FIRST, VIA_LOCAL},
        [PRESET_SESSION] = {IN_TXN_PLAIN, IN_WS_AS_SENT, VIA_LOCAL},
        [PRESET_ADMIN] = {IN_TXN_REFUSED, IN_WS_REFUSED, VIA_LOCAL},
    };
    if (spec->preset == 0) return;
    if (spec->txn == 0) spec->txn = presets[spec->preset].txn;
    if (spec->workspace == 0) spec->workspace = presets[spec->preset].workspace;
    if (spec->proxy == 0) spec->proxy = presets[spec->preset].proxy;
    if (spec->script == 0) spec->script = spec->run ? IN_SCRIPT_RUNS : IN_SCRIPT_REFUSED;
    if (spec->temporal == 0 && !(spec->flags & CMD_WRITE)) spec->temporal = HISTORY_NONE;
    if (spec->temporal == 0 && (spec->flags & CMD_DENYOOM)) spec->temporal = HISTORY_RECORDED;
    if (spec->secrets.from == 0) spec->secrets.from = SECRETS_NONE;
    if (spec->rights == 0 && spec->preset == PRESET_SEARCH) spec->rights = NEEDS_SEARCH;
}

static uint32_t add_range(int64_t first, int64_t last, int64_t step, uint32_t argc, uint32_t *out,
                          uint32_t n)
{
    if (step < 1) step = 1;
    for (int64_t i = first; i <= last && i < (int64_t)argc && n < argc; i += step)
        out[n++] = (uint32_t)i;
    return n;
}

static int64_t find_begin(const struct cmd_key_spec *k, const struct bytes *argv, uint32_t argc)
{
    if (k->begin_keyword == NULL) return k->begin_index;
    int64_t step = k->begin_index < 0 ? -1 : 1;
    int64_t at = k->begin_index < 0 ? (int64_t)argc + k->begin_index : k->begin_index;
    if (k->names_keyword != NULL) at = 1;
    for (; at > 0 && at < (int64_t)argc; at += step) {
        if (bytes_is(argv[at], k->begin_keyword)) return at + 1;
        if (k->names_keyword != NULL && bytes_is(argv[at], k->names_keyword)) at += 2;
    }
    return -1;
}

/* Appends the key positions of one key specification. Returns false if its key count is not a
 * positive number or exceeds the arguments. */
static bool add_spec(const struct cmd_key_spec *k, const struct bytes *argv, uint32_t argc,
                     uint32_t *out, uint32_t *n)
{
    int64_t begin = find_begin(k, argv, argc);
    if (begin < 1 || begin >= (int64_t)argc || (k->flags & KEY_NOT_KEY)) return true;
    if (!k->keynum) {
        int64_t last = k->last_key >= 0 ? begin + k->last_key : (int64_t)argc + k->last_key;
        if (k->last_key < 0 && k->limit > 1) last = begin + (last + 1 - begin) / k->limit - 1;
        *n = add_range(begin, last, k->step, argc, out, *n);
        return true;
    }
    int64_t count;
    int64_t at = begin + k->keynum_index;
    if (at >= (int64_t)argc || !num_parse_i64(argv[at], &count) || count < 1) return false;
    int64_t first = begin + k->first_key, step = k->step < 1 ? 1 : k->step;
    if (count > (int64_t)argc || first + (count - 1) * step >= (int64_t)argc) return false;
    *n = add_range(first, first + (count - 1) * step, step, argc, out, *n);
    return true;
}

uint32_t spec_key_positions(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                            uint32_t *positions_out)
{
    if (spec->find_keys != NULL) return spec->find_keys(argv, argc, positions_out);
    if (spec->key_specs_count > 0) {
        uint32_t n = 0;
        for (uint32_t i = 0; i < spec->key_specs_count; i++)
            if (!add_spec(&spec->key_specs[i], argv, argc, positions_out, &n)) return 0;
        return n;
    }
    if (spec->keys.first <= 0) return 0;
    int64_t last = spec->keys.last >= 0 ? spec->keys.last : (int64_t)argc + spec->keys.last;
    return add_range(spec->keys.first, last, spec->keys.step, argc, positions_out, 0);
}

/* ---- Single key specifications */

uint32_t spec_key_specs(const struct cmd_spec *spec)
{
    return spec->key_specs_count > 0 ? spec->key_specs_count : spec->keys.first > 0;
}

struct cmd_key_spec spec_key_spec_at(const struct cmd_spec *spec, uint32_t i)
{
    if (spec->key_specs_count > 0) return spec->key_specs[i];
    int last = spec->keys.last >= 0 ? spec->keys.last - spec->keys.first : spec->keys.last;
    return (struct cmd_key_spec){.flags = spec->key_flags,
                                 .begin_index = spec->keys.first,
                                 .last_key = (int16_t)last,
                                 .step = spec->keys.step};
}

/* ---- Key flags that depend on a call's options */

uint32_t spec_call_key_flags(const struct cmd_spec *spec, uint32_t flags, const struct bytes *argv,
                             uint32_t argc)
{
    return flags & KEY_VARIABLE ? spec->call_key_flags(argv, argc) : flags;
}

bool spec_reads_values(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc)
{
    if (!(spec->flags & CMD_NO_VALUE)) return true;
    uint32_t flags = spec_key_spec_at(spec, 0).flags;
    return (flags & KEY_VARIABLE) && (spec_call_key_flags(spec, flags, argv, argc) & KEY_ACCESS);
}

void spec_run_help(struct call *c)
{
    const struct cmd_spec *container = c->spec->container;
    struct buf *out = c->reply->out;
    if (c->reply->muted || out == NULL) return;
    reply_array(c->reply, 1 + 2 * container->subs_count);
    buf_addf(out, "+%s <subcommand> [<arg> [value] [opt] ...]. Subcommands are:\r\n",
             container->name);
    for (const struct cmd_spec *sub = container->subs;
         sub < container->subs + container->subs_count; sub++)
        buf_addf(out, "+%s%s%s\r\n+    %s\r\n", sub->name, sub->syntax[0] != 0 ? " " : "",
                 sub->syntax, sub->summary);
}
