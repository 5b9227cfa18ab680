/* engines/sketch/defaults.h: the default parameters of a new filter: the settings bf-* and cf-*.
 * They change only while all workers are paused, so any worker may read them. */
#ifndef MOON_SKETCH_DEFAULTS_H
#define MOON_SKETCH_DEFAULTS_H

#include <stdint.h>

struct filter_defaults {
    double bloom_error;
    uint32_t bloom_capacity, bloom_expansion;
    uint32_t cuckoo_capacity, cuckoo_bucket_size, cuckoo_max_moves, cuckoo_expansion;
    /* Unlike the other settings, this also applies to existing filters. */
    uint32_t cuckoo_tables_max;
};
extern struct filter_defaults filter_defaults;

#endif
