// What the user may do. It decides what is shown; the voters enforce it.
import type { ApprovalsLease, StatusAccess } from "../../api.gen";
import { Store, useStore } from "../store";
import { fleetStatus } from "./status";

const key = "fleet.lease";

/** The approved access with which this tab acts, instead of the user's own permissions. */
export const usedLease = new Store<ApprovalsLease | null>(JSON.parse(sessionStorage.getItem(key) ?? "null"));

export function actWith(lease: ApprovalsLease | null): void {
  sessionStorage.setItem(key, JSON.stringify(lease));
  usedLease.set(lease);
}

/** The last known access. It outlasts a lost quorum. */
export const access = new Store<StatusAccess | undefined>(undefined);

/**
 * Returns a test for whether the user has any of some abilities (access.Abilities). If those cannot be
 * read, everything is shown.
 */
export function useMay(): (...abilities: string[]) => boolean {
  const known = useStore(access);
  const status = useStore(fleetStatus);

  const has = (ability: string) => (ability === "Request" ? known?.Requestable : known?.May?.includes(ability));
  return (...abilities) => (known ? abilities.some(has) : !!status);
}

/** Returns the words that qualify "No windows" for a user whose roles may hide some. For others, it is empty. */
export function useLimit(): string {
  const may = useMay();
  return may("ReadFleet") ? "" : " that you can read";
}
