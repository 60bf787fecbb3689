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

// Follow a choice that was made in another tab.
addEventListener("storage", (e) => {
  if (e.key === key && e.newValue) zone.set(e.newValue);
});

/** Formats milliseconds since the epoch as the value of a datetime-local input. */
export function wallTime(ms: number): string {
  // The Swedish locale writes "2006-01-02 15:04:05".
  const text = new Date(ms).toLocaleString("sv", { timeZone: zone.value });
  return text.replace(" ", "T").slice(0, "2006-01-02T15:04".length);
}

/** Reverses wallTime, and returns the time in RFC 3339 format. */
export function instantOf(wall: string): string {
  const parseAsUTC = (text: string) => Date.parse(`${text}Z`);
  const wanted = parseAsUTC(wall);
  if (Number.isNaN(wanted)) return "";

  // Guess that the zone is UTC, and correct the guess by what the zone's clock shows then.
  // This takes two rounds, because the zone's offset can differ at the first guess.
  let ms = wanted;
  for (let round = 0; round < 2; round++) {
    const shown = parseAsUTC(wallTime(ms));
    ms += wanted - shown;
  }

  return new Date(ms).toJSON()?.replace(".000", "") ?? "";
}
