/* engines/search/query/spell.c: FT.SPELLCHECK: finds the words of a query that no document has, and
 * suggests corrections. Each shard reports how many of its documents have each word and each
 * similar word. All shards have the same dictionaries, so one shard's answer is used for those. */
#include <stdlib.h>

#include "engines/search/index/room.h"
#include "engines/search/query/find.h"
#include "engines/search/query/word_counts.h"
#include "engines/search/question.h"
#include "engines/search/text/pattern.h"
#include "engines/search/text/words.h"
#include "shard/base/limits.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"

#define TERMS_MAX 100u
#define REPEATED_FIELDS_BYTES_MAX (4u << 20)

struct asked_word {
    struct bytes typed, folded;
    /* The fields that the query restricts this word to. None means all TEXT fields. */
    struct args fields;
};
/* Flags in the first byte of a shard's answer about a word. */
enum {
    WORD_IS_KNOWN = 1,
    /* A third list follows: the similar words that occur in the word's fields. */
    WORD_HAS_FIELDS = 2
};
struct spelling {
    struct arena arena;
    struct find find;  /* Only find.dialect is used. */
    bool gives_counts; /* FULLSCOREINFO */
    uint32_t distance;
    struct asked_word *words; /* The query's distinct words. */
    uint32_t count, cap;
};

/* ---- Parsing the arguments. */

static struct bytes copy(struct arena *arena, struct bytes v)
{
    uint8_t *to = arena_alloc(arena, v.len);
    memcpy(to, v.data, v.len);
    return bytes_view(to, v.len);
}

static void add_word(struct spelling *s, struct bytes typed, struct bytes folded,
                     struct args fields)
{
    for (uint32_t i = 0; i < s->count; i++)
        if (bytes_equal(s->words[i].folded, folded)) return;
    if (s->count == s->cap) {
        uint32_t cap = s->cap == 0 ? 16 : s->cap * 2;
        struct asked_word *words = arena_alloc(&s->arena, cap * sizeof *words);
        if (s->count > 0) memcpy(words, s->words, s->count * sizeof *words);
        s->words = words;
        s->cap = cap;
    }
    s->words[s->count++] =
        (struct asked_word){copy(&s->arena, typed), copy(&s->arena, folded), fields};
}

static void add_words(struct spelling *s, const struct node *n)
{
    for (; n != NULL; n = n->next) {
        enum text_how how = n->term.how;
        add_words(s, n->kids);
        if (n->kind != NODE_WORD || (how != TEXT_WORD && how != TEXT_EXACT && how != TEXT_PHRASE))
            continue;
        struct words words;
        struct word word;
        words_begin(&words, n->term.text, WORDS_OF_QUESTION);
        while (words_next(&words, &word))
            add_word(s, bytes_view(n->term.text.data + word.at, word.len), word.text, n->fields);
    }
}

static bool refuse(struct buf *why, const char *text)
{
    buf_addf(why, "%s", text);
    return false;
}

static bool read_terms(struct args *a, struct buf *why)
{
    struct bytes dict;
    if (a->count - a->at < 2)
        return refuse(why, "TERM arg is given but no TERM params comes after");
    if (!args_word(a, "INCLUDE") && !args_word(a, "EXCLUDE"))
        return refuse(why, "bad format, exclude/include operation was not given");
    return args_take(a, &dict);
}

static bool read_spelling(struct spelling *s, const struct bytes *argv, uint32_t argc,
                          struct buf *why)
{
    struct args a = {.v = argv, .count = argc, .at = 3};
    struct query q;
    uint32_t terms = 0;
    s->distance = 1;
    while (args_left(&a)) {
        if (args_word(&a, "DISTANCE")) {
            if (!args_left(&a))
                return refuse(why, "DISTANCE arg is given but no DISTANCE comes after");
            if (!args_u32(&a, 4, &s->distance) || s->distance == 0)
                return refuse(why, "bad distance given, distance must be a natural number between "
                                   "1 to 4");
        } else if (args_word(&a, "TERMS")) {
            if (++terms > TERMS_MAX) return refuse(why, "TERMS may be given 100 times");
            if (!read_terms(&a, why)) return false;
        } else if (args_next_is(&a, "DIALECT")) {
            bool took;
            if (!find_read_common(&s->find, &a, why, &took)) return false;
        } else {
            s->gives_counts |= args_next_is(&a, "FULLSCOREINFO");
            a.at++; /* Unknown options are ignored, as in RediSearch. */
        }
    }
    if (!query_read(&q, argv[2], s->find.dialect == 1 ? QUERY_DIALECT_1 : QUERY_DIALECT_2,
                    (struct args){.count = 0}, &s->arena, why))
        return false;
    add_words(s, q.root);
    return true;
}

/* Returns the next dictionary that a TERMS option names. The arguments have been validated
 * already. */
static bool next_dict(struct args *a, bool *includes, struct bytes *name)
{
    while (args_left(a) && !args_word(a, "TERMS"))
        a->at++;
    if (!args_left(a)) return false;
    *includes = args_word(a, "INCLUDE");
    a->at += !*includes;
    return args_take(a, name);
}

/* ---- On a shard. Its answer has the number of documents, and then for each word: whether it is in
 * a dictionary or a stop word, the dictionaries' suggestions, its document count, and the counts of
 * similar words. */

static void suggest(const struct dictionary *d, struct bytes word, uint32_t distance,
                    struct buf *out)
{
    struct fuzzy *f = fuzzy_new(word, distance);
    struct lexicon_cursor at;
    struct bytes like;
    lexicon_seek(&d->words, BYTES_LIT(""), &at);
    while (lexicon_next(&at, &like) != NULL) {
        uint8_t folded[WORD_BYTES_MAX + 8];
        if (fuzzy_matches(f, bytes_view(folded, word_fold(like, folded)))) write_bytes(out, like);
    }
    fuzzy_free(f);
}

/* Returns false if there is no memory for the suggestions. */
static bool look_up(struct engine_state *e, const struct asked *q, const struct spelling *s,
                    const struct asked_word *word, const struct text *t, bool has_fields,
                    struct buf *out)
{
    struct args a = {.v = q->argv, .count = q->argc, .at = 3};
    struct text_term exact = {.how = TEXT_EXACT, .text = word->typed};
    bool known = t != NULL && text_is_ignored(t, &exact), includes;
    struct bytes name;
    struct buf like;
    buf_init(&like, MEM_EXEC);
    bool fits = true;
    while (fits && next_dict(&a, &includes, &name)) {
        const struct dictionary *d = dicts_find(e, q->db, scope_of(q->argv[1]), name);
        if (d == NULL) continue;
        if (includes)
            suggest(d, word->folded, s->distance, &like);
        else
            known |= dict_has(d, word->folded);
        /* The buffer doubles, and is copied into the answer. */
        fits = like.len <= WORK_STEP_BYTES || account_takes_work(account_payer(), 3 * like.len);
    }
    buf_add_byte(out, (known ? WORD_IS_KNOWN : 0) | (has_fields ? WORD_HAS_FIELDS : 0));
    if (fits) write_bytes(out, buf_bytes(&like));
    buf_free(&like);
    return fits;
}

static void check_dicts(struct engine_state *e, const struct asked *q, struct buf *why)
{
    struct args a = {.v = q->argv, .count = q->argc, .at = 3};
    struct bytes name;
    for (bool includes; why->len == 0 && next_dict(&a, &includes, &name);)
        if (dicts_find(e, q->db, scope_of(q->argv[1]), name) == NULL)
            buf_addf(why, "Dict does not exist: %.*s. FT.DICTADD creates a dictionary",
                     (int)(name.len < 100 ? name.len : 100), (const char *)name.data);
}

struct spell_job {
    struct spelling s;
    struct asked q;
    uint32_t at; /* The word that is being checked. */
    bool has_begun;
    uint64_t end_ns; /* 0 means no limit. */
    bool is_half;    /* Only the similar words remain to be counted. */
    struct buf like; /* The similar words so far. */
    struct text_steps steps;
    struct buf why;
};

static struct spell_job *begin(struct bytes question)
{
    struct spell_job *j = mem_zalloc(MEM_EXEC, sizeof *j);
    buf_init(&j->why, MEM_EXEC);
    buf_init(&j->like, MEM_EXEC);
    arena_init(&j->s.arena);
    question_read(&j->q, question, &j->s.arena);
    (void)read_spelling(&j->s, j->q.argv, j->q.argc, &j->why);
    return j;
}

/* True if a document of this shard has the word in one of the fields. */
static bool is_in_fields(const struct index *ix, const struct asked_word *of, struct bytes word)
{
    struct buf escaped = {.tag = MEM_EXEC};
    query_escape(word, &escaped);
    struct node n = {.fields = of->fields,
                     .term = {.how = TEXT_EXACT, .text = buf_bytes(&escaped)}};
    struct text_term term = query_term_of(ix->def, &n);
    struct leaf *part = text_leaf(ix->text, &term, BYTES_LIT(""), &(struct text_scorer){0});
    uint64_t any = 0;
    for (uint32_t base = part->ops->next(part, 0); base != NO_DOC && any == 0;
         base = part->ops->next(part, base + WINDOW_DOCS)) {
        struct doc_window w = {.base = base};
        part->ops->look(part, &w);
        for (uint32_t i = 0; i < WINDOW_WORDS; i++)
            any |= w.bits[i];
    }
    part->ops->free(part);
    buf_free(&escaped);
    return any != 0;
}

static void count_exact(const struct index *ix, const struct asked_word *word, bool has_fields,
                        struct buf *out)
{
    struct text_term q = {.how = TEXT_EXACT, .text = word->typed};
    struct buf counts = {.tag = MEM_EXEC};
    if (ix->text != NULL && (!has_fields || is_in_fields(ix, word, word->folded)))
        text_count(ix->text, &q, &counts);
    write_bytes(out, buf_bytes(&counts));
    buf_free(&counts);
}

static void write_in_fields(const struct index *ix, const struct asked_word *word,
                            struct bytes counts, struct buf *out)
{
    struct buf words = {.tag = MEM_EXEC};
    struct bytes like;
    for (uint64_t docs; ix->text != NULL && text_counts_next(&counts, &like, &docs);)
        if (is_in_fields(ix, word, like)) write_bytes(&words, like);
    write_bytes(out, buf_bytes(&words));
    buf_free(&words);
}

/* Continues with one word. Returns true if it is not done. */
static bool look_at_word(struct spell_job *j, struct engine_state *e, const struct index *ix,
                         struct buf *out)
{
    const struct asked_word *word = &j->s.words[j->at];
    /* An older coordinator sends nothing after the arguments, and cannot read the third list
     * (WORD_HAS_FIELDS). */
    bool has_fields = word->fields.count > 0 && j->q.rest.at < j->q.rest.end;
    struct text_term like = {
        .how = TEXT_FUZZY, .text = word->typed, .distance = (uint8_t)j->s.distance};
    if (!j->is_half) {
        if (!look_up(e, &j->q, &j->s, word, ix->text, has_fields, out))
            return refuse(&j->why, ERR_BUDGET);
        count_exact(ix, word, has_fields, out);
        j->is_half = true;
    }
    if (ix->text != NULL && text_count_some(ix->text, &like, &j->like, &j->steps)) return true;
    write_bytes(out, buf_bytes(&j->like));
    if (has_fields) write_in_fields(ix, word, buf_bytes(&j->like), out);
    j->like.len = 0;
    j->steps = (struct text_steps){.begun = false};
    j->is_half = false;
    return false;
}

bool answer_spell(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    uint64_t until = slice_until(budget_us);
    struct spell_job *j = a->job;
    if (j == NULL) a->job = j = begin(a->question);
    struct index *ix = a->cancelled ? NULL : catalog_look(e, j->q.db, j->q.argv[1]);
    if (ix == NULL && j->why.len == 0)
        buf_addf(&j->why, a->cancelled ? ERR_CANCELLED : "Unknown Index name");
    if (!j->has_begun) check_dicts(e, &j->q, &j->why);
    if (j->why.len == 0 && !search_build(e, ix, until)) return true;
    if (j->why.len == 0) (void)room_refuses(ix, &j->why);
    if (j->why.len == 0 && !j->has_begun) {
        uint64_t timeout_ms = (uint64_t)search_settings.timeout_ms;
        j->has_begun = true;
        if (timeout_ms > 0) j->end_ns = until + timeout_ms * UINT64_C(1000000);
        search_note_use(ix, j->s.find.dialect);
        buf_add_byte(a->out, '+');
        write_u64(a->out, ix->docs.count);
    }
    if (j->why.len == 0 && j->end_ns != 0 && slice_over(j->end_ns)) buf_addf(&j->why, ERR_LATE);
    while (j->why.len == 0 && j->at < j->s.count) {
        if (!look_at_word(j, e, ix, a->out)) j->at++;
        if (j->at < j->s.count && slice_over(until)) return true;
    }
    if (j->why.len > 0) {
        buf_add_byte(&j->why, 0);
        answer_error(a->out, (const char *)j->why.data);
    }
    buf_free(&j->why);
    buf_free(&j->like);
    arena_free(&j->s.arena);
    mem_free(MEM_EXEC, j, sizeof *j);
    return false;
}

/* ---- the reply */

struct suggestion {
    struct bytes word;
    double score;
};

static int compare(const void *a, const void *b)
{
    const struct suggestion *x = a, *y = b;
    if (x->score != y->score) return x->score < y->score ? 1 : -1;
    return bytes_compare(x->word, y->word);
}

static bool is_listed(struct bytes list, struct bytes word)
{
    for (struct reader r = {list.data, list.data + list.len}; r.at < r.end;)
        if (bytes_equal(read_bytes(&r), word)) return true;
    return false;
}

/* Collects the suggestions: first the words that occur in documents, then those found only in a
 * dictionary. If `only` is not NULL, a word from documents must be listed in it. */
static uint32_t gather(struct arena *arena, struct bytes counts, const struct buf *only,
                       struct bytes like, uint64_t docs, struct suggestion **out)
{
    uint32_t all = 0, from_docs = 0;
    struct bytes word, left = counts;
    uint64_t with;
    while (text_counts_next(&left, &word, &with))
        all++;
    for (struct reader r = {like.data, like.data + like.len}; r.at < r.end; all++)
        (void)read_bytes(&r);
    struct suggestion *v = *out = arena_alloc(arena, all * sizeof *v + 1);
    while (text_counts_next(&counts, &word, &with))
        if (only == NULL || is_listed(buf_bytes(only), word))
            v[from_docs++] = (struct suggestion){word, (double)with / (double)docs};
    all = from_docs;
    for (struct reader r = {like.data, like.data + like.len}; r.at < r.end;) {
        word = read_bytes(&r);
        uint32_t same = 0;
        while (same < all && !bytes_equal(v[same].word, word))
            same++;
        if (same == all) v[all++] = (struct suggestion){word, 0};
    }
    qsort(v, all, sizeof *v, compare);
    return all;
}

static void reply_word(struct reply *r, struct bytes word, const struct suggestion *v,
                       uint32_t count)
{
    if (r->proto != 3) {
        reply_array(r, 3);
        reply_bulk_text(r, "TERM");
    }
    reply_bulk(r, word);
    reply_array(r, count);
    for (uint32_t i = 0; i < count; i++) {
        if (r->proto == 3) {
            reply_map(r, 1);
            reply_bulk(r, v[i].word);
            reply_double(r, v[i].score);
        } else {
            reply_array(r, 2);
            reply_double(r, v[i].score);
            reply_bulk(r, v[i].word);
        }
    }
}

/* Combines all shards' answers about one word. If the word is misspelled, replies with suggestions
 * and returns true. */
static bool judge(struct call *c, struct spelling *s, struct bytes word, struct reader *parts,
                  uint32_t count, uint64_t docs)
{
    struct buf exact, close, in_fields = {.tag = MEM_EXEC};
    struct bytes like = {0};
    bool known = false, has_fields = true;
    buf_init(&exact, MEM_EXEC);
    buf_init(&close, MEM_EXEC);
    for (uint32_t i = 0; i < count; i++) {
        uint8_t flags = *parts[i].at++;
        known |= (flags & WORD_IS_KNOWN) != 0;
        has_fields &= (flags & WORD_HAS_FIELDS) != 0;
        like = read_bytes(&parts[i]); /* Every shard sends the same list. */
        enum rc rc = text_counts_add(&exact, read_bytes(&parts[i]));
        if (rc == RC_OK) rc = text_counts_add(&close, read_bytes(&parts[i]));
        assert(rc == RC_OK);
        if (flags & WORD_HAS_FIELDS) buf_add_bytes(&in_fields, read_bytes(&parts[i]));
    }
    known |= exact.len > 0;
    if (!known) {
        struct suggestion *v;
        uint32_t found = gather(&s->arena, buf_bytes(&close), has_fields ? &in_fields : NULL, like,
                                s->gives_counts ? 1 : docs, &v);
        reply_word(c->reply, word, v, found);
    }
    buf_free(&exact);
    buf_free(&close);
    buf_free(&in_fields);
    return !known;
}

static void reply_wrong(struct call *c, struct spelling *s, const struct bytes *parts,
                        uint32_t count)
{
    struct reader r[ANSWER_PARTS_MAX];
    uint64_t docs = 0;
    int64_t wrong = 0;
    for (uint32_t i = 0; i < count; i++) {
        r[i] = (struct reader){parts[i].data, parts[i].data + parts[i].len};
        docs += read_u64(&r[i]);
    }
    if (c->reply->proto == 3) {
        reply_map(c->reply, 1 + s->gives_counts);
        if (s->gives_counts) reply_status(c->reply, "total_docs");
        if (s->gives_counts) reply_i64(c->reply, (int64_t)docs);
        reply_status(c->reply, "results");
    }
    struct reply_later later = reply_later(c->reply, c->reply->proto == 3 ? '%' : '*');
    if (s->gives_counts && c->reply->proto != 3) {
        reply_i64(c->reply, (int64_t)docs);
        wrong++;
    }
    for (uint32_t w = 0; w < s->count; w++)
        wrong += judge(c, s, s->words[w].folded, r, count, docs);
    reply_later_done(c->reply, later, wrong);
}

static void join_spell(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct spelling *s = arg;
    struct bytes part[ANSWER_PARTS_MAX];
    if (!is_abandoned(c) && !answers_failed(c, part, parts, count)) reply_wrong(c, s, part, count);
    arena_free(&s->arena);
    mem_free(MEM_EXEC, s, sizeof *s);
}

/* Rewrites the query as plain quoted words, and parses that. An older node supports less syntax,
 * and exits if it cannot parse the query. */
static bool simplify(struct spelling *s, struct bytes *argv, uint32_t argc, struct buf *why)
{
    struct buf text = {.tag = MEM_EXEC};
    for (const struct asked_word *w = s->words; w < s->words + s->count; w++) {
        if (text.len > 2 * argv[2].len + REPEATED_FIELDS_BYTES_MAX) {
            buf_free(&text);
            return refuse(why, "Query names too many fields");
        }
        bool goes_on = w > s->words && w->fields.v == w[-1].fields.v;
        if (!goes_on && w > s->words) buf_addf(&text, "\" ");
        for (uint32_t i = 0; !goes_on && i < w->fields.count; i++) {
            buf_add_byte(&text, i == 0 ? '@' : '|');
            query_escape(w->fields.v[i], &text);
        }
        buf_addf(&text, "%s", goes_on ? " " : w->fields.count > 0 ? ":\"" : "\"");
        query_escape(w->folded, &text);
    }
    if (s->count > 0) buf_add_byte(&text, '"');
    argv[2] = copy_bytes(buf_bytes(&text), &s->arena);
    buf_free(&text);
    s->count = 0;
    return read_spelling(s, argv, argc, why);
}

void search__run_spell(struct call *c)
{
    struct spelling *s = mem_zalloc(MEM_EXEC, sizeof *s);
    struct buf text;
    buf_init(&text, MEM_EXEC);
    arena_init(&s->arena);
    struct bytes *argv = copy_args(c->argv, c->argc, &s->arena);
    if (read_spelling(s, argv, c->argc, &text) && simplify(s, argv, c->argc, &text)) {
        question_write(&text, ASK_SPELL, c->db, argv, c->argc);
        buf_add_byte(&text, WORD_HAS_FIELDS);
        engine_ask(c, &search_engine, buf_bytes(&text), join_spell, s);
    } else {
        buf_add_byte(&text, 0);
        reply_error(c->reply, (const char *)text.data);
        arena_free(&s->arena);
        mem_free(MEM_EXEC, s, sizeof *s);
    }
    buf_free(&text);
}
