/* engines/sketch/defaults.h: the shape of a filter whose command does not name one: the settings bf-* and cf-*. They change only
 * while all workers are paused, and any worker reads them. */
#ifndef MOON_SKETCH_DEFAULTS_H
#define MOON_SKETCH_DEFAULTS_H

#include <stdint.h>

struct filter_defaults {
    double bloom_error;
    uint32_t bloom_capacity, bloom_expansion;
    uint32_t cuckoo_capacity, cuckoo_bucket_size, cuckoo_max_moves, cuckoo_expansion;
    uint32_t cuckoo_tables_max; /* This one also limits the filters that exist. */
};
extern struct filter_defaults filter_defaults;

#endif
