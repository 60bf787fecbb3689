import type { HostPage } from "../../../api.gen";
import { Choice, SearchBox } from "../../ui/forms";
import { number } from "../../ui/text";
import { useParams } from "../../ui/url";
import { sentence } from "../../ui/values";

/** By the keys of hostFilters in hostrow.go. */
const conditions = [
  ["problems", "Problems"],
  ["critical", "Critical patches"],
  ["unpatched", "Not patched"],
  ["reboot", "Reboot pending"],
  ["unscanned", "Patches unknown"],
] as const;

/** Returns the filters in the URL, as the fields of a request. */
export function useHostFilters() {
  const [params] = useParams();
  const value = (name: string) => params.get(name) ?? "";
  return { Text: value("q"), Status: value("status"), System: value("system"), Only: value("only") };
}

export function Filters({ found }: { found?: HostPage }) {
  const [, setParams] = useParams();
  const { Text, Status, System, Only } = useHostFilters();
  const change = (name: string) => (value: string) => setParams({ [name]: value, page: "" });

  // Without the conditions, a count of zero would say that no host has the problem.
  const conditionsKnown = found && !found.Pending && !found.Problem;
  const conditionOptions = conditions.map(([name, title]) => {
    const hosts = conditionsKnown ? number(found.Only?.[name] ?? 0) : "";
    return [name, `${title} ${hosts}`] as const;
  });

  return (
    <div class="stack hosts-filters">
      <div class="row">
        <SearchBox
          label="Search hosts"
          placeholder="Search by name, label (role=web) or node set (web[01-20])"
          value={Text}
          onChange={change("q")}
        />
        <Select
          label="Status"
          any="Any status"
          value={Status}
          counts={found?.Statuses}
          title={sentence}
          onChange={change("status")}
        />
        <Select
          label="System"
          any="Any system"
          value={System}
          counts={found?.Systems}
          title={String}
          onChange={change("system")}
        />
      </div>
      <div class="row">
        <Choice label="Condition" value={Only} options={[["", "All"], ...conditionOptions]} onChange={change("only")} />
      </div>
    </div>
  );
}

interface SelectProps {
  label: string;
  any: string;
  value: string;
  /** How many hosts have each value. */
  counts?: Record<string, number> | null;
  title(value: string): string;
  onChange(value: string): void;
}

function Select({ label, any, value, counts, title, onChange }: SelectProps) {
  const values = new Set([...Object.keys(counts ?? {}), value].filter(Boolean));
  return (
    <select aria-label={label} value={value} onInput={(e) => onChange(e.currentTarget.value)}>
      <option value="">{any}</option>
      {[...values].sort().map((option) => (
        <option key={option} value={option}>
          {title(option)} ({number(counts?.[option] ?? 0)})
        </option>
      ))}
    </select>
  );
}
