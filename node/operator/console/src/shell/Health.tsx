// Health, on every page: a word in the header, and a banner with the causes while something is wrong.
import { useState } from "react";
import { cluster } from "../lib/cluster";
import { findings } from "../lib/health";
import { href } from "../lib/route";
import { useStore } from "../lib/store";
import { LinkButton, Status } from "../ui/basics";

const SHOWN = 2;
const useFindings = () => findings(useStore(cluster));

export function HealthBadge() {
  const [worst] = useFindings();
  const { contact, enabled, members } = useStore(cluster);
  const fine = enabled && !members[0]?.id ? "Connected" : "Healthy"; // Without a member id, the user may not see the cluster.
  const word = contact === "gone" ? "Disconnected" : !worst ? fine : worst.tone === "bad" ? "Outage" : "Degraded";
  return (
    <span role="status" aria-label="Health">
      <a className={`health ${worst?.tone ?? ""}`} href={href(enabled ? "cluster" : "overview")}>
        <Status tone={worst?.tone ?? "ok"}>{contact === "first" ? "Connecting…" : word}</Status>
      </a>
    </span>
  );
}

export function HealthBanner() {
  const all = useFindings();
  const [open, setOpen] = useState(false);
  if (!all.length) return null;
  return (
    <section className="findings" aria-label="Problems" aria-live="polite" tabIndex={0}>
      {all.slice(0, open ? undefined : SHOWN).map(({ tone, what, next, link }, i) => (
        <div key={i} data-tone={tone}>
          <span className="grow">
            <b>{what}</b> {next}
          </span>
          {link && <a href={link[1]}>{link[0]}</a>}
          {i === SHOWN - 1 && all.length > SHOWN && (
            <LinkButton onClick={() => setOpen(!open)}>{open ? "Show less" : `${all.length - SHOWN} more`}</LinkButton>
          )}
        </div>
      ))}
    </section>
  );
}
