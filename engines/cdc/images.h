/* engines/cdc/images.h: before-images in the log. */
#ifndef MOON_CDC_IMAGES_H
#define MOON_CDC_IMAGES_H

#include "shard/engine.h"

#define CDC_IMAGE                                                                                  \
    1u /* kind of WAL record: the JSON of the key that the next effect changes; "null": there was none */

struct shard;
extern const struct engine cdc_engine;
void cdc_images_switch(struct shard *s, bool on); /* between commands */

#endif
