/* engines/graph/cypher/parameters.c: reads `CYPHER a=1 b=[…]` straight into values. This runs for every query, cached or
 * not, and may be megabytes long, so no tree is built. A value is a literal, or a function of literals. */
#include <math.h>

#include "engines/graph/cypher/ast.h"
#include "engines/graph/cypher/lexer.h"

#define SMALL_MAP_ENTRIES 16

struct reader {
    struct compiler *cc;
    struct token token;
};

static struct gvalue read_value(struct reader *r, uint32_t depth);

static struct token advance(struct reader *r)
{
    struct token passed = r->token;
    r->token = token_read(r->cc, passed.end);
    return passed;
}

static void expect(struct reader *r, int kind, const char *expected)
{
    if (r->token.kind != kind) token_unexpected(r->cc, &r->token, expected);
    advance(r);
}

static struct gvalue close_container(struct reader *r, struct gvalue v)
{
    advance(r);
    if (!gv_nest(r->cc->c, &v)) compiler_abort(r->cc);
    return v;
}

static struct gvalue read_list(struct reader *r, int closer, uint32_t depth)
{
    ARRAY(struct gvalue) items = {0};
    while (r->token.kind != closer) {
        if (items.count > 0) expect(r, ',', "',' or the end of the parameter's list");
        APPEND(r->cc, items, read_value(r, depth + 1));
    }
    return close_container(r, gv_list(items.at, items.count));
}

/* If a key repeats, its last value counts. Returns the new count. */
static uint32_t drop_duplicates(struct compiler *cc, struct gv_entry *entries, uint32_t count)
{
    struct symbols seen = {0};
    uint32_t kept = 0;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t place = 0;
        if (count <= SMALL_MAP_ENTRIES) {
            while (place < kept && !bytes_equal(entries[place].key, entries[i].key))
                place++;
        } else {
            struct symbol *key = symbol_intern(cc, &seen, entries[i].key);
            if (key->position == 0) key->position = kept + 1;
            place = key->position - 1;
        }
        entries[place] = entries[i];
        kept += place == kept;
    }
    return kept;
}

static struct gvalue read_map(struct reader *r, uint32_t depth)
{
    ARRAY(struct gv_entry) entries = {0};
    while (r->token.kind != '}') {
        if (entries.count > 0) expect(r, ',', "',' or '}' in the parameter's map");
        struct token key = advance(r);
        if (!token_is_name(&key) && key.kind != TOKEN_STRING)
            token_unexpected(r->cc, &key, "a key of the parameter's map");
        expect(r, ':', "':' in the parameter's map");
        APPEND(r->cc, entries, ((struct gv_entry){key.text, read_value(r, depth + 1)}));
    }
    return close_container(r,
                           gv_map(entries.at, drop_duplicates(r->cc, entries.at, entries.count)));
}

static struct gvalue read_call(struct reader *r, const struct token *name, uint32_t depth)
{
    const struct gfunction *f = name->kind == TOKEN_WORD ? gfunction_find(name->text) : NULL;
    if (f == NULL || r->token.kind != '(')
        token_unexpected(r->cc, name, "a literal as the parameter's value");
    advance(r);
    struct gvalue args = read_list(r, ')', depth), result;
    if (args.len < f->args_min || args.len > f->args_max)
        compiler_fail(r->cc, name->start, "Wrong number of arguments to function '%s'", f->name);
    if (!gfunction_call(r->cc->c, f, args.items, args.len, &result)) compiler_abort(r->cc);
    return result;
}

static struct gvalue read_value(struct reader *r, uint32_t depth)
{
    struct token t = advance(r);
    if (depth >= CYPHER_NESTING_MAX)
        compiler_fail(r->cc, t.start, "The parameter is nested more than %d levels deep",
                      CYPHER_NESTING_MAX);
    bool negative = t.kind == '-';
    if (negative) t = advance(r);
    if (token_is_number(&t)) return token_number(r->cc, &t, negative);
    if (token_is(&t, "INF") || token_is(&t, "INFINITY"))
        return gv_float(negative ? -HUGE_VAL : HUGE_VAL);
    if (token_is(&t, "NAN")) return gv_float((double)NAN);
    if (negative) token_unexpected(r->cc, &t, "a number");
    if (t.kind == TOKEN_STRING) return gv_string(t.text);
    if (t.kind == '[') return read_list(r, ']', depth);
    if (t.kind == '{') return read_map(r, depth);
    struct gvalue constant;
    return token_constant(&t, &constant) ? constant : read_call(r, &t, depth);
}

void cypher_read_parameters(struct compiler *cc, struct parameters *out)
{
    struct reader r = {cc, token_read(cc, 0)};
    if (!token_is(&r.token, "CYPHER")) return;
    advance(&r);
    for (;;) {
        struct token name = r.token;
        out->end = name.start;
        if (name.kind == TOKEN_INTEGER)
            name.text = bytes_view(cc->text.data + name.start, name.end - name.start);
        else if (!token_is_name(&name))
            return;
        advance(&r);
        if (r.token.kind != '=' && token_is(&name, "CYPHER")) continue;
        if (r.token.kind != '=') return;
        advance(&r);
        APPEND(cc, *out, ((struct gv_entry){name.text, read_value(&r, 0)}));
    }
}
