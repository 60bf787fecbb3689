// Turns what the search finds into links.
import type { SearchGroup } from "../../api.gen";
import { titleOf } from "../ui/names";
import { href } from "../ui/url";
import type { Area } from "./views";

export interface Group {
  title: string;
  results: { name: string; detail: string; href: string }[];
  total: number;
  /** The page that lists all matches. */
  all?: string;
  problem?: SearchGroup["Problem"];
}

interface Kind {
  title: string;
  hrefOf(key: string): string;
  /** A page that takes the same search in its parameter q. */
  list?: string;
}

const pageBelow =
  (...path: string[]) =>
  (key: string) =>
    href([...path, key]);

/** By the Kind of searchGroup in search.go. */
const kinds: Record<string, Kind> = {
  Host: { title: "Hosts", hrefOf: pageBelow("hosts"), list: "hosts" },
  Person: { title: "People", hrefOf: pageBelow("people", "person"), list: "people" },
  Command: { title: "Commands", hrefOf: pageBelow("commands") },
  Window: { title: "Maintenance windows", hrefOf: pageBelow("windows") },
  Freeze: { title: "Change freezes", hrefOf: () => "/windows" },
  Association: { title: "Desired state", hrefOf: pageBelow("associations") },
  Runbook: { title: "Runbooks", hrefOf: pageBelow("runbooks") },
  Document: { title: "Documents", hrefOf: pageBelow("documents"), list: "documents" },
  Parameter: { title: "Parameters", hrefOf: (name) => href(["parameters"], { name }), list: "parameters" },
  Baseline: { title: "Patch baselines", hrefOf: pageBelow("patching", "baselines") },
  ComplianceRule: { title: "Compliance rules", hrefOf: pageBelow("compliance") },
  Package: { title: "Packages", hrefOf: pageBelow("packages") },
  Notification: { title: "Notifications", hrefOf: () => "/notifications" },
  Role: { title: "Roles", hrefOf: () => "/people/roles" },
};

export function groupOf({ Kind, Hits, Total, Problem }: SearchGroup, text: string): Group {
  const { title, hrefOf, list } = kinds[Kind] as Kind;
  const results = (Hits ?? []).map(({ Name, Key, Detail }) => ({
    name: titleOf(Name) || Key,
    detail: Kind === "Command" ? `${Key.slice(0, 8)} ${Detail}` : Detail,
    href: hrefOf(Key),
  }));
  return { title, results, total: Total, all: list && href([list], { q: text }), problem: Problem };
}

/** The filters of the list of hosts, which people search for by their subject. */
const hostFilters = [
  { name: "Hosts with problems", keywords: "disk full failed services offline", only: "problems" },
  { name: "Hosts that lack critical patches", keywords: "missing", only: "critical" },
  { name: "Hosts with a pending reboot", keywords: "restart", only: "reboot" },
];

/** Finds the pages that have a word starting with each word of the text. Without a text, it lists the menu. */
export function pageGroup(areas: readonly Area[], text: string): Group {
  const pages = areas.map(({ title, keywords = "", group, id }) => ({ name: title, keywords, detail: group, href: `/${id}` }));
  if (text && areas.some((area) => area.id === "hosts")) {
    pages.push(...hostFilters.map(({ only, ...page }) => ({ ...page, detail: "", href: href(["hosts"], { only }) })));
  }

  const wordsOf = (text: string) => text.toLowerCase().split(/\s+/);
  const results = pages.filter(({ name, keywords }) => {
    const own = wordsOf(`${name} ${keywords}`);
    return wordsOf(text).every((word) => own.some((candidate) => candidate.startsWith(word)));
  });
  return { title: "Pages", results, total: results.length };
}
