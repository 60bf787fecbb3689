// Reads the inventory tables of a host's summary.
import type { FleetNodeView, HostSummary } from "../../../api.gen";
import { size } from "../../ui/text";

export type Row = Record<string, string>;

export interface Reported {
  rows: Row[];
  /** When the host collected them. It is undefined if it never has. */
  captured?: number;
  /** Why the rows may no longer be true. */
  doubt?: string;
}

export function tableOf(host: FleetNodeView, summary: HostSummary, name: string): Reported {
  const table = summary.Inventory.Tables?.[name];
  const offline = host.PingStatus === "Online" ? undefined : "the host is offline";
  return {
    rows: (table?.Rows ?? []).map((row) => row ?? {}),
    captured: summary.Captured?.[name],
    doubt: offline ?? (table?.Unknown || undefined),
  };
}

export const sizeOf = (bytes?: string) => (bytes ? size(Number(bytes)) : "");

/** Returns when a host booted, in seconds since the epoch, or NaN. */
export const bootTime = (instance?: Row) => Date.parse(`${instance?.StartTime?.replace(" ", "T")}Z`) / 1000;
