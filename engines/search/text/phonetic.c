/* engines/search/text/phonetic.c: phonetic codes of words, for fields with PHONETIC. A pure
 * function.
 *
 * The code is the primary one of Lawrence Philips's Double Metaphone, without its rules for names
 * of several words. The rules are a table: at each position, the first rule that matches emits its
 * sounds and consumes its letters. */
#include <string.h>

#include "engines/search/text/words.h"
#include "shard/base/attr.h"

#define SOUNDED_BYTES_MIN 3u

/* In `before` and `after`, ^ is the edge of the word, V a vowel and C a consonant; | separates choices. */
static const struct rule {
    const char *letters, *before, *after, *sounds;
} rules[] = {
    // clang-format off
    {"bb", "", "", "P"}, {"b", "", "", "P"},
    {"ch", "Ca", "er", "K"}, {"ch", "Ca", "a|o|u|y|C|^", "K"}, {"c", "^", "aesar", "S"}, {"ch", "", "ia", "K"}, {"ch", "V", "ae", "K"},
    {"ch", "^", "ore", "X"}, {"ch", "^", "arac|aris|or|ym|em", "K"}, {"ch", "or", "es|id", "K"}, {"ch", "ar", "it", "K"},
    {"ch", "", "t|s", "K"}, {"ch", "a|o|u|e|^", "l|r|n|m|b|h|f|v|w", "K"}, {"ch", "^m", "", "K"}, {"ch", "", "", "X"},
    {"cz", "wi", "", "K"}, {"cz", "", "", "S"}, {"cci", "", "a", "X"}, {"cc", "^m", "", "K"}, {"cc", "", "hu", "K"},
    {"cc", "^a", "i|e|h", "KS"}, {"cc", "u", "ee|es", "KS"}, {"cch", "", "", "X"}, {"cc", "", "i|e", "X"}, {"cc", "", "", "K"},
    {"ck", "", "", "K"}, {"cg", "", "", "K"}, {"cq", "", "", "K"}, {"c", "", "i|e|y", "S"}, {"c", "", "", "K"},
    {"dg", "", "i|e|y", "J"}, {"dg", "", "", "TK"}, {"dt", "", "", "T"}, {"dd", "", "", "T"}, {"d", "", "", "T"},
    {"ff", "", "", "F"}, {"f", "", "", "F"},
    {"gh", "C", "", "K"}, {"gh", "^", "i", "J"}, {"gh", "^", "", "K"}, {"gh", "bV|hV|dV|bVV|hVV|dVV", "", ""},
    {"gh", "cVu|gVu|lVu|rVu|tVu", "", "F"}, {"gh", "i", "", ""}, {"gh", "", "", "K"},
    {"g", "^", "n", ""}, {"gn", "^V", "", "KN"}, {"gn", "", "ey|y", "KN"}, {"gn", "", "", "N"}, {"gl", "", "i", "KL"},
    {"g", "^", "y|es|ep|eb|el|ey|ib|il|in|ie|ei|er", "K"}, {"g", "^dan|^ran|^man", "er", "J"}, {"g", "e|i", "er|y", "J"},
    {"g", "r|o", "y", "J"}, {"g", "", "er|y|et", "K"}, {"gg", "a|o", "i", "J"}, {"g", "", "e|i", "J"}, {"gg", "", "", "K"}, {"g", "", "", "K"},
    {"h", "^|V", "V", "H"},
    {"j", "^", "ose^", "H"}, {"jj", "", "", "J"}, {"j", "^", "", "J"}, {"j", "s|k|l", "", ""}, {"j", "", "l|t|k|s|n|m|b|z", ""}, {"j", "", "", "J"},
    {"k", "^", "n", ""}, {"kk", "", "", "K"}, {"k", "", "", "K"},
    {"ll", "", "", "L"}, {"l", "", "", "L"},
    {"mb", "u", "^|er", "M"}, {"mm", "", "", "M"}, {"m", "", "", "M"},
    {"nn", "", "", "N"}, {"n", "", "", "N"},
    {"p", "^", "n|s", ""}, {"ph", "", "", "F"}, {"pp", "", "", "P"}, {"pb", "", "", "P"}, {"p", "", "", "P"},
    {"qq", "", "", "K"}, {"q", "", "", "K"},
    {"r", "meie|maie", "^", "R"}, {"r", "Cie", "^", ""}, {"rr", "", "", "R"}, {"r", "", "", "R"},
    {"s", "i|y", "l", ""}, {"s", "^", "ugar", "X"}, {"sh", "", "eim|oek|olm|olz", "S"}, {"sh", "", "", "X"}, {"sz", "", "", "S"},
    {"sch", "", "er|en", "X"}, {"sch", "", "oo|uy|ed|em", "SK"}, {"sch", "", "", "X"}, {"sc", "", "i|e|y", "S"}, {"sc", "", "", "SK"},
    {"s", "ai|oi", "^", ""}, {"ss", "", "", "S"}, {"s", "", "", "S"},
    {"ti", "", "on|a", "X"}, {"tch", "", "", "X"}, {"th", "", "om|am", "T"}, {"tth", "", "", "0"}, {"th", "", "", "0"},
    {"tt", "", "", "T"}, {"td", "", "", "T"}, {"t", "", "", "T"},
    {"vv", "", "", "F"}, {"v", "", "", "F"},
    {"wr", "", "", "R"}, {"wh", "^", "", "A"}, {"w", "^", "V", "A"}, {"wicz", "", "", "TS"}, {"witz", "", "", "TS"},
    {"x", "^", "", "S"}, {"x", "au|ou", "^", ""}, {"xc", "", "", "KS"}, {"xx", "", "", "KS"}, {"x", "", "", "KS"},
    {"zh", "", "", "J"}, {"zz", "", "", "S"}, {"z", "", "", "S"},
    // clang-format on
};

static bool is_vowel(uint8_t c)
{
    return c != 0 && strchr("aeiouy", c) != NULL;
}

static bool fits_at(struct bytes word, int64_t at, const char *pattern, size_t len)
{
    for (size_t i = 0; i < len; i++, at++) {
        uint8_t c = at >= 0 && at < (int64_t)word.len ? word.data[at] : '^';
        bool fits = pattern[i] == 'V'   ? is_vowel(c)
                    : pattern[i] == 'C' ? c != '^' && !is_vowel(c)
                                        : c == (uint8_t)pattern[i];
        if (!fits) return false;
    }
    return true;
}

/* Returns true if one of the choices begins at `at`, or with `ends`, ends there. */
static bool any_fits(struct bytes word, size_t at, const char *choices, bool ends)
{
    for (;; choices++) {
        size_t len = strcspn(choices, "|");
        if (fits_at(word, (int64_t)at - (ends ? (int64_t)len : 0), choices, len)) return true;
        choices += len;
        if (*choices == 0) return false;
    }
}

static const struct rule *rule_at(struct bytes word, size_t at)
{
    for (const struct rule *r = rules; r < rules + COUNT_OF(rules); r++)
        if ((uint8_t)r->letters[0] == word.data[at] && any_fits(word, at, r->letters, false) &&
            any_fits(word, at, r->before, true) &&
            any_fits(word, at + strlen(r->letters), r->after, false))
            return r;
    return NULL;
}

uint32_t word_sound(struct bytes word, uint8_t *out)
{
    uint8_t bare[WORD_BYTES_MAX];
    uint32_t len = 0;
    word = word_without_accents(word, "", bare);
    if (word.len < SOUNDED_BYTES_MIN) return 0;
    if (is_vowel(word.data[0])) out[len++] = 'A';
    for (size_t at = 0; at < word.len && len + 2 <= PHONETIC_MAX;) {
        const struct rule *r = rule_at(word, at);
        at += r == NULL ? 1 : strlen(r->letters);
        for (const char *sound = r == NULL ? "" : r->sounds; *sound != 0; sound++)
            out[len++] = (uint8_t)*sound;
    }
    return len;
}
