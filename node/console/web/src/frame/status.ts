import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import type { Status, StatusAccess } from "../../api.gen";
import { access, actWith, usedLease } from "../api/access";
import { type Contact, contact } from "../api/contact";
import { type Query, useQuery } from "../api/hooks";
import { fleetStatus, onRefreshStatus } from "../api/status";
import { Store } from "../store";
import { announce } from "../ui/outcome";

/** Each further request with a rejected key would add a line to the audit trail. */
const isRejected = (status: Status) => status.Problem?.Kind === "unauthenticated";

const pollSeconds = 4;

/**
 * How long the pages count as current after a status. When voters are lost, a call retries for much longer before it
 * fails, so this is what limits how long old data looks current.
 */
const overdueSeconds = 8;

/** That limit while there is no quorum. Each call then waits some seconds for one, and the pages are marked anyway. */
const overdueSecondsWithoutQuorum = 20;

/** When a voter last answered, in seconds since the epoch. It is 0 before the first answer. */
export const lastAnswer = new Store(0);

/** Polls the fleet's status, and publishes it to the views. */
export function useStatus(Lease: string): Query<Status> {
  const status = useQuery("status", { Lease }, { every: pollSeconds, keep: true, isFinal: isRejected });
  const { data } = status;
  onRefreshStatus(status.reload);

  const overdue = useOverdue(data, data?.NoQuorum ? overdueSecondsWithoutQuorum : overdueSeconds);
  const state = overdue || status.problem ? "lost" : contactOf(data);
  useLayoutEffect(() => {
    if (state !== contact.value) contact.set(state);
  }, [state]);

  useEffect(() => {
    fleetStatus.set(data);
    if (data && contactOf(data) !== "lost") lastAnswer.set(Math.floor(Date.now() / 1000));
    if (!data?.Access) return;

    // Every poll returns a new object, which would render all subscribers again.
    const changed = JSON.stringify(data.Access) !== JSON.stringify(access.value);
    if (changed) access.set(data.Access);
    replaceEndedLease(data.Access);
  }, [data]);

  return status;
}

function contactOf(status?: Status): Contact {
  if (status?.NoQuorum) return status.Status ? "copy" : "lost";

  const failed = status?.Problem && status.Problem.Kind !== "denied";
  return failed ? "lost" : "live";
}

/** Reports whether the same answer has been the latest for some seconds. A hidden tab does not poll, so it does not count. */
function useOverdue(answer: Status | undefined, seconds: number): boolean {
  const [late, setLate] = useState<{ answer?: Status }>();

  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    const watch = () => {
      clearTimeout(timer);
      if (!document.hidden) timer = setTimeout(() => setLate({ answer }), seconds * 1000);
    };

    watch();
    document.addEventListener("visibilitychange", watch);
    return () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", watch);
    };
  }, [answer, seconds]);

  return late !== undefined && late.answer === answer;
}

/** If this tab's lease has ended, switches to another for the same role, or else to the user's own permissions. */
function replaceEndedLease({ Leases }: StatusAccess): void {
  const used = usedLease.value;
  if (!used) return;

  const stillHeld = Leases?.some((lease) => lease.Name === used.Name);
  if (stillHeld) return;

  const renewal = Leases?.find((lease) => lease.Role === used.Role);
  if (!renewal) announce(`Your access to role ${used.Role} has ended. You are using your own permissions again.`);
  actWith(renewal ?? null);
}
