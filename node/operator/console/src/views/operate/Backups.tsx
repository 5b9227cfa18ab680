import { useState } from "react";
import { cluster } from "../../lib/cluster";
import { count, duration, plural, size, timestamp } from "../../lib/format";
import { useQuery } from "../../lib/hooks";
import { live } from "../../lib/live";
import { href } from "../../lib/route";
import { useStore } from "../../lib/store";
import { Card, Field, LinkButton, Loaded, Page } from "../../ui/basics";
import { type Column, Table } from "../../ui/Table";
import { ask, operate, OperationCard } from "./operation";

interface Backup {
  name: string;
  bytes: number;
  kind: string;
  parts: number;
  keys: number;
  from: string;
  until: string;
}

const EXISTING = {
  refuse: "Stop if there are any",
  merge: "Keep them, and add the missing keys",
  replace: "Delete them first",
};
const local = (time: string) => (Date.parse(time) ? timestamp(Date.parse(time)).slice(0, 19) : "–");

async function listBackups() {
  const { operation, backup_url } = await ask({ action: "list" });
  return { place: backup_url, backups: (JSON.parse(operation.output) as { backups: Backup[] }).backups.reverse() };
}

function backUp(place: string) {
  const groups = cluster.get().members.filter(({ id, slots }) => id && slots);
  const parts = groups.map(({ address, vitals }) => `copy the group of ${address}: ${plural(Number(vitals.keys), "key")}`);
  const own = `copy this node: ${plural(live.get().samples.at(-1)?.keys ?? NaN, "key")}`;
  operate({
    title: "Back up",
    button: "Back up",
    about: "The backup holds one moment of all data, with indexes, functions and users. Clients go on meanwhile.",
    request: { action: "backup" },
    plan: [...(parts.length ? parts : [own]), `check the copy, and keep it in ${place}`].join("\n"),
  });
}

function RestoreOptions({ backup }: { backup: Backup }) {
  const [existing, setExisting] = useState("refuse");
  return (
    <>
      <label className="field">
        Keys that are there now
        <select name="existing" value={existing} onChange={(event) => setExisting(event.target.value)}>
          {Object.entries(EXISTING).map(([value, label]) => (
            <option key={value} value={value}>
              {label}
            </option>
          ))}
        </select>
      </label>
      {existing === "replace" && <span className="bad">All keys, or those of the prefix, are deleted. This cannot be undone.</span>}
      <Field label="Only keys with this prefix" name="prefix" placeholder="all keys" />
      <Field label={`As of a moment from ${backup.from}`} name="at" placeholder={backup.until} />
    </>
  );
}

const restore = (backup: Backup) =>
  operate({
    title: `Restore ${backup.name}`,
    button: "Restore",
    danger: true,
    about: "Keep clients away and move no slots until it has ended. This machine needs memory for the largest group of the backup.",
    request: { action: "restore", backup: backup.name },
    options: { names: ["existing", "prefix", "at"], inputs: <RestoreOptions backup={backup} /> },
  });

const verify = ({ name, bytes }: Backup) =>
  operate({
    title: `Check ${name}`,
    button: "Check",
    about: "Nothing is changed.",
    request: { action: "verify", backup: name },
    plan: `read ${size(bytes)} and compare the checksums`,
  });

const COLUMNS: Column<Backup>[] = [
  ["Backup", (backup) => backup.name, "mono wide"],
  ["Of", ({ kind, parts }) => (parts > 1 ? `${kind}, ${parts} groups` : kind)],
  ["Keys", (backup) => count(backup.keys), "right"],
  ["Size", (backup) => size(backup.bytes), "right"],
  ["Restores from", (backup) => local(backup.from), "right"],
  ["Until", (backup) => local(backup.until), "right"],
  [
    "",
    (backup) => (
      <>
        <LinkButton onClick={() => verify(backup)}>Check</LinkButton>
        <LinkButton onClick={() => restore(backup)}>Restore</LinkButton>
      </>
    ),
    "right",
  ],
];

const JOBS = [
  ["backup_job", "Continuous backups to"],
  ["standby_job", "Standby of"],
] as const;
const JOB_STATES: Record<string, string> = { elsewhere: "run by the Raft leader", dormant: "declared, but not due in this site's role" };

export default function Backups() {
  const query = useQuery(listBackups);
  const { info } = useStore(live);
  const age = Number(info.backup_age_seconds);
  const proven = Number(info.backup_proven_age_seconds);
  const place = query.data?.place;
  return (
    <Page
      title="Backups"
      hint={
        age >= 0 && `the newest is ${duration(age)} old; ${proven >= 0 ? `last proven ${duration(proven)} ago` : "no trial restore yet"}`
      }
      actions={
        <button className="primary" disabled={!place} onClick={() => place && backUp(place)}>
          Back up
        </button>
      }
    >
      {info.aof_enabled === "0" && (
        <div className="note">
          <span>
            <b>This node keeps no WAL.</b> A backup copies the WAL, so it needs appendonly yes.
          </span>
          <a href={href("settings", { filter: "appendonly" })}>Settings</a>
        </div>
      )}
      {info.backup_proof_failed === "1" && (
        <div className="note">
          <span>
            <b>The last trial restore has failed.</b> See the output of moonctl backup run.
          </span>
        </div>
      )}
      {JOBS.filter(([job]) => (info[job] ?? "none") !== "none").map(([job, label]) => (
        <div className="note" key={job}>
          <span>
            <b>
              {label} {info[`${job}_url`]}:
            </b>{" "}
            {JOB_STATES[info[job] ?? ""] ?? info[job]}. {info[`${job}_error`]}
          </span>
        </div>
      ))}
      {query.data && <OperationCard onEnd={query.reload} />}
      <Card title="Kept backups" hint={place && `in ${place}`}>
        <Loaded query={query}>
          {({ backups }) => (
            <Table rows={backups} columns={COLUMNS} empty={age >= 0 ? "The backups are kept elsewhere" : "No backup yet"} />
          )}
        </Loaded>
      </Card>
      <p>
        A folder lies on the machine of the node that serves this console. The setting admin-backup-url names another disk or an S3 bucket.
        For a schedule, use moonctl cluster set --backup.
      </p>
    </Page>
  );
}
