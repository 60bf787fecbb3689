import type { ComponentChildren } from "preact";
import type { FleetGetStatusResult, OverviewHosts, OverviewTally } from "../../../api.gen";
import { count, counts, number } from "../../ui/text";
import { Meter } from "../../ui/values";
import type { Sources } from "./sources";

interface Value {
  n?: number;
  of?: number;
  note: string;
  meter?: ComponentChildren;
}

interface FigureProps {
  title: string;
  href: string;
  value?: Value;
  failure?: string;
}

/** Shows one number. With neither a value nor a failure (a problem's kind), it is loading. */
function Figure({ title, href, value, failure }: FigureProps) {
  const failureNote = failure === "denied" ? "Permission denied" : "Could not be read";
  const shown = failure ? { note: failureNote } : value;

  return (
    <a class="figure" href={href} aria-busy={!shown}>
      <span class="muted">{title}</span>
      <span class="value">
        <b>{shown?.n === undefined ? "–" : number(shown.n)}</b>
        {shown?.of !== undefined && <span class="muted"> of {number(shown.of)}</span>}
      </span>
      {shown?.meter ?? <Meter shares={[]} />}
      <small class="muted">{shown?.note ?? "Loading"}</small>
    </a>
  );
}

const share = (good: number, bad: number, none: number, note: string): Value => ({
  n: good,
  of: good + bad + none,
  note,
  meter: (
    <Meter
      shares={[
        ["good", good],
        ["bad", bad],
        ["none", none],
      ]}
    />
  ),
});

function ofTally(tally: OverviewTally, noteIfFine: string): Value {
  const problems = counts({ "non-compliant": tally.NonCompliant, unknown: tally.Unknown });
  return share(tally.Compliant, tally.NonCompliant, tally.Unknown, problems || noteIfFine);
}

/** Counts the list that the map uses too, so the two always agree. */
function ofHosts(hosts: OverviewHosts): Value {
  const size = (state: string) => hosts.Sets?.[state]?.Count ?? 0;
  const online = size("Online") + size("Warning");
  const offline = size("ConnectionLost");
  const unknown = size("Unknown");
  return share(online, offline, unknown, counts({ offline, unknown }) || "None offline");
}

function ofVoters({ Reachable, Voters, Leader, LeaderName }: FleetGetStatusResult): Value {
  let note = "No leader";
  if (Leader) {
    const hasName = LeaderName && !LeaderName.startsWith("mi-"); // not just an ID
    note = hasName ? `The leader is ${LeaderName}` : "A leader is elected";
  }
  return share(Reachable, Voters - Reachable, 0, note);
}

function ofRules(tally: OverviewTally, rules = 0): Value {
  return rules ? ofTally(tally, count(rules, "rule")) : { note: "No rules" };
}

export function Figures({ sources: { status, hosts, patches, compliance } }: { sources: Sources }) {
  const fleet = status?.Status;
  const failure = fleet ? undefined : status?.Problem?.Kind;

  return (
    <section class="figures" aria-label="Key figures">
      <Figure title="Hosts online" href="/hosts" failure={hosts.problem?.kind} value={hosts.data && ofHosts(hosts.data)} />
      <Figure title="Voters reachable" href="/hosts" failure={failure} value={fleet && ofVoters(fleet)} />
      <Figure
        title="Hosts patched"
        href="/patching"
        failure={patches.problem?.kind}
        value={patches.data && ofTally(patches.data.Tally, "Nothing is missing")}
      />
      <Figure
        title="Hosts compliant"
        href="/compliance"
        failure={compliance.problem?.kind}
        value={compliance.data && ofRules(compliance.data.Tally, compliance.data.Rules?.length)}
      />
      <Figure
        title="Commands running"
        href="/commands"
        failure={failure}
        value={fleet && { n: fleet.OpenCommands, note: "Including sessions", meter: <span /> }}
      />
    </section>
  );
}
