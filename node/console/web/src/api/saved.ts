// Unsent input is kept for its tab and operator, so that it survives a reload and a new login.
import { fleetStatus } from "./status";

const prefix = "fleet.unsent ";
const keyOf = (name: string) => `${prefix}${fleetStatus.value?.Operator} ${name}`;

/** The sensitive values. They are lost with the page, so the browser asks before it leaves. */
const inMemory = new Map<string, unknown>();

addEventListener("beforeunload", (e) => {
  if (inMemory.size > 0) e.preventDefault();
});

/** Returns a saved value, or null if there is none. */
export function readSaved<T>(name: string): T | null {
  const key = keyOf(name);
  return inMemory.get(key) ?? JSON.parse(sessionStorage.getItem(key) ?? "null");
}

/** Saves a value, or removes it if it is null. A sensitive one does not survive a reload. */
export function save(name: string, value: unknown, sensitive = false): void {
  const key = keyOf(name);
  inMemory.delete(key);

  try {
    if (value === null) {
      sessionStorage.removeItem(key);
    } else if (sensitive) {
      inMemory.set(key, value);
    } else if (fleetStatus.value) {
      // Before the first status, the operator in the key is unknown.
      sessionStorage.setItem(key, JSON.stringify(value));
    }
  } catch {
    sessionStorage.removeItem(key); // it is too large, and an older version must not come back
  }
}

export function discardSaved(): void {
  inMemory.clear();
  for (const key of Object.keys(sessionStorage)) {
    if (key.startsWith(prefix)) sessionStorage.removeItem(key);
  }
}
