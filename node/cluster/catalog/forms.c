/* node/cluster/catalog/forms.c: definitions written as the commands that create them, for operators and
 * for the catalog's own connection. Any thread may call it. */
#include "node/access/acl/acl.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "shard/resp/fields.h"

static const struct form {
    enum def_kind kind;
    const char *name, *command;
    uint32_t from, to; /* The range of the definition's words that are the command's arguments. */
} forms[] = {
    {DEF_ALIAS, "alias", "FT.ALIASUPDATE", 0, 2},
    {DEF_WORDS, "dictionary", "FT.DICTADD", 0, UINT32_MAX},
    {DEF_LIBRARY, "library", "FUNCTION LOAD REPLACE", 1, 2},
    {DEF_INDEX, "index", "FT.CREATE", 0, UINT32_MAX},
    {DEF_RULE, "retention", "TEMPORAL.RETAIN", 0, 2},
    {DEF_USER, "user", "ACL SETUSER", 0, 1},
    {DEF_WORKSPACE, "workspace", "WS CREATE", 1, UINT32_MAX},
    {0, "definition", "", 0, UINT32_MAX},
};

static const struct form *form_of(enum def_kind kind)
{
    const struct form *f = forms;
    while (f->kind != 0 && f->kind != kind)
        f++;
    return f;
}

const char *def_kind_name(enum def_kind kind)
{
    return form_of(kind)->name;
}

static void say_words(struct bytes text, void (*word)(void *ctx, struct bytes text), void *ctx)
{
    while (text.len > 0)
        word(ctx, fields_cut(&text, ' '));
}

void def_say_command(const struct def *d, void (*word)(void *ctx, struct bytes text), void *ctx)
{
    const struct form *f = form_of(def_kind(d));
    bool is_role = f->kind == DEF_USER && acl_is_role(d->words[0]);
    say_words(bytes_of(is_role ? "ACL SETROLE" : f->command), word, ctx);
    for (uint32_t i = f->from; i < f->to && i < d->count; i++)
        word(ctx, bytes_view(d->words[i].data + is_role, d->words[i].len - is_role));
    if (f->kind != DEF_USER) return;
    say_words(bytes_of(is_role ? ACL_ROLE_RESET : "reset"), word, ctx);
    say_words(def_word(d, 1), word, ctx);
    for (uint32_t i = 2; i < d->count; i++)
        word(ctx, d->words[i]);
}
