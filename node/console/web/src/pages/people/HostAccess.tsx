import type { FleetHostAccess, FleetNodeView } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { href } from "../../ui/url";
import { wayColumns, whoColumn } from "./ways";

const columns = [whoColumn, ...wayColumns];
const hostColumn: Column<FleetHostAccess> = { title: "Host", cell: (way) => way.Host };

/** Shows who can reach a host. */
export function HostAccess({ host }: { host: FleetNodeView }) {
  const query = useQuery("people.reach", { ID: host.InstanceId }, { every: 15 });
  return (
    <Load query={query}>
      {(ways) => (
        <>
          <Table
            label="Who can reach this host"
            rows={ways}
            columns={columns}
            downloadColumns={[hostColumn, ...columns]}
            empty={<Empty title="No one has access to this host" />}
          />
          <p class="muted">
            The members of a group are known only while they are logged in. For all hosts, see the{" "}
            <a href="/people/review">access review</a>. It also shows{" "}
            <a href={href(["people", "review"], { hosts: host.Name, since: "7d" })}>
              who could reach this host in the last 7 days
            </a>
            .
          </p>
        </>
      )}
    </Load>
  );
}
