// The frame around all views.
import { Component, Fragment, type ReactNode, Suspense, useEffect } from "react";
import { database, refreshSession, session } from "../lib/api";
import { cluster, followCluster } from "../lib/cluster";
import { messageOf } from "../lib/format";
import { useQuery } from "../lib/hooks";
import { followEvents } from "../lib/live";
import { href, route } from "../lib/route";
import { useStore } from "../lib/store";
import { Empty, Icon, Loaded, Spinner } from "../ui/basics";
import { Overlays } from "../ui/dialogs";
import { Brand, Header } from "./Header";
import { HealthBanner } from "./Health";
import { LoginForm } from "./LoginForm";
import { listenForPalette } from "./Palette";
import { Tour } from "./Tour";
import { VIEWS } from "./views";

export function App() {
  const asked = useQuery(refreshSession);
  const current = useStore(session);
  if (!current)
    return (
      <main className="login">
        <Loaded query={asked}>{() => null}</Loaded>
      </main>
    );
  if (current.user !== null) return <Frame />;
  return (
    <main className="login">
      <div className="card">
        <Brand />
        <h1>Log in to {location.hostname}</h1>
        <LoginForm />
      </div>
    </main>
  );
}

function Frame() {
  const { view: id } = useStore(route);
  // Remount the view when the target of its commands changes: the database, or whether the cluster is visible.
  const target = `${useStore(database)} ${useStore(cluster, ({ members }) => !members[0]?.id)}`;
  const isKnown = useStore(cluster, ({ contact }) => contact !== "first");
  const view = VIEWS.find((other) => other.id === id);
  useEffect(() => followEvents(), []);
  useEffect(() => followCluster(), []);
  useEffect(() => listenForPalette(), []);
  useEffect(() => {
    document.title = `${view?.title ?? "Not found"} · Moon`;
  }, [view]);
  return (
    <div className="frame">
      <Header />
      <nav aria-label="Views">
        {VIEWS.map((item) => (
          <Fragment key={item.id}>
            {item.section && <small>{item.section}</small>}
            <a href={href(item.id)} aria-label={item.title} aria-current={item === view ? "page" : undefined}>
              <Icon path={item.icon} />
              <span>{item.title}</span>
            </a>
          </Fragment>
        ))}
      </nav>
      <HealthBanner />
      <main>
        <ErrorBoundary key={`${id} ${target}`}>
          <Suspense fallback={<Spinner />}>
            {!isKnown ? <Spinner /> : view ? <view.component /> : <Empty title="There is no such view">Choose one on the left.</Empty>}
          </Suspense>
        </ErrorBoundary>
      </main>
      <Tour />
      <Overlays />
    </div>
  );
}

/** Keeps the rest of the page working when a view fails, for example when a node upgrade has replaced the view's script file. */
class ErrorBoundary extends Component<{ children: ReactNode }, { error: string }> {
  state = { error: "" };
  static getDerivedStateFromError = (error: unknown) => ({ error: messageOf(error) });

  render() {
    if (!this.state.error) return this.props.children;
    return (
      <Empty title="This view could not be shown">
        {this.state.error}
        <button onClick={() => location.reload()}>Reload the console</button>
      </Empty>
    );
  }
}
