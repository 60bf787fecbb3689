import type { Status } from "../../api.gen";
import { Store } from "../store";

/** The fleet's status, which the frame polls. It is undefined until the first answer. */
export const fleetStatus = new Store<Status | undefined>(undefined);
