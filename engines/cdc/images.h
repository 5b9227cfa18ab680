/* engines/cdc/images.h: before-images in the WAL. */
#ifndef MOON_CDC_IMAGES_H
#define MOON_CDC_IMAGES_H

#include "shard/engine.h"

/* This kind of WAL record holds the JSON of the key that the next effect changes, or "null". */
#define CDC_IMAGE 1u

struct shard;
extern const struct engine cdc_engine;
void cdc_images_switch(struct shard *s, bool on); /* Call it between commands. */

#endif
