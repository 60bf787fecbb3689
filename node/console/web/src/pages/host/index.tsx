import "./host.css";
import { Play } from "lucide-preact";
import type { ComponentType } from "preact";
import type { FleetNodeView, HostMatches } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Card, Command, Page, Tabs } from "../../ui/Page";
import { Empty, Failure, Load, Notice } from "../../ui/states";
import { Table } from "../../ui/Table";
import { count, operand, type Word } from "../../ui/text";
import { href, useParams } from "../../ui/url";
import { Labels, Status, Time } from "../../ui/values";
import { HostAssociations } from "../associations/HostAssociations";
import { HostCommands } from "../commands/HostCommands";
import { HostCompliance } from "../compliance/HostCompliance";
import { HostVulnerabilities } from "../cves";
import { RebootButton } from "../hosts/Reboot";
import { HostPatches } from "../patching/HostPatches";
import { HostAccess } from "../people/HostAccess";
import { HostSessions } from "../sessions/HostSessions";
import { ConnectButton } from "../terminals";
import { Inventory, inventoryCommand } from "./Inventory";
import { Summary } from "./Summary";

interface Tab {
  id: string;
  title: string;
  view: ComponentType<{ host: FleetNodeView; onChange(): void }>;
  /** host is a name or an ID. */
  command(host: string, params: URLSearchParams): Word;
  /** The tab also applies to a removed host. */
  removed?: boolean;
  /** The ability that it requires. */
  needs?: string;
}

const tabs: readonly Tab[] = [
  { id: "", title: "Summary", view: Summary, command: (host) => ["node", "show", host], removed: true },
  { id: "inventory", title: "Inventory", view: Inventory, command: inventoryCommand },
  { id: "patches", title: "Patches", view: HostPatches, command: (host) => ["patch", "show", host] },
  {
    id: "cves",
    title: "Vulnerabilities",
    view: HostVulnerabilities,
    command: (host) => ["cve", "ls", "--accepted", "--node", host],
  },
  { id: "state", title: "Desired state", view: HostAssociations, command: (host) => ["state", "ls", "--host", host] },
  { id: "compliance", title: "Compliance", view: HostCompliance, command: () => ["compliance", "--evidence"] },
  { id: "access", title: "Who can reach it", view: HostAccess, command: (host) => ["access", "who", host], needs: "ReadFleet" },
  { id: "history", title: "History", view: History, command: (host) => ["command", "ls", "--node", host], removed: true },
];

const parent = { title: "Hosts", href: "/hosts" };
const tabHref = (id: string, tab: string) => href(tab ? ["hosts", id, tab] : ["hosts", id]);

function statusOf(host: FleetNodeView, outdated = false): string {
  if (host.Removed) return "Removed";
  if (outdated) return "Unknown";
  return host.PingStatus ?? "";
}

export function Host({ path: [word = "", tabID = ""] }: { path: string[] }) {
  const [params] = useParams();
  const may = useMay();
  const query = useQuery("host.find", { Host: word }, { every: 5 });

  const host = query.data?.Total === 1 ? query.data.Hosts?.[0] : undefined;
  if (!host) {
    return (
      <Page title={word || "Host"} parent={parent} command={["node", query.data ? "ls" : "show", operand(word)]}>
        <Load query={query}>{(found) => <Namesakes name={word} found={found} tab={tabID} />}</Load>
        {query.problem?.kind === "not found" && <a href={href(["hosts"], { q: word })}>Search the hosts for {word}</a>}
      </Page>
    );
  }

  const id = host.InstanceId;
  const available = tabs.filter((t) => t.removed || !host.Removed);
  const permitted = available.filter((t) => !t.needs || may(t.needs));
  const links = permitted.map((t) => ({ ...t, href: tabHref(id, t.id) }));

  const wantedID = tabID === "summary" ? "" : tabID;
  const tab = available.find((t) => t.id === wantedID);

  return (
    <Page
      title={host.Name || id}
      parent={parent}
      status={<Status value={statusOf(host, !!query.problem)} />}
      command={tab ? tab.command(id, params) : ["node", "show", id]}
      actions={
        !host.Removed && (
          <>
            {may("SendCommand") && (
              <a class="button" href={href(["run"], { node: id })}>
                <Play />
                Run
              </a>
            )}
            <RebootButton node={id} />
            <ConnectButton host={host} shells={query.data?.Shells} primary />
          </>
        )
      }
    >
      <Failure problem={query.problem} retry={query.reload} outdated />
      {host.PingStatus === "ConnectionLost" && <OfflineNotice lastPing={host.LastPing} />}
      <Tabs label="Host" current={tab?.id ?? tabID} tabs={links} />
      {tab ? (
        <tab.view key={id} host={host} onChange={query.reload} />
      ) : (
        <Empty title={host.Removed ? "A removed host has only a summary and a history" : `A host has no tab named ${tabID}`} />
      )}
    </Page>
  );
}

const OfflineNotice = ({ lastPing }: { lastPing?: number }) => (
  <Notice tone="bad">
    <strong>This host is offline</strong>
    <p>
      {!!lastPing && (
        <>
          It was last seen <Time at={lastPing} />.{" "}
        </>
      )}
      The data below is from its last report. To find the cause, run <code>fleet doctor</code> on the host.
    </p>
  </Notice>
);

function Namesakes({ name, found, tab }: { name: string; found: HostMatches; tab: string }) {
  const shown = found.Hosts?.length ?? 0;
  return (
    <>
      <Notice>
        {count(found.Total, "host")} are named {name}. Choose one{shown < found.Total && ` of the first ${shown}`}.
      </Notice>
      <Table
        label="Hosts with this name"
        rows={found.Hosts}
        rowKey={(n) => n.InstanceId}
        empty={null}
        columns={[
          {
            title: "ID",
            class: "mono",
            cell: (n) => <a href={tabHref(n.InstanceId, tab)}>{n.InstanceId}</a>,
          },
          { title: "Status", cell: (n) => <Status value={statusOf(n)} /> },
          { title: "Address", class: "mono", cell: (n) => n.Address },
          { title: "Labels", class: "wide wrap", cell: (n) => <Labels labels={n.Labels} /> },
          { title: "Enrolled", class: "wide", cell: (n) => <Time at={n.Enrolled} /> },
        ]}
      />
    </>
  );
}

function History({ host }: { host: FleetNodeView }) {
  const may = useMay();
  return (
    <>
      <Card
        title="Commands"
        actions={may("ReadFleet") && <a href={href(["audit"], { host: host.InstanceId })}>Audit trail of this host</a>}
      >
        <HostCommands host={host} />
      </Card>
      <Card title="Sessions">
        <Command words={["session", "ls", "--host", host.InstanceId]} />
        <HostSessions host={host} />
      </Card>
    </>
  );
}
