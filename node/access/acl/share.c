/* node/access/acl/share.c: converts users to and from the lists of words that node/cluster/catalog stores: the
 * name, the user's own rules joined by blanks, and then one word for each selector. Runs on
 * worker 0, or before the workers start. */
#include "cluster/bus/vault.h"
#include "node/access/acl/acl_priv.h"
#include "node/core/commands.h"
#include "node/operator/config/config.h"

static void report(const struct acl_user *u, acl_visitor *visit, void *ctx)
{
    struct buf text = {.tag = MEM_NODE}, ends = {.tag = MEM_NODE};
    user__print_own(u, &text);
    buf_add(&ends, &text.len, sizeof text.len);
    for (const struct acl_rights *r = &u->rights; (r = rights__next_own(r)) != NULL;) {
        buf_add_byte(&text, '(');
        rights__print(r, &text);
        buf_add_byte(&text, ')');
        buf_add(&ends, &text.len, sizeof text.len);
    }
    size_t parts = ends.len / sizeof(size_t), bytes = (1 + parts) * sizeof(struct bytes), from = 0;
    struct bytes *words = mem_alloc(MEM_NODE, bytes);
    uint32_t count = 1;
    words[0] = user_name(u);
    for (const size_t *end = (const void *)ends.data; parts-- > 0; from = *end++) {
        /* Skip duplicate selectors, which arise when a tool sends the same ACL SETUSER to every
         * node. */
        uint32_t same = 1;
        words[count] = bytes_view(text.data + from, *end - from);
        while (!bytes_equal(words[same], words[count]))
            same++;
        count += same == count;
    }
    visit(ctx, words, count);
    mem_free(MEM_NODE, words, bytes);
    buf_free(&text);
    buf_free(&ends);
}

static void report_all(const struct acl_users *all, acl_visitor *visit, void *ctx)
{
    for (uint32_t i = 0; i < all->count; i++)
        report(all->at[i], visit, ctx);
}

/* Builds a user from its words. On NULL, *why has the reason. */
static struct acl_user *user_of(const struct bytes *words, uint32_t count, struct buf *why)
{
    const char *error = user__refuse_name(words[0]);
    struct acl_user *u = error == NULL ? user__new(words[0]) : NULL;
    for (struct bytes rest = count > 1 ? words[1] : BYTES_LIT(""); error == NULL && rest.len > 0;) {
        const uint8_t *blank = memchr(rest.data, ' ', rest.len);
        size_t len = blank != NULL ? (size_t)(blank - rest.data) : rest.len,
               used = len + (blank != NULL);
        error = user__apply(u, bytes_view(rest.data, len));
        rest = bytes_view(rest.data + used, rest.len - used);
    }
    for (uint32_t i = 2; error == NULL && i < count; i++)
        error = user__apply(u, words[i]);
    if (error == NULL) return u;
    buf_addf(why, "%s", error);
    user__free(u);
    return NULL;
}

void acl_each_user(acl_visitor *visit, void *ctx)
{
    report_all(&acl__users, visit, ctx);
}

bool acl_each_user_in_file(acl_visitor *visit, void *ctx, struct buf *why)
{
    struct acl_users all = {.at = NULL};
    if (acl_opts.file[0] == 0) buf_addf(why, "%s", ACL_NO_FILE);
    if (why->len > 0 || !acl__read_file(&all, why)) return false;
    acl__complete(&all);
    report_all(&all, visit, ctx);
    users__free(&all);
    return true;
}

bool acl_each_user_as_saved(acl_visitor *visit, void *ctx, struct buf *why)
{
    struct acl_users all = {.at = NULL};
    if (acl_opts.file[0] != 0) return acl_each_user_in_file(visit, ctx, why);
    for (uint32_t i = 0; i < acl__users.count; i++)
        (void)users__put(&all, user__copy(acl__users.at[i]));
    acl__complete(&all);
    report_all(&all, visit, ctx);
    users__free(&all);
    return true;
}

bool acl_edit_user(const struct acl_edit *edit, acl_visitor *visit, void *ctx, struct buf *why)
{
    struct acl_user *u = user_of(edit->words, edit->count, why);
    bool ok =
        u != NULL &&
        user__apply_all(u, edit->rules, edit->rules_count,
                        user_is_role(u) ? "ACL SETROLE modifier" : "ACL SETUSER modifier", why);
    if (ok) report(u, visit, ctx);
    user__free(u);
    return ok;
}

bool acl_is_built_in(const struct bytes *words, uint32_t count)
{
    return count == 2 && bytes_equal(words[0], BYTES_LIT("default")) &&
           bytes_equal(words[1], BYTES_LIT("on nopass sanitize-payload ~* &* +@all"));
}

bool acl_is_plain_default(const struct bytes *words, uint32_t count)
{
    const struct bytes head = BYTES_LIT("on sanitize-payload #"), tail = BYTES_LIT(" ~* &* +@all");
    return acl_is_built_in(words, count) ||
           (count == 2 && bytes_equal(words[0], BYTES_LIT("default")) &&
            words[1].len == head.len + SHA256_TEXT + tail.len &&
            memcmp(words[1].data, head.data, head.len) == 0 &&
            memcmp(words[1].data + head.len + SHA256_TEXT, tail.data, tail.len) == 0);
}

bool acl_put_user(const struct bytes *words, uint32_t count, struct buf *why)
{
    struct acl_user *u = user_of(words, count, why);
    if (u == NULL && user__refuse_name(words[0]) == NULL) u = user__new(words[0]);
    if (u != NULL && !acl__put(u)) {
        buf_addf(why, "too many users");
        user__free(u);
    }
    return why->len == 0;
}

void acl_remove_user(struct bytes name)
{
    if (!bytes_equal(name, BYTES_LIT("default"))) (void)acl__remove(name);
}

struct bus_vault acl_vault = {.lock = PTHREAD_MUTEX_INITIALIZER};

static const struct cmd_spec *find_meet(void)
{
    return commands_find_sub(commands_by_own_name("cluster"), BYTES_LIT("meet"));
}

static bool is_admin(const struct acl_user *u, const struct cmd_spec *meet)
{
    bool may = false;
    for (const struct acl_rights *r = &u->rights; r != NULL; r = r->next)
        may |= rights__may_command(r, meet);
    return may && u->on && u->workspace.len == 0;
}

void user__note_password(const struct acl_user *u, struct bytes password)
{
    if (config.cluster_enabled && !u->no_password && is_admin(u, find_meet()))
        bus_vault_note(&acl_vault, password);
}

static void report_passwords(const struct acl_user *u, const struct cmd_spec *meet,
                             void (*visit)(void *ctx, struct bytes hash), void *ctx)
{
    const struct acl_item *i;
    if (!is_admin(u, meet)) return;
    if (u->no_password) visit(ctx, BYTES_LIT(""));
    for (size_t at = 0; (i = list__next(&u->passwords, &at)) != NULL;)
        visit(ctx, item_text(i));
}

void acl_each_admin_password(void (*visit)(void *ctx, struct bytes hash), void *ctx)
{
    const struct cmd_spec *meet = find_meet();
    report_passwords(users__by_id(ACL_DEFAULT), meet, visit, ctx);
    for (uint32_t i = 0; i < acl__users.count; i++)
        if (acl__users.at[i]->id != ACL_DEFAULT)
            report_passwords(acl__users.at[i], meet, visit, ctx);
}
