/* The command registry. The specs of all tables are copied into one array, and a command's id is
 * its index there. A sparse hash table covers the top-level names: a lookup costs two
 * multiplications and, for 19 names in 20, one comparison. */
#include "node/core/commands.h"

#include <ctype.h>

#include "engines/engines.h"
#include "shard/base/assert.h"
#include "shard/base/mem.h"
#include "shard/cmd/cmd.h"
#include "shard/exec/exec.h"
#include "shard/exec/shard.h"

#define PLACES 4096u /* Hash table size: about ten entries per name, so collisions are rare. */
#define NAME_MAX_BYTES 24u

static const struct cmd_table *const tables[] = {
#define X(table) &table,
#include "node/core/families.def"
#include "shard/cmd/families.def"
#undef X
};
/* `tables` plus the tables of the engines. */
#define ROWS_MAX 1280u
static const struct cmd_table *all[COUNT_OF(tables) + ENGINE_ID_MAX];
static uint32_t all_count;
/* The tables are static, so that they count as the program and take nothing from `maxmemory`. */
static struct cmd_spec rows[ROWS_MAX];
static char full_names[ROWS_MAX][2 * NAME_MAX_BYTES];
/* In `rows`, all top-level commands come before the subcommands. */
static uint32_t rows_count, top_count;
static const struct cmd_spec *opcode_rows[256];

/* The first and last 8 bytes of a name. For a short name they overlap or hold fewer bytes. They
 * cover a name of up to 16 bytes completely, and are enough to hash a longer one. */
struct ends {
    uint64_t first, last;
};

static inline struct ends ends_of(const uint8_t *name, size_t len)
{
    struct ends e = {0, 0};
    if (len >= 8) {
        memcpy(&e.first, name, 8);
        memcpy(&e.last, name + len - 8, 8);
    } else if (len >= 4) {
        memcpy(&e.first, name, 4);
        memcpy(&e.last, name + len - 4, 4);
    } else {
        e.first = (uint64_t)name[0] << 16 | (uint64_t)name[len / 2] << 8 | name[len - 1];
    }
    return e;
}

/* The hash table, with linear probing. Each entry holds the first and last 8 bytes of the name in
 * lower and in upper case. Clients send one or the other, so a lookup rarely has to read the
 * spec. */
static struct place {
    const struct cmd_spec *spec; /* NULL if the entry is free. */
    struct ends lower, upper;
    size_t len; /* 0 if the command was renamed. */
} places[PLACES];

/* The ASCII case bit of each byte. Or-ing it in makes the hash case-insensitive. */
#define FOLD 0x2020202020202020u

static inline uint32_t place_of(struct ends e, size_t len)
{
    uint64_t h = ((e.first | FOLD) + len) * 0xD6E8FEB86659FD93u;
    return (uint32_t)((h ^ (e.last | FOLD)) * 0xD6E8FEB86659FD93u >> 52);
}
static_assert(PLACES == 1u << (64 - 52), "place_of gives this many");

static inline bool place_holds(const struct place *p, struct bytes name, struct ends e)
{
    if (unlikely(p->len != name.len)) return false;
    bool same = (e.first == p->lower.first && e.last == p->lower.last) ||
                (e.first == p->upper.first && e.last == p->upper.last);
    if (likely(same) && name.len <= 16) return true;
    if (((e.first ^ p->lower.first) & ~FOLD) != 0) return false;
    return bytes_is(name, p->spec->name); /* The name is long or in mixed case. */
}

/* Returns the table entry that holds the name, or else the free entry where it would go. */
static inline struct place *place_by(struct bytes name)
{
    struct ends e = ends_of(name.data, name.len);
    uint32_t at = place_of(e, name.len);
    while (unlikely(!place_holds(&places[at], name, e)) && places[at].spec != NULL)
        at = (at + 1) % PLACES;
    return &places[at];
}

static const struct cmd_spec *find_own(struct bytes name)
{
    if (unlikely(name.len == 0 || name.len > NAME_MAX_BYTES)) return NULL;
    return place_by(name)->spec;
}

static struct ends ends_in_case(const char *name, bool upper)
{
    uint8_t text[NAME_MAX_BYTES];
    size_t len = strlen(name);
    for (size_t i = 0; i < len; i++)
        text[i] = (uint8_t)(upper ? toupper((uint8_t)name[i]) : tolower((uint8_t)name[i]));
    return ends_of(text, len);
}

static void fill_places(void)
{
    memset(places, 0, sizeof places);
    for (uint32_t i = 0; i < top_count; i++) {
        const char *name = rows[i].name;
        struct place *place = place_by(bytes_of(name));
        assert(place->spec == NULL); /* Fails if two families define the same command name. */
        *place = (struct place){.spec = &rows[i],
                                .lower = ends_in_case(name, false),
                                .upper = ends_in_case(name, true),
                                .len = strlen(name)};
    }
}

/* ---- rename-command, which gives commands other names for clients and scripts. The WAL and
 * COMMAND keep the original names. */

struct other_name {
    struct other_name *next;
    const struct cmd_spec *spec;
    size_t len;
    uint8_t text[];
};
static struct other_name *other_names;
static bool *nameless; /* By command id: true if rename-command has disabled the command. */
static uint32_t nameless_top;

COLD static struct other_name **find_other(struct bytes name)
{
    struct other_name **at = &other_names;
    while (*at != NULL && !bytes_equal_nocase(bytes_view((*at)->text, (*at)->len), name))
        at = &(*at)->next;
    return at;
}

const struct cmd_spec *commands_find(struct bytes name)
{
    const struct cmd_spec *spec = find_own(name);
    if (likely(spec != NULL) || other_names == NULL) return spec;
    const struct other_name *other = *find_other(name);
    return other != NULL ? other->spec : NULL;
}

static void drop_other(struct other_name **at)
{
    struct other_name *other = *at;
    *at = other->next;
    mem_free(MEM_NODE, other, sizeof *other + other->len);
}

void commands_own_names(void)
{
    while (other_names != NULL)
        drop_other(&other_names);
    memset(nameless, 0, rows_count * sizeof *nameless);
    nameless_top = 0;
    fill_places();
}

static void take_all_names(const struct cmd_spec *spec)
{
    nameless_top++;
    nameless[spec->id] = true;
    for (uint32_t i = 0; i < spec->subs_count; i++)
        nameless[spec->subs[i].id] = true;
}

const char *commands_rename(struct bytes from, struct bytes to)
{
    const struct cmd_spec *spec = commands_find(from);
    if (spec == NULL) return "there is no such command";
    if (find_own(from) != NULL)
        place_by(from)->len = 0;
    else
        drop_other(find_other(from));
    if (to.len == 0) {
        take_all_names(spec);
        return NULL;
    }
    if (commands_find(to) != NULL) return "a command with the new name already exists";
    struct other_name *other = mem_alloc(MEM_NODE, sizeof *other + to.len);
    *other = (struct other_name){.next = other_names, .spec = spec, .len = to.len};
    memcpy(other->text, to.data, to.len);
    other_names = other;
    return NULL;
}

bool commands_has_name(const struct cmd_spec *spec)
{
    return !nameless[spec->id];
}

const struct cmd_spec *commands_by_own_name(const char *name)
{
    for (uint32_t i = 0; i < top_count; i++)
        if (bytes_is(bytes_of(name), rows[i].name)) return &rows[i];
    return NULL;
}

const struct cmd_spec *commands_find_sub(const struct cmd_spec *container, struct bytes name)
{
    for (uint32_t i = 0; i < container->subs_count; i++)
        if (bytes_is(name, container->subs[i].name)) return &container->subs[i];
    return NULL;
}

const struct cmd_spec *commands_find_call(const struct bytes *argv, uint32_t argc)
{
    const struct cmd_spec *spec = commands_find(argv[0]);
    return spec != NULL && spec->subs != NULL && argc > 1 ? commands_find_sub(spec, argv[1]) : spec;
}

bool commands_is_secret(const struct request *rq, uint32_t i)
{
    const struct cmd_secrets *s = &rq->spec->secrets;
    if (s->from == SECRETS_NONE || i < s->from) return false;
    if (!s->command) return s->holds == NULL || s->holds(rq->argv, i);
    if (i == s->from) return false;
    /* Hide all arguments of an inner command that is unknown or wraps yet another one. */
    struct request inner = {.argv = rq->argv + s->from, .argc = rq->argc - s->from};
    inner.spec = commands_find_call(inner.argv, inner.argc);
    return inner.spec == NULL || inner.spec->secrets.command ||
           commands_is_secret(&inner, i - s->from);
}

const struct cmd_spec *commands_find_full(struct bytes name)
{
    const uint8_t *bar = name.len > 0 ? memchr(name.data, '|', name.len) : NULL;
    if (bar == NULL) return commands_find(name);
    size_t before = (size_t)(bar - name.data);
    const struct cmd_spec *container = commands_find(bytes_view(name.data, before));
    if (container == NULL) return NULL;
    return commands_find_sub(container, bytes_view(bar + 1, name.len - before - 1));
}

uint32_t commands_count(void)
{
    return rows_count;
}

uint32_t commands_top_count(void)
{
    return top_count;
}

uint32_t commands_named_count(void)
{
    return top_count - nameless_top;
}

const struct cmd_spec *commands_by_id(uint32_t id)
{
    return id < rows_count ? &rows[id] : NULL;
}

const char *commands_full_name(const struct cmd_spec *spec)
{
    return full_names[spec->id];
}

const struct cmd_spec *const *commands_by_opcode(void)
{
    return opcode_rows;
}

uint32_t commands_opcodes(void)
{
    return COUNT_OF(opcode_rows);
}

static void put_lower(char *to, const char *from)
{
    size_t at = strlen(to);
    for (; *from != 0 && at < 2 * NAME_MAX_BYTES - 1; from++)
        to[at++] = (char)(*from >= 'A' && *from <= 'Z' ? *from + 32 : *from);
    to[at] = 0;
}

static void join_tables(void)
{
    for (size_t t = 0; t < COUNT_OF(tables); t++)
        all[all_count++] = tables[t];
    for (const struct engine *const *e = engines; *e != NULL; e++) {
        if ((*e)->init != NULL) (*e)->init();
        if ((*e)->cmds != NULL) all[all_count++] = (*e)->cmds;
        for (uint32_t t = 0; t < (*e)->types_count; t++)
            engine_type_register(&(*e)->types[t]);
    }
}

/* A spec with arity 0 only adds subcommands to another family's container of the same name. */
static bool adds_only(const struct cmd_spec *row)
{
    return row->arity == 0;
}

/* Appends the subcommands that other tables add to a container. Returns their number. */
static uint32_t copy_added_subs(const char *name, struct cmd_spec *to)
{
    uint32_t n = 0;
    for (size_t t = 0; t < all_count; t++)
        for (uint32_t i = 0; i < all[t]->count; i++) {
            const struct cmd_spec *row = &all[t]->rows[i];
            if (!adds_only(row) || strcmp(row->name, name) != 0) continue;
            memcpy(to + n, row->subs, row->subs_count * sizeof *to);
            n += row->subs_count;
        }
    return n;
}

static void count_rows(void)
{
    for (size_t t = 0; t < all_count; t++)
        for (uint32_t i = 0; i < all[t]->count; i++) {
            top_count += !adds_only(&all[t]->rows[i]);
            rows_count += all[t]->rows[i].subs_count;
        }
    rows_count += top_count;
    assert(rows_count <= UINT16_MAX);
}

static void note_simple_calls(struct cmd_spec *spec)
{
    const uint32_t special =
        CMD_PROTECTED | CMD_NEEDS_ID | CMD_NEEDS_FIELDS | CMD_MOVABLE_KEYS | CMD_LINKED;
    uint32_t least = (uint32_t)(spec->arity < 0 ? -spec->arity : spec->arity);
    if (spec->spread != SPREAD_KEY || (spec->flags & special) || spec->subs != NULL ||
        spec->keys.first <= 0 || spec->keys.first != spec->keys.last ||
        (uint32_t)spec->keys.first >= least)
        return;
    spec->simple_argc.first = least;
    spec->simple_argc.count = spec->arity < 0 ? UINT32_MAX - least : 1;
}

static void copy_rows(void)
{
    count_rows();
    assert(rows_count <= ROWS_MAX);
    nameless = mem_zalloc(MEM_NODE, rows_count * sizeof *nameless);
    uint32_t top = 0, sub = top_count;
    for (size_t t = 0; t < all_count; t++)
        for (uint32_t i = 0; i < all[t]->count; i++) {
            if (adds_only(&all[t]->rows[i])) continue;
            struct cmd_spec *r = &rows[top++];
            *r = all[t]->rows[i];
            assert(strlen(r->name) <= NAME_MAX_BYTES);
            if (r->subs_count == 0) continue;
            r->subs = memcpy(&rows[sub], r->subs, r->subs_count * sizeof *rows);
            r->subs_count += (uint16_t)copy_added_subs(r->name, &rows[sub + r->subs_count]);
            sub += r->subs_count;
        }
    assert(sub == rows_count);
    for (uint32_t i = 0; i < rows_count; i++) {
        rows[i].id = (uint16_t)i;
        spec_apply_preset(&rows[i]);
        note_simple_calls(&rows[i]);
    }
}

static void name_rows(void)
{
    for (uint32_t i = 0; i < top_count; i++) {
        put_lower(full_names[i], rows[i].name);
        for (uint32_t k = 0; k < rows[i].subs_count; k++) {
            char *to = full_names[rows[i].subs[k].id];
            rows[rows[i].subs[k].id].container = &rows[i];
            put_lower(to, rows[i].name);
            put_lower(to, "|");
            put_lower(to, rows[i].subs[k].name);
        }
    }
}

/* This struct fails to compile if two families use the same opcode number. */
struct opcodes_taken {
#define X(number, name) char by_##number;
#include "shard/exec/opcode.def"
#undef X
};

static void map_opcodes(void)
{
#define X(number, name) opcode_rows[number] = commands_find(BYTES_LIT(#name));
#include "shard/exec/opcode.def"
#undef X
    /* Subcommands name their opcodes in their own specs. */
    for (uint32_t i = top_count; i < rows_count; i++)
        if (rows[i].opcode != OP_NONE) opcode_rows[rows[i].opcode] = &rows[i];
}

void commands_init(void)
{
    if (rows_count > 0) return;
    join_tables();
    copy_rows();
    name_rows();
    assert(top_count <= PLACES / 4);
    fill_places();
    map_opcodes();
}
