/* engines/cdc/images.h: before-images in the WAL. */
#ifndef MOON_CDC_IMAGES_H
#define MOON_CDC_IMAGES_H

#include "shard/engine.h"

/* The kind of the WAL record that holds a before-image: the old value, as JSON, of the key that the
 * next effect changes, or "null". */
#define CDC_IMAGE 1u

struct shard;
extern const struct engine cdc_engine;
/* Turns before-images on or off. Call it only between commands. */
void cdc_images_switch(struct shard *s, bool on);

#endif
