// The tiles at the top of a host's page. Each shows how old its data is. One whose data is not current says why, and is
// never green.
import type { ComponentChildren } from "preact";
import type { AssociationOnHost, ConditionProblem, FleetNodeView, HostSummary, PatchHostDetail } from "../../../api.gen";
import { useLimit } from "../../api/access";
import { type Query, useNow, useQuery } from "../../api/hooks";
import { Message } from "../../ui/Message";
import { count, counts, date, duration } from "../../ui/text";
import { href } from "../../ui/url";
import { Time, type Tone } from "../../ui/values";
import { capitalized } from "../../ui/words";
import { bootTime, type Reported, type Row, sizeOf, tableOf } from "./tables";

export function Condition({ host, summary }: { host: FleetNodeView; summary: Query<HostSummary> }) {
  const patches = useQuery("patch.host", { Host: host.InstanceId }, { every: 15 });
  const associations = useQuery("associations.ofHost", { ID: host.InstanceId }, { every: 15 });
  const limit = useLimit();
  const now = useNow(15) / 1000;

  const tab = (name: string, type?: string) => href(["hosts", host.InstanceId, name], { type });
  const table = (s: HostSummary, name: string) => tableOf(host, s, name);
  const problem = (s: HostSummary, kind: string) => s.Problems?.find((p) => p.Kind === kind);

  return (
    <section class="host-tiles" aria-label="Condition">
      <Tile title="Disks" href={tab("inventory", "mount")} query={summary}>
        {(s) => disks(table(s, "mount"), problem(s, "DiskFull"))}
      </Tile>
      <Tile title="Services" href={tab("inventory", "service")} query={summary}>
        {(s) => services(table(s, "service"), problem(s, "ServiceFailed"))}
      </Tile>
      <Tile title="Patches" href={tab("patches")} query={patches}>
        {patchState}
      </Tile>
      <Tile title="Desired state" href={tab("state")} query={associations}>
        {(all) => desiredState(all, limit)}
      </Tile>
      <Tile title="Memory" href={tab("inventory", "system")} query={summary}>
        {(s) => memory(table(s, "system"))}
      </Tile>
      <Tile title="Uptime" href={tab("inventory", "instance")} query={summary}>
        {(s) => uptime(table(s, "instance"), now)}
      </Tile>
    </section>
  );
}

interface Reading {
  /** The default is "Unknown". */
  value?: string;
  tone?: Tone;
  detail?: ComponentChildren;
  captured?: number;
  doubt?: string;
}

interface TileProps<T> {
  title: string;
  href: string;
  query: Query<T>;
  children(data: T): Reading;
}

function Tile<T>({ title, href, query: { data, problem, loading }, children }: TileProps<T>) {
  const reading = data === undefined ? {} : children(data);
  const doubt = problem?.message ?? reading.doubt;
  const tone = doubt && reading.tone === "good" ? undefined : reading.tone;

  return (
    <section class={`host-tile ${tone ?? ""}`} aria-label={title} aria-busy={loading}>
      <header>
        <a href={href}>{title}</a>
        <small class="muted">{!!reading.captured && <Time at={reading.captured} />}</small>
      </header>
      <b>{loading ? "…" : (reading.value ?? "Unknown")}</b>
      {reading.detail && <div data-verbatim>{reading.detail}</div>}
      {doubt && (
        <small class="muted">
          {reading.value && "Not current: "}
          <Message text={reading.value ? doubt : capitalized(doubt)} />
        </small>
      )}
    </section>
  );
}

function toneOf(problem?: ConditionProblem): Tone {
  if (!problem) return "good";
  return problem.Severe ? "bad" : "warn";
}

const usage = (mount: Row) => Math.max(Number(mount.UsedPercent ?? 0), Number(mount.InodePercent ?? 0));
const isWritable = (mount: Row) => !mount.Options?.split(",").includes("ro");
const maxMeters = 3;

function disks({ rows, ...age }: Reported, problem?: ConditionProblem): Reading {
  const measured = rows.filter((mount) => mount.UsedPercent && isWritable(mount)).sort((a, b) => usage(b) - usage(a));
  const [fullest] = measured;
  if (!fullest) return { detail: age.captured && "No file system could be measured", ...age };

  const meters = measured.slice(0, maxMeters).map((mount) => (
    <div key={mount.Path} class="host-disk">
      <code>{mount.Path}</code>
      <Usage path={mount.Path} percent={usage(mount)} />
    </div>
  ));
  return { value: `${usage(fullest)}% used`, tone: toneOf(problem), detail: meters, ...age };
}

export const Usage = ({ path, percent }: { path?: string; percent: number }) => (
  <span class="host-usage">
    <meter aria-label={`Use of ${path}`} max={100} low={89} high={98} optimum={0} value={percent} />
    {percent}%
  </span>
);

function services({ rows, ...age }: Reported, problem?: ConditionProblem): Reading {
  if (rows.length === 0) return age;

  const withStatus = (status: string) => rows.filter((service) => service.Status === status).length;
  const failed = withStatus("Failed");
  if (failed) return { value: `${failed} failed`, tone: "warn", detail: problem?.Cause, ...age };
  return { value: "None failed", tone: "good", detail: `${withStatus("Running")} running`, ...age };
}

function patchState({ Host, Trouble }: PatchHostDetail): Reading {
  const captured = Host.Evidence?.Scanned;
  if (!Trouble) return { value: "Patched", tone: "good", detail: Host.Remarks?.[0], captured };
  if (Trouble.Unknown) return { doubt: Trouble.Why, captured };

  const alsoReboot = Host.Evidence?.Reboot && Trouble.State !== "reboot needed";
  return {
    value: capitalized(Trouble.State),
    tone: Trouble.Severe ? "bad" : "warn",
    detail: alsoReboot ? `${Trouble.Why}. A reboot is pending.` : Trouble.Why,
    captured,
  };
}

/** limit is not empty if the user's roles may hide some associations. */
function desiredState(associations: AssociationOnHost[] | null, limit: string): Reading {
  if (!associations?.length && limit) return { doubt: `this host has no associations${limit}` };
  if (!associations?.length) return { value: "None", detail: "No association applies" };

  const having = (...statuses: string[]) => associations.filter((a) => statuses.includes(a.Status));
  const inSync = having("InSync", "Corrected");
  const others = associations.filter((a) => !inSync.includes(a));
  const captured = Math.min(...associations.map((a) => a.Captured ?? 0));
  if (others.length === 0)
    return { value: "In sync", tone: "good", detail: count(inSync.length, "association") + limit, captured };

  const failed = having("Failed").length;
  const drifted = having("Drifted").length;
  return {
    value: counts({ failed, drifted, unknown: others.length - failed - drifted }),
    tone: failed + drifted > 0 ? "warn" : undefined,
    detail: others.map((a) => a.Name).join(", "),
    captured,
  };
}

/** The inventory has the amount of memory, but not its use. */
function memory({ rows: [system], ...age }: Reported): Reading {
  if (!system?.Memory) return age;

  const swap = Number(system.Swap) > 0 ? `${sizeOf(system.Swap)} of swap` : "no swap";
  return { value: sizeOf(system.Memory), detail: `Installed, with ${swap}`, ...age };
}

function uptime({ rows: [instance], ...age }: Reported, now: number): Reading {
  const booted = bootTime(instance);
  if (!booted || age.doubt) return age; // it may have rebooted since
  return { value: duration(Math.max(0, now - booted)), detail: `Since ${date(booted, true)}`, ...age };
}
