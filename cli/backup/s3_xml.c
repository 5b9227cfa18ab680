#include "cli/backup/s3_xml.h"

#include <expat.h>
#include <limits.h>
#include <stdio.h>

#include "cli/backup/store.h"
#include "shard/base/num.h"

/* A walk calls on_element() at the end of each element, with a path such as "/Error/Code". */
struct walk {
    void (*on_element)(struct walk *w, struct bytes path, struct bytes text);
    XML_Parser parser;
    struct buf path, text;
};

static void on_start(void *walk, const XML_Char *name, const XML_Char **attributes)
{
    struct walk *w = walk;
    const char *colon = strrchr(name, ':');
    (void)attributes;
    buf_addf(&w->path, "/%s", colon != NULL ? colon + 1 : name);
    w->text.len = 0;
}

static void on_text(void *walk, const XML_Char *text, int len)
{
    buf_add(&((struct walk *)walk)->text, text, (size_t)len);
}

static void on_end(void *walk, const XML_Char *name)
{
    struct walk *w = walk;
    (void)name;
    w->on_element(w, buf_bytes(&w->path), w->text.len > 0 ? buf_bytes(&w->text) : BYTES_LIT(""));
    while (w->path.data[--w->path.len] != '/') {
    }
    w->text.len = 0;
}

/* S3 sends no document types, and their entities could make a small document large. */
static void on_doctype(void *walk, const XML_Char *name, const XML_Char *system_id,
                       const XML_Char *public_id, int has_subset)
{
    (void)name, (void)system_id, (void)public_id, (void)has_subset;
    (void)XML_StopParser(((struct walk *)walk)->parser, XML_FALSE);
}

/* Parses the document, and returns true if it is well formed. Whitespace may precede it, which S3
 * sends to keep a slow request alive. */
static bool walk_through(struct walk *w, struct bytes xml)
{
    while (xml.len > 0 && xml.data[0] <= ' ')
        xml = bytes_view(xml.data + 1, xml.len - 1);
    if (xml.len == 0 || xml.len > INT_MAX || (w->parser = XML_ParserCreate(NULL)) == NULL)
        return false;
    w->path.tag = w->text.tag = MEM_CONN;
    XML_SetUserData(w->parser, w);
    XML_SetElementHandler(w->parser, on_start, on_end);
    XML_SetCharacterDataHandler(w->parser, on_text);
    XML_SetStartDoctypeDeclHandler(w->parser, on_doctype);
    bool ok = XML_Parse(w->parser, (const char *)xml.data, (int)xml.len, XML_TRUE) == XML_STATUS_OK;
    XML_ParserFree(w->parser);
    buf_free(&w->path);
    buf_free(&w->text);
    return ok;
}

/* ---- Parsing error responses. */

struct error_walk {
    struct walk walk;
    struct s3_error *out;
    bool is_error;
};

static void on_error_element(struct walk *w, struct bytes path, struct bytes text)
{
    struct error_walk *e = container_of(w, struct error_walk, walk);
    e->is_error |= bytes_is(path, "/Error");
    if (bytes_is(path, "/Error/Code"))
        snprintf(e->out->code, sizeof e->out->code, "%.*s", BYTES_ARG(text));
    if (bytes_is(path, "/Error/Message"))
        snprintf(e->out->message, sizeof e->out->message, "%.*s", BYTES_ARG(text));
}

bool s3_read_error(struct bytes xml, struct s3_error *out)
{
    struct error_walk e = {.walk.on_element = on_error_element, .out = out};
    *out = (struct s3_error){.code = ""};
    return xml.len < (1u << 20) && walk_through(&e.walk, xml) && e.is_error;
}

/* ---- Removing many files. */

void s3_add_text(struct buf *xml, struct bytes text)
{
    for (const uint8_t *ch = text.data; ch < text.data + text.len; ch++) {
        const char *name = *ch == '&' ? "amp" : *ch == '<' ? "lt" : *ch == '>' ? "gt" : NULL;
        if (name != NULL)
            buf_addf(xml, "&%s;", name);
        else
            buf_addf(xml, *ch < ' ' ? "&#%d;" : "%c", *ch);
    }
}

struct removal_walk {
    struct walk walk;
    bool is_result, has_error;
};

static void on_removal_element(struct walk *w, struct bytes path, struct bytes text)
{
    struct removal_walk *r = container_of(w, struct removal_walk, walk);
    (void)text;
    r->is_result |= bytes_is(path, "/DeleteResult");
    r->has_error |= bytes_is(path, "/DeleteResult/Error");
}

bool s3_says_removed(struct bytes xml)
{
    struct removal_walk r = {.walk.on_element = on_removal_element};
    return walk_through(&r.walk, xml) && r.is_result && !r.has_error;
}

/* ---- Parsing listings. */

struct page_walk {
    struct walk walk;
    struct bytes prefix;
    struct buf *names, key, token;
    uint64_t bytes;
    bool has_size, is_last, goes_on;
    const char *fault;
};

static void add_name(struct page_walk *p, struct bytes key, bool is_folder)
{
    if (key.len < p->prefix.len || !bytes_equal(bytes_view(key.data, p->prefix.len), p->prefix)) {
        p->fault = "it names a file outside the folder";
        return;
    }
    if (key.len == p->prefix.len) return; /* Some tools make an empty object for a folder. */
    key = bytes_view(key.data + p->prefix.len, key.len - p->prefix.len - is_folder);
    store_add_name(p->names, key, is_folder, is_folder ? 0 : p->bytes);
}

static void on_page_element(struct walk *w, struct bytes path, struct bytes text)
{
    struct page_walk *p = container_of(w, struct page_walk, walk);
    if (bytes_is(path, "/ListBucketResult/IsTruncated")) {
        p->is_last = bytes_is(text, "false");
        p->goes_on = bytes_is(text, "true");
    } else if (bytes_is(path, "/ListBucketResult/NextContinuationToken")) {
        buf_add_bytes(&p->token, text);
    } else if (bytes_is(path, "/ListBucketResult/CommonPrefixes/Prefix")) {
        add_name(p, text, true);
    } else if (bytes_is(path, "/ListBucketResult/Contents/Key")) {
        buf_add_bytes(&p->key, text);
    } else if (bytes_is(path, "/ListBucketResult/Contents/Size")) {
        p->has_size = num_parse_u64(text, &p->bytes);
    } else if (bytes_is(path, "/ListBucketResult/Contents")) {
        if (p->key.len == 0 || !p->has_size)
            p->fault = "a file lacks its name or size";
        else
            add_name(p, buf_bytes(&p->key), false);
        p->key.len = 0;
        p->has_size = false;
    }
}

const char *s3_read_page(struct bytes xml, struct bytes prefix, struct buf *names,
                         struct buf *token)
{
    struct page_walk p = {.walk.on_element = on_page_element,
                          .prefix = prefix,
                          .names = names,
                          .key.tag = MEM_CONN,
                          .token.tag = MEM_CONN};
    size_t had = names->len;
    if (!walk_through(&p.walk, xml))
        p.fault = "it is no valid XML";
    else if (!p.is_last && !p.goes_on)
        p.fault = "it does not say whether it is complete";
    else if (p.goes_on && (p.token.len == 0 || bytes_equal(buf_bytes(&p.token), buf_bytes(token))))
        p.fault = "it does not say where it goes on";
    if (p.fault != NULL) names->len = had;
    if (p.fault == NULL) token->len = 0;
    if (p.fault == NULL && p.goes_on) buf_add_bytes(token, buf_bytes(&p.token));
    buf_free(&p.key);
    buf_free(&p.token);
    return p.fault;
}
