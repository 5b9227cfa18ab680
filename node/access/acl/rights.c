/* node/access/acl/rights.c: parses, checks and prints the rules about commands, keys and channels, as
 * ACL SETUSER and ACL files have them. The checks run on any worker. Commands are a bitmap, so
 * checking one takes constant time; key and channel patterns are tried in turn. */
#include <ctype.h>

#include "node/access/acl/acl_priv.h"
#include "node/core/commands.h"
#include "shard/base/arena.h"
#include "shard/base/glob.h"
#include "shard/exec/shard.h"

#define RULE_STEPS (16 << 10) /* The steps of one rule beyond those that are free (glob.h). */

#define SYNTAX "Syntax error"
#define UNKNOWN "Unknown command or category name in ACL"
#define TOO_LATE(what, list, undo)                                                                 \
    "Adding a pattern after the * pattern (or the '" what "' flag) is not valid and does not "     \
    "have any effect. Try '" undo "' to start with an empty list of " list
#define RULE_BYTES_MAX 1024u /* The longest rule about a command. */

void rights__init(struct acl_rights *r)
{
    *r = (struct acl_rights){.next = NULL};
    for (uint32_t i = 0; i < RIGHTS_LISTS; i++)
        buf_init(&r->list[i], MEM_NODE);
    size_t bytes = (commands_count() + 7) / 8;
    memset(buf_room(&r->list[RIGHTS_COMMANDS], bytes), 0, bytes);
    r->list[RIGHTS_COMMANDS].len = bytes;
}

void rights__free(struct acl_rights *r)
{
    for (uint32_t i = 0; i < RIGHTS_LISTS; i++)
        buf_free(&r->list[i]);
}

void rights__copy(struct acl_rights *to, const struct acl_rights *from)
{
    *to = *from;
    to->next = NULL;
    for (uint32_t i = 0; i < RIGHTS_LISTS; i++) {
        buf_init(&to->list[i], MEM_NODE);
        buf_add_bytes(&to->list[i], buf_bytes(&from->list[i]));
    }
}

uint32_t rights__count(const struct acl_rights *r)
{
    static const enum acl_list lists[] = {RIGHTS_RULES, RIGHTS_KEYS, RIGHTS_CHANNELS};
    uint32_t n = 0;
    for (size_t i = 0; i < COUNT_OF(lists); i++)
        for (size_t at = 0; list__next(&r->list[lists[i]], &at) != NULL;)
            n++;
    return n;
}

/* ---- Rules about commands */

static bool has_bit(const struct acl_rights *r, uint32_t id)
{
    return r->list[RIGHTS_COMMANDS].data[id / 8] >> id % 8 & 1;
}

static void set_command(struct acl_rights *r, const struct cmd_spec *s, bool allow)
{
    struct acl_item *i;
    uint8_t *byte = &r->list[RIGHTS_COMMANDS].data[s->id / 8], bit = (uint8_t)(1u << s->id % 8);
    *byte = allow ? *byte | bit : *byte & (uint8_t)~bit;
    for (size_t at = 0, from = 0; (i = list__next(&r->list[RIGHTS_FIRST_ARGS], &at)) != NULL;) {
        if (i->tag == s->id) {
            list__drop(&r->list[RIGHTS_FIRST_ARGS], i);
            at = from;
        }
        from = at;
    }
    for (uint32_t k = 0; k < s->subs_count; k++)
        set_command(r, &s->subs[k], allow);
}

static void set_all_commands(struct acl_rights *r, bool allow)
{
    struct buf *bits = &r->list[RIGHTS_COMMANDS];
    memset(bits->data, allow ? 0xff : 0, bits->len);
    r->from_all = allow;
    r->list[RIGHTS_RULES].len = r->list[RIGHTS_FIRST_ARGS].len = 0;
}

/* Allows or denies every command of a category. The category of a container command covers all
 * its subcommands. */
static const char *set_category(struct acl_rights *r, struct bytes name, bool allow)
{
    uint64_t bit = acl_category_bit(name);
    if (bit == 0) return UNKNOWN;
    for (uint32_t i = 0; i < commands_count(); i++)
        if (acl_categories_of(commands_by_id(i)) & bit) set_command(r, commands_by_id(i), allow);
    return NULL;
}

/* Finds a command by its original name, regardless of rename-command. */
static const struct cmd_spec *find_command(struct bytes name)
{
    for (uint32_t i = 0; i < commands_count(); i++) {
        const char *own = commands_full_name(commands_by_id(i));
        if (bytes_is(name, own)) return commands_by_id(i); /* lint: allow command-names, a lookup */
    }
    return NULL;
}

/* Handles a rule such as "select|0", which allows a command only with that first argument. */
static const char *add_first_arg(struct acl_rights *r, struct bytes name)
{
    size_t bar = name.len;
    while (bar > 0 && name.data[bar - 1] != '|')
        bar--;
    const struct cmd_spec *s = bar > 0 ? find_command(bytes_view(name.data, bar - 1)) : NULL;
    if (s == NULL) return UNKNOWN;
    if (s->id >= commands_top_count()) return "Allowing first-arg of a subcommand is not supported";
    if (bar == name.len) return SYNTAX;
    /* DEBUG is exempt: it has no subcommands in Redis, so ACL files may name ones that Moon
     * lacks. */
    if (s->subs_count > 0 && !(s->flags & CMD_PROTECTED)) return UNKNOWN;
    struct bytes arg = bytes_view(name.data + bar, name.len - bar);
    if (list__find(&r->list[RIGHTS_FIRST_ARGS], s->id, arg) == NULL)
        list__add(&r->list[RIGHTS_FIRST_ARGS], s->id, arg);
    return NULL;
}

/* Records a command rule and drops the earlier ones that it supersedes. For example, "+config"
 * replaces the rules about "config" and "config|get". */
static void note_rule(struct acl_rights *r, struct bytes rule)
{
    struct buf *rules = &r->list[RIGHTS_RULES];
    struct acl_item *i;
    for (size_t at = 0, from = 0; (i = list__next(rules, &at)) != NULL; from = at) {
        bool covered = i->len >= rule.len &&
                       memcmp(i->text + 1, rule.data + 1, rule.len - 1) == 0 &&
                       (i->len == rule.len || i->text[rule.len] == '|');
        if (!covered) continue;
        list__drop(rules, i);
        at = from;
    }
    list__add(rules, 0, rule);
}

static const char *apply_command(struct acl_rights *r, struct bytes rule)
{
    uint8_t lower[RULE_BYTES_MAX];
    bool allow = rule.data[0] == '+';
    if (rule.len > sizeof lower) return UNKNOWN;
    for (size_t i = 0; i < rule.len; i++)
        lower[i] = (uint8_t)tolower(rule.data[i]);
    struct bytes name = bytes_view(lower + 1, rule.len - 1);
    const struct cmd_spec *s = find_command(name);
    const char *error = NULL;
    if (s != NULL)
        set_command(r, s, allow);
    else if (name.len > 0 && name.data[0] == '@')
        error = set_category(r, bytes_view(name.data + 1, name.len - 1), allow);
    else
        error = allow ? add_first_arg(r, name) : UNKNOWN;
    if (error == NULL) note_rule(r, bytes_view(lower, rule.len));
    return error;
}

/* ---- Rules about keys and channels */

static bool has_spaces(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (isspace(text.data[i]) || text.data[i] == 0) return true;
    return false;
}

static void set_all_keys(struct acl_rights *r, bool allow)
{
    r->all_keys = allow;
    r->list[RIGHTS_KEYS].len = 0;
}

static void set_all_channels(struct acl_rights *r, bool allow)
{
    r->all_channels = allow;
    r->list[RIGHTS_CHANNELS].len = 0;
}

/* Applies "~pattern", "%R~pattern", "%W~pattern" or "%RW~pattern". */
static const char *apply_key(struct acl_rights *r, struct bytes rule)
{
    uint32_t may = rule.data[0] == '~' ? KEY_MAY_ALL : 0;
    size_t from = 1;
    if (r->all_keys) return TOO_LATE("allkeys", "patterns", "resetkeys");
    for (; rule.data[0] == '%' && from < rule.len; from++) {
        int letter = toupper(rule.data[from]);
        if (letter == '~' && may != 0) {
            from++;
            break;
        }
        if (letter != 'R' && letter != 'W') return SYNTAX;
        may |= letter == 'R' ? KEY_MAY_READ : KEY_MAY_WRITE;
    }
    struct bytes pattern = bytes_view(rule.data + from, rule.len - from);
    if (may == 0 || has_spaces(pattern)) return SYNTAX;
    struct acl_item *i;
    for (size_t at = 0; (i = list__next(&r->list[RIGHTS_KEYS], &at)) != NULL;) {
        if (!bytes_equal(item_text(i), pattern)) continue;
        i->tag |= may;
        return NULL;
    }
    list__add(&r->list[RIGHTS_KEYS], may, pattern);
    return NULL;
}

static const char *apply_channel(struct acl_rights *r, struct bytes rule)
{
    struct bytes pattern = bytes_view(rule.data + 1, rule.len - 1);
    if (r->all_channels) return TOO_LATE("allchannels", "channels", "resetchannels");
    if (has_spaces(pattern)) return SYNTAX;
    if (list__find(&r->list[RIGHTS_CHANNELS], 0, pattern) == NULL)
        list__add(&r->list[RIGHTS_CHANNELS], 0, pattern);
    return NULL;
}

/* ---- Applying any one rule */

const char *rights__apply(struct acl_rights *r, struct bytes rule)
{
    static const struct {
        const char *word;
        void (*set)(struct acl_rights *r, bool allow);
        bool allow;
    } words[] = {
        {"allkeys", set_all_keys, true},
        {"~*", set_all_keys, true},
        {"resetkeys", set_all_keys, false},
        {"allchannels", set_all_channels, true},
        {"&*", set_all_channels, true},
        {"resetchannels", set_all_channels, false},
        {"allcommands", set_all_commands, true},
        {"+@all", set_all_commands, true},
        {"nocommands", set_all_commands, false},
        {"-@all", set_all_commands, false},
        {"alldbs", rights__set_all_databases, true},
        {"resetdbs", rights__set_all_databases, false},
    };
    for (size_t i = 0; i < COUNT_OF(words); i++) {
        if (!bytes_is(rule, words[i].word)) continue;
        words[i].set(r, words[i].allow);
        return NULL;
    }
    if (rule.len >= 3 && bytes_is(bytes_view(rule.data, 3), "db="))
        return rights__apply_databases(r, bytes_view(rule.data + 3, rule.len - 3));
    switch (rule.len > 0 ? rule.data[0] : 0) {
    case '+':
    case '-':
        return apply_command(r, rule);
    case '~':
    case '%':
        return apply_key(r, rule);
    case '&':
        return apply_channel(r, rule);
    default:
        return SYNTAX;
    }
}

/* ---- Checking a request against the rights */

/* "%RW~*" also allows all keys, but unlike "~*" it does not set all_keys, so further patterns
 * may be added. */
static bool are_all_keys(const struct acl_rights *r)
{
    return r->all_keys || list__find(&r->list[RIGHTS_KEYS], KEY_MAY_ALL, BYTES_LIT("*")) != NULL;
}

bool rights__are_all(const struct acl_rights *r)
{
    bool all = are_all_keys(r) && r->all_channels && rights__may_all_databases(r);
    for (uint32_t i = 0; all && i < commands_count(); i++)
        all = has_bit(r, i);
    return all;
}

bool rights__may_command(const struct acl_rights *r, const struct cmd_spec *spec)
{
    /* AUTH and HELLO are always allowed, or a client could not switch users. */
    return has_bit(r, spec->id) || (spec->flags & CMD_NO_AUTH);
}

static bool may_first_arg(const struct acl_rights *r, const struct request *rq)
{
    const struct acl_item *i;
    for (size_t at = 0; (i = list__next(&r->list[RIGHTS_FIRST_ARGS], &at)) != NULL;)
        if (i->tag == rq->spec->id && rq->argc > 1 && bytes_equal_nocase(item_text(i), rq->argv[1]))
            return true;
    return false;
}

bool rights__may_request(const struct acl_rights *r, const struct request *rq)
{
    return rights__may_command(r, rq->spec) || may_first_arg(r, rq);
}

bool rights__may_with_some_arguments(const struct acl_rights *r, const struct cmd_spec *spec)
{
    const struct acl_item *i;
    for (size_t at = 0; (i = list__next(&r->list[RIGHTS_FIRST_ARGS], &at)) != NULL;)
        if (i->tag == spec->id) return true;
    return rights__may_command(r, spec);
}

/* Returns the KEY_MAY_* bits needed for a key with these key-spec flags. A check for existence
 * needs none, so any matching pattern allows it. */
static uint32_t needs(const struct cmd_spec *spec, uint32_t flags)
{
    uint32_t may = 0;
    if (flags == 0) return spec->flags & CMD_WRITE ? KEY_MAY_ALL : KEY_MAY_READ;
    if (flags & KEY_ACCESS) may |= KEY_MAY_READ;
    if (flags & (KEY_INSERT | KEY_DELETE | KEY_UPDATE)) may |= KEY_MAY_WRITE;
    return may;
}

/* A client chooses the name, so the work is bounded. A rule that needs more grants nothing. */
static bool rule_matches(const struct acl_item *i, struct bytes name)
{
    return glob_match_within(item_text(i), name, &(int64_t){RULE_STEPS});
}

bool rights__may_key(const struct acl_rights *r, struct bytes key, uint32_t need)
{
    const struct acl_item *i;
    if (r->all_keys) return true;
    for (size_t at = 0; (i = list__next(&r->list[RIGHTS_KEYS], &at)) != NULL;)
        if ((i->tag & need) == need && rule_matches(i, key)) return true;
    return false;
}

static struct acl_verdict check_found(const struct acl_rights *r, const struct request *rq,
                                      struct cmd_key_spec k, const uint32_t *positions,
                                      uint32_t count)
{
    uint32_t need = needs(rq->spec, spec_call_key_flags(rq->spec, k.flags, rq->argv, rq->argc));
    for (uint32_t i = 0; i < count; i++)
        if (!rights__may_key(r, rq->argv[positions[i]], need))
            return (struct acl_verdict){ACL_DENIED_KEY, positions[i]};
    return (struct acl_verdict){ACL_OK, 0};
}

static struct acl_verdict check_keys(const struct acl_rights *r, const struct request *rq,
                                     uint32_t *positions)
{
    const struct cmd_spec *s = rq->spec;
    struct acl_verdict v = {ACL_OK, 0};
    if (s->find_keys != NULL) {
        uint32_t count = s->find_keys(rq->argv, rq->argc, positions);
        for (uint32_t i = 0; v.denied == ACL_OK && i < count; i++)
            v = check_found(r, rq, spec_found_key(s, i), positions + i, 1);
        return v;
    }
    for (uint32_t i = 0; v.denied == ACL_OK && i < spec_key_specs(s); i++) {
        const struct cmd_key_spec k = spec_key_spec_at(s, i);
        const struct cmd_spec one = {.key_specs = &k, .key_specs_count = 1};
        v = check_found(r, rq, k, positions,
                        spec_key_positions(&one, rq->argv, rq->argc, positions));
    }
    return v;
}

/* Returns true if the rights cover all keys. It looks for the literal pattern "*", because "?"
 * or "[^a]*" would also match the key "*". */
static bool may_all_keys(const struct acl_rights *r, uint32_t need)
{
    const struct acl_item *i;
    for (size_t at = 0; (i = list__next(&r->list[RIGHTS_KEYS], &at)) != NULL;)
        if ((i->tag & need) == need && bytes_is(item_text(i), "*")) return true;
    return r->all_keys;
}

/* True if the pattern ends in a star that is neither escaped nor inside brackets. */
static bool ends_in_wildcard(struct bytes pattern)
{
    bool in_class = false, is_wildcard = false;
    for (size_t at = 0; at < pattern.len; at++) {
        uint8_t c = pattern.data[at];
        is_wildcard = c == '*' && !in_class;
        if (c == '\\') at++;
        if (c == '[' || c == ']') in_class = c == '[';
    }
    return is_wildcard;
}

/* A pattern that ends in a wildcard and matches the prefix also matches every key with that
 * prefix. */
bool rights__may_prefix(const struct acl_rights *r, struct bytes prefix, uint32_t need)
{
    const struct acl_item *i;
    for (size_t at = 0; (i = list__next(&r->list[RIGHTS_KEYS], &at)) != NULL;)
        if (ends_in_wildcard(item_text(i)) && prefix.len > 0 && rule_matches(i, prefix))
            need &= ~i->tag;
    return need == 0 || may_all_keys(r, need);
}

bool rights__may_read_all(const struct acl_rights *r)
{
    return may_all_keys(r, KEY_MAY_READ);
}

bool rights__may_write_all(const struct acl_rights *r)
{
    return may_all_keys(r, KEY_MAY_WRITE);
}

bool rights__may_channel(const struct acl_rights *r, struct bytes channel, bool is_pattern)
{
    const struct acl_item *i;
    if (r->all_channels) return true;
    for (size_t at = 0; (i = list__next(&r->list[RIGHTS_CHANNELS], &at)) != NULL;)
        if (is_pattern ? bytes_equal(item_text(i), channel) : rule_matches(i, channel)) return true;
    return false;
}

static struct acl_verdict check_channels(const struct acl_rights *r, const struct request *rq)
{
    enum cmd_rights needs = rq->spec->rights;
    bool several = needs == NEEDS_CHANNELS || needs == NEEDS_PATTERNS;
    uint32_t end = several ? rq->argc : needs == NEEDS_CHANNEL ? 2 : 0;
    for (uint32_t at = 1; at < end; at++)
        if (!rights__may_channel(r, rq->argv[at], needs == NEEDS_PATTERNS))
            return (struct acl_verdict){ACL_DENIED_CHANNEL, at};
    return (struct acl_verdict){ACL_OK, 0};
}

struct acl_verdict rights__check(const struct acl_rights *r, const struct request *rq,
                                 struct arena *arena)
{
    if (!rights__may_request(r, rq)) return (struct acl_verdict){ACL_DENIED_COMMAND, 0};
    struct acl_verdict v = rights__check_databases(r, rq);
    if (v.denied == ACL_OK && !r->all_keys) {
        struct arena_mark mark = arena_mark(arena);
        v = check_keys(r, rq, arena_alloc(arena, rq->argc * sizeof(uint32_t)));
        arena_rewind(arena, mark);
    }
    if (v.denied == ACL_OK && !r->all_channels && (rq->spec->flags & CMD_PUBSUB))
        v = check_channels(r, rq);
    return v;
}

/* ---- printing. The output recreates the same rights whatever the defaults for new users are. */

void rights__print_commands(const struct acl_rights *r, struct buf *out)
{
    const struct acl_item *i;
    buf_add_bytes(out, r->from_all ? BYTES_LIT("+@all") : BYTES_LIT("-@all"));
    for (size_t at = 0; (i = list__next(&r->list[RIGHTS_RULES], &at)) != NULL;) {
        buf_add_byte(out, ' ');
        buf_add_bytes(out, item_text(i));
    }
}

void rights__print_keys(const struct acl_rights *r, struct buf *out)
{
    static const char *const before[] = {
        [KEY_MAY_READ] = "%R~", [KEY_MAY_WRITE] = "%W~", [KEY_MAY_ALL] = "~"};
    const struct acl_item *i;
    if (are_all_keys(r)) {
        /* Omit other patterns, which would be an error after "~*". */
        buf_add_bytes(out, BYTES_LIT("~*"));
        return;
    }
    for (size_t at = 0, n = 0; (i = list__next(&r->list[RIGHTS_KEYS], &at)) != NULL;) {
        if (n++ > 0) buf_add_byte(out, ' ');
        buf_add_bytes(out, bytes_of(before[i->tag]));
        buf_add_bytes(out, item_text(i));
    }
}

void rights__print_channels(const struct acl_rights *r, struct buf *out)
{
    const struct acl_item *i;
    if (r->all_channels) buf_add_bytes(out, BYTES_LIT("&*"));
    for (size_t at = 0, n = 0; (i = list__next(&r->list[RIGHTS_CHANNELS], &at)) != NULL;) {
        if (n++ > 0) buf_add_byte(out, ' ');
        buf_add_byte(out, '&');
        buf_add_bytes(out, item_text(i));
    }
}

void rights__print(const struct acl_rights *r, struct buf *out)
{
    size_t start = out->len;
    rights__print_keys(r, out);
    if (out->len > start) buf_add_byte(out, ' ');
    if (!r->all_channels) buf_add_bytes(out, BYTES_LIT("resetchannels "));
    start = out->len;
    rights__print_channels(r, out);
    if (out->len > start) buf_add_byte(out, ' ');
    if (!rights__may_all_databases(r)) {
        start = out->len;
        rights__print_databases(r, out);
        buf_add_bytes(out, out->len > start ? BYTES_LIT(" ") : BYTES_LIT("resetdbs "));
    }
    rights__print_commands(r, out);
}
