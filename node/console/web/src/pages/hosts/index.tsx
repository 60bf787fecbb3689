import { Play, Plus } from "lucide-preact";
import type { FleetNodeView, HostPage } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Choice, SearchBox } from "../../ui/forms";
import { Page } from "../../ui/Page";
import { Empty, Load, NoHosts, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { count, flag, number } from "../../ui/text";
import { href, usePage, useParams } from "../../ui/url";
import { HostLink, Labels, quorumRole, Status, sentence, Time } from "../../ui/values";
import { Host } from "../host";
import { ConnectButton } from "../terminals";

export const Hosts = ({ path }: { path: string[] }) => (path.length ? <Host path={path} /> : <HostList />);

const columns: Column<FleetNodeView>[] = [
  { title: "Name", cell: (n) => <HostLink name={n.Name} id={n.InstanceId} /> },
  {
    title: "Status",
    cell: (n) => (
      <span class="row">
        <Status value={n.PingStatus ?? ""} />
        {!!n.Warnings?.length && <Status value={count(n.Warnings.length, "warning")} tone="warn" />}
      </span>
    ),
  },
  { title: "Labels", class: "wide wrap", cell: (n) => <Labels labels={n.Labels} /> },
  { title: "Address", class: "wide mono", cell: (n) => n.Address },
  { title: "Quorum", class: "wide", cell: quorumRole },
  { title: "Version", class: "wide", cell: (n) => n.AgentVersion },
  { title: "Last seen", class: "wide", cell: (n) => <Time at={n.LastPing} /> },
];

function statusOptions(selected: string, found?: HostPage) {
  const counts = found?.Statuses ?? {};
  const statuses = ["Online", "ConnectionLost"];
  if (counts.Unknown || selected === "Unknown") statuses.push("Unknown");

  return statuses.map((status) => {
    const hosts = found ? number(counts[status] ?? 0) : "";
    return [status, `${sentence(status)} ${hosts}`] as const;
  });
}

function MatchCount({ found }: { found: HostPage }) {
  const matching = found.Paging.Total;
  const text = matching === found.Total ? number(matching) : `${number(matching)} of ${number(found.Total)}`;
  return (
    <span class="muted" role="status">
      {text}
    </span>
  );
}

function HostList() {
  const [params, setParams] = useParams();
  const text = params.get("q") ?? "";
  const status = params.get("status") ?? "";
  const page = usePage();

  const query = useQuery("hosts.search", { Text: text, Status: status, Page: page }, { every: 5, keep: true });
  const found = query.data;
  const may = useMay();

  // The previous search stays visible while the next one loads, but Run must not target its hosts.
  const current = found?.Set && !query.loading && !query.problem;

  return (
    <Page
      title="Hosts"
      status={found && <MatchCount found={found} />}
      command={["node", "ls", flag("--search", text.trim()), flag("--status", status)]}
      actions={
        <>
          {may("CreateActivation") && (
            <a class="button" href="/join">
              <Plus />
              Add a host
            </a>
          )}
          {may("SendCommand") && (
            <a class="button" href={href(["run"], { node: current ? found.Set : "" })}>
              <Play />
              {current ? `Run on ${count(found.Paging.Total, "host")}` : "Run"}
            </a>
          )}
        </>
      }
    >
      <div class="row">
        <SearchBox
          label="Search hosts"
          placeholder="Search by name, label (role=web) or node set (web[01-20])"
          value={text}
          onChange={(q) => setParams({ q, page: "" })}
        />
        <Choice
          label="Status"
          value={status}
          options={[["", "All"], ...statusOptions(status, found)]}
          onChange={(status) => setParams({ status, page: "" })}
        />
      </div>
      <Load query={query}>{(found) => <HostTable found={found} />}</Load>
    </Page>
  );
}

function HostTable({ found }: { found: HostPage }) {
  const actions: Column<FleetNodeView> = {
    title: "Actions",
    class: "actions",
    cell: (n) => <ConnectButton host={n} shells={found.Shells} />,
  };
  const noMatches = (
    <Empty title="No hosts match">
      <a href="/hosts">Show all {count(found.Total, "host")}</a>
    </Empty>
  );

  return (
    <>
      <Notes notes={found.Notes} />
      <Table
        label="Hosts"
        rows={found.Hosts}
        columns={[...columns, actions]}
        rowKey={(n) => n.InstanceId}
        paging={found.Paging}
        empty={found.Total ? noMatches : <NoHosts />}
      />
    </>
  );
}
