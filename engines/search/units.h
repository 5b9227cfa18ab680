/* engines/search/units.h: the units that the search engine logs (catalog.c). */
#ifndef MOON_SEARCH_UNITS_H
#define MOON_SEARCH_UNITS_H

#define SEARCH_ENGINE_ID 1

enum {                    /* kinds of units; arguments */
       UNIT_DEFINE = 1,   /* number, name, options of FT.CREATE …: made, or with more fields */
       UNIT_DROP = 2,     /* number, name */
       UNIT_ALIAS = 3,    /* number, other name, name: it may have been another's */
       UNIT_UNALIAS = 4,  /* number, other name */
       UNIT_WORDS = 5,    /* number, dictionary, words: they are in it */
       UNIT_UNWORDS = 6,  /* likewise: they are no more */
       UNIT_SYNONYMS = 7, /* number, index, group, words: they are in it */
       UNIT_CLEAR = 15,   /* none: all is gone, and numbers begin again */
};

#endif
