// Turns what each source reports into the items that need attention.

import type { ComponentChildren } from "preact";
import type { HostSet } from "../../../api.gen";
import { commandLine, count, counts } from "../../ui/text";
import { href, searchFor } from "../../ui/url";
import { sentence, Time } from "../../ui/values";
import type { Sources } from "./sources";

/** The most severe first. */
export const levels = ["outage", "bad", "warn", "none"] as const;

export interface Concern {
  level: (typeof levels)[number];
  title: string;
  href: string;
  detail?: ComponentChildren;
  remedy: ComponentChildren;
}

const run = (text: string, ...words: string[]) => (
  <>
    {text} <code>{commandLine(["fleet", words])}</code>
  </>
);

/** Returns a concern about some hosts, if there are any. The title completes "3 hosts". */
const about = (hosts: HostSet | undefined, c: Concern): Concern[] =>
  hosts?.Count ? [{ detail: hosts.Set, ...c, title: `${count(hosts.Count, "host")} ${c.title}` }] : [];

function ofStatus({ status }: Sources): Concern[] {
  const warnings = status?.Status?.Warnings ?? [];
  const all = warnings.map((w): Concern => {
    const level = w.Code === "NoQuorum" ? "outage" : "warn";
    return { level, title: w.Message, href: "/hosts", remedy: w.Remedy };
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
  const install = (text: string, hosts?: HostSet) =>
    run(text, "patch", "install", "--node", hosts?.Set && hosts.Set.length <= 40 ? hosts.Set : "HOSTS");
  return [
    ...about(Critical, {
      level: "bad",
      title: "missing critical patches",
      href: link("NON_COMPLIANT"),
      remedy: install("Install them:", Critical),
    }),
    ...about(Reboot, {
      level: "warn",
      title: "waiting for a reboot",
      href: link("NON_COMPLIANT"),
      remedy: install("Patch and reboot:", Reboot),
    }),
    ...about(NON_COMPLIANT, {
      level: "warn",
      title: "not fully patched",
      href: link("NON_COMPLIANT"),
      remedy: run("See what is missing:", "patch", "status"),
    }),
    ...about(UNKNOWN, {
      level: "none",
      title: "without a current patch scan",
      href: link("UNKNOWN"),
      remedy: run("Scan them:", "patch", "scan"),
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
        remedy: run("Fix what the evidence shows:", "compliance", "--evidence"),
      });
    return about(r.Unknown, {
      level: "none",
      title: `without current data for ${r.Rule}`,
      href: link("UNKNOWN"),
      remedy: run("See the reasons:", "compliance", "--evidence"),
    });
  });
}

function ofAssociations({ associations: { data } }: Sources): Concern[] {
  return (data ?? []).map(({ Name, Problem, Paused, Hosts: { Failed, Drifted, Unknown } }) => {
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
      remedy: run("Find the cause:", "state", "show", Name),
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
    remedy: run("Fix the cause, then:", "window", "run", Window),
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
      remedy: run("Read the output:", "command", "output", newest.ID.slice(0, 8)),
    },
  ];
}

export const concerns = (sources: Sources): Concern[] =>
  [ofHosts, ofStatus, ofPatches, ofRules, ofAssociations, ofRuns, ofCommands]
    .flatMap((of) => of(sources))
    .sort((a, b) => levels.indexOf(a.level) - levels.indexOf(b.level));
