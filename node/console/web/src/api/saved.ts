// Unsent input is kept for its tab and operator, so that it survives a reload and a new login.
import { fleetStatus } from "./status";

const prefix = "fleet.unsent ";
const keyOf = (name: string) => `${prefix}${fleetStatus.value?.Operator} ${name}`;

const inMemory = new Map<string, unknown>();
addEventListener("beforeunload", (e) => inMemory.size > 0 && e.preventDefault());

export const readSaved = <T>(name: string): T | null =>
  inMemory.get(keyOf(name)) ?? JSON.parse(sessionStorage.getItem(keyOf(name)) ?? "null");

/** Saves a value, or removes it if it is null. A sensitive one does not survive a reload. */
export function save(name: string, value: unknown, sensitive = false): void {
  inMemory.delete(keyOf(name));
  try {
    if (value === null) sessionStorage.removeItem(keyOf(name));
    else if (sensitive) inMemory.set(keyOf(name), value);
    else if (fleetStatus.value) sessionStorage.setItem(keyOf(name), JSON.stringify(value));
  } catch {
    sessionStorage.removeItem(keyOf(name)); // it is too large, and an older version must not come back
  }
}

export function discardSaved(): void {
  inMemory.clear();
  for (const key of Object.keys(sessionStorage)) if (key.startsWith(prefix)) sessionStorage.removeItem(key);
}
