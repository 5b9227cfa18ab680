/* node/operator/http/sample.c: POST /api/v1/sample runs one step of loading or removing the sample data
 * (shard/sample), with the rights of the user who asks. It runs on the thread of the HTTP
 * connection. */
#include "node/operator/http/http_priv.h"

#include "shard/sample/sample.h"

struct loader {
    struct sample sample;
    struct exchange *x;
};

static void send_command(struct sample *s, struct bytes key, const struct bytes *argv,
                         uint32_t argc)
{
    (void)key;
    link_add(&container_of(s, struct loader, sample)->x->upstream, argv, argc);
}

static bool receive_reply(struct sample *s, struct resp_value *out)
{
    return http__reply(container_of(s, struct loader, sample)->x, out);
}

/* Leaves *out as it is if the request has no such member. */
static bool read_number(struct exchange *x, const char *name, uint32_t max, uint32_t *out)
{
    json_ref member = json_get(x->json, name);
    if (member == NULL) return true;
    int64_t n;
    if (!json_integer_of(member, &n) || n < 0 || n > max)
        return http__refuse(x, 400, "\"%s\" must be a whole number from 0 to %u.", name, max);
    *out = (uint32_t)n;
    return true;
}

void http__sample(struct exchange *x)
{
    struct loader loader = {.x = x,
                            .sample = {.sizes = SAMPLE_DEFAULT_SIZES,
                                       .removes = http_json_is_true(x->json, "remove"),
                                       .send = send_command,
                                       .receive = receive_reply}};
    struct sample *s = &loader.sample;
    uint32_t step = 0;
    if (!read_number(x, "step", INT32_MAX, &step) ||
        !read_number(x, "keys", SAMPLE_KEYS_MAX, &s->sizes.keys) ||
        !read_number(x, "vectors", SAMPLE_VECTORS_MAX, &s->sizes.vectors) ||
        !read_number(x, "nodes", SAMPLE_NODES_MAX, &s->sizes.nodes) || !http__select_db(x))
        return;
    enum sample_result result = sample_run(s, step);
    if (result == SAMPLE_CONFLICT) (void)http__refuse(x, 409, "%s.", s->why);
    if (result == SAMPLE_ERROR)
        (void)http__refuse(x, strncmp(s->why, "NOPERM", 6) == 0 ? 403 : 400, "%s", s->why);
    if (result != SAMPLE_OK) return;
    buf_addf(&x->body, "{\"step\":%u,\"steps\":%u,\"doing\":\"%s\"}", step, s->steps, s->doing);
    http__respond_json(x);
}
