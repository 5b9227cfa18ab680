/* node/access/acl/user.c: one user: its flags, passwords and selectors, and the parsing and printing of
 * its rules. Rules about commands, keys and channels go to rights.c. A worker edits a private
 * copy of a user, which then replaces the one in force. */
#include "node/access/acl/acl_priv.h"
#include "shard/resp/fields.h"

#define BAD_HASH                                                                                   \
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal "      \
    "characters"
#define LONG_PASSWORD                                                                              \
    "A password can have at most 16384 bytes, since a client cannot send more before it logs in"
#define TOO_MANY_RULES "a user has at most %u rules", USER_RULES_MAX
#define ROLES_BYTES_MAX 4096u
#define NO_PASSWORD "The password you are trying to remove from the user does not exist"

struct acl_user *user__new(struct bytes name)
{
    struct acl_user *u = mem_zalloc(MEM_NODE, sizeof *u + name.len + 1);
    u->name_len = name.len;
    if (name.len > 0) memcpy(u->name, name.data, name.len);
    buf_init(&u->passwords, MEM_NODE);
    buf_init(&u->roles, MEM_NODE);
    rights__init(&u->rights);
    u->rights.all_channels = acl_opts.all_channels != 0;
    return u;
}

static void free_following(struct acl_rights *last)
{
    while (last->next != NULL) {
        struct acl_rights *r = last->next;
        last->next = r->next;
        rights__free(r);
        mem_free(MEM_NODE, r, sizeof *r);
    }
}

static void clear_selectors(struct acl_user *u)
{
    free_following(&u->rights);
}

void user__free(struct acl_user *u)
{
    if (u == NULL) return;
    clear_selectors(u);
    rights__free(&u->rights);
    buf_free(&u->passwords);
    buf_free(&u->roles);
    mem_free(MEM_NODE, u, sizeof *u + u->name_len + 1);
}

static struct acl_rights *add_selector(struct acl_user *u)
{
    struct acl_rights **last = &u->rights.next;
    while (*last != NULL)
        last = &(*last)->next;
    return *last = mem_zalloc(MEM_NODE, sizeof **last);
}

struct acl_user *user__copy(const struct acl_user *from)
{
    struct acl_user *u = mem_alloc(MEM_NODE, sizeof *u + from->name_len + 1);
    memcpy(u, from, sizeof *u + from->name_len + 1);
    buf_init(&u->passwords, MEM_NODE);
    buf_add_bytes(&u->passwords, buf_bytes(&from->passwords));
    buf_init(&u->roles, MEM_NODE);
    buf_add_bytes(&u->roles, buf_bytes(&from->roles));
    rights__copy(&u->rights, &from->rights);
    for (const struct acl_rights *r = &from->rights; (r = rights__next_own(r)) != NULL;)
        rights__copy(add_selector(u), r);
    return u;
}

/* ---- A user's roles */

struct bytes acl_role_name(struct bytes role, struct acl_role_name *storage)
{
    size_t len = role.len < sizeof storage->text ? role.len : sizeof storage->text - 1;
    storage->text[0] = ' ';
    if (len > 0) memcpy(storage->text + 1, role.data, len);
    return bytes_view(storage->text, len + 1);
}

bool acl_lists_role(struct bytes roles, struct bytes role)
{
    while (roles.len > 0)
        if (bytes_equal(fields_cut(&roles, ','), role)) return true;
    return false;
}

static const char *apply_roles(struct acl_user *u, struct bytes list)
{
    struct acl_role_name storage;
    u->roles.len = 0;
    do {
        struct bytes role = fields_cut(&list, ',');
        const char *error = user__refuse_name(acl_role_name(role, &storage));
        if (error != NULL) return error;
        if (acl_lists_role(buf_bytes(&u->roles), role)) continue;
        if (u->roles.len > ROLES_BYTES_MAX)
            return "The names of a user's roles can have 4096 bytes";
        if (u->roles.len > 0) buf_add_byte(&u->roles, ',');
        buf_add_bytes(&u->roles, role);
    } while (list.len > 0);
    return NULL;
}

void user__follow_roles(struct acl_user *u, const struct acl_users *all)
{
    struct acl_role_name storage;
    struct acl_rights *last = &u->rights;
    while (rights__next_own(last) != NULL)
        last = last->next;
    free_following(last);
    for (struct bytes rest = buf_bytes(&u->roles); rest.len > 0;) {
        const struct acl_user *role =
            users__find(all, acl_role_name(fields_cut(&rest, ','), &storage));
        for (const struct acl_rights *r = role != NULL ? &role->rights : NULL; r != NULL;
             r = r->next) {
            last = last->next = mem_alloc(MEM_NODE, sizeof *last);
            rights__copy(last, r);
            last->is_of_role = true;
        }
    }
}

bool user__has_known_roles(const struct acl_user *u, const struct acl_users *all, struct buf *why)
{
    struct acl_role_name storage;
    for (struct bytes rest = buf_bytes(&u->roles); rest.len > 0;) {
        struct bytes role = fields_cut(&rest, ',');
        if (users__find(all, acl_role_name(role, &storage)) != NULL) continue;
        buf_addf(why, ACL_NO_ROLE, (int)role.len, (const char *)role.data);
        return false;
    }
    return true;
}

/* ---- A user's passwords */

static bool is_hash(struct bytes text)
{
    for (size_t i = 0; i < text.len; i++)
        if (!(text.data[i] >= '0' && text.data[i] <= '9') &&
            !(text.data[i] >= 'a' && text.data[i] <= 'f'))
            return false;
    return text.len == SHA256_TEXT;
}

/* Adds a password (">text" or "#hash") or removes one ("<text" or "!hash"). */
static const char *apply_password(struct acl_user *u, struct bytes rule)
{
    char sum[SHA256_TEXT];
    struct bytes text = bytes_view(rule.data + 1, rule.len - 1), hash = text;
    char sign = (char)rule.data[0];
    if (text.len > PASSWORD_MAX && sign == '>') return LONG_PASSWORD;
    if (text.len > PASSWORD_MAX && sign == '<') return NO_PASSWORD;
    if (sign == '>' || sign == '<') {
        sha256_text(text, sum);
        hash = bytes_view(sum, sizeof sum);
    }
    if (!is_hash(hash)) return BAD_HASH;
    struct acl_item *i = list__find(&u->passwords, 0, hash);
    if (sign == '<' || sign == '!') {
        if (i == NULL) return NO_PASSWORD;
        list__drop(&u->passwords, i);
        return NULL;
    }
    if (i == NULL) list__add(&u->passwords, 0, hash);
    u->no_password = false;
    return NULL;
}

/* The comparison covers every byte of every stored hash, so its timing reveals nothing about
 * them. */
bool user__may_log_in(const struct acl_user *u, struct bytes password)
{
    char sum[SHA256_TEXT];
    if (password.len > PASSWORD_MAX) return u->no_password && u->on;
    sha256_text(password, sum);
    return user__may_log_in_by_hash(u, sum);
}

bool user__may_log_in_by_hash(const struct acl_user *u, const char *sum)
{
    const struct acl_item *i;
    bool same = u->no_password;
    for (size_t at = 0; (i = list__next(&u->passwords, &at)) != NULL;) {
        uint8_t differs = 0;
        for (size_t k = 0; k < SHA256_TEXT; k++)
            differs |= (uint8_t)(i->text[k] ^ (uint8_t)sum[k]);
        same |= differs == 0;
    }
    return same && u->on;
}

/* ---- Applying rules to a user */

/* Adds a selector, such as "(~key +get)", whose words are rules for rights__apply(). */
static const char *apply_selector(struct acl_user *u, struct bytes rule)
{
    struct acl_rights *r = add_selector(u);
    rights__init(r);
    r->all_channels = acl_opts.all_channels != 0;
    const char *error = NULL;
    for (size_t at = 1, end = rule.len - 1; error == NULL && at < end;) {
        size_t from = at;
        while (at < end && rule.data[at] != ' ')
            at++;
        if (at > from) error = rights__apply(r, bytes_view(rule.data + from, at - from));
        at += at < end;
    }
    return error;
}

static void reset(struct acl_user *u)
{
    clear_selectors(u);
    rights__free(&u->rights);
    rights__init(&u->rights);
    u->rights.all_channels = acl_opts.all_channels != 0;
    u->passwords.len = u->roles.len = 0;
    u->workspace.len = 0;
    u->on = u->no_password = u->skip_sanitize = false;
}

const char *user__apply(struct acl_user *u, struct bytes rule)
{
    if (rule.len == 0) return NULL;
    if (rule.data[0] == '(' && rule.data[rule.len - 1] == ')') return apply_selector(u, rule);
    if (user_is_role(u) && !bytes_is(rule, "clearselectors"))
        return rights__apply(&u->rights, rule);
    if (strchr("><#!", rule.data[0]) != NULL && rule.data[0] != 0) return apply_password(u, rule);
    if (bytes_is(rule, "on") || bytes_is(rule, "off")) {
        u->on = bytes_is(rule, "on");
    } else if (bytes_is(rule, "nopass") || bytes_is(rule, "resetpass")) {
        u->no_password = bytes_is(rule, "nopass");
        u->passwords.len = 0;
    } else if (bytes_is(rule, "sanitize-payload") || bytes_is(rule, "skip-sanitize-payload")) {
        u->skip_sanitize = bytes_is(rule, "skip-sanitize-payload");
    } else if (bytes_is(rule, "noworkspace")) {
        u->workspace.len = 0;
    } else if (fields_skip(&rule, "workspace=")) {
        if (!scope_from_id(rule, &u->workspace) || u->workspace.len == 0)
            return "Not the id of a workspace: WS LIST shows them";
    } else if (fields_skip(&rule, "role=")) {
        return apply_roles(u, rule);
    } else if (bytes_is(rule, "resetroles")) {
        u->roles.len = 0;
    } else if (bytes_is(rule, "clearselectors")) {
        clear_selectors(u);
    } else if (bytes_is(rule, "reset")) {
        reset(u);
    } else {
        return rights__apply(&u->rights, rule);
    }
    return NULL;
}

/* Returns how many words make up the selector that starts at words[0], or 0 if it is not closed. */
static uint32_t selector_words(const struct bytes *words, uint32_t n)
{
    for (uint32_t i = 0; i < n; i++)
        if (words[i].len > 0 && words[i].data[words[i].len - 1] == ')') return i + 1;
    return 0;
}

static void say_unmatched(struct bytes word, struct buf *why_out)
{
    buf_addf(why_out, "Unmatched parenthesis in acl selector starting at '%.*s'.",
             (int)(word.len < 128 ? word.len : 128), (const char *)word.data);
}

static void say_wrong(const char *where, struct bytes rule, const char *error, struct buf *why_out)
{
    buf_addf(why_out, "Error in %s '%.*s': %s", where, (int)(rule.len < 128 ? rule.len : 128),
             (const char *)rule.data, error);
}

static uint32_t count_rules(const struct acl_user *u)
{
    size_t at = 0;
    uint32_t n = 0;
    while (list__next(&u->passwords, &at) != NULL)
        n++;
    for (const struct acl_rights *r = &u->rights; r != NULL; r = r->next)
        /* Allow for the fixed words that printing adds, such as "resetchannels". */
        n += 6 + rights__count(r);
    return n;
}

bool user__apply_all(struct acl_user *u, const struct bytes *words, uint32_t n, const char *where,
                     struct buf *why_out)
{
    size_t said = why_out->len;
    if (n > USER_RULES_MAX) {
        buf_addf(why_out, TOO_MANY_RULES);
        return false;
    }
    struct buf rule;
    const char *error = NULL;
    buf_init(&rule, MEM_NODE);
    for (uint32_t i = 0, count; error == NULL && i < n; i += count) {
        bool selects = words[i].len > 0 && words[i].data[0] == '(';
        count = selects ? selector_words(words + i, n - i) : 1;
        if (count == 0) {
            say_unmatched(words[i], why_out);
            break;
        }
        rule.len = 0;
        for (uint32_t k = 0; k < count; k++) {
            if (k > 0) buf_add_byte(&rule, ' ');
            buf_add_bytes(&rule, words[i + k]);
        }
        error = user__apply(u, buf_bytes(&rule));
        if (error != NULL) say_wrong(where, buf_bytes(&rule), error, why_out);
    }
    buf_free(&rule);
    for (uint32_t i = 0; why_out->len == said && i < n; i++)
        if (words[i].len > 0 && words[i].data[0] == '>')
            user__note_password(u, bytes_view(words[i].data + 1, words[i].len - 1));
    if (why_out->len == said && count_rules(u) > USER_RULES_MAX) buf_addf(why_out, TOO_MANY_RULES);
    return why_out->len == said;
}

/* ---- Printing a user as rules */

void user__print_own(const struct acl_user *u, struct buf *out)
{
    const struct acl_item *i;
    if (user_is_role(u)) {
        rights__print(&u->rights, out);
        return;
    }
    buf_addf(out, "%s%s %s", u->on ? "on" : "off", u->no_password ? " nopass" : "",
             u->skip_sanitize ? "skip-sanitize-payload" : "sanitize-payload");
    for (size_t at = 0; (i = list__next(&u->passwords, &at)) != NULL;) {
        buf_add_bytes(out, BYTES_LIT(" #"));
        buf_add_bytes(out, item_text(i));
    }
    if (u->workspace.len > 0) {
        char id[SCOPE_ID_TEXT];
        buf_add_bytes(out, BYTES_LIT(" workspace="));
        buf_add_bytes(out, scope_id(scope_bytes(&u->workspace), id));
    }
    if (u->roles.len > 0)
        buf_addf(out, " role=%.*s", (int)u->roles.len, (const char *)u->roles.data);
    buf_add_byte(out, ' ');
    rights__print(&u->rights, out);
}

void user__print(const struct acl_user *u, struct buf *out)
{
    buf_addf(out, user_is_role(u) ? "role%s " : "user %s ", u->name);
    user__print_own(u, out);
    for (const struct acl_rights *r = &u->rights; (r = rights__next_own(r)) != NULL;) {
        buf_add_bytes(out, BYTES_LIT(" ("));
        rights__print(r, out);
        buf_add_byte(out, ')');
    }
}

const char *acl_refuse_user_name(struct bytes name)
{
    if (name.len > USER_NAME_MAX) return "Usernames can't be longer than 512 bytes";
    for (size_t i = 0; i < name.len; i++)
        if (name.data[i] == ' ' || name.data[i] == 0)
            return "Usernames can't contain spaces or null characters";
    return NULL;
}

const char *user__refuse_name(struct bytes name)
{
    if (!acl_is_role(name)) return acl_refuse_user_name(name);
    bool is_plain = name.len > 1 && name.len <= 1 + USER_NAME_MAX;
    for (size_t i = 1; is_plain && i < name.len; i++)
        is_plain = name.data[i] > ' ' && strchr(",\"'\\", name.data[i]) == NULL;
    return is_plain ? NULL
                    : "A role's name has 1 to 512 bytes, without white space, commas, quotes or "
                      "backslashes";
}
