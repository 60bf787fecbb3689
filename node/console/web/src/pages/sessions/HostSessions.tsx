import type { FleetNodeView } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Command } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { href } from "../../ui/url";
import { defaultLimit, noFilter } from "./SessionList";
import { SessionTable } from "./SessionTable";

export function HostSessions({ host }: { host: FleetNodeView }) {
  const filter = { ...noFilter, Host: host.InstanceId };
  const query = useQuery("sessions.list", { Filter: filter, Limit: defaultLimit }, { every: 5 });

  return (
    <Load query={query}>
      {(list) => (
        <>
          <SessionTable
            list={list}
            oneHost
            empty={
              <Empty title="No sessions on this host" limited>
                Shells, commands and file transfers are listed here.
                {!host.Removed && <Command words={["shell", host.Name || host.InstanceId]} />}
              </Empty>
            }
          />
          {list.More && (
            <p class="muted">
              These are the newest {defaultLimit}. <a href={href(["sessions"], { host: host.InstanceId })}>Find older sessions</a>
            </p>
          )}
        </>
      )}
    </Load>
  );
}
