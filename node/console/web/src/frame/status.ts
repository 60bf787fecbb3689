import { useEffect, useState } from "preact/hooks";
import type { Status } from "../../api.gen";
import { access, actWith, usedLease } from "../api/access";
import { type Query, useQuery } from "../api/hooks";
import { fleetStatus, onRefreshStatus } from "../api/status";
import { announce } from "../ui/outcome";

/** Polls the fleet's status, and publishes it to the views. */
export function useStatus(Lease: string): Query<Status> {
  const [rejected, setRejected] = useState(false); // each request would add a line to the audit trail
  const status = useQuery("status", { Lease }, { every: rejected ? 0 : 5, keep: true });
  const { data } = status;
  onRefreshStatus(status.reload);
  useEffect(() => {
    fleetStatus.set(data);
    setRejected(data?.Problem?.Kind === "unauthenticated");
    if (!data?.Access) return;
    if (JSON.stringify(data.Access) !== JSON.stringify(access.value)) access.set(data.Access);
    const used = usedLease.value;
    const longest = data.Access.Leases?.find((l) => l.Role === used?.Role);
    if (!used || data.Access.Leases?.some((l) => l.Name === used.Name)) return;
    if (!longest) announce(`Your access to role ${used.Role} has ended. You are using your own permissions again.`);
    actWith(longest ?? null);
  }, [data]);
  return status;
}
