// The views, in the order of the navigation. A new view is one line here; all but the first load on demand.
import { type ComponentType, lazy } from "react";
import Overview from "../views/overview/Overview";

interface View {
  id: string;
  title: string;
  section?: string;
  icon: string;
  component: ComponentType;
}

const RING = "M2 8a6 6 0 1 0 12 0A6 6 0 1 0 2 8";

export const VIEWS: View[] = [
  { id: "overview", title: "Overview", icon: "M2 9h3l2-6 2 10 2-4h3", component: Overview },
  {
    id: "cluster",
    title: "Cluster",
    icon: "M2.5 2.5h11v4h-11zM2.5 9.5h11v4h-11zM5 4.5h.1M5 11.5h.1",
    component: lazy(() => import("../views/cluster/Cluster")),
  },
  {
    id: "browser",
    title: "Browser",
    section: "Data",
    icon: "M2 4h12M2 8h12M2 12h8",
    component: lazy(() => import("../views/browser/Browser")),
  },
  { id: "console", title: "Console", icon: "m3 5 3 3-3 3M8 11h5", component: lazy(() => import("../views/terminal/Terminal")) },
  {
    id: "search",
    title: "Search & vectors",
    icon: "M2.5 7a4.5 4.5 0 1 0 9 0 4.5 4.5 0 1 0-9 0M10.5 10.5 14 14",
    component: lazy(() => import("../views/search/Search")),
  },
  {
    id: "graph",
    title: "Graph",
    icon: "M6 4a2 2 0 1 0 4 0 2 2 0 1 0-4 0M1 12a2 2 0 1 0 4 0 2 2 0 1 0-4 0M11 12a2 2 0 1 0 4 0 2 2 0 1 0-4 0M7 6l-3 4M9 6l3 4M5 12h6",
    component: lazy(() => import("../views/graph/Graph")),
  },
  {
    id: "queues",
    title: "Queues",
    icon: "M2 4v8M5 4v8M8 8h6M11.5 5.5 14 8l-2.5 2.5",
    component: lazy(() => import("../views/queues/Queues")),
  },
  {
    id: "pubsub",
    title: "Pub/sub",
    icon: "M8 8h.1M5.5 5.5a3.5 3.5 0 0 0 0 5M10.5 5.5a3.5 3.5 0 0 1 0 5M3.3 3.3a6.6 6.6 0 0 0 0 9.4M12.7 3.3a6.6 6.6 0 0 1 0 9.4",
    component: lazy(() => import("../views/pubsub/PubSub")),
  },
  {
    id: "history",
    title: "History",
    icon: "M2.5 9a5.6 5.6 0 1 0 .8-4M2.5 2v3.5H6M8 5.5V8l2 1",
    component: lazy(() => import("../views/history/History")),
  },
  {
    id: "changes",
    title: "Change stream",
    icon: "M2 5q3-3 6 0t6 0M2 11q3-3 6 0t6 0",
    component: lazy(() => import("../views/changes/Changes")),
  },
  {
    id: "memory",
    title: "Memory & hot keys",
    section: "Operate",
    icon: "M2 2h12v12H2zM9 2v12M9 8h5M2 10h7",
    component: lazy(() => import("../views/memory/Memory")),
  },
  { id: "activity", title: "Slow log & clients", icon: `${RING}M8 5v3l2 2`, component: lazy(() => import("../views/activity/Activity")) },
  {
    id: "transactions",
    title: "Transactions",
    icon: "M4 2.5H2v11h2M12 2.5h2v11h-2M5.5 8l2 2 3-4",
    component: lazy(() => import("../views/transactions/Transactions")),
  },
  {
    id: "workspaces",
    title: "Workspaces",
    icon: "M2 2h5v5H2zM9 2h5v5H9zM2 9h5v5H2zM9 9h5v5H9z",
    component: lazy(() => import("../views/workspaces/Workspaces")),
  },
  {
    id: "backups",
    title: "Backups",
    icon: "M2 3h12v3H2zM3 6v7h10V6M6.5 9h3",
    component: lazy(() => import("../views/operate/Backups")),
  },
  {
    id: "settings",
    title: "Settings & ACL",
    icon: "M2 5h12M2 11h12M6 3v4M10 9v4",
    component: lazy(() => import("../views/settings/Settings")),
  },
  { id: "help", title: "Help", icon: `${RING}M8 8v3M8 5v.2`, component: lazy(() => import("../views/help/Help")) },
];
