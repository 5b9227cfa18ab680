/* Longest common subsequence of two strings, by dynamic programming.
 *
 * L(i, j) is the length for the first i bytes of a and j of b. Along a row it rises by 0 or 1, so a row
 * is one bit per cell, and one addition computes 64 cells of the next row (Hyyrö, "Bit-parallel
 * LCS-length computation revisited", 2004). Backtracking needs another bit per cell, called a step:
 * whether to go to i - 1 or to j - 1 where the bytes differ. The steps are kept for only one block of
 * rows. The row before each block is saved, so that the block's steps can be recomputed:
 *
 *        b (the shorter text is across)
 *   +----------------+ saved[0]: no rise
 *   |  block 0       |
 *   +----------------+ saved[1]                  texts of 64 KiB: 6 MB, where all lengths would take 16 GB
 *   |  block 1       |
 *   +----------------+ row, and steps of the last block */
#include "shard/cmd/string_run.h"
#include "shard/types/str.h"

/* The least size of one block's backtracking bits. It is large enough that most inputs need only
 * one block. */
#define LCS_STEPS_BYTES (256u << 10)

struct lcs {
    struct bytes a, b;
    bool want_len, want_idx, with_len;
    int64_t match_len_min;

    struct bytes down, across;
    bool a_down;
    size_t words;      /* The number of words in a row of bits. */
    size_t block_rows; /* The number of rows in a block, a power of two. */
    size_t block;      /* The block whose backtracking bits are in `steps`. */
    uint64_t *places;  /* For each of the 256 bytes, a row that says where `across` has it. */
    uint64_t *row;     /* The current row. A bit is clear where the length rises. */
    uint64_t *saved;   /* The row before each block. */
    uint64_t *steps;   /* One backtracking bit per cell. A set bit means going to i - 1. */
};

static bool lcs_options(struct exec *x, struct lcs *l)
{
    for (uint32_t i = 3; i < x->argc; i++) {
        if (bytes_is(x->argv[i], "IDX")) {
            l->want_idx = true;
        } else if (bytes_is(x->argv[i], "LEN")) {
            l->want_len = true;
        } else if (bytes_is(x->argv[i], "WITHMATCHLEN")) {
            l->with_len = true;
        } else if (bytes_is(x->argv[i], "MINMATCHLEN") && i + 1 < x->argc) {
            if (!exec_arg_i64(x, ++i, &l->match_len_min)) return false;
            if (l->match_len_min < 0) l->match_len_min = 0;
        } else {
            reply_error(x->reply, ERR_SYNTAX);
            return false;
        }
    }
    if (!l->want_idx || !l->want_len) return true;
    reply_error(x->reply, "ERR If you want both the length and indexes, please just use IDX.");
    return false;
}

static size_t lcs_blocks(const struct lcs *l)
{
    return (l->down.len + l->block_rows - 1) / l->block_rows;
}

static size_t lcs_row_bytes(const struct lcs *l)
{
    return l->words * sizeof *l->row;
}

static size_t lcs_bytes(const struct lcs *l)
{
    return (l->block_rows + 256 + 1 + lcs_blocks(l)) * lcs_row_bytes(l);
}

/* Chooses the block size. The saved rows and one block's backtracking bits take about the same
 * memory if a block has √rows rows. */
static void lcs_plan(struct lcs *l)
{
    l->a_down = l->a.len >= l->b.len;
    l->down = l->a_down ? l->a : l->b;
    l->across = l->a_down ? l->b : l->a;
    l->words = l->across.len / 64 + 1;
    l->block_rows = 1;
    while (l->block_rows <= l->down.len &&
           (l->block_rows * l->block_rows < l->down.len ||
            l->block_rows * l->words * sizeof *l->steps < LCS_STEPS_BYTES))
        l->block_rows *= 2;
}

/* Computes the row for byte `at` of the longer text from the previous row, which is in l->row. The
 * addition carries in the cells that are greater than the cell above. */
static void lcs_fill_row(const struct lcs *l, size_t at, uint64_t *steps)
{
    const uint64_t *places = l->places + l->down.data[at] * l->words;
    uint64_t carry = 0;
    for (size_t word = 0; word < l->words; word++) {
        uint64_t flat = l->row[word], matched = flat & places[word];
        uint64_t sum = flat + matched + carry, carries = matched | (flat & ~sum);
        l->row[word] = sum | (flat & ~matched);
        steps[word] = l->a_down ? ~l->row[word] : carries;
        carry = carries >> 63;
    }
}

static void lcs_fill_block(struct lcs *l, size_t block)
{
    size_t from = block * l->block_rows, to = from + l->block_rows;
    l->block = block;
    for (size_t at = from; at < to && at < l->down.len; at++)
        lcs_fill_row(l, at, l->steps + (at - from) * l->words);
}

static void lcs_fill(struct lcs *l)
{
    memset(l->places, 0, 256 * lcs_row_bytes(l));
    for (size_t k = 0; k < l->across.len; k++)
        l->places[l->across.data[k] * l->words + k / 64] |= UINT64_C(1) << k % 64;
    memset(l->row, 0xff, lcs_row_bytes(l));
    for (size_t block = 0; block < lcs_blocks(l); block++) {
        memcpy(l->saved + block * l->words, l->row, lcs_row_bytes(l));
        lcs_fill_block(l, block);
    }
}

/* Returns true if L(i - 1, j) > L(i, j - 1). It is called while backtracking, so no block is filled
 * twice. */
static bool lcs_leads_up(struct lcs *l, size_t i, size_t j)
{
    size_t at = (l->a_down ? i : j) - 1, k = (l->a_down ? j : i) - 1;
    size_t block = at / l->block_rows;
    if (block != l->block) {
        memcpy(l->row, l->saved + block * l->words, lcs_row_bytes(l));
        lcs_fill_block(l, block);
    }
    return l->steps[at % l->block_rows * l->words + k / 64] >> (k & 63) & 1;
}

static void lcs_reply_range(struct exec *x, const struct lcs *l, size_t a_from, size_t b_from,
                            size_t len)
{
    reply_array(x->reply, l->with_len ? 3 : 2);
    reply_array(x->reply, 2);
    reply_i64(x->reply, (int64_t)a_from);
    reply_i64(x->reply, (int64_t)(a_from + len - 1));
    reply_array(x->reply, 2);
    reply_i64(x->reply, (int64_t)b_from);
    reply_i64(x->reply, (int64_t)(b_from + len - 1));
    if (l->with_len) reply_i64(x->reply, (int64_t)len);
}

/* Backtracks, and replies with the ranges from the last to the first. `result` has space for `at`
 * bytes. */
static int64_t lcs_walk(struct exec *x, struct lcs *l, uint8_t *result, size_t at)
{
    size_t i = l->a.len, j = l->b.len, run = 0;
    int64_t ranges = 0;
    while (i > 0 && j > 0) {
        bool same = l->a.data[i - 1] == l->b.data[j - 1];
        if (same) {
            if (result != NULL) result[at - 1] = l->a.data[i - 1];
            at--, i--, j--, run++;
        }
        /* A matching range ends where the texts differ, or at the start of either text. */
        if (run > 0 && (!same || i == 0 || j == 0)) {
            if (l->want_idx && run >= (size_t)l->match_len_min) {
                lcs_reply_range(x, l, i, j, run);
                ranges++;
            }
            run = 0;
        }
        if (same) continue;
        if (lcs_leads_up(l, i, j))
            i--;
        else
            j--;
    }
    return ranges;
}

static void lcs_reply(struct exec *x, struct lcs *l)
{
    uint32_t length = 0;
    for (size_t word = 0; word < l->words; word++)
        length += (uint32_t)__builtin_popcountll(~l->row[word]);
    if (l->want_len) {
        reply_i64(x->reply, length);
    } else if (l->want_idx) {
        reply_map(x->reply, 2);
        reply_bulk_text(x->reply, "matches");
        struct reply_later later = reply_later(x->reply, '*');
        reply_later_done(x->reply, later, lcs_walk(x, l, NULL, length));
        reply_bulk_text(x->reply, "len");
        reply_i64(x->reply, length);
    } else {
        uint8_t *result = mem_alloc(MEM_EXEC, (size_t)length + 1);
        (void)lcs_walk(x, l, result, length);
        reply_bulk(x->reply, bytes_view(result, length));
        mem_free(MEM_EXEC, result, (size_t)length + 1);
    }
}

void string_run_lcs(struct exec *x)
{
    struct lcs l = {.match_len_min = 0};
    char tmp_a[NUM_I64_TEXT_MAX], tmp_b[NUM_I64_TEXT_MAX];
    const struct record *a = exec_read(x, x->argv[1]), *b = exec_read(x, x->argv[2]);
    if ((a != NULL && record_type(a) != VALUE_STRING) ||
        (b != NULL && record_type(b) != VALUE_STRING)) {
        reply_error(x->reply, "ERR The specified keys must contain string values");
        return;
    }
    if (!lcs_options(x, &l)) return;
    /* Reading b may have deleted an expired b, but never a, so the view of a is still valid. */
    l.a = a == NULL ? bytes_view("", 0) : str_view(a, tmp_a);
    l.b = b == NULL ? bytes_view("", 0) : str_view(b, tmp_b);
    lcs_plan(&l);
    uint64_t cells = ((uint64_t)l.a.len + 1) * ((uint64_t)l.b.len + 1);
    /* Redis refuses a table larger than proto-max-bulk-len with this error. Moon applies that limit
     * only in a workspace, and a higher one elsewhere. */
    if (cells > (x->access & ACCESS_SCOPED ? x->string_bytes_max / 4 : UINT32_MAX)) {
        reply_error(x->reply,
                    "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len");
        return;
    }
    uint8_t *room = mem_try_alloc(MEM_EXEC, lcs_bytes(&l));
    if (room == NULL) {
        reply_error(
            x->reply,
            "ERR Insufficient memory, failed allocating transient memory, string too long for LCS");
        return;
    }
    l.steps = (void *)room;
    l.places = l.steps + l.block_rows * l.words;
    l.row = l.places + 256 * l.words;
    l.saved = l.row + l.words;
    lcs_fill(&l);
    lcs_reply(x, &l);
    mem_free(MEM_EXEC, room, lcs_bytes(&l));
}
