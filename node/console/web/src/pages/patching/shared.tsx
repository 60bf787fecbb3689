import { ListChecks, ScanSearch } from "lucide-preact";
import type { ComponentChildren } from "preact";
import type { HostSet, PatchingSums, PatchRow } from "../../../api.gen";
import { useMay } from "../../api/access";
import { Message } from "../../ui/Message";
import { Page, Tabs } from "../../ui/Page";
import type { Column } from "../../ui/Table";
import { count, number, type Word } from "../../ui/text";
import { href, searchFor } from "../../ui/url";
import { Status, Time } from "../../ui/values";

export const parent = { title: "Patching", href: "/patching" };

const tabs = [
  { id: "", title: "Hosts", href: "/patching" },
  { id: "patches", title: "Patches", href: "/patching/patches" },
  { id: "reports", title: "Reports", href: "/patching/reports" },
  { id: "rollouts", title: "Rollouts", href: "/patching/rollouts" },
  { id: "history", title: "Commands", href: "/patching/history" },
  { id: "changes", title: "Package changes", href: "/patching/changes" },
  { id: "baselines", title: "Baselines", href: "/patching/baselines" },
  { id: "snapshots", title: "Snapshots", href: "/patching/snapshots" },
];

interface PatchPageProps {
  tab: string;
  command: Word;
  node?: string;
  children: ComponentChildren;
}

/** The frame of the tabs. node fills in the hosts of a scan or plan. */
export function PatchPage(props: PatchPageProps) {
  return (
    <Page title="Patching" command={props.command} actions={<PatchActions node={props.node ?? "@*"} />}>
      <Tabs label="Patching" current={props.tab} tabs={tabs} />
      {props.children}
    </Page>
  );
}

export function PatchActions({ node }: { node: string }) {
  const may = useMay();
  if (!may("Patch")) return null;

  return (
    <>
      <a class="button" href={href(["patching", "scan"], { node })}>
        <ScanSearch />
        Scan
      </a>
      <a class="button primary" href={href(["patching", "plan"], { node })}>
        <ListChecks />
        Plan and install
      </a>
    </>
  );
}

/** Names hosts, and links to their patch status. */
export function HostSetLink({ hosts, maxLength = 120 }: { hosts: HostSet; maxLength?: number }) {
  let text = hosts.Set;
  if (text.length > maxLength) {
    text = `${text.slice(0, maxLength)}… (${count(hosts.Count, "host")})`;
  }

  if (hosts.Cut) return <span>{text}</span>;
  return <a href={href(["patching"], { q: searchFor(hosts.Set) })}>{text}</a>;
}

/** Names hosts in a download, with their number if the server has shortened the list. */
export const hostSetText = (hosts: HostSet) => (hosts.Cut ? `${hosts.Set} (${count(hosts.Count, "host")})` : hosts.Set);

/** Each list of a scan or plan is truncated to this length (maxPatchRows in patchplan.go). */
const maxPatchRows = 1000;

export const mayBeCut = (rows: readonly unknown[] | null) => rows?.length === maxPatchRows;

export const hostsColumn: Column<{ Hosts: HostSet }> = {
  title: "Hosts",
  class: "wrap",
  cell: (row) => <HostSetLink hosts={row.Hosts} />,
  value: (row) => hostSetText(row.Hosts),
};

export const Sums = ({ sums }: { sums: PatchingSums }) => (
  <p class="row">
    <Status value={`${number(sums.Compliant)} compliant`} tone={sums.Compliant ? "good" : "none"} />{" "}
    <Status tone={sums.Missing ? "bad" : "none"} value="">
      {number(sums.Missing)} non-compliant ({number(sums.Critical)} critical)
    </Status>{" "}
    <Status value={`${number(sums.Unknown)} unknown`} tone="none" />
  </p>
);

export const patchColumns: Column<PatchRow>[] = [
  { title: "Patch", cell: (p) => p.Name },
  { title: "Version", class: "wide mono", cell: (p) => `${p.Replacement} ${p.Offered || p.Installed}`.trim() },
  {
    title: "Class",
    class: "wide",
    cell: (p) => (
      <span class="row">
        {p.Classification} {p.Critical ? <Status value="Critical" /> : <span class="muted">{p.Severity}</span>}
      </span>
    ),
  },
  {
    title: "State",
    cell: (p) =>
      p.State === "InstalledOther" && p.Offered ? <Status value="Not approved" tone="none" /> : <Status value={p.State} />,
  },
  { title: "Available since", class: "wide", cell: (p) => <Time at={p.Since} /> },
  {
    title: "Details",
    class: "wide wrap",
    cell: (p) => <Message text={[p.Reason, p.IDs?.join(", ")].filter(Boolean).join("\n")} />,
  },
];
