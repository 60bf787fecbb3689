import type { PatchHost } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Choice, SearchBox } from "../../ui/forms";
import { Command } from "../../ui/Page";
import { Empty, Load, NoHosts, Notes, Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { count, flag, number } from "../../ui/text";
import { href, usePage, useParams } from "../../ui/url";
import { Status, sentence, Time } from "../../ui/values";
import { Summary } from "./Summary";
import { hostsColumn, PatchPage, patchColumns, Sums } from "./shared";

const verdicts = ["NON_COMPLIANT", "UNKNOWN", "COMPLIANT"];
const maxAges = ["1d", "7d", "30d"];

/** Returns the search in the URL, its flag and its controls. */
function useSearch(label: string, placeholder: string) {
  const [params, setParams] = useParams();
  const text = params.get("q") ?? "";
  const maxAge = maxAges.find((age) => age === params.get("max-age")) ?? "";
  const page = usePage();

  return {
    request: { Text: text, MaxAgeDays: Number.parseInt(maxAge, 10) || 0, Page: page },
    flags: flag("--max-age", maxAge),
    controls: (
      <>
        <SearchBox label={label} placeholder={placeholder} value={text} onChange={(q) => setParams({ q, page: "" })} />
        <select
          aria-label="Maximum age of a scan"
          value={maxAge}
          onInput={(e) => setParams({ "max-age": e.currentTarget.value, page: "" })}
        >
          <option value="">Scans of any age</option>
          {maxAges.map((age) => (
            <option key={age} value={age}>
              Unknown after {count(Number.parseInt(age, 10), "day")}
            </option>
          ))}
        </select>
      </>
    ),
  };
}

const none = <span class="muted">–</span>;

export const Verdict = ({ host }: { host: PatchHost }) => (
  <span class="row">
    <Status value={host.Verdict} />
    {host.Evidence?.Reboot && <Status value="Reboot pending" tone="warn" />}
    {host.Evidence?.Restart && <Status value="Restart pending" tone="warn" />}
  </span>
);

/** An unknown host may miss more than its scan found, so a zero is not shown. */
function countCell(host: PatchHost, patches = 0) {
  if (host.Verdict === "UNKNOWN" && !patches) return none;
  return number(patches);
}

const hostColumns: Column<PatchHost>[] = [
  { title: "Host", cell: (h) => <a href={href(["hosts", h.ID, "patches"])}>{h.Name}</a> },
  { title: "Status", cell: (h) => <Verdict host={h} /> },
  { title: "Missing", class: "number", cell: (h) => countCell(h, h.Evidence?.Counts?.Missing) },
  { title: "Failed", class: "number wide", cell: (h) => countCell(h, h.Evidence?.Counts?.Failed) },
  { title: "Critical", class: "number", cell: (h) => countCell(h, h.Evidence?.Critical) },
  { title: "Scanned", class: "wide", cell: (h) => <Time at={h.Evidence?.Scanned} /> },
  { title: "Baseline", class: "wide", cell: (h) => h.Evidence?.Baseline ?? none },
  { title: "Details", class: "wide wrap", cell: (h) => h.Remarks?.join("\n") },
];

export function ByHost() {
  const [params, setParams] = useParams();
  const search = useSearch("Search hosts", "Search by name, label (role=web) or node set");
  const verdict = verdicts.find((v) => v === params.get("status")?.toUpperCase()) ?? "";
  const query = useQuery("patch.hosts", { ...search.request, Verdict: verdict }, { every: 15, delay: 150, keep: true });
  const found = query.data;

  // The CLI command and the buttons get the matching hosts only if their node set is complete.
  const filtered = !!(search.request.Text.trim() || verdict);
  const hasAllMatches = found && !found.Matches.Cut && !query.problem;
  const set = filtered && hasAllMatches ? found.Matches.Set : "";

  const verdictOptions = verdicts.map((option) => {
    const hosts = found ? number(found.Verdicts?.[option] ?? 0) : "";
    return [option, `${sentence(option)} ${hosts}`] as const;
  });

  return (
    <PatchPage tab="" command={["patch", "status", flag("--node", set), search.flags]} node={filtered ? set : undefined}>
      <Summary maxAgeDays={search.request.MaxAgeDays} />
      <div class="row">
        {search.controls}
        <Choice
          label="Status"
          value={verdict}
          options={[["", "All"], ...verdictOptions]}
          onChange={(status) => setParams({ status, page: "" })}
        />
      </div>
      <Load query={query}>
        {(page) => (
          <>
            <Notes notes={page.Notes} />
            {filtered && page.Matches.Cut && (
              <Notice tone="info">Too many names match for a command line, so the CLI command shows all hosts.</Notice>
            )}
            <Table
              label="Patch status of hosts"
              rows={page.Hosts}
              columns={hostColumns}
              rowKey={(h) => h.ID}
              paging={page.Paging}
              empty={
                page.Readable ? (
                  <Empty title="No hosts match">
                    <a href="/patching">Show all {count(page.Readable, "host")}</a>
                  </Empty>
                ) : (
                  <NoHosts />
                )
              }
            />
          </>
        )}
      </Load>
    </PatchPage>
  );
}

export function ByPatch() {
  const search = useSearch("Search patches", "Search by package, advisory or CVE");
  const query = useQuery("patch.missing", search.request, { every: 60, delay: 300, keep: true });

  return (
    <PatchPage tab="patches" command={["patch", "status", search.flags]}>
      <div class="row">{search.controls}</div>
      <Load query={query}>
        {(page) => (
          <>
            <Sums sums={page.Sums} />
            <Table
              label="Missing patches"
              rows={page.Patches}
              columns={[...patchColumns, hostsColumn]}
              paging={page.Paging}
              empty={
                <Empty
                  title={search.request.Text.trim() ? "No known missing patch matches" : "No patches are known to be missing"}
                >
                  {page.Sums.Unknown > 0 && (
                    <>
                      <a href="/patching?status=UNKNOWN">{count(page.Sums.Unknown, "unknown host")} may be missing patches</a>
                      <Command words={["patch", "scan"]} />
                    </>
                  )}
                </Empty>
              }
            />
          </>
        )}
      </Load>
    </PatchPage>
  );
}
