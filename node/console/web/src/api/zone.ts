import { Store } from "../store";

const key = "fleet.zone";

export const browserZone = Intl.DateTimeFormat().resolvedOptions().timeZone.replace("Etc/Unknown", "UTC");

export const allZones = () => [...new Set(["UTC", browserZone, ...Intl.supportedValuesOf("timeZone")])];

const stored = localStorage.getItem(key);

/** The time zone in which times are shown and typed. */
export const zone = new Store(stored && allZones().includes(stored) ? stored : browserZone);

export function chooseZone(name: string): void {
  localStorage.setItem(key, name);
  zone.set(name);
}

addEventListener("storage", (e) => e.key === key && e.newValue && zone.set(e.newValue));

/** Formats milliseconds since the epoch as the value of a datetime-local input. */
export const wallTime = (ms: number) =>
  new Date(ms).toLocaleString("sv", { timeZone: zone.value }).replace(" ", "T").slice(0, 16);

/** Reverses wallTime, and returns the time in RFC 3339 format. */
export function instantOf(wall: string): string {
  const utc = (text: string) => Date.parse(`${text}Z`);
  let ms = utc(wall);
  if (Number.isNaN(ms)) return "";
  for (let i = 0; i < 2; i++) ms += utc(wall) - utc(wallTime(ms)); // the offset can differ at the first guess
  return new Date(ms).toJSON()?.replace(".000", "") ?? "";
}
