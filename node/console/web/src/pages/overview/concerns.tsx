// Turns what each source reports into the items that need attention.

import type { ComponentChildren } from "preact";
import type { HostSet } from "../../../api.gen";
import { commandLine, count, counts } from "../../ui/text";
import { href, searchFor } from "../../ui/url";
import { sentence, Time } from "../../ui/values";
import { plain } from "../../ui/words";
import { runHref } from "../runbooks/parts";
import { fixOf } from "./fixes";
import type { Sources } from "./sources";

/** The most severe first. */
export const levels = ["outage", "bad", "warn", "none"] as const;

export interface Concern {
  level: (typeof levels)[number];
  title: string;
  href: string;
  detail?: ComponentChildren;
  remedy?: ComponentChildren;
  /** The text and the URL of a link to the page that fixes it, and the ability that this requires. */
  fix?: [string, string];
  needs?: string;
}

const run = (text: string, ...words: string[]) => (
  <>
    {text} <code>{commandLine(["fleet", words])}</code>
  </>
);

/** Returns a concern about some hosts, if there are any. The title completes "3 hosts". */
const about = (hosts: HostSet | undefined, c: Concern): Concern[] =>
  hosts?.Count ? [{ detail: hosts.Set, ...c, title: `${count(hosts.Count, "host")} ${c.title}` }] : [];

function ofStatus({ status, hosts }: Sources): Concern[] {
  const warnings = status?.Status?.Warnings ?? [];
  const all = warnings.map((w): Concern => {
    const level = w.Code === "NoQuorum" ? "outage" : "warn";
    const fix = fixOf(w, hosts.data?.Names ?? []);
    return { level, title: plain(w.Message), href: fix[1], remedy: plain(w.Remedy ?? ""), fix };
  });
  if (status?.NoQuorum && !all.some((c) => c.level === "outage"))
    all.push({ level: "outage", title: "No quorum", href: "/hosts", remedy: run("Find the missing voters:", "quorum", "ls") });
  return all;
}

function ofHosts({ hosts: { data }, status }: Sources): Concern[] {
  const { ConnectionLost, Unknown, Warning } = data?.Sets ?? {};
  const listed = data?.Warnings?.every((code) => status?.Status?.Warnings?.some((w) => w.Code === code)); // by ofStatus
  return [
    ...about(ConnectionLost, {
      level: "bad",
      title: "offline",
      href: href(["hosts"], { status: "ConnectionLost" }),
      remedy: run("Check power and network, then run on the host:", "doctor"),
    }),
    ...about(listed ? undefined : Warning, {
      level: "warn",
      title: "with warnings",
      href: href(["hosts"], { q: Warning && !Warning.Cut && searchFor(Warning.Set) }),
      detail: [Warning?.Set, data?.Warnings?.join(", ")].filter(Boolean).join(": "),
      remedy: run("For the remedy, run on the host:", "status"),
    }),
    ...about(Unknown, {
      level: "none",
      title: "with an unknown connection status",
      href: href(["hosts"], { status: "Unknown" }),
      remedy: run("If this lasts, run on the host:", "doctor"),
    }),
  ];
}

function ofPatches({ patches: { data } }: Sources): Concern[] {
  const { Critical, Reboot, NON_COMPLIANT, UNKNOWN } = data?.Sets ?? {};
  const link = (status: string) => href(["patching"], { status });
  const act = (text: string, page: string, hosts?: HostSet): Pick<Concern, "fix" | "needs"> => ({
    fix: [text, href(["patching", page], { node: hosts?.Cut ? "@*" : hosts?.Set })],
    needs: "Patch",
  });
  return [
    ...about(Critical, {
      level: "bad",
      title: "missing critical patches",
      href: link("NON_COMPLIANT"),
      ...act("Install them", "plan", Critical),
    }),
    ...about(Reboot, {
      level: "warn",
      title: "waiting for a reboot",
      href: link("NON_COMPLIANT"),
      ...act("Patch and reboot", "plan", Reboot),
    }),
    ...about(NON_COMPLIANT, {
      level: "warn",
      title: "not fully patched",
      href: link("NON_COMPLIANT"),
      ...act("Plan an installation", "plan", NON_COMPLIANT),
    }),
    ...about(UNKNOWN, {
      level: "none",
      title: "without a current patch scan",
      href: link("UNKNOWN"),
      ...act("Scan them", "scan", UNKNOWN),
    }),
  ];
}

function ofRules({ compliance: { data } }: Sources): Concern[] {
  return (data?.Rules ?? []).flatMap((r): Concern[] => {
    const link = (status?: string) => href(["compliance", r.Rule], { status });
    if (r.Association) return []; // see ofAssociations
    if (r.Problem)
      return [
        {
          level: "warn",
          title: `Rule ${r.Rule} cannot be evaluated`,
          href: link(),
          detail: r.Problem,
          remedy: run("Correct its query:", "rule", "put", `${r.Rule}.sql`),
        },
      ];
    if (r.NonCompliant.Count)
      return about(r.NonCompliant, {
        level: ["CRITICAL", "HIGH"].includes(r.Severity) ? "bad" : "warn",
        title: `${r.NonCompliant.Count === 1 ? "violates" : "violate"} ${r.Rule}`,
        href: link("NON_COMPLIANT"),
        fix:
          r.Rule === "fleet:exploited"
            ? ["Fix the vulnerabilities", "/cves?only=exploited"]
            : ["See why each host fails", link("NON_COMPLIANT")],
      });
    return about(r.Unknown, {
      level: "none",
      title: `without current data for ${r.Rule}`,
      href: link("UNKNOWN"),
      fix: ["See the reasons", link("UNKNOWN")],
    });
  });
}

function ofAssociations({ associations: { data } }: Sources): Concern[] {
  return (data?.Unhealthy ?? []).map(({ Name, Problem, Paused, Hosts: { Failed, Drifted, Unknown } }) => {
    const cases: [unknown, Concern["level"], string][] = [
      [Failed, "bad", `failed on ${count(Failed, "host")}`],
      [Drifted, "warn", `drifted on ${count(Drifted, "host")}`],
      [Problem, "warn", "is blocked"],
      [Unknown, "none", Paused ? "is paused" : `is unknown on ${count(Unknown, "host")}`],
    ];
    const [, level, what] = cases.find(([applies]) => applies) ?? [true, "warn", "did not pass its rollout"];
    return {
      level,
      title: `Association ${Name} ${what}`,
      href: href(["associations", Name]),
      detail: Problem,
      fix: ["See the cause, and run it again", href(["associations", Name])],
    };
  });
}

function ofRuns({ runs: { data } }: Sources): Concern[] {
  return (data ?? []).map(({ Window, Status, Reason, Due, Hosts: h }) => ({
    level: Status === "Failed" || Status === "Missed" ? "bad" : "warn",
    title: `Last run of window ${Window}: ${sentence(Status).toLowerCase()}`,
    href: href(["windows", Window]),
    detail: (
      <>
        <Time at={Due} />, {counts({ failed: h.Failed, offline: h.Offline, "not started": h.NotStarted }) || Reason}
      </>
    ),
    fix: ["See the cause, and run it again", href(["windows", Window])],
  }));
}

function ofRunbooks({ runbooks: { data } }: Sources): Concern[] {
  return (data ?? []).map(({ ID, Name, Due, Summary }) => ({
    level: "bad",
    title: `Last run of runbook ${Name}: failed`,
    href: runHref(ID),
    detail: (
      <>
        <Time at={Due} />, {Summary}
      </>
    ),
    fix: ["Start it again", href(["runbooks", Name])],
    needs: "SignalExecution",
  }));
}

function ofCommands({ commands: { data } }: Sources): Concern[] {
  const [newest, ...older] = data?.Failed ?? [];
  if (!newest) return [];
  return [
    {
      level: "warn",
      title: `${data?.More ? "At least " : ""}${count(older.length + 1, "command")} failed in the last 24 hours`,
      href: older.length ? href(["commands"], { status: "Failed" }) : href(["commands", newest.ID]),
      detail: (
        <>
          <a href={href(["commands", newest.ID])}>{newest.Title}</a>, <Time at={newest.Sent} />
        </>
      ),
      fix: ["Read the output", href(["commands", newest.ID])],
    },
  ];
}

export const concerns = (sources: Sources): Concern[] =>
  [ofHosts, ofStatus, ofPatches, ofRules, ofAssociations, ofRuns, ofRunbooks, ofCommands]
    .flatMap((of) => of(sources))
    .sort((a, b) => levels.indexOf(a.level) - levels.indexOf(b.level));
