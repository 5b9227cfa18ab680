#include "engines/search/text/postings.h"

#include "engines/search/field/lap.h"
#include "engines/search/window.h"
#include "shard/base/assert.h"
#include "shard/base/codec.h"
#include "shard/base/mem.h"

/* ---- The tail: postings that do not fill a block yet, as varint records. A record begins with
 * (document delta) · 4, plus 2 if the frequency is not 1, plus 1 if the fields are not just the
 * first. The frequency − 1 and the field mask − 1 follow if so flagged. Then come the byte length
 * of the positions, and the positions. */

/* Replaces the field mask if it has a field beyond the first 64. The full 128-bit mask follows. */
#define WIDE_FIELDS UINT64_MAX

struct record {
    struct posting posting;
    uint32_t places_at; /* The offset in the tail of this record's positions, at their length. */
};

HOT_INLINE const uint8_t *take(const uint8_t *at, const uint8_t *end, uint64_t *out)
{
    *out = *at;
    if (likely(*out < 0x80)) return at + 1;
    at = varint_get(at, end, out);
    assert(at != NULL); /* These are our own bytes, so they are well formed. */
    return at;
}

/* Decodes the next record. On entry, `out` must hold the previous record. */
HOT_INLINE const uint8_t *next_record(const struct postings *p, const uint8_t *at,
                                      struct record *out)
{
    const uint8_t *end = p->tail + p->tail_len;
    uint64_t head, v = 0;
    at = take(at, end, &head);
    out->posting.doc += (uint32_t)(head >> 2);
    if ((head & 2) != 0) at = take(at, end, &v);
    out->posting.tf = (uint32_t)v + 1;
    v = 0;
    if ((head & 1) != 0) at = take(at, end, &v);
    out->posting.fields = v + 1;
    if (unlikely(v == WIDE_FIELDS)) {
        memcpy(&out->posting.fields, at, sizeof(field_bits));
        at += sizeof(field_bits);
    }
    out->places_at = (uint32_t)(at - p->tail);
    at = take(at, end, &v);
    out->posting.places = bytes_view(at, v);
    return at + v;
}

static uint32_t full_blocks(const struct postings *p)
{
    return p->docs / BLOCK_DOCS;
}

/* Returns the starting state for next_record(): the last document before the tail. */
static struct record tail_start(const struct postings *p)
{
    uint32_t full = full_blocks(p);
    return (struct record){.posting.doc = full == 0 ? 0 : p->blocks[full - 1].last};
}

/* ---- blocks */

static uint8_t width_of(uint64_t v)
{
    if (v == 0) return 0;
    if (v <= UINT8_MAX) return 1;
    if (v <= UINT16_MAX) return 2;
    return v <= UINT32_MAX ? 4 : 8;
}

static uint8_t *column_put(uint8_t *to, uint32_t bytes, uint64_t v)
{
    memcpy(to, &v,
           /* Every machine that we build for is little-endian, and the excess bytes are overwritten
         * next. */
           sizeof v);
    return to + bytes;
}

static uint8_t *fields_put(uint8_t *to, uint32_t bytes, field_bits fields)
{
    if (likely(bytes < sizeof fields)) return column_put(to, bytes, (uint64_t)fields - 1);
    memcpy(to, &fields, sizeof fields);
    return to + bytes;
}

/* The positions are usually a byte or two, for which a call of memcpy() would be slower. */
HOT_INLINE uint8_t *places_put(uint8_t *to, struct bytes places)
{
    to = varint_put(to, places.len);
    if (unlikely(places.len > 3)) return mempcpy(to, places.data, places.len);
    if (places.len == 0) return to;
    to[0] = places.data[0];
    to[places.len / 2] = places.data[places.len / 2];
    to[places.len - 1] = places.data[places.len - 1];
    return to + places.len;
}

static size_t columns_bytes(const struct block *b)
{
    return BLOCK_DOCS * (size_t)(b->doc_bytes + b->tf_bytes + b->fields_bytes);
}

static size_t data_bytes(const struct block *b)
{
    /* The extra word is for column_put(). */
    return columns_bytes(b) + b->places_len + sizeof(uint64_t);
}

/* Appends a block of these BLOCK_DOCS postings, which p->docs counts already. */
static void add_block(struct postings *p, const struct posting *all, uint64_t *bytes)
{
    uint32_t full = full_blocks(p) - 1;
    uint64_t tfs = 0;
    field_bits fields = 0, any_fields = 0;
    struct block b = {.first = all[0].doc, .last = all[BLOCK_DOCS - 1].doc};
    for (uint32_t i = 0; i < BLOCK_DOCS; i++) {
        tfs |= all[i].tf - 1;
        fields |= all[i].fields - 1;
        any_fields |= all[i].fields;
        b.places_len += varint_len(all[i].places.len) + (uint32_t)all[i].places.len;
    }
    b.doc_bytes = width_of(b.last - b.first);
    b.tf_bytes = width_of(tfs);
    b.fields_bytes = any_fields > UINT64_MAX ? sizeof fields : width_of((uint64_t)fields);
    b.data = mem_alloc(MEM_ENGINE, data_bytes(&b));
    *bytes += data_bytes(&b);
    uint8_t *to = b.data;
    for (uint32_t i = 0; i < BLOCK_DOCS; i++)
        to = column_put(to, b.doc_bytes, all[i].doc - b.first);
    for (uint32_t i = 0; i < BLOCK_DOCS; i++)
        to = column_put(to, b.tf_bytes, all[i].tf - 1);
    for (uint32_t i = 0; i < BLOCK_DOCS; i++)
        to = fields_put(to, b.fields_bytes, all[i].fields);
    for (uint32_t i = 0; i < BLOCK_DOCS; i++) {
        to = places_put(to, all[i].places);
    }
    if (full == p->blocks_cap) {
        uint32_t cap = full == 0 ? 1 : full + (full + 1) / 2;
        p->blocks =
            mem_resize(MEM_ENGINE, p->blocks, full * sizeof *p->blocks, cap * sizeof *p->blocks);
        *bytes += (cap - full) * sizeof *p->blocks;
        p->blocks_cap = cap;
    }
    p->blocks[full] = b;
}

static void read_tail(const struct postings *p, uint32_t full, uint32_t count, struct posting *out)
{
    struct record r = {.posting.doc = full == 0 ? 0 : p->blocks[full - 1].last};
    const uint8_t *at = p->tail;
    for (uint32_t i = 0; i < count; i++) {
        at = next_record(p, at, &r);
        out[i] = r.posting;
    }
}

/* Packs the tail into a block, once it has BLOCK_DOCS records. */
static void seal(struct postings *p, uint64_t *bytes)
{
    UNINITIALIZED struct posting all[BLOCK_DOCS];
    read_tail(p, full_blocks(p) - 1, BLOCK_DOCS, all);
    add_block(p, all, bytes);
    p->tail_len = 0;
}

/* ---- Adding postings. */

static void grow_tail(struct postings *p, uint32_t more, uint64_t *bytes)
{
    if (unlikely(p->tail_cap - p->tail_len < more)) {
        uint32_t need = p->tail_len + more;
        /* Most words occur in only one document, so the first allocation has no spare capacity. */
        uint32_t cap = (uint32_t)mem_good_size(p->docs == 0 ? need : need + need / 2);
        p->tail = mem_resize(MEM_ENGINE, p->tail, p->tail_cap, cap);
        *bytes += cap - p->tail_cap;
        p->tail_cap = cap;
    }
}

HOT_INLINE uint64_t head_of(const struct posting *new, uint32_t last)
{
    return (uint64_t)(new->doc - last) << 2 | (uint64_t)(new->tf != 1) << 1 | (new->fields != 1);
}

HOT_INLINE uint32_t record_bytes(const struct posting *new, uint32_t last)
{
    bool is_wide = new->fields > UINT64_MAX;
    uint64_t fields = is_wide ? WIDE_FIELDS : (uint64_t)new->fields - 1;
    return varint_len(head_of(new, last)) + (new->tf != 1 ? varint_len(new->tf - 1) : 0) +
           (new->fields != 1 ? varint_len(fields) : 0) +
           (is_wide ? (uint32_t)sizeof new->fields : 0) + varint_len(new->places.len) +
           (uint32_t)new->places.len;
}

/* The tail must have room for the record. */
HOT_INLINE void add_record(struct postings *p, const struct posting *new)
{
    assert(p->docs == 0 || new->doc > p->last);
    assert(new->tf != 0);
    assert(new->fields != 0);
    bool is_wide = new->fields > UINT64_MAX;
    uint8_t *to = varint_put(p->tail + p->tail_len, head_of(new, p->last));
    if (new->tf != 1) to = varint_put(to, new->tf - 1);
    if (new->fields != 1) to = varint_put(to, is_wide ? WIDE_FIELDS : (uint64_t)new->fields - 1);
    if (unlikely(is_wide)) to = mempcpy(to, &new->fields, sizeof new->fields);
    p->tail_len = (uint32_t)(places_put(to, new->places) - p->tail);
    p->last = new->doc;
    p->docs++;
}

void postings_add(struct postings *p, const struct posting *new, uint64_t *bytes)
{
    grow_tail(p, record_bytes(new, p->last), bytes);
    add_record(p, new);
    if (p->docs % BLOCK_DOCS == 0) seal(p, bytes);
}

void postings_add_many(struct postings *p, const struct posting *new, uint32_t count,
                       uint64_t *bytes)
{
    assert(count > 0 && p->docs % BLOCK_DOCS + count <= BLOCK_DOCS);
    if (count == BLOCK_DOCS) {
        assert(p->docs == 0 || new->doc > p->last);
        p->docs += count;
        p->last = new[count - 1].doc;
        add_block(p, new, bytes);
        return;
    }
    uint32_t more = 0;
    for (uint32_t i = 0; i < count; i++)
        more += record_bytes(&new[i], i == 0 ? p->last : new[i - 1].doc);
    grow_tail(p, more, bytes);
    for (uint32_t i = 0; i < count; i++)
        add_record(p, &new[i]);
    if (p->docs % BLOCK_DOCS == 0) seal(p, bytes);
}

void postings_free(struct postings *p, uint64_t *bytes)
{
    for (uint32_t i = 0; i < full_blocks(p); i++) {
        *bytes -= data_bytes(&p->blocks[i]);
        mem_free(MEM_ENGINE, p->blocks[i].data, data_bytes(&p->blocks[i]));
    }
    mem_free(MEM_ENGINE, p->blocks, p->blocks_cap * sizeof *p->blocks);
    mem_free(MEM_ENGINE, p->tail, p->tail_cap);
    *bytes -= p->blocks_cap * sizeof *p->blocks + p->tail_cap;
    *p = (struct postings){.blocks = NULL};
}

void postings_compact(struct postings *p, struct lap_step *step)
{
    if (step->from == 0) {
        p->tail = mem_move(p->tail, p->tail_cap);
        p->blocks = mem_move(p->blocks, p->blocks_cap * sizeof *p->blocks);
    }
    for (uint32_t i = step->from, end = lap_parts_end(step, full_blocks(p)); i < end; i++)
        p->blocks[i].data = mem_move(p->blocks[i].data, data_bytes(&p->blocks[i]));
}

/* ---- Reading postings. */

void postings_prefetch(const struct postings *p, uint32_t block)
{
    if (block >= full_blocks(p)) return;
    const struct block *b = &p->blocks[block];
    for (size_t at = 0; at <= BLOCK_DOCS * (size_t)(b->doc_bytes + b->tf_bytes); at += 64)
        __builtin_prefetch(b->data + at);
}

uint32_t postings_first(const struct postings *p, uint32_t block)
{
    if (block < full_blocks(p)) return p->blocks[block].first;
    struct record r = tail_start(p);
    next_record(p, p->tail, &r);
    return r.posting.doc;
}

uint32_t postings_seek(const struct postings *p, uint32_t from, uint32_t doc)
{
    uint32_t full = full_blocks(p), low = from, step = 1;
    if (p->docs == 0 || p->last < doc) return postings_blocks(p);
    if (from >= full || p->blocks[from].last >= doc) return from;
    /* Galloping search. Invariant: blocks[low].last < doc. */
    while (low + step < full && p->blocks[low + step].last < doc) {
        low += step;
        step *= 2;
    }
    uint32_t high = low + step < full ? low + step : full;
    while (high - low > 1) {
        uint32_t middle = low + (high - low) / 2;
        if (p->blocks[middle].last < doc) {
            low = middle;
        } else {
            high = middle;
        }
    }
    return high;
}

/* One loop for each column width, so that the compiler vectorizes them. */
#define WIDEN(type, column, base, out)                                                             \
    for (uint32_t i = 0; i < BLOCK_DOCS; i++) {                                                    \
        type v;                                                                                    \
        memcpy(&v, (column) + i * sizeof v, sizeof v);                                             \
        (out)[i] = (base) + v;                                                                     \
    }

static void widen(const uint8_t *restrict column, uint32_t bytes, uint32_t base,
                  uint32_t *restrict out)
{
    switch (bytes) {
    case 0:
        for (uint32_t i = 0; i < BLOCK_DOCS; i++)
            out[i] = base;
        return;
    case 1:
        WIDEN(uint8_t, column, base, out) return;
    case 2:
        WIDEN(uint16_t, column, base, out) return;
    default:
        WIDEN(uint32_t, column, base, out) return;
    }
}

void postings_read(const struct postings *p, uint32_t block, struct run *out)
{
    if (block < full_blocks(p)) {
        const struct block *b = &p->blocks[block];
        out->count = BLOCK_DOCS;
        widen(b->data, b->doc_bytes, b->first, out->docs);
        widen(b->data + BLOCK_DOCS * (size_t)b->doc_bytes, b->tf_bytes, 1, out->tfs);
        return;
    }
    struct record r = tail_start(p);
    const uint8_t *at = p->tail;
    out->count = p->docs % BLOCK_DOCS;
    for (uint32_t i = 0; i < out->count; i++) {
        at = next_record(p, at, &r);
        out->docs[i] = r.posting.doc;
        out->tfs[i] = r.posting.tf;
    }
}

HOT_INLINE uint32_t cell_of(const uint8_t *column, uint32_t bytes, uint32_t i)
{
    uint32_t v = 0;
    if (bytes == 1) return column[i];
    if (bytes == 2) memcpy(&v, column + 2 * (size_t)i, 2);
    if (bytes > 2) memcpy(&v, column + 4 * (size_t)i, 4);
    return v;
}

/* Returns the index in the block of the first document at or after `doc`. */
HOT_INLINE uint32_t place_of(const struct block *b, uint32_t bytes, uint32_t doc)
{
    uint32_t at = 0;
    if (doc <= b->first || doc > b->last) return doc <= b->first ? 0 : BLOCK_DOCS;
    for (uint32_t step = BLOCK_DOCS / 2; step > 0; step /= 2)
        at += step & -(uint32_t)(cell_of(b->data, bytes, at + step - 1) < doc - b->first);
    return at;
}

#define SEARCH_STEPS 8u /* A binary search for one document costs as much as scanning this many. */

/* Looks up each document of w->among by binary search, and stores its index in the block in
 * out->tfs. Returns false if there are so many that a scan is faster. */
HOT_INLINE bool find_wanted(const struct block *b, uint32_t bytes, const struct doc_window *w,
                            uint32_t from, uint32_t to, struct run *out)
{
    uint32_t shift = b->first - w->base, wanted = 0;
    uint32_t first = (cell_of(b->data, bytes, from) + shift) / 64,
             last = (cell_of(b->data, bytes, to - 1) + shift) / 64;
    for (uint32_t i = first; i <= last; i++)
        wanted += (uint32_t)__builtin_popcountll(w->among[i]);
    if (wanted * SEARCH_STEPS > to - from) return false;
    for (uint32_t i = first; wanted > 0; i++)
        for (uint64_t bits = w->among[i]; bits != 0; bits &= bits - 1, wanted--) {
            uint32_t doc = 64 * i + (uint32_t)__builtin_ctzll(bits),
                     at = place_of(b, bytes, w->base + doc);
            out->docs[out->count] = doc;
            out->tfs[out->count] = at;
            out->count += at < BLOCK_DOCS && cell_of(b->data, bytes, at) + shift == doc;
        }
    return true;
}

HOT_INLINE uint32_t read_block_window(const struct block *b, uint32_t bytes,
                                      const struct doc_window *w, struct run *out)
{
    const uint8_t *tfs = b->data + BLOCK_DOCS * (size_t)bytes;
    uint32_t from = place_of(b, bytes, w->base), to = place_of(b, bytes, w->base + WINDOW_DOCS);
    uint32_t shift = b->first - w->base, count = 0;
    out->count = 0;
    if (w->among == NULL && to - from == BLOCK_DOCS) {
        out->count = BLOCK_DOCS;
        widen(b->data, bytes, shift, out->docs);
        widen(tfs, b->tf_bytes, 1, out->tfs);
        return NO_DOC;
    }
    if (from < to && (w->among == NULL || !find_wanted(b, bytes, w, from, to, out))) {
        for (uint32_t i = from; i < to; i++) {
            uint32_t doc = out->docs[count] = cell_of(b->data, bytes, i) + shift;
            out->tfs[count] = i;
            count += w->among == NULL || (w->among[doc / 64] >> doc % 64 & 1);
        }
        out->count = count;
    }
    for (uint32_t i = 0; i < out->count; i++)
        out->tfs[i] = 1 + cell_of(tfs, b->tf_bytes, out->tfs[i]);
    return to < BLOCK_DOCS ? b->first + cell_of(b->data, bytes, to) : NO_DOC;
}

static uint32_t read_tail_window(const struct postings *p, const struct doc_window *w,
                                 struct tail_mark *mark, struct run *out)
{
    if (mark->docs != p->docs || mark->last != p->last || mark->before >= w->base)
        *mark = (struct tail_mark){p->docs, p->last, 0, tail_start(p).posting.doc};
    struct record r = {.posting.doc = mark->before};
    out->count = 0;
    while (mark->offset < p->tail_len) {
        const uint8_t *next = next_record(p, p->tail + mark->offset, &r);
        uint32_t doc = r.posting.doc - w->base;
        if (r.posting.doc >= w->base && doc >= WINDOW_DOCS) return r.posting.doc;
        mark->offset = (uint32_t)(next - p->tail);
        mark->before = r.posting.doc;
        if (r.posting.doc < w->base || (w->among != NULL && !(w->among[doc / 64] >> doc % 64 & 1)))
            continue;
        out->docs[out->count] = doc;
        out->tfs[out->count++] = r.posting.tf;
    }
    return NO_DOC;
}

uint32_t postings_read_window(const struct postings *p, uint32_t block, const struct doc_window *w,
                              struct tail_mark *mark, struct run *out)
{
    if (block >= full_blocks(p)) return read_tail_window(p, w, mark, out);
    const struct block *b = &p->blocks[block];
    return b->doc_bytes == 1   ? read_block_window(b, 1, w, out)
           : b->doc_bytes == 2 ? read_block_window(b, 2, w, out)
                               : read_block_window(b, 4, w, out);
}

void postings_read_fields(const struct postings *p, uint32_t block, bool high, uint64_t *out)
{
    if (block < full_blocks(p)) {
        const struct block *b = &p->blocks[block];
        const uint8_t *column = b->data + BLOCK_DOCS * (size_t)(b->doc_bytes + b->tf_bytes);
        uint32_t bytes = b->fields_bytes;
        bool is_wide = bytes == sizeof(field_bits);
        uint64_t mask = is_wide              ? UINT64_MAX
                        : bytes == 0 || high ? 0
                                             : UINT64_MAX >> (64 - 8 * bytes);
        uint64_t more = !is_wide && !high;
        if (is_wide && high) column += sizeof *out;
        for (uint32_t i = 0; i < BLOCK_DOCS; i++) {
            uint64_t v;
            memcpy(&v, column + i * bytes, sizeof v); /* data_bytes() leaves room for this read. */
            out[i] = (v & mask) + more;
        }
        return;
    }
    struct record r = {.places_at = 0};
    const uint8_t *at = p->tail;
    for (uint32_t i = 0; i < p->docs % BLOCK_DOCS; i++) {
        at = next_record(p, at, &r);
        out[i] = (uint64_t)(high ? r.posting.fields >> 64 : r.posting.fields);
    }
}

void postings_read_places(const struct postings *p, uint32_t block, uint32_t *out)
{
    if (block < full_blocks(p)) {
        const struct block *b = &p->blocks[block];
        const uint8_t *start = b->data + columns_bytes(b), *at = start;
        for (uint32_t i = 0; i < BLOCK_DOCS; i++) {
            uint64_t len;
            out[i] = (uint32_t)(at - start);
            at = take(at, start + b->places_len, &len) + len;
        }
        return;
    }
    struct record r = {.places_at = 0};
    const uint8_t *at = p->tail;
    for (uint32_t i = 0; i < p->docs % BLOCK_DOCS; i++) {
        at = next_record(p, at, &r);
        out[i] = r.places_at;
    }
}

struct bytes postings_places(const struct postings *p, uint32_t block, uint32_t at)
{
    const uint8_t *start = p->tail, *end = p->tail + p->tail_len;
    if (block < full_blocks(p)) {
        const struct block *b = &p->blocks[block];
        start = b->data + columns_bytes(b);
        end = start + b->places_len;
    }
    uint64_t len;
    at = (uint32_t)(take(start + at, end, &len) - start);
    return bytes_view(start + at, len);
}

uint32_t postings_read_whole(const struct postings *p, uint32_t block, struct posting *out)
{
    if (block == full_blocks(p)) {
        read_tail(p, block, p->docs % BLOCK_DOCS, out);
        return p->docs % BLOCK_DOCS;
    }
    const struct block *b = &p->blocks[block];
    const uint8_t *at = b->data + columns_bytes(b), *end = at + b->places_len;
    UNINITIALIZED struct run run;
    UNINITIALIZED uint64_t fields[BLOCK_DOCS];
    postings_read(p, block, &run);
    postings_read_fields(p, block, false, fields);
    for (uint32_t i = 0; i < BLOCK_DOCS; i++) {
        uint64_t len;
        at = take(at, end, &len);
        out[i] = (struct posting){run.docs[i], run.tfs[i], fields[i], bytes_view(at, len)};
        at += len;
    }
    if (likely(b->fields_bytes < sizeof(field_bits))) return BLOCK_DOCS;
    postings_read_fields(p, block, true, fields);
    for (uint32_t i = 0; i < BLOCK_DOCS; i++)
        out[i].fields |= (field_bits)fields[i] << 64;
    return BLOCK_DOCS;
}

void postings_read_among(const struct postings *p, uint32_t block, field_bits fields, uint64_t *out)
{
    uint32_t count = block < full_blocks(p) ? BLOCK_DOCS : p->docs % BLOCK_DOCS;
    postings_read_fields(p, block, false, out);
    for (uint32_t i = 0; i < count; i++)
        out[i] &= (uint64_t)fields;
    if (likely(fields <= UINT64_MAX)) return;
    UNINITIALIZED uint64_t high[BLOCK_DOCS];
    postings_read_fields(p, block, true, high);
    for (uint32_t i = 0; i < count; i++)
        out[i] |= high[i] & (uint64_t)(fields >> 64);
}
