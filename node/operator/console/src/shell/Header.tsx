import { call, database, session } from "../lib/api";
import { useInCluster } from "../lib/cluster";
import { compact } from "../lib/format";
import { useQuery } from "../lib/hooks";
import { type Fields, live, subfields } from "../lib/live";
import { num, record } from "../lib/reply";
import { useStore } from "../lib/store";
import { theme } from "../lib/theme";
import { Icon } from "../ui/basics";
import { openDialog, toastError } from "../ui/dialogs";
import { HealthBadge } from "./Health";
import { LoginForm, logOut } from "./LoginForm";
import { openPalette } from "./Palette";

const SUN = "M5 8a3 3 0 1 0 6 0 3 3 0 1 0-6 0M8 1v1M8 14v1M1 8h1M14 8h1M3 3l.7.7M13 13l-.7-.7M3 13l.7-.7M13 3l-.7.7";

export const Brand = () => <div className="brand">Moon</div>;

export function Header() {
  const { info } = useStore(live);
  const login = useStore(session);
  const other = useStore(theme) === "dark" ? "light" : "dark";
  const inCluster = useInCluster();
  return (
    <header>
      <Brand />
      <button className="find" onClick={openPalette}>
        Find a key, command or setting<kbd>Ctrl K</kbd>
      </button>
      <div className="actions">
        <HealthBadge />
        {!inCluster && <DatabaseChoice info={info} />}
        <button title="Log in as another user" onClick={() => openDialog("Log in", <LoginForm />)}>
          {login?.user}
        </button>
        {login?.logged_in && <button onClick={() => logOut().catch(toastError)}>Log out</button>}
        <button aria-label={`Switch to the ${other} theme`} onClick={() => theme.set(other)}>
          <Icon path={SUN} />
        </button>
      </div>
    </header>
  );
}

function DatabaseChoice({ info }: { info: Fields }) {
  const { data: length = 16 } = useQuery(async () => num(record(await call("CONFIG", "GET", "databases")).databases));
  return (
    <select aria-label="Database" value={useStore(database)} onChange={(event) => database.set(Number(event.target.value))}>
      {Array.from({ length }, (_, db) => {
        const { keys } = subfields(info[`db${db}`]);
        return <option key={db} value={db}>{`db ${db}${keys ? ` · ${compact(Number(keys))}` : ""}`}</option>;
      })}
    </select>
  );
}
