import "./hosts.css";
import { Play, Plus } from "lucide-preact";
import { useEffect, useMemo, useRef } from "preact/hooks";
import type { HostPage, ListedHost } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Message } from "../../ui/Message";
import { Page } from "../../ui/Page";
import { Empty, Load, NoHosts, Notes, Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { count, flag, number, type Word } from "../../ui/text";
import { href, searchFor, usePage, useSort } from "../../ui/url";
import { HostLink } from "../../ui/values";
import { Host } from "../host";
import { ConnectButton } from "../terminals";
import { downloadColumns, hostColumns } from "./columns";
import { Filters, useHostFilters } from "./Filters";
import { SelectionBar } from "./SelectionBar";
import { type Selected, useSelected } from "./selection";

export const Hosts = ({ path }: { path: string[] }) => (path.length ? <Host path={path} /> : <HostList />);

function MatchCount({ found }: { found: HostPage }) {
  const matching = found.Paging.Total;
  const text = matching === found.Total ? number(matching) : `${number(matching)} of ${number(found.Total)}`;
  return (
    <span class="muted" role="status">
      {text}
    </span>
  );
}

/** The CLI cannot filter by condition or system, so the command then names the matches. */
function listCommand({ Text, Status, System, Only }: ReturnType<typeof useHostFilters>, matches?: string): Word {
  if ((System || Only) && matches) return ["node", "ls", "--search", searchFor(matches)];
  return ["node", "ls", flag("--search", Text.trim()), flag("--status", Status)];
}

const pendingRetryMs = 200;

function HostList() {
  const filters = useHostFilters();
  const { by, reverse } = useSort();
  const query = useQuery("hosts.search", { ...filters, Sort: by, Reverse: reverse, Page: usePage() }, { every: 5, keep: true });
  const found = query.data;

  // In a large fleet, the rows come before their conditions.
  useEffect(() => {
    if (!found?.Pending || query.loading) return;
    const timer = setTimeout(query.reload, pendingRetryMs);
    return () => clearTimeout(timer);
  }, [found, query.loading]);

  // The previous search stays visible while the next one loads, but no action may target its hosts.
  const current = query.loading || query.problem ? undefined : found;
  const shownFilters = useRef("");
  if (current) shownFilters.current = JSON.stringify(filters);
  const selected = useSelected(found, shownFilters.current);

  // Each key that is typed renders this page, and rendering the old rows again would delay the new ones.
  const table = useMemo(() => found && <HostTable found={found} selected={selected} />, [found, selected.set, selected.count]);
  const may = useMay();

  return (
    <Page
      title="Hosts"
      status={found && <MatchCount found={found} />}
      command={listCommand(filters, current?.Set)}
      actions={
        <>
          {may("CreateActivation") && (
            <a class="button" href="/join">
              <Plus />
              Add a host
            </a>
          )}
          {may("SendCommand") && selected.count === 0 && (
            <a class="button" href={href(["run"], { node: current?.Set })}>
              <Play />
              {current?.Set ? `Run on ${count(current.Paging.Total, "host")}` : "Run"}
            </a>
          )}
        </>
      }
    >
      <Filters found={found} />
      <Load query={query}>{() => table}</Load>
      <SelectionBar selected={selected} matching={current?.Paging.Total} onChange={query.reload} />
    </Page>
  );
}

function HostTable({ found, selected }: { found: HostPage; selected: Selected }) {
  const shown = found.Hosts ?? [];
  const checkbox = (label: string, hosts: ListedHost[]) => (
    <input
      type="checkbox"
      aria-label={label}
      checked={hosts.every(selected.has)}
      onChange={(e) => selected.change(hosts, e.currentTarget.checked)}
    />
  );

  const name: Column<ListedHost> = {
    title: "Name",
    sort: "name",
    head: (title) => (
      <span class="hosts-name">
        {checkbox("Select the hosts on this page", shown)}
        {title}
      </span>
    ),
    cell: (host) => (
      <span class="hosts-name">
        {checkbox(`Select ${host.Word}`, [host])}
        <HostLink name={host.Name} id={host.InstanceId} />
      </span>
    ),
  };
  const actions: Column<ListedHost> = {
    title: "Actions",
    class: "actions wide",
    cell: (host) => <ConnectButton host={host} shells={found.Shells} />,
  };
  const noMatches = (
    <Empty title="No hosts match">
      <a href="/hosts">Show all {count(found.Total, "host")}</a>
    </Empty>
  );

  return (
    <>
      <Notes notes={found.Notes} />
      {found.Problem && (
        <Notice>
          <strong>The condition of the hosts is unknown</strong>
          <p>
            <Message text={found.Problem.Message} />
          </p>
        </Notice>
      )}
      <Table
        label="Hosts"
        rows={found.Hosts}
        columns={[name, ...hostColumns(found.Pending), actions]}
        downloadColumns={downloadColumns}
        rowKey={(host) => host.InstanceId}
        paging={found.Paging}
        empty={found.Total ? noMatches : <NoHosts />}
      />
    </>
  );
}
