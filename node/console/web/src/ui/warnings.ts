import { useQuery } from "../api/hooks";
import { sentence } from "./values";
import { capitalized, plain } from "./words";

/** Returns a function that gives the title for a warning's code. A code of a newer release is split into words. */
export function useWarningTitle(needed = true): (code: string) => string {
  const titles = useQuery("host.warningTitles", needed ? {} : null).data;
  return (code) => capitalized(plain(titles?.[code] ?? sentence(code)));
}
