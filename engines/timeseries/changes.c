/* Describes operations on a series as JSON, for the change events that have no equivalent command
 * (docs/guides/cdc.md). It may run on any thread and does not read the series. */
#include "engines/cdc/json.h"
#include "engines/timeseries/series.h"

static void begin(struct buf *out, const char *op)
{
    buf_addf(out, "{\"op\":\"%s\"", op);
}

static void add_text(struct buf *out, const char *name, struct bytes text)
{
    buf_addf(out, ",\"%s\":", name);
    cdc_json_bytes(out, text);
}

static bool say_settings(struct buf *out, bool is_new, struct bytes in)
{
    struct series_settings s;
    struct bytes text;
    if (!bytes_take_into(&in, &s, sizeof s) || s.policy < KEEP_BLOCK || s.policy > KEEP_SUM)
        return false;
    begin(out, is_new ? "create" : "alter");
    cdc_json_field(out, "retention", s.retention);
    add_text(out, "duplicate_policy", bytes_of(policy_names[s.policy]));
    JSON_PUT(out, ",\"labels\":[");
    while (payload_take_text(&in, &text)) {
        cdc_json_bytes(out, text);
        buf_add_byte(out, ',');
    }
    cdc_json_close(out, ']');
    return true;
}

static void say_samples(struct buf *out, const struct sample *samples, uint32_t count)
{
    begin(out, "add");
    JSON_PUT(out, ",\"samples\":[");
    for (uint32_t i = 0; i < count; i++) {
        buf_add_byte(out, '[');
        cdc_json_number(out, (uint64_t)samples[i].time);
        buf_add_byte(out, ',');
        cdc_json_double(out, samples[i].value);
        JSON_PUT(out, "],");
    }
    cdc_json_close(out, ']');
}

static bool say_data(struct buf *out, uint8_t op, struct bytes in)
{
    struct sample samples[CHUNK_SAMPLES_MAX];
    uint32_t count = 1;
    int64_t range[2];
    if (op == SERIES_REMOVE || op == SERIES_RULED_REMOVE) {
        if (!payload_is(in, range, sizeof range)) return false;
        begin(out, "delete");
        cdc_json_field(out, "from", range[0]);
        cdc_json_field(out, "to", range[1]);
        return true;
    }
    if (op == SERIES_CHUNK ? (count = chunk_take(in, samples)) == 0
                           : !payload_is(in, samples, sizeof *samples))
        return false;
    say_samples(out, samples, count);
    return true;
}

static bool say_rule(struct buf *out, struct bytes in)
{
    struct rule_state r;
    if (!bytes_take_into(&in, &r, sizeof r) || r.aggregator < AGG_MIN ||
        r.aggregator >= AGG_PERCENTILE)
        return false;
    begin(out, "rule");
    add_text(out, "destination", in);
    add_text(out, "aggregator", bytes_of(aggregator_name((uint8_t)r.aggregator)));
    cdc_json_field(out, "bucket", r.buckets.duration);
    cdc_json_field(out, "align", r.buckets.align);
    return true;
}

static bool say_link(struct buf *out, uint8_t op, struct bytes in)
{
    struct bytes old;
    if (op == SERIES_RENAME_RULE) {
        if (!payload_take_text(&in, &old)) return false;
        begin(out, "rename-rule");
        add_text(out, "was", old);
    } else {
        begin(out, op == SERIES_DROP_RULE     ? "delete-rule"
                   : op == SERIES_DROP_SOURCE ? "delete-source"
                                              : "source");
    }
    if (op != SERIES_DROP_SOURCE)
        add_text(out, op <= SERIES_RENAME_RULE ? "destination" : "source", in);
    return true;
}

static bool say(struct buf *out, uint8_t op, struct bytes in)
{
    if (op < SERIES_CREATE || op > SERIES_RULED_REMOVE) return false;
    if (op <= SERIES_ALTER) return say_settings(out, op == SERIES_CREATE, in);
    if (op == SERIES_NEW_RULE || op == SERIES_SAVED_RULE) return say_rule(out, in);
    if (op >= SERIES_DROP_RULE && op <= SERIES_DROP_SOURCE) return say_link(out, op, in);
    return say_data(out, op, in);
}

bool series_as_json(struct bytes effect, struct buf *out)
{
    struct bytes payload;
    uint8_t op;
    while (effect.len > 0) {
        if (!op_take(&effect, &op, &payload)) return false;
        /* This operation changes no sample, so it is not reported. */
        if (op == SERIES_LOST_BEFORE) continue;
        if (!say(out, op, payload)) return false;
        JSON_PUT(out, "},");
    }
    return true;
}
