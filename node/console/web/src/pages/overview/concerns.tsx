// Adds the console's links to the items of the overview's "Needs attention" list. What is in that list, and how urgent it
// is, is decided in node/operator/attention, which the CLI uses too.
//
// A HostSet names hosts in node set notation, such as web[1-3]. If Cut is set, that text is truncated, and cannot be
// used to select them.

import type { ComponentChildren } from "preact";
import type { HostSet, OverviewItem } from "../../../api.gen";
import { Message } from "../../ui/Message";
import { titleOf } from "../../ui/names";
import { href } from "../../ui/url";
import { Time } from "../../ui/values";
import { capitalized, plain } from "../../ui/words";
import { runHref } from "../runbooks/parts";
import { type Fix, fixOf } from "./fixes";

interface Links {
  href?: string;
  /** What to do, if there is no fix to link to. */
  remedy?: string;
  fix?: Fix;
  /** The ability that the fix requires. */
  needs?: string;
}

export interface Concern extends Links {
  key: string;
  level: string;
  title: string;
  detail: ComponentChildren;
}

/** Links to the page that scans or patches some hosts. */
function patchLinks(status: string, text: string, page: "scan" | "plan", hosts: HostSet): Links {
  const allHosts = "@*";
  const node = hosts.Cut ? allHosts : hosts.Set; // a truncated node set would leave hosts out
  return { href: href(["patching"], { status }), fix: { text, href: href(["patching", page], { node }) }, needs: "Patch" };
}

/** Links both the title and the fix to one page. */
const fixedAt = (href: string, text: string): Links => ({ href, fix: { text, href } });

const isCommand = (remedy: string) => remedy.startsWith("fleet ");
const sentenceOf = (remedy: string) => (isCommand(remedy) ? remedy : capitalized(remedy));

function linksOf({ Item, Hosts }: OverviewItem, hostNames: readonly string[]): Links {
  const { Kind, WarningCode: Code = "", Subject = "", Id = "", Detail = "", Remedy } = Item;
  const remedy = sentenceOf(Remedy);
  const rule = (status?: string) => href(["compliance", Subject], { status });

  switch (Kind) {
    case "StatusWarning": {
      const fix = fixOf({ Code, Subject, Message: Detail, Remedy }, hostNames);
      // A remedy that is only a command shows the details, and the page does that too.
      return isCommand(Remedy) ? { href: fix.href, fix } : { href: fix.href, remedy };
    }
    case "HostsOffline":
      return { href: href(["hosts"], { status: "ConnectionLost" }), remedy };
    case "HostsUnheard":
      return { href: href(["hosts"], { status: "Unknown" }), remedy };
    case "HostProblem":
      return fixedAt(href(["hosts"], { only: "problems", sort: "problems" }), "Open the hosts");
    case "NoBackups":
      return { remedy };
    case "OutOfService":
      return fixedAt(href(["patching", "reports"]), "Open the patch reports");
    case "CriticalPatches":
      return patchLinks("NON_COMPLIANT", "Install them", "plan", Hosts);
    case "RebootNeeded":
      return patchLinks("NON_COMPLIANT", "Patch and reboot", "plan", Hosts);
    case "NotPatched":
      return patchLinks("NON_COMPLIANT", "Plan an installation", "plan", Hosts);
    case "NotScanned":
      return patchLinks("UNKNOWN", "Scan them", "scan", Hosts);
    case "RuleBroken":
      return fixedAt(rule(), "See its query");
    case "RuleViolated":
      if (Subject !== "fleet:exploited") return fixedAt(rule("NON_COMPLIANT"), "See why each host fails");
      return { href: rule("NON_COMPLIANT"), fix: { text: "Fix the vulnerabilities", href: "/cves?only=exploited" } };
    case "RuleUnknown":
      return fixedAt(rule("UNKNOWN"), "See the reasons");
    case "Association":
      return fixedAt(href(["associations", Subject]), "Open the association");
    case "WindowRun":
      return fixedAt(href(["windows", Subject]), "See the cause, and run it again");
    case "RunbookRun":
      return { href: runHref(Id), fix: { text: "Start it again", href: href(["runbooks", Subject]) }, needs: "SignalExecution" };
    case "FailedCommands":
      return { href: href(["commands"], { since: "24h" }), fix: { text: "Read the output", href: href(["commands", Id]) } };
    default:
      return { href: "/hosts", remedy };
  }
}

function detailOf({ Item: { Kind, Id = "", Detail = "", Time: at }, Hosts }: OverviewItem): ComponentChildren {
  if (Kind === "StatusWarning") return <Message text={Detail} />;

  const text = [Hosts.Set, plain(Detail)].filter(Boolean).join(": ");
  return (
    <>
      {Kind === "FailedCommands" ? <a href={href(["commands", Id])}>{titleOf(Detail)}</a> : text}
      {Boolean(text && at) && ", "}
      {at ? <Time at={at} /> : null}
    </>
  );
}

export function concernOf(item: OverviewItem, hostNames: readonly string[]): Concern {
  const { Level, Title, Detail } = item.Item;
  return {
    key: `${Title} ${Detail}`,
    level: Level,
    title: capitalized(plain(Title)),
    detail: detailOf(item),
    ...linksOf(item, hostNames),
  };
}
