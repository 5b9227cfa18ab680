/* node/operator/http/projection.c: /api/v1/projection, the principal components of the vectors of an
 * index. It runs on the connection's thread and reads with the user's own commands. It fits the
 * axes to a sample and then projects each vector as it arrives, because holding all vectors
 * would count against maxmemory and could evict keys. */
#include "node/operator/http/http_priv.h"

#include <math.h>

#include "engines/search/vector/blob.h"
#include "node/operator/http/pca.h"
#include "shard/base/num.h"

#define POINTS_PRESET 5000
#define POINTS_MAX 50000
#define SAMPLE_NUMBERS_MAX (512u << 10)
#define PIPELINE_KEYS 128u
#define LABEL_BYTES_MAX 256u

struct document {
    struct bytes key, label; /* label.data is NULL if there is no label. */
    /* False if the document was deleted or changed before it could be projected. */
    bool placed;
    double point[PCA_AXES];
};
struct projection {
    struct exchange *x;
    struct arena arena;
    struct bytes index, field, label_field;
    enum vector_type type;
    uint32_t dim;
    bool cosine;
    int64_t total;
    struct document *documents;
    size_t count, sample_count;
    double *vector, *sample;
    struct pca pca;
};

static struct bytes copy(struct projection *p, struct bytes text)
{
    return text.len == 0 ? BYTES_LIT("")
                         : bytes_view(memcpy(arena_alloc(&p->arena, text.len), text.data, text.len),
                                      text.len);
}

static void take_vector_field(struct projection *p, const struct resp_value *attribute)
{
    static const char *const types[] = {
        [VECTOR_FLOAT32] = "FLOAT32",   [VECTOR_FLOAT64] = "FLOAT64", [VECTOR_FLOAT16] = "FLOAT16",
        [VECTOR_BFLOAT16] = "BFLOAT16", [VECTOR_INT8] = "INT8",       [VECTOR_UINT8] = "UINT8"};
    for (size_t i = 0; i < COUNT_OF(types); i++)
        if (bytes_is(fields_get(attribute, "data_type")->text, types[i]))
            p->type = (enum vector_type)i;
    p->field = copy(p, fields_get(attribute, "identifier")->text);
    p->dim = (uint32_t)fields_get(attribute, "dim")->integer;
    p->cosine = bytes_is(fields_get(attribute, "distance_metric")->text, "COSINE");
}

static bool read_schema(struct projection *p)
{
    struct exchange *x = p->x;
    struct resp_value info;
    struct bytes field = http_json_text(x->json, "field", ""),
                 label = http_json_text(x->json, "label", "");
    p->index = http_json_text(x->json, "index", "");
    p->label_field = label;
    if (p->index.len == 0) return http__refuse(x, 400, "Name the index: {\"index\": \"docs\"}.");
    LINK_ADD(&x->upstream, BYTES_LIT("FT.INFO"), p->index);
    if (!http__good_reply(x, &info)) return false;
    if (bytes_is(fields_get(fields_get(&info, "index_definition"), "key_type")->text, "JSON"))
        return http__refuse(x, 400,
                            "The index is ON JSON. Only the vectors of hashes can be projected.");
    const struct resp_value *attributes = fields_get(&info, "attributes");
    for (uint32_t i = 0; i < attributes->count; i++) {
        const struct resp_value *a = &attributes->items[i];
        struct bytes name = fields_get(a, "attribute")->text,
                     stored_as = fields_get(a, "identifier")->text;
        bool wanted = field.len == 0 || bytes_equal(field, name) || bytes_equal(field, stored_as);
        if (wanted && p->dim == 0 && bytes_is(fields_get(a, "type")->text, "VECTOR"))
            take_vector_field(p, a);
        if (bytes_equal(label, name)) p->label_field = copy(p, stored_as);
    }
    return p->dim > 0 ||
           http__refuse(x, 400, "The index has no such vector field. FT.INFO lists its fields.");
}

static bool find_keys(struct projection *p)
{
    struct exchange *x = p->x;
    struct resp_value found;
    char number[NUM_I64_TEXT_MAX];
    json_ref given = json_get(x->json, "limit");
    int64_t limit = POINTS_PRESET;
    if ((given != NULL && !json_integer_of(given, &limit)) || limit < 1 || limit > POINTS_MAX)
        return http__refuse(x, 400, "\"limit\" must be from 1 to %d.", POINTS_MAX);
    LINK_ADD(&x->upstream, BYTES_LIT("FT.SEARCH"), p->index, http_json_text(x->json, "query", "*"),
             BYTES_LIT("NOCONTENT"), BYTES_LIT("LIMIT"), BYTES_LIT("0"),
             bytes_view(number, num_format_i64(number, limit)), BYTES_LIT("DIALECT"),
             BYTES_LIT("2"));
    if (!http__good_reply(x, &found)) return false;
    const struct resp_value *results = fields_get(&found, "results");
    p->total = fields_get(&found, "total_results")->integer;
    p->count = results->count;
    p->documents = arena_alloc(&p->arena, p->count * sizeof *p->documents);
    for (size_t i = 0; i < p->count; i++)
        p->documents[i] =
            (struct document){.key = copy(p, fields_get(&results->items[i], "id")->text)};
    return true;
}

/* Decodes the blob into p->vector. */
static bool decode(struct projection *p, struct bytes blob)
{
    double length;
    if (blob_read(p->type, p->dim, blob, p->vector, &length) != RC_OK) return false;
    for (uint32_t k = 0; k < p->dim && p->cosine && length > 0; k++)
        p->vector[k] /= length;
    return true;
}

typedef void visitor(struct projection *p, struct document *d, const struct resp_value *label);

static void add_to_sample(struct projection *p, struct document *d, const struct resp_value *label)
{
    (void)d;
    (void)label;
    memcpy(p->sample + p->sample_count++ * p->dim, p->vector, p->dim * sizeof *p->vector);
}

static void place(struct projection *p, struct document *d, const struct resp_value *label)
{
    struct bytes text = label->text;
    while (text.len > LABEL_BYTES_MAX ||
           (text.len > 0 && text.len < label->text.len && (text.data[text.len] & 0xc0) == 0x80))
        text.len--; /* Do not cut inside a UTF-8 character. */
    if (!label->null) d->label = copy(p, text);
    pca_project(&p->pca, p->vector, d->point);
    d->placed = true;
}

/* Returns the i-th of `count` sampled documents. Each comes from its own part of the list, at a
 * varying offset, because the data may be periodic. */
static struct document *pick(const struct projection *p, size_t i, size_t count)
{
    return &p->documents[i * p->count / count + (i * 0x9e3779b1u >> 16) % (p->count / count)];
}

static bool read_vectors(struct projection *p, size_t count, visitor *visit)
{
    for (size_t i = 0; i < count; i++) {
        struct resp_value reply;
        for (size_t k = i; i % PIPELINE_KEYS == 0 && k < count && k < i + PIPELINE_KEYS; k++)
            LINK_ADD(&p->x->upstream, BYTES_LIT("HMGET"), pick(p, k, count)->key, p->field,
                     p->label_field);
        if (!http__good_reply(p->x, &reply)) return false;
        if (reply.count == 2 && decode(p, reply.items[0].text))
            visit(p, pick(p, i, count), &reply.items[1]);
    }
    return true;
}

static bool project(struct projection *p)
{
    size_t sampled =
        SAMPLE_NUMBERS_MAX / p->dim < p->count ? SAMPLE_NUMBERS_MAX / p->dim : p->count;
    if (!http__may_allocate(p->x, sampled * p->dim * sizeof(double)))
        return http__refuse(p->x, 503, "%s.", ERR_BUDGET);
    p->vector = arena_alloc(&p->arena, p->dim * sizeof(double));
    p->sample = arena_alloc(&p->arena, sampled * p->dim * sizeof(double));
    if (!read_vectors(p, sampled, add_to_sample)) return false;
    p->pca = pca_fit(&p->arena, p->sample, p->sample_count, p->dim);
    if (!read_vectors(p, p->count, place)) return false;
    size_t kept = 0;
    for (size_t i = 0; i < p->count; i++)
        if (p->documents[i].placed) p->documents[kept++] = p->documents[i];
    p->count = kept;
    return true;
}

static void add_triple(struct buf *out, const double *v, double divisor)
{
    buf_addf(out, "[%.4f,%.4f,%.4f]", v[0] / divisor, v[1] / divisor, v[2] / divisor);
}

static void write_result(const struct projection *p, struct buf *out)
{
    double farthest = 0;
    buf_addf(out, "{\"total\":%lld,\"keys\":[", (long long)p->total);
    for (size_t i = 0; i < p->count; i++) {
        if (i > 0) buf_add_byte(out, ',');
        to_json_bytes(out, p->documents[i].key);
        for (int a = 0; a < PCA_AXES; a++)
            farthest = fmax(farthest, fabs(p->documents[i].point[a]));
    }
    buf_addf(out, "],\"labels\":[");
    for (size_t i = 0; i < p->count; i++) {
        struct bytes label = p->documents[i].label;
        if (i > 0) buf_add_byte(out, ',');
        to_json_reply(out, &(struct resp_value){
                               .type = RESP_BULK, .text = label, .null = label.data == NULL});
    }
    buf_addf(out, "],\"points\":[");
    for (size_t i = 0; i < p->count; i++) {
        if (i > 0) buf_add_byte(out, ',');
        add_triple(out, p->documents[i].point, farthest > 0 ? farthest : 1);
    }
    buf_addf(out, "],\"variance\":");
    add_triple(out, p->pca.share, 1);
    buf_add_byte(out, '}');
}

void http__projection(struct exchange *x)
{
    struct projection p = {.x = x};
    arena_init(&p.arena);
    if (http__select_db(x) && read_schema(&p) && find_keys(&p) && project(&p)) {
        write_result(&p, &x->body);
        http__respond_json(x);
    }
    arena_free(&p.arena);
}
