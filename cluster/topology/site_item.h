/* cluster/topology/site_item.h: the name of the item of kind TOPO_CATALOG_AGENT that holds the role of
 * a site (node/data/site/site.h). It exists once the site has taken part in an import. */
#ifndef MOON_CLUSTER_TOPOLOGY_SITE_ITEM_H
#define MOON_CLUSTER_TOPOLOGY_SITE_ITEM_H

#define SITE_ITEM "site"

#endif
