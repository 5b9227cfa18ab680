/* engines/search/query/query.c: by recursive descent, without tokens: what a character means depends on where it stands.
 *
 *   query   = any ["=>[KNN" k "@"field "$"blob {name value} ["AS" name] "]"]
 *   any     = all {"|" all}
 *   all     = part {part}
 *   part    = ("-" | "~") part | one ["=>{" {"$"name ":" value ";"} "}"]
 *   one     = "(" any ")" | "*" | word | word"*" | "*"word | "*"word"*" | "%"word"%" | "w'"pattern"'" | '"'words'"' | "$"name
 *           | "ismissing(@"field")" | "exists("path")" | "@"field{"|"field} (":" value | comparison number)
 *   value   = "{"tag {"|" tag}"}" | "["from to"]" | "["longitude latitude radius unit"]" | "[VECTOR_RANGE" radius "$"blob"]"
 *           | "["relation "$"shape"]" | part
 *   tag     = ["*"] piece {piece} ["*"] | "w'"pattern"'";  piece = word | '"'text'"' | "$"name
 *
 * A "$"name may stand for a word or a tag in all their forms, and for a whole pattern. Its value is never read as syntax.
 * Punctuation without a meaning separates words, as it does in texts; a backslash makes any character part of one.
 * Words that only punctuation parts, as in SKU-1234, form one term, and there `-` and `~` are no operators. */
#include "engines/search/query/query.h"

#include <math.h>

#include "engines/json/path.h"
#include "engines/search/query/query_text.h"
#include "engines/search/text/words.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/veto.h"

/* The longest tag made of pieces, so that repeating a parameter cannot make it huge. */
#define TAG_BYTES_MAX 65536u
/* A parameter is read and copied for each use. All uses together may exceed the parameters by this. */
#define REPEATED_BYTES_MAX (4u << 20)
#define TEXT_COPIES 3u /* A tag has a buffer and two spellings, on all shards at once. */

struct parser {
    const uint8_t *data;
    size_t len, at;
    struct args params;
    struct arena *arena;
    struct buf *why;
    struct bytes near; /* The last name or word, for errors. */
    uint32_t depth, parts, words;
    uint32_t text_words; /* The words in the terms, of which a phrase has several. */
    size_t param_bytes_left;
    const struct node *joined; /* The last result of read_joined() that has several words. */
    bool is_dialect_1;
    bool has_escaped_param, unescapes_params; /* See read_both_spellings(). */
};

/* Operator precedence for dialect 1. An operator's operand extends over the following terms whose
 * first token has a higher rank. */
enum rank {
    RANK_LOWEST,
    RANK_TILDE,
    RANK_QUOTE,
    RANK_MINUS,
    RANK_WORD,
    RANK_FIELD,
    RANK_AND,
    RANK_OR
};

static struct node *read_any(struct parser *p, struct args fields);
static struct node *read_ranked(struct parser *p, struct args fields, enum rank rank);

/* ---- errors */

static void *syntax(struct parser *p)
{
    if (p->why->len == 0)
        buf_addf(p->why, "Syntax error at offset %zu near %.*s", p->at, (int)p->near.len,
                 (const char *)p->near.data);
    return NULL;
}

static void *refuse(struct parser *p, const char *text)
{
    if (p->why->len == 0) buf_addf(p->why, "%s", text);
    return NULL;
}

static bool refuse_value(struct parser *p, const char *what, struct bytes value, const char *of,
                         struct bytes name)
{
    if (p->why->len == 0)
        buf_addf(p->why, "%s (%.*s) for %s`%.*s`", what, (int)(value.len < 64 ? value.len : 64),
                 (const char *)value.data, of, (int)name.len, (const char *)name.data);
    return false;
}

/* ---- characters */

/* Returns 0 at the end, which is not a character of any query. */
static uint8_t peek_at(const struct parser *p, size_t at)
{
    return at < p->len ? p->data[at] : 0;
}

static uint8_t peek(const struct parser *p)
{
    return peek_at(p, p->at);
}

static bool next_is(const struct parser *p, const char *text)
{
    size_t len = strlen(text);
    return p->len - p->at >= len &&
           bytes_equal_nocase(bytes_view(p->data + p->at, len), bytes_view(text, len));
}

static bool is_arrow(const struct parser *p)
{
    return peek(p) == '=' && peek_at(p, p->at + 1) == '>';
}

/* Detects `..`, which old manuals wrote between the bounds of a range. */
static bool is_dots(const struct parser *p)
{
    return peek(p) == '.' && peek_at(p, p->at + 1) == '.';
}

static void skip_space(struct parser *p)
{
    while (p->at < p->len && byte_is_space(p->data[p->at]))
        p->at++;
}

/* Detects `''` outside a word, which means the empty text. */
static bool is_empty_quotes(const struct parser *p)
{
    return peek(p) == '\'' && peek_at(p, p->at + 1) == '\'' && !is_word(peek_at(p, p->at + 2)) &&
           (p->at == 0 || !is_word(p->data[p->at - 1]));
}

/* Skips the spaces, control characters and punctuation between words. */
static void skip_gap(struct parser *p)
{
    for (; p->at < p->len && !is_arrow(p) && !is_empty_quotes(p); p->at++) {
        uint8_t c = p->data[p->at];
        if (c == 0 || (c > ' ' && c != 0x7f && !is_idle_mark(c))) return;
    }
}

static bool take(struct parser *p, uint8_t c)
{
    skip_space(p);
    if (p->at == p->len || p->data[p->at] != c) return false;
    p->at++;
    return true;
}

/* ---- words and names */

static bool starts_word(const struct parser *p)
{
    return p->at < p->len && (is_word(p->data[p->at]) || p->data[p->at] == '\\');
}

/* Reads a word and keeps its backslashes, which the text tokenizer interprets later. The result is
 * empty if there is no word. */
static struct bytes read_raw(struct parser *p)
{
    size_t from = p->at;
    while (starts_word(p))
        p->at += p->data[p->at] == '\\' && p->at + 1 < p->len ? 2 : 1;
    struct bytes word = bytes_view(p->data + from, p->at - from);
    if (word.len > 0) p->near = word;
    return word;
}

static struct bytes unescape(struct parser *p, struct bytes raw)
{
    if (raw.len == 0 || memchr(raw.data, '\\', raw.len) == NULL) return raw;
    uint8_t *to = arena_alloc(p->arena, raw.len);
    size_t len = 0;
    for (size_t i = 0; i < raw.len; i++) {
        if (raw.data[i] == '\\' && i + 1 < raw.len) i++;
        to[len++] = raw.data[i];
    }
    return bytes_view(to, len);
}

static struct bytes read_name(struct parser *p)
{
    return unescape(p, read_raw(p));
}

/* Reads a parameter, after its `$`. */
static bool read_param(struct parser *p, struct bytes *out)
{
    struct bytes name = read_name(p);
    for (uint32_t i = 0; i + 1 < p->params.count; i += 2)
        if (bytes_equal(p->params.v[i], name)) {
            *out = p->params.v[i + 1];
            if (out->len > p->param_bytes_left)
                return refuse(p, "Query repeats long parameters too often") != NULL;
            p->param_bytes_left -= out->len;
            return true;
        }
    if (p->why->len == 0)
        buf_addf(p->why, "No such parameter `%.*s`", (int)name.len, (const char *)name.data);
    return false;
}

/* Reads a parameter, or the text up to a space or one of `ends`. */
static bool read_up_to(struct parser *p, const char *ends, struct bytes *out)
{
    skip_space(p);
    if (peek(p) == '$') {
        p->at++;
        return read_param(p, out);
    }
    size_t from = p->at;
    while (p->at < p->len && !byte_is_space(p->data[p->at]) &&
           strchr(ends, p->data[p->at]) == NULL && !is_dots(p))
        p->at++;
    *out = bytes_view(p->data + from, p->at - from);
    if (out->len == 0) return syntax(p) != NULL;
    p->near = *out;
    return true;
}

/* Reads a value of a range or an option. */
static bool read_token(struct parser *p, struct bytes *out)
{
    return read_up_to(p, ",;[]{}", out);
}

static bool is_number_param(struct parser *p)
{
    skip_space(p);
    return peek(p) == '$' || ((peek(p) == '-' || peek(p) == '+') && peek_at(p, p->at + 1) == '$');
}

/* Reads a number, or a $parameter, which may have a sign before it. */
static bool read_number(struct parser *p, double *out)
{
    struct bytes text;
    if (is_number_param(p)) {
        bool is_negated = peek(p) == '-';
        p->at += peek(p) == '$' ? 1 : 2;
        if (!read_param(p, &text)) return false;
        if (!num_parse_double(text, out))
            return refuse_value(p, "Invalid numeric value", text, "parameter ", p->near);
        if (is_negated) *out = -*out;
        return true;
    }
    /* After a comparison there is no closing bracket, so operators end the number too. */
    return read_up_to(p, ",;[]{}()|=@~", &text) &&
           (num_parse_double(text, out) || syntax(p) != NULL);
}

/* ---- nodes */

static struct node *make(struct parser *p, enum node_kind kind, struct args fields)
{
    if (++p->parts > QUERY_PARTS_MAX)
        return refuse(p, "Query has too many parts: split it into several");
    if (allowance_is_spent()) return refuse(p, ERR_BUDGET);
    struct node *n = arena_alloc(p->arena, sizeof *n);
    *n = (struct node){.kind = kind, .fields = fields, .weight = 1, .slop = -1};
    return n;
}

static bool count_words(struct parser *p, struct bytes text)
{
    UNINITIALIZED struct words words;
    struct word word;
    words_begin(&words, text, WORDS_OF_QUESTION);
    while (p->text_words <= QUERY_WORDS_MAX && words_next(&words, &word))
        p->text_words++;
    return p->text_words <= QUERY_WORDS_MAX;
}

static struct node *make_word(struct parser *p, struct args fields, enum text_how how,
                              struct bytes text)
{
    if ((how == TEXT_WORD || how == TEXT_EXACT || how == TEXT_PHRASE) && !count_words(p, text))
        return refuse(p, "Query has too many words");
    struct node *n = make(p, NODE_WORD, fields);
    if (n == NULL) return NULL;
    n->term = (struct text_term){.how = how, .text = text, .in_order = how == TEXT_PHRASE};
    n->number = p->words++;
    return n;
}

/* ---- words in all their forms */

/* Reads from after the opening quote. Backslashes stay, since they mean the same in texts. */
static bool read_quoted(struct parser *p, uint8_t quote, struct bytes *out)
{
    size_t from = p->at;
    while (p->at < p->len && p->data[p->at] != quote)
        p->at += p->data[p->at] == '\\' && p->at + 1 < p->len ? 2 : 1;
    if (p->at >= p->len) return syntax(p) != NULL;
    *out = bytes_view(p->data + from, p->at++ - from);
    return true;
}

/* Reads the word of a pattern, either literally or from a $parameter. Backslashes stay in both. */
static bool read_pattern_word(struct parser *p, struct bytes *out)
{
    if (peek(p) != '$') {
        *out = read_raw(p);
        return out->len > 0 || syntax(p) != NULL;
    }
    p->at++;
    return read_param(p, out);
}

/* Reads a wildcard, from `w'` on. */
static bool read_wildcard(struct parser *p, struct bytes *out)
{
    p->at += 2;
    if (peek(p) != '$') return read_quoted(p, '\'', out);
    size_t from = p->at++;
    if (read_raw(p).len == 0 || peek(p) != '\'') {
        p->at = from;
        return read_quoted(p, '\'', out);
    }
    p->at = from + 1;
    return read_param(p, out) && take(p, '\'');
}

static struct node *read_fuzzy(struct parser *p, struct args fields)
{
    uint8_t distance = 0;
    for (; peek(p) == '%'; p->at++)
        distance++;
    struct bytes word;
    if (is_empty_quotes(p) || next_is(p, "\"\""))
        word = bytes_view(p->data + (p->at += 2), 0);
    else if (!read_pattern_word(p, &word))
        return syntax(p);
    if (distance > 3) return syntax(p);
    for (uint8_t i = 0; i < distance; i++, p->at++)
        if (peek(p) != '%') return syntax(p);
    struct node *n = make_word(p, fields, TEXT_FUZZY, word);
    if (n == NULL) return NULL;
    n->term.distance = distance;
    n->term.skips_empty = p->is_dialect_1;
    return n;
}

/* Parses a term that begins with `*`. A `*` alone matches all documents. */
static struct node *read_star(struct parser *p, struct args fields)
{
    p->at++;
    if (!starts_word(p) && peek(p) != '$') return make(p, NODE_ALL, fields);
    struct bytes word;
    if (!read_pattern_word(p, &word)) return NULL;
    bool open = peek(p) == '*';
    p->at += open;
    return make_word(p, fields, open ? TEXT_INFIX : TEXT_SUFFIX, word);
}

/* RediSearch splits a word at a backslash before a letter or digit, but Moon's tokenizer does not.
 * So for such a word, the query matches either the joined word or its pieces as a phrase. */
static struct node *or_its_pieces(struct parser *p, struct node *joined)
{
    struct bytes word = joined->term.text;
    uint8_t *apart = NULL;
    for (size_t i = 0; i + 1 < word.len; i++) {
        if (word.data[i] != '\\' || !is_word(word.data[++i]) || word.data[i] >= 0x80 ||
            word.data[i] == '_')
            continue;
        if (apart == NULL) apart = memcpy(arena_alloc(p->arena, word.len), word.data, word.len);
        apart[i - 1] = ' ';
    }
    if (apart == NULL) return joined;
    joined->next = make_word(p, joined->fields, TEXT_WORD, bytes_view(apart, word.len));
    struct node *any = make(p, NODE_OR, joined->fields);
    if (any != NULL) any->kids = joined;
    return any;
}

static struct node *make_uncounted(struct parser *p, struct args fields, enum text_how how,
                                   struct bytes text)
{
    struct node *n = make_word(p, fields, how, text);
    if (n == NULL) return NULL;
    n->number = WORD_UNCOUNTED;
    p->words--;
    return n;
}

/* A prefix in `$name*` or in a lenient query can hold several words, as `SKU-12` does. It then also matches
 * those as a phrase that ends in a prefix. */
static struct node *or_its_words(struct parser *p, struct node *whole)
{
    struct bytes text = whole->term.text;
    size_t last = 0; /* Where the last word begins. */
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] == '\\')
            i++;
        else if (!is_word(text.data[i]))
            last = i + 1;
    if (last == 0) return whole;
    struct node *any = make(p, NODE_OR, whole->fields), *all = make(p, NODE_AND, whole->fields);
    struct node *head = make_uncounted(p, whole->fields, TEXT_WORD, bytes_view(text.data, last));
    if (any == NULL || all == NULL || head == NULL) return NULL;
    any->kids = whole;
    whole->next = all;
    all->kids = head;
    head->weight = 0; /* Its score would depend on the shard. */
    if (last == text.len) return any;
    all->has_slop = all->in_order = true;
    all->slop = 0;
    head->next = make_uncounted(p, whole->fields, TEXT_PREFIX,
                                bytes_view(text.data + last, text.len - last));
    return head->next != NULL ? any : NULL;
}

static struct node *read_plain(struct parser *p, struct args fields)
{
    struct bytes word;
    size_t from = p->at;
    if (!read_pattern_word(p, &word)) return NULL;
    bool open = peek(p) == '*';
    p->at += open;
    struct node *n = make_word(p, fields, open ? TEXT_PREFIX : TEXT_WORD, word);
    bool is_param = p->data[from] == '$';
    if (n == NULL || open != is_param) return n;
    return is_param ? or_its_words(p, n) : or_its_pieces(p, n);
}

/* Skips the punctuation between the word just read and another, as in `SKU-1234` and `1.5`. Returns
 * false, without moving, if no word follows so. Only hyphens and tildes keep *is_phrase. */
static bool take_joint(struct parser *p, bool *is_phrase)
{
    size_t at = p->at;
    bool joins = false;
    for (uint8_t c; (c = peek_at(p, at)) == '-' || c == '~' || is_idle_mark(c); at++)
        joins |= c == '-' || c == '~';
    uint8_t next = peek_at(p, at);
    if (at == p->at || p->data[p->at - 1] == '*' || !(is_word(next) || next == '\\' || next == '$'))
        return false;
    size_t from = p->at;
    p->at = at;
    if (next_is(p, "w'") || next_is(p, "ismissing(") || next_is(p, "exists($")) {
        p->at = from;
        return false;
    }
    *is_phrase &= joins;
    return true;
}

/* Adds the words that punctuation joins to `first`, so that a field or a sign applies to all. */
static struct node *read_joined(struct parser *p, struct node *first)
{
    struct node *last = first;
    bool is_phrase = true;
    while (last != NULL && first->kind != NODE_ALL && take_joint(p, &is_phrase))
        last = last->next = read_plain(p, first->fields);
    if (last == NULL || last == first) return last;
    struct node *all = make(p, NODE_AND, first->fields);
    if (all == NULL) return NULL;
    all->kids = first;
    all->has_slop = all->in_order = is_phrase;
    all->slop = is_phrase ? 0 : -1;
    p->joined = all;
    return all;
}

static struct node *read_missing(struct parser *p, struct args fields)
{
    struct bytes *name = arena_alloc(p->arena, sizeof *name);
    p->at += strlen("ismissing");
    if (!take(p, '(') || !take(p, '@')) return syntax(p);
    *name = read_name(p);
    if (name->len == 0 || !take(p, ')')) return syntax(p);
    fields = (struct args){.v = name, .count = 1};
    return make(p, NODE_MISSING, fields);
}

/* Reads up to the `)` that matches an already consumed `(`. */
static struct bytes read_path_text(struct parser *p)
{
    size_t start = p->at;
    uint8_t quote = 0;
    for (uint32_t open = 1; p->at < p->len; p->at++) {
        uint8_t c = p->data[p->at];
        if (quote != 0 && c == '\\' && p->at + 1 < p->len)
            p->at++;
        else if (quote != 0 || c == '"' || c == '\'')
            quote = quote == 0 ? c : c == quote ? 0 : quote;
        else if ((open += (uint32_t)((c == '(') - (c == ')'))) == 0)
            break;
    }
    return bytes_view(p->data + start, p->at - start);
}

/* Parses exists(path). The path is a literal or a $parameter. */
static struct node *read_exists(struct parser *p)
{
    struct json_path *path = arena_alloc(p->arena, sizeof *path);
    struct node *n = make(p, NODE_PATH, (struct args){0});
    if (n == NULL) return NULL;
    p->at += strlen("exists(");
    if (next_is(p, "$.") || next_is(p, "$["))
        n->text = read_path_text(p);
    else if (!read_token(p, &n->text))
        return NULL;
    if (!take(p, ')')) return syntax(p);
    n->path = path;
    return json_path_read(path, n->text, p->arena, p->why) ? n : NULL;
}

/* ---- @field:{tags} */

static bool ends_tag(const struct parser *p)
{
    return p->at == p->len || peek(p) == '|' || peek(p) == '}' || peek(p) == '*';
}

/* Reads an unquoted piece of a tag. Syntax characters must be escaped, except for the minus sign of
 * a number. */
static bool read_bare_piece(struct parser *p, struct buf *tag)
{
    uint8_t second = peek_at(p, p->at + 1);
    if (peek(p) == '-' && second >= '0' && second <= '9') buf_add_byte(tag, p->data[p->at++]);
    for (; !ends_tag(p) && !byte_is_space(peek(p)); p->at++) {
        if (strchr("%-:;@[]{~\"()$", peek(p)) != NULL) return syntax(p) != NULL;
        p->at += peek(p) == '\\' && p->at + 1 < p->len;
        buf_add_byte(tag, peek(p));
    }
    return true;
}

static bool read_piece(struct parser *p, struct buf *tag)
{
    struct bytes text;
    uint8_t first = peek(p);
    if (first != '"' && first != '$') return read_bare_piece(p, tag);
    p->at++;
    if (!(first == '"' ? read_quoted(p, first, &text) : read_param(p, &text))) return false;
    if (first == '$' && !p->unescapes_params) {
        p->has_escaped_param |= text.len > 0 && memchr(text.data, '\\', text.len) != NULL;
        buf_add_bytes(tag, text);
    } else {
        add_unescaped(tag, text);
    }
    return true;
}

/* Reads words, quoted texts and parameters with the spaces between them, up to `|`, `}` or `*`. */
static bool read_pieces(struct parser *p, struct node *n)
{
    struct buf tag = {.tag = MEM_EXEC};
    bool ok = !ends_tag(p) || syntax(p) != NULL;
    while (ok && !ends_tag(p)) {
        ok = read_piece(p, &tag);
        size_t from = p->at;
        skip_space(p);
        if (!ok || ends_tag(p)) break;
        ok = (p->at > from && tag.len <= TAG_BYTES_MAX) || syntax(p) != NULL;
        buf_add(&tag, p->data + from, p->at - from);
    }
    uint8_t *copy = arena_alloc(p->arena, tag.len + 1);
    if (tag.len > 0) memcpy(copy, tag.data, tag.len);
    n->text = bytes_view(copy, tag.len);
    if (ok) p->near = n->text;
    buf_free(&tag);
    return ok;
}

static struct node *read_tag(struct parser *p, struct args fields)
{
    struct node *n = make(p, NODE_TAG, fields);
    if (n == NULL) return NULL;
    skip_space(p);
    if (next_is(p, "w'")) {
        n->how = TAGS_WILDCARD;
        return read_wildcard(p, &n->text) ? n : NULL;
    }
    bool has_apostrophes = is_empty_quotes(p), has_quotes = has_apostrophes || peek(p) == '"';
    bool open = take(p, '*');
    if (!read_pieces(p, n)) return NULL;
    bool closes = take(p, '*');
    if (has_apostrophes && n->text.len == 2 && !closes) n->text.len = 0;
    n->is_empty_literal = has_quotes && n->text.len == 0 && !closes;
    n->how = open && closes ? TAGS_INFIX : open ? TAGS_SUFFIX : closes ? TAGS_PREFIX : TAGS_EXACT;
    return n;
}

/* Clients of RediSearch escape the tag in a parameter, and others pass it as it is stored. So a value
 * with a backslash gives two nodes, and matches either way. */
static struct node *read_both_spellings(struct parser *p, struct args fields)
{
    size_t from = p->at;
    p->has_escaped_param = false;
    struct node *plain = read_tag(p, fields);
    if (plain == NULL || !p->has_escaped_param) return plain;
    p->at = from;
    p->unescapes_params = true;
    struct node *unescaped = read_tag(p, fields);
    p->unescapes_params = false;
    if (unescaped == NULL) return NULL;
    if (unescaped->text.len < plain->text.len) plain->next = unescaped;
    return plain;
}

static struct node *read_tags(struct parser *p, struct args fields)
{
    struct node *any = make(p, NODE_OR, fields);
    struct node **last = any == NULL ? NULL : &any->kids;
    while (last != NULL) {
        struct node *tag = read_both_spellings(p, fields);
        if (tag == NULL) return NULL;
        *last = tag;
        last = tag->next != NULL ? &tag->next->next : &tag->next;
        if (take(p, '}')) return any->kids->next == NULL ? any->kids : any;
        if (!take(p, '|')) return syntax(p);
    }
    return NULL;
}

/* ---- @field:[range] */

static bool read_bound(struct parser *p, double *out, bool *excluded)
{
    skip_space(p);
    *excluded = peek(p) == '(';
    p->at += *excluded;
    return read_number(p, out);
}

static bool read_unit(struct parser *p, double *meters)
{
    struct bytes unit;
    if (!read_token(p, &unit)) return false;
    return query_unit(unit, meters) || refuse(p, "Invalid GeoFilter unit") != NULL;
}

/* Parses the rest of a geographic range. A range is geographic if a radius and a unit follow its
 * first two numbers. */
static struct node *read_place_rest(struct parser *p, struct node *n)
{
    double unit;
    n->kind = NODE_PLACE;
    n->longitude = n->range.min;
    n->latitude = n->range.max;
    if (!read_number(p, &n->radius_m) || !read_unit(p, &unit)) return NULL;
    if (!take(p, ']')) return syntax(p);
    if (!(fabs(n->longitude) <= 180) || !(fabs(n->latitude) <= 90))
        return refuse(p, "Invalid GeoFilter lat/lon");
    if (!(n->radius_m > 0)) return refuse(p, "Invalid GeoFilter radius");
    n->radius_m *= unit;
    return n;
}

static struct node *read_near(struct parser *p, struct node *n)
{
    n->kind = NODE_NEAR;
    p->at += strlen("VECTOR_RANGE");
    if (!read_number(p, &n->radius) || !read_token(p, &n->blob)) return NULL;
    if (!(n->radius >= 0))
        return refuse(p, "Error parsing vector similarity query: negative radius");
    return take(p, ']') ? n : syntax(p);
}

static bool take_relation(struct parser *p, enum shape_relation *out)
{
    static const char *const names[] = {[SHAPE_WITHIN] = "WITHIN",
                                        [SHAPE_CONTAINS] = "CONTAINS",
                                        [SHAPE_INTERSECTS] = "INTERSECTS",
                                        [SHAPE_DISJOINT] = "DISJOINT"};
    for (*out = SHAPE_WITHIN; *out < COUNT_OF(names); ++*out) {
        if (!next_is(p, names[*out])) continue;
        p->at += strlen(names[*out]);
        return true;
    }
    return false;
}

static struct node *read_range(struct parser *p, struct args fields)
{
    struct node *n = make(p, NODE_RANGE, fields);
    if (n == NULL) return NULL;
    skip_space(p);
    if (next_is(p, "VECTOR_RANGE")) return read_near(p, n);
    if (take_relation(p, &n->relation)) {
        n->kind = NODE_SHAPE;
        return read_token(p, &n->text) && take(p, ']') ? n : syntax(p);
    }
    if (!read_bound(p, &n->range.min, &n->range.above_min)) return NULL;
    p->at += is_dots(p) ? 2 : 0;
    (void)take(p, ',');
    if (take(p, ']')) {
        n->range.max = n->range.min;
        /* An excluded bound needs a second one: `[(5]` could never match. */
        return n->range.above_min ? syntax(p) : n;
    }
    if (!read_bound(p, &n->range.max, &n->range.below_max)) return NULL;
    (void)take(p, ',');
    return take(p, ']') ? n : read_place_rest(p, n);
}

/* Reads `@field == number` and the like. */
static struct node *read_comparison(struct parser *p, struct args fields)
{
    struct range r = {.min = -(double)INFINITY, .max = (double)INFINITY};
    bool equal = next_is(p, "=="), differs = next_is(p, "!="),
         or_equal = next_is(p, ">=") || next_is(p, "<=");
    uint8_t first = peek(p);
    double v;
    if (!equal && !differs && first != '<' && first != '>') return syntax(p);
    p->at += equal || differs || or_equal ? 2 : 1;
    struct node *n = make(p, NODE_RANGE, fields);
    if (n == NULL || !read_number(p, &v)) return NULL;
    if (first != '<') r.min = v;
    if (first != '>') r.max = v;
    r.above_min = first == '>' && !or_equal;
    r.below_max = first == '<' && !or_equal;
    n->range = r;
    if (!differs) return n;
    struct node *not = make(p, NODE_NOT, fields);
    if (not != NULL) not->kids = n;
    return not;
}

/* ---- @field */

static struct node *read_part(struct parser *p, struct args fields);

/* It is not inlined, so that its array is not on the stack of every level of a deep query. */
static __attribute__((noinline)) bool read_field_names(struct parser *p, struct args *out)
{
    UNINITIALIZED struct bytes names[TEXT_FIELDS_MAX];
    struct args fields = {0};
    do {
        p->at++; /* Skip the `@` or the `|`. */
        if (fields.count == TEXT_FIELDS_MAX)
            return refuse(p, "Query names too many fields") != NULL;
        names[fields.count] = read_name(p);
        if (names[fields.count++].len == 0) return syntax(p) != NULL;
    } while (peek(p) == '|');
    *out = fields;
    out->v = memcpy(arena_alloc(p->arena, fields.count * sizeof *names), names,
                    fields.count * sizeof *names);
    return true;
}

static struct node *copy_for(struct parser *p, const struct node *n, struct args field)
{
    struct node *copy = make(p, n->kind, field);
    if (copy == NULL) return NULL;
    *copy = *n;
    copy->written_fields = n->fields;
    copy->fields = field;
    copy->next = NULL;
    struct node **link = &copy->kids;
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next, link = &(*link)->next)
        if ((*link = copy_for(p, kid, field)) == NULL) return NULL;
    return copy;
}

/* A tag or range node searches only one field, so for several fields this builds an OR of
 * copies. */
static struct node *in_each_field(struct parser *p, struct node *n)
{
    if (n == NULL || n->fields.count == 1) return n;
    if (n->kind == NODE_NEAR) return refuse(p, "Syntax error: VECTOR_RANGE takes one field");
    struct node *any = make(p, NODE_OR, n->fields);
    if (any == NULL) return NULL;
    struct node **link = &any->kids;
    for (uint32_t i = 0; i < n->fields.count; i++, link = &(*link)->next) {
        *link = copy_for(p, n, (struct args){.v = n->fields.v + i, .count = 1});
        if (*link == NULL) return NULL;
    }
    return any;
}

static struct node *read_field(struct parser *p)
{
    struct args fields;
    if (!read_field_names(p, &fields)) return NULL;
    skip_space(p);
    if (peek(p) != ':') return in_each_field(p, read_comparison(p, fields));
    p->at++;
    if (take(p, '{')) return in_each_field(p, read_tags(p, fields));
    if (take(p, '[')) return in_each_field(p, read_range(p, fields));
    return p->is_dialect_1 ? read_ranked(p, fields, RANK_FIELD) : read_part(p, fields);
}

/* ---- =>{$attribute: value} */

static void set_sound(struct node *n, bool on)
{
    n->term.no_sound = !on;
    n->has_phonetic = true;
    for (n = n->kids; n != NULL; n = n->next)
        set_sound(n, on);
}

static bool set_attribute(struct parser *p, struct node *n, struct bytes name, struct bytes value)
{
    double number = 0;
    bool ok = num_parse_double(value, &number);
    bool is_true = bytes_is(value, "true") || bytes_is(value, "1");
    if (bytes_is(name, "weight")) {
        ok = ok && number >= 0;
        n->weight = number;
    } else if (bytes_is(name, "slop")) {
        ok = n->has_slop = ok && fabs(number) < INT32_MAX;
        n->slop = ok ? (int32_t)number : 0;
    } else if (bytes_is(name, "inorder")) {
        n->in_order = is_true;
        ok = n->has_slop = true;
    } else if (bytes_is(name, "yield_distance_as")) {
        n->score_as = value;
        return true;
    } else if (bytes_is(name, "epsilon")) {
        ok = ok && number >= 0;
        n->epsilon = number;
    } else if (bytes_is(name, "phonetic")) {
        set_sound(n, is_true);
        ok = is_true || bytes_is(value, "false") || bytes_is(value, "0");
    } else if (is_ef(name)) {
        ok = ok && number >= 1 && number <= UINT16_MAX;
        n->ef = ok ? (uint32_t)number : 0;
    } else if (is_hint(name)) {
        return true;
    } else {
        buf_addf(p->why, "Invalid attribute %.*s", (int)name.len, (const char *)name.data);
        return false;
    }
    return ok || refuse_value(p, "Invalid attribute: Invalid value", value, "", name);
}

/* Reads the attributes after the arrow. */
static bool read_attributes(struct parser *p, struct node *n)
{
    if (!take(p, '{')) return syntax(p) != NULL;
    while (!take(p, '}')) {
        struct bytes value;
        if (!take(p, '$')) return syntax(p) != NULL;
        struct bytes name = read_name(p);
        if (!take(p, ':')) return syntax(p) != NULL;
        if (!read_token(p, &value) || !set_attribute(p, n, name, value)) return false;
        (void)take(p, ';');
    }
    return true;
}

static bool has_attributes(const struct parser *p)
{
    size_t at = p->at;
    while (byte_is_space(peek_at(p, at)))
        at++;
    if (peek_at(p, at) != '=' || peek_at(p, at + 1) != '>') return false;
    at += 2;
    while (byte_is_space(peek_at(p, at)))
        at++;
    return peek_at(p, at) == '{';
}

/* ---- Terms and the operators that join them */

static struct node *read_group(struct parser *p, struct args fields)
{
    p->at++;
    struct node *n = read_any(p, fields);
    if (n == NULL) return NULL;
    skip_gap(p);
    return take(p, ')') ? n : syntax(p);
}

static struct node *read_one(struct parser *p, struct args fields)
{
    struct bytes text;
    switch (peek(p)) {
    case '(':
        return read_group(p, fields);
    case '*':
        return read_joined(p, read_star(p, fields));
    case '%':
        return read_fuzzy(p, fields);
    case '@':
        return read_field(p);
    case '"':
    case '\'':
        p->at++;
        return read_quoted(p, p->data[p->at - 1], &text) ? make_word(p, fields, TEXT_PHRASE, text)
                                                         : NULL;
    default:
        break;
    }
    if (next_is(p, "w'"))
        return read_wildcard(p, &text) ? make_word(p, fields, TEXT_WILDCARD, text) : NULL;
    if (next_is(p, "ismissing(")) return read_missing(p, fields);
    if (next_is(p, "exists($")) return read_exists(p);
    return starts_word(p) || peek(p) == '$' ? read_joined(p, read_plain(p, fields)) : syntax(p);
}

static struct node *read_part(struct parser *p, struct args fields)
{
    skip_gap(p);
    uint8_t sign = peek(p);
    if (++p->depth > QUERY_DEPTH_MAX) {
        buf_addf(p->why,
                 "Query is nested too deeply: Parser stack overflow. Syntax error at offset %zu",
                 p->at);
        return NULL;
    }
    struct node *n;
    if (sign == '-' || sign == '~') {
        p->at++;
        enum rank rank = sign == '-' ? RANK_MINUS : RANK_TILDE;
        struct node *kid = p->is_dialect_1 ? read_ranked(p, fields, rank) : read_part(p, fields);
        n = kid == NULL ? NULL : make(p, sign == '-' ? NODE_NOT : NODE_OPTIONAL, fields);
        if (n != NULL) n->kids = kid;
    } else {
        n = read_one(p, fields);
    }
    while (n != NULL && has_attributes(p)) {
        skip_space(p);
        p->at += 2;
        if (!read_attributes(p, n)) n = NULL;
    }
    p->depth--;
    return n;
}

static bool ends_all(struct parser *p)
{
    skip_gap(p);
    return p->at == p->len || peek(p) == '|' || peek(p) == ')' || is_arrow(p);
}

/* Wraps two or more nodes in one of that kind. A single node stays as it is. */
static struct node *join(struct parser *p, enum node_kind kind, struct args fields,
                         struct node *kids)
{
    if (kids->next == NULL) return kids;
    struct node *n = make(p, kind, fields);
    if (n != NULL) n->kids = kids;
    return n;
}

static struct node *read_all(struct parser *p, struct args fields)
{
    struct node *first = NULL, **last = &first;
    do {
        struct node *n = read_part(p, fields);
        if (n == NULL) return NULL;
        /* SLOP counts the words of `1.5` like their neighbours. */
        *last = n == p->joined && !n->has_slop && n->weight == 1 ? n->kids : n;
        while (*last != NULL)
            last = &(*last)->next;
    } while (!ends_all(p));
    return join(p, NODE_AND, fields, first);
}

/* ---- dialect 1 */

static enum rank rank_of_next(const struct parser *p)
{
    uint8_t c = peek(p);
    return c == '~'   ? RANK_TILDE
           : c == '"' ? RANK_QUOTE
           : c == '-' ? RANK_MINUS
           : c == '@' ? RANK_FIELD
                      : RANK_WORD;
}

static bool is_plain_word(struct parser *p)
{
    if (ends_all(p) || next_is(p, "w'")) return false;
    size_t from = p->at;
    bool is = read_raw(p).len > 0 && peek(p) != '*';
    p->at = from;
    return is;
}

/* Parses one term. Consecutive plain words count as a single term. */
static struct node *read_words(struct parser *p, struct args fields)
{
    bool is_word = is_plain_word(p);
    struct node *first = read_part(p, fields), *last = first;
    while (last != NULL && is_word && is_plain_word(p))
        last = last->next = read_part(p, fields);
    return last == NULL ? NULL : join(p, NODE_AND, fields, first);
}

/* Joins `left` and `right` with the operator `kind`. If `left` is such a node that the caller's
 * loop has built (`is_own`), `right` is appended to its children. */
static struct node *add_kid(struct parser *p, struct node *left, bool is_own, enum node_kind kind,
                            struct node *right)
{
    struct node *last = is_own && left->kind == kind ? left->kids : left;
    if (right == NULL) return NULL;
    while (last->next != NULL)
        last = last->next;
    last->next = right;
    return last == left ? join(p, kind, left->fields, left) : left;
}

static struct node *read_ranked(struct parser *p, struct args fields, enum rank rank)
{
    struct node *left = read_words(p, fields);
    for (bool is_own = false; left != NULL; is_own = true) {
        bool ends = ends_all(p);
        if (rank < RANK_OR && take(p, '|'))
            left = add_kid(p, left, is_own, NODE_OR, read_ranked(p, fields, RANK_OR));
        else if (!ends && rank_of_next(p) > rank)
            left = add_kid(p, left, is_own, NODE_AND, read_ranked(p, fields, RANK_AND));
        else
            break;
    }
    return left;
}

static struct node *read_any(struct parser *p, struct args fields)
{
    struct node *first = NULL, **last = &first;
    if (p->is_dialect_1) return read_ranked(p, fields, RANK_LOWEST);
    do {
        struct node *n = read_all(p, fields);
        if (n == NULL) return NULL;
        *last = n;
        last = &n->next;
    } while (take(p, '|'));
    return join(p, NODE_OR, fields, first);
}

/* ---- Lenient queries, as people type them: words, "phrases", -unwanted, prefix*, and OR or |.
 * Everything else is text. */

static bool is_lenient_or(const struct parser *p)
{
    return peek(p) == '|' ||
           (peek(p) == 'O' && peek_at(p, p->at + 1) == 'R' && byte_is_space(peek_at(p, p->at + 2)));
}

/* Reads up to the next space, the closing quote or the end. Returns NULL without an error if there
 * is only punctuation. */
static struct node *read_typed(struct parser *p)
{
    static const struct args all;
    bool unwanted = peek(p) == '-', has_letters = false;
    p->at += unwanted;
    bool quoted = peek(p) == '"';
    size_t from = p->at += quoted;
    for (; p->at < p->len && peek(p) != '"' &&
           (quoted || (!byte_is_space(peek(p)) && peek(p) != '|'));
         p->at++)
        has_letters |= is_word(peek(p));
    struct bytes text = bytes_view(p->data + from, p->at - from);
    p->at += quoted && p->at < p->len;
    if (!has_letters) return NULL;
    bool is_open = !quoted && text.data[text.len - 1] == '*' && is_word(text.data[text.len - 2]);
    bool is_prefix = is_open;
    text.len -= is_open;
    for (size_t i = 0; i < text.len; i++)
        is_prefix &= is_word(text.data[i]);
    struct node *n = make_word(p, all,
                               quoted      ? TEXT_PHRASE
                               : is_prefix ? TEXT_PREFIX
                                           : TEXT_WORD,
                               text);
    if (is_open && n != NULL) n = or_its_words(p, n);
    struct node *outer = unwanted && n != NULL ? make(p, NODE_NOT, all) : n;
    if (unwanted && outer != NULL) outer->kids = n;
    return outer;
}

static struct node *read_lenient(struct parser *p)
{
    static const struct args all;
    struct node *first = NULL, **last = &first,
                *open = NULL; /* `open` is the last term, which a following OR would extend. */
    bool is_or = false;
    for (skip_space(p); p->at < p->len && p->why->len == 0; skip_space(p)) {
        if (is_lenient_or(p)) {
            p->at += peek(p) == '|' ? 1 : 2;
            is_or = open != NULL;
            continue;
        }
        struct node *n = read_typed(p);
        if (n == NULL) continue;
        if (open != NULL && !is_or) last = &(*last = open)->next;
        open = is_or ? add_kid(p, open, true, NODE_OR, n) : n;
        is_or = false;
    }
    *last = open;
    if (p->why->len > 0) return NULL;
    return first == NULL ? make(p, NODE_NONE, all) : join(p, NODE_AND, all, first);
}

/* ---- =>[KNN …] */

static bool read_knn_option(struct parser *p, struct knn *knn)
{
    struct bytes name, value;
    uint64_t n;
    if (!read_token(p, &name) || !read_token(p, &value)) return false;
    if (bytes_is(name, "AS")) {
        knn->score_as = value;
        return true;
    }
    if (is_ef(name) && num_parse_u64(value, &n) && n > 0 && n <= UINT16_MAX) {
        knn->ef = (uint32_t)n;
        return true;
    }
    if (is_hint(name)) return true;
    return refuse(p, is_ef(name)
                         ? "Error parsing vector similarity parameters: Invalid value was given"
                         : "Error parsing vector similarity parameters: Invalid option") != NULL;
}

static bool read_k(struct parser *p, struct knn *knn)
{
    struct bytes k;
    uint64_t n;
    bool is_param = peek(p) == '$';
    if (!read_token(p, &k)) return false;
    if (!num_parse_u64(k, &n))
        return is_param ? refuse_value(p, "Invalid numeric value", k, "parameter ", p->near)
                        : syntax(p) != NULL;
    knn->k = (uint32_t)n;
    return n <= 1000000 ||
           refuse(p, "Error parsing vector similarity query: KNN finds at most 1000000") != NULL;
}

/* Reads `k @field $blob`. A missing vector is reported before a wrong parameter for k, as in RediSearch. */
static bool read_knn_head(struct parser *p, struct knn *knn)
{
    skip_space(p);
    struct parser at_k = *p;
    if (take(p, '$'))
        (void)read_raw(p);
    else if (!read_k(p, knn))
        return false;
    if (!take(p, '@')) return syntax(p) != NULL;
    knn->field = read_name(p);
    skip_space(p);
    if (peek(p) != '$') return syntax(p) != NULL;
    return read_token(p, &knn->blob) && read_k(&at_k, knn);
}

static bool read_knn(struct parser *p, struct knn *knn)
{
    struct node attributes = {0};
    p->at += 2;
    if (!take(p, '[')) return syntax(p) != NULL;
    skip_space(p);
    if (!next_is(p, "KNN")) return syntax(p) != NULL;
    p->at += 3;
    if (!read_knn_head(p, knn)) return false;
    while (!take(p, ']'))
        if (!read_knn_option(p, knn)) return false;
    if (has_attributes(p)) {
        skip_space(p);
        p->at += 2;
        if (!read_attributes(p, &attributes)) return false;
        if (attributes.score_as.len > 0) knn->score_as = attributes.score_as;
        if (attributes.ef > 0) knn->ef = attributes.ef;
    }
    skip_gap(p);
    return true;
}

static bool read_query(struct parser *p, struct query *q)
{
    struct args all = {0};
    skip_gap(p);
    q->root = p->at == p->len ? make(p, NODE_NONE, all) : read_any(p, all);
    if (q->root == NULL) return false;
    q->knn_at = p->at;
    if (!is_arrow(p)) return p->at == p->len || syntax(p) != NULL;
    if (!read_knn(p, &q->knn)) return false;
    /* k = 0 is run as k = 1 over no documents, because k = 0 means "no KNN" elsewhere. */
    if (q->knn.k == 0) {
        q->knn.k = 1;
        *q->root = (struct node){.kind = NODE_NONE, .weight = 1, .slop = -1};
    }
    return p->at == p->len || syntax(p) != NULL;
}

bool query_read(struct query *q, struct bytes text, enum query_syntax syntax, struct args params,
                struct arena *arena, struct buf *why)
{
    struct parser p = {.data = text.data,
                       .len = text.len,
                       .params = params,
                       .arena = arena,
                       .why = why,
                       .param_bytes_left = REPEATED_BYTES_MAX,
                       .is_dialect_1 = syntax == QUERY_DIALECT_1};
    for (uint32_t i = 1; i < params.count; i += 2)
        p.param_bytes_left += params.v[i].len;
    *q = (struct query){.knn_at = text.len};
    size_t copied = TEXT_COPIES * (text.len + p.param_bytes_left - REPEATED_BYTES_MAX);
    if (!veto_keep_room(copied)) return refuse(&p, ERR_BUDGET) != NULL;
    allowance_begin_query();
    bool ok = syntax == QUERY_LENIENT ? (q->root = read_lenient(&p)) != NULL : read_query(&p, q);
    (void)allowance_end();
    veto_drop_room(copied);
    q->words = p.words;
    return ok;
}
