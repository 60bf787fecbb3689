import { useQuery } from "../../api/hooks";
import { fleetStatus } from "../../api/status";
import { useStore } from "../../store";

/** Returns the seconds between calls that evaluate every host: a minute for each 1,000 hosts. */
export function useSlowPoll(): number {
  const hosts = useStore(fleetStatus)?.Status?.Nodes ?? 0;
  const minutes = Math.max(1, Math.round(hosts / 1000));
  return 60 * minutes;
}

/** Reads what the overview's cards share. label is the one by which the map groups hosts. */
export function useSources(label: string) {
  const every = useSlowPoll();
  const status = useStore(fleetStatus);

  return {
    status,
    attention: useQuery("overview.attention", {}, { every: every / 4 }), // it has what changes quickly, such as offline hosts
    hosts: useQuery("overview.hosts", { Label: label }, { every: 10, keep: true }),
    patches: useQuery("overview.patches", {}, { every }),
    compliance: useQuery("overview.compliance", {}, { every }),
    associations: useQuery("overview.associations", {}, { every }),
    upcoming: useQuery("overview.upcoming", {}, { every: 30 }),
  };
}

export type Sources = ReturnType<typeof useSources>;
