/* node/cluster/migration/migrate_keys.c: the work of MIGRATE, on its own thread. This node keeps serving
 * the keys until they are deleted, so they are watched:
 *
 *   here:   WATCH, PEXPIRETIME and DUMP of each key
 *   there:  RESTORE of each key
 *   here:   MULTI, DEL of each restored key, EXEC
 *
 * If a key changed meanwhile, EXEC does nothing and all keys are sent again, so no write is
 * lost. */
#include <stdio.h>

#include "node/cluster/migration/migrate_cmd.h"
#include "shard/base/assert.h"
#include "shard/resp/reply.h"

#define ROUNDS_MAX 100u

/* Sets the error reply, unless one is already set. Always returns false. */
static bool fail(struct migration *m, const char *what, struct bytes text)
{
    struct reply reply = {.out = &m->said, .proto = 2};
    if (m->said.len == 0)
        reply_errorf(&reply, "%s%.*s", what, (int)text.len, (const char *)text.data);
    return false;
}

static bool fail_here(struct migration *m)
{
    return fail(m, "IOERR error or timeout reading the keys of this node", bytes_view("", 0));
}

static bool read_here(struct migration *m, struct resp_value *v)
{
    if (!link_read(&m->here, v)) return fail_here(m);
    return v->type != RESP_ERROR || fail(m, "", v->text);
}

static bool read_there(struct migration *m, struct resp_value *v)
{
    return link_read(&m->there, v) ||
           fail(m, "IOERR error or timeout reading to target instance", bytes_view("", 0));
}

static bool take_error(struct migration *m, const struct resp_value *v)
{
    return v->type != RESP_ERROR || fail(m, "ERR Target instance replied with error: ", v->text);
}

/* ---- Reading the keys from this node. */

static void add_restore(struct migration *m, struct bytes key, int64_t expire_ms,
                        struct bytes payload)
{
    char when[NUM_I64_TEXT_MAX];
    size_t len = num_format_i64(when, expire_ms < 0 ? 0 : expire_ms);
    struct bytes argv[6] = {m->cluster ? BYTES_LIT("RESTORE-ASKING") : BYTES_LIT("RESTORE"), key,
                            bytes_view(when, len), payload};
    uint32_t argc = 4;
    if (expire_ms >= 0) argv[argc++] = BYTES_LIT("ABSTTL");
    if (m->replace) argv[argc++] = BYTES_LIT("REPLACE");
    link_add(&m->there, argv, argc);
}

static bool ask_here(struct migration *m)
{
    for (uint32_t i = 0; i < m->count; i++)
        if (m->state[i] != KEY_OUT) {
            LINK_ADD(&m->here, BYTES_LIT("WATCH"), m->keys[i]);
            LINK_ADD(&m->here, BYTES_LIT("PEXPIRETIME"), m->keys[i]);
            LINK_ADD(&m->here, BYTES_LIT("DUMP"), m->keys[i]);
        }
    return link_send(&m->here) || fail_here(m);
}

/* Reads the keys and builds the commands for the target. A key that was sent in an earlier round
 * and has since been deleted here is deleted there too. */
static bool gather(struct migration *m)
{
    assert(m->said.len == 0);
    struct resp_value v;
    if (!ask_here(m)) return false;
    for (uint32_t i = 0; i < m->count; i++) {
        if (m->state[i] == KEY_OUT) continue;
        if (!read_here(m, &v) || !read_here(m, &v)) return false;
        int64_t expire_ms = v.integer;
        if (!read_here(m, &v)) return false;
        if (!v.null) {
            add_restore(m, m->keys[i], expire_ms, v.text);
            m->state[i] = KEY_SENT;
        } else if (m->state[i] == KEY_SENT) {
            if (m->cluster) {
                LINK_ADD(&m->there, BYTES_LIT("CLIENT"), BYTES_LIT("REPLY"), BYTES_LIT("SKIP"));
                LINK_ADD(&m->there, BYTES_LIT("ASKING"));
            }
            LINK_ADD(&m->there, BYTES_LIT("DEL"), m->keys[i]);
        } else {
            m->state[i] = KEY_OUT;
        }
    }
    return true;
}

/* ---- Sending the keys to the target, and deleting them here. */

static bool has_any(const struct migration *m)
{
    for (uint32_t i = 0; i < m->count; i++)
        if (m->state[i] != KEY_OUT) return true;
    return false;
}

static bool greet(struct migration *m)
{
    assert(m->there.fd < 0);
    struct resp_value v;
    char host[256];
    (void)snprintf(host, sizeof host, "%.*s", (int)m->host.len, (const char *)m->host.data);
    if (!link_connect(&m->there, host, m->port)) {
        /* For a refused connection, use Redis's error text: Redis notices the refusal only when it
         * writes. */
        bool refused = m->there.failure == LINK_REFUSED;
        return fail(m,
                    refused ? "IOERR error or timeout writing to target instance"
                            : "IOERR error or timeout connecting to the client",
                    bytes_view("", 0));
    }
    /* Set the prepared commands aside: AUTH and SELECT go first. */
    struct buf commands = m->there.out;
    buf_init(&m->there.out, MEM_NODE);
    if (m->user.data != NULL)
        LINK_ADD(&m->there, BYTES_LIT("AUTH"), m->user, m->password);
    else if (m->password.data != NULL)
        LINK_ADD(&m->there, BYTES_LIT("AUTH"), m->password);
    LINK_ADD(&m->there, BYTES_LIT("SELECT"), m->db);
    bool ok = link_send(&m->there) ||
              fail(m, "IOERR error or timeout writing to target instance", bytes_view("", 0));
    for (int left = m->password.data != NULL ? 2 : 1; left > 0 && ok; left--)
        ok = read_there(m, &v) && take_error(m, &v);
    buf_free(&m->there.out);
    m->there.out = commands;
    return ok;
}

static bool send_all(struct migration *m)
{
    struct resp_value v;
    if (!link_send(&m->there))
        return fail(m, "IOERR error or timeout writing to target instance", bytes_view("", 0));
    for (uint32_t i = 0; i < m->count; i++) {
        if (m->state[i] == KEY_OUT) continue;
        assert(m->state[i] == KEY_SENT);
        if (!read_there(m, &v)) {
            /* The outcome for the remaining keys is unknown, so they stay here. */
            for (; i < m->count; i++)
                m->state[i] = KEY_OUT;
            return false;
        }
        if (!take_error(m, &v)) m->state[i] = KEY_OUT;
    }
    return true;
}

/* Deletes the keys that the target accepted. Returns false on an error, or if a key changed
 * after it was read. */
static bool delete_sent(struct migration *m)
{
    assert(!m->copy && has_any(m));
    struct resp_value v;
    uint32_t replies = 2;
    LINK_ADD(&m->here, BYTES_LIT("MULTI"));
    for (uint32_t i = 0; i < m->count; i++)
        if (m->state[i] == KEY_SENT) {
            LINK_ADD(&m->here, BYTES_LIT("DEL"), m->keys[i]);
            replies++;
        }
    LINK_ADD(&m->here, BYTES_LIT("EXEC"));
    if (!link_send(&m->here)) return fail_here(m);
    for (; replies > 0; replies--)
        if (!read_here(m, &v)) return false;
    for (uint32_t i = 0; i < v.count; i++)
        if (v.items[i].type == RESP_ERROR) return fail(m, "", v.items[i].text);
    return !v.null;
}

static void reply_with(struct migration *m, const char *status)
{
    struct reply reply = {.out = &m->said, .proto = 2};
    if (m->said.len == 0) reply_status(&reply, status);
}

void migrate_keys(struct migration *m)
{
    assert(m->here.fd >= 0);
    for (uint32_t round = 0; round < ROUNDS_MAX; round++) {
        if (!gather(m)) return;
        if (!has_any(m)) {
            reply_with(m, "NOKEY");
            return;
        }
        if (round == 0 && !greet(m)) return;
        bool whole = send_all(m);
        if (m->copy || !has_any(m) || delete_sent(m)) reply_with(m, "OK");
        if (!whole || m->said.len > 0) return;
        m->replace = true; /* The next round must overwrite the copies from this one. */
    }
    (void)fail(m, "ERR the keys change faster than they are sent: they are on both nodes now",
               bytes_view("", 0));
}
