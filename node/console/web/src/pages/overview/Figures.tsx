import type { ComponentChildren } from "preact";
import type { OverviewTally } from "../../../api.gen";
import { count, counts, number } from "../../ui/text";
import { Meter } from "../../ui/values";
import type { Sources } from "./sources";

interface Value {
  n?: number;
  of?: number;
  note: string;
  meter?: ComponentChildren;
}

/** Without a value, it is loading, unless there is a kind of failure. */
function Figure({ title, href, value, failure }: { title: string; href: string; value?: Value; failure?: string }) {
  const shown = failure ? { note: failure === "denied" ? "Permission denied" : "Could not be read" } : value;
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

const ofTally = (t: OverviewTally, fine: string) =>
  share(t.Compliant, t.NonCompliant, t.Unknown, counts({ "non-compliant": t.NonCompliant, unknown: t.Unknown }) || fine);

export function Figures({ sources: { status, hosts, patches, compliance } }: { sources: Sources }) {
  const s = status?.Status;
  const failure = s ? undefined : status?.Problem?.Kind;
  // The map uses the same list, so the two always agree.
  const size = (state: string) => hosts.data?.Sets?.[state]?.Count ?? 0;
  const [online, offline, unknown] = [size("Online") + size("Warning"), size("ConnectionLost"), size("Unknown")];
  const rules = compliance.data?.Rules?.length ?? 0;
  return (
    <section class="figures" aria-label="Key figures">
      <Figure
        title="Hosts online"
        href="/hosts"
        failure={hosts.problem?.kind}
        value={hosts.data && share(online, offline, unknown, counts({ offline, unknown }) || "None offline")}
      />
      <Figure
        title="Voters reachable"
        href="/hosts"
        failure={failure}
        value={
          s &&
          share(
            s.Reachable,
            s.Voters - s.Reachable,
            0,
            s.Leader
              ? /^(mi-|$)/.test(s.LeaderName ?? "")
                ? "A leader is elected"
                : `The leader is ${s.LeaderName}`
              : "No leader",
          )
        }
      />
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
        value={compliance.data && (rules ? ofTally(compliance.data.Tally, count(rules, "rule")) : { note: "No rules" })}
      />
      <Figure
        title="Commands running"
        href="/commands"
        failure={failure}
        value={s && { n: s.OpenCommands, note: "Including sessions", meter: <span /> }}
      />
    </section>
  );
}
