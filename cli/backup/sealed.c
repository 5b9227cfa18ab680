#include "cli/backup/sealed.h"

#include "shard/base/base64.h"
#include "shard/resp/fields.h"
#include "shard/rt/cipher.h"

#define MARK "sealed "

static void set_lines(struct buf *to, struct bytes text)
{
    buf_free(to);
    buf_init(to, MEM_CONN);
    buf_add_bytes(to, text);
}

/* Called when the node would not encrypt the definitions. That is fine if it stores plain files,
 * and otherwise a failure. A 0.1.0 node lacks the command, and a user created for that version may
 * lack the permission. A user who cannot even read encryption-at-rest fails too. */
static void fail_unless_plain(struct peer *node)
{
    const char *name = "encryption-at-rest";
    const struct resp_value *reply = PEER_TRY(node, "CONFIG", "GET", name);
    if (reply->type != RESP_ERROR && !bytes_is(fields_get(reply, name)->text, "aes-256-gcm"))
        return;
    peer_fail(node, CLI_REFUSED, "upgrade the node, or grant this user +backup.seal",
              "the node refuses BACKUP.SEAL, so the users of an encrypted backup would be stored "
              "in plain text");
}

void sealed_make(struct peer *node, struct sealing *last, struct buf *lines)
{
    if (lines->len == 0) return;
    if (!bytes_equal(buf_bytes(lines), buf_bytes(&last->plain))) {
        PEER_SEND(node, BYTES_LIT("BACKUP.SEAL"), buf_bytes(lines));
        const struct resp_value *reply = peer_read(node);
        bool is_sealed = reply->type != RESP_ERROR && reply->text.len > 0;
        if (reply->type == RESP_ERROR) fail_unless_plain(node);
        if (node->failure != CLI_OK) {
            lines->len = 0;
            return;
        }
        set_lines(&last->plain, buf_bytes(lines));
        set_lines(&last->sealed, is_sealed ? BYTES_LIT(MARK) : buf_bytes(lines));
        if (is_sealed) {
            base64_encode(&last->sealed, reply->text);
            buf_add_byte(&last->sealed, '\n');
        }
    }
    set_lines(lines, buf_bytes(&last->sealed));
}

void sealed_forget(struct sealing *last)
{
    buf_free(&last->plain);
    buf_free(&last->sealed);
}

bool sealed_is(const struct buf *lines)
{
    struct bytes text = buf_bytes(lines);
    return fields_skip(&text, MARK);
}

bool sealed_open(struct buf *lines, const char *key_file)
{
    struct bytes text = buf_bytes(lines);
    if (!fields_skip(&text, MARK)) return true;
    struct buf sealed = {.tag = MEM_CONN}, why = {.tag = MEM_CONN};
    bool ok = key_file != NULL && base64_decode(&sealed, text) &&
              cipher_load(key_file, false, &why) == RC_OK;
    if (ok) lines->len = 0;
    ok = ok && cipher_unseal(lines, buf_bytes(&sealed)) == RC_OK;
    buf_free(&sealed);
    buf_free(&why);
    return ok;
}
