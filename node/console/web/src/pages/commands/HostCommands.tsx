import type { FleetNodeView } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Command } from "../../ui/Page";
import { Empty } from "../../ui/states";
import { href } from "../../ui/url";
import { defaultLimit, History } from "./History";

export function HostCommands({ host }: { host: FleetNodeView }) {
  const query = useQuery("commands.list", { Node: host.InstanceId, Limit: defaultLimit, OnHost: true }, { every: 5 });
  return (
    <History
      query={query}
      more={<a href={href(["commands"], { node: host.InstanceId, limit: 100 })}>Show more</a>}
      empty={
        <Empty title="No commands were sent to this host">
          {!host.Removed && <Command words={["run", "--node", host.Name || host.InstanceId, "--", "uname", "-r"]} />}
        </Empty>
      }
    />
  );
}
