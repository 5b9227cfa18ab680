/* node/operator/http/settings_list.c: /api/v1/settings, which says what each setting means. It runs on
 * the thread of the request, and reads only constant tables: the directives of node/operator/config, and
 * the manual's sentences, which the build embeds. It reveals no setting's current value. */
#include "node/operator/config/rows.h"
#include "node/operator/http/http_priv.h"

static void add_member(struct buf *out, const char *name, struct bytes text)
{
    buf_addf(out, ",\"%s\":", name);
    to_json_text(out, text);
}

static void add_setting(struct buf *out, const struct directive *d, struct bytes meanings)
{
    bool is_ignored = d->mode == MODE_KEPT || d->mode == MODE_SILENT;
    const char *mode = is_ignored                              ? "ignored"
                       : d->mode == MODE_REFUSED               ? "refused"
                       : d->mode == MODE_START || d->immutable ? "start"
                                                               : "live";
    struct bytes meaning = fields_text(meanings, d->name);
    if (meaning.len == 0 && d->why != NULL) meaning = bytes_of(d->why);
    buf_addf(out, "{\"name\":\"%s\",\"mode\":\"%s\",\"shared\":%s,\"size\":%s", d->name, mode,
             d->shared ? "true" : "false", d->type == CONFIG_SIZE ? "true" : "false");
    add_member(out, "alias", bytes_of(d->alias != NULL ? d->alias : ""));
    add_member(out, "default", bytes_of(d->preset));
    add_member(out, "meaning", meaning);
    buf_addf(out, ",\"choices\":[%s", d->type == CONFIG_BOOL ? "\"yes\",\"no\"" : "");
    for (const struct config_name *n = d->names; n != NULL && n->name != NULL; n++)
        buf_addf(out, "%s\"%s\"", n == d->names ? "" : ",", n->name);
    buf_addf(out, "]}");
}

void http__settings(struct exchange *x)
{
    static const struct config_subject *const subjects[] = {
#define X(subject) &config__##subject,
#include "node/operator/config/subjects.def"
#undef X
    };
    struct bytes meanings = http__embedded("settings.txt");
    const char *before = "{\"settings\":[";
    for (size_t i = 0; i < COUNT_OF(subjects); i++)
        for (uint32_t k = 0; k < subjects[i]->count; k++) {
            if (subjects[i]->rows[k].hidden) continue;
            buf_add_bytes(&x->body, bytes_of(before));
            add_setting(&x->body, &subjects[i]->rows[k], meanings);
            before = ",";
        }
    buf_addf(&x->body, "]}");
    http__respond_json(x);
}
