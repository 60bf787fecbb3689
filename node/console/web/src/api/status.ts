import type { Status } from "../../api.gen";
import { Store } from "../store";

/** The fleet's status, which the frame polls. It is undefined until the first answer. */
export const fleetStatus = new Store<Status | undefined>(undefined);

let refresh = () => {};

/** Reads the status again at once. */
export const refreshStatus = () => refresh();

export function onRefreshStatus(reload: () => void): void {
  refresh = reload;
}
