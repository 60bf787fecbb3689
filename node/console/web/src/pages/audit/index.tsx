import "./audit.css";
import { RefreshCw, ShieldCheck } from "lucide-preact";
import { useState } from "preact/hooks";
import type { AuditPage, AuditVerdict } from "../../../api.gen";
import { useAction, useQuery } from "../../api/hooks";
import { Page } from "../../ui/Page";
import { Empty, Load, Notes, Warnings } from "../../ui/states";
import { count, flag } from "../../ui/text";
import { useParams } from "../../ui/url";
import { Time } from "../../ui/values";
import { Filters, filterNames } from "./Filters";
import { Lines, seconds } from "./Lines";
import { Verification } from "./Verification";

const step = 100;
const maxLines = 1000; // the server's limit

export function Audit(_: { path: string[] }) {
  const [params, setParams] = useParams();
  const value = (name: string) => params.getAll(name).join(",").trim();
  const askedLimit = Number.parseInt(value("limit"), 10) || step;
  const limit = Math.min(maxLines, Math.max(1, askedLimit));
  const all = value("all") !== "";

  const request = {
    Filter: {
      Operators: [value("operator")],
      Actions: [value("action")],
      Kinds: [value("kind")],
      Outcomes: [value("outcome")],
      Hosts: [value("host")],
      Targets: [value("target")],
      Addresses: [value("address")],
      Text: value("grep"),
      All: all,
    },
    Since: value("since"),
    Until: value("until"),
    Limit: limit,
  };
  const query = useQuery("audit.search", request, { keep: true });
  // The lines of the previous search are not shown under an invalid filter.
  const results = query.problem?.kind === "invalid" ? { ...query, data: undefined } : query;

  const verify = useAction("audit.verify");
  const [verification, setVerification] = useState<{ verdict?: AuditVerdict }>();
  const startVerifying = async () => {
    setVerification({});
    if (verify.busy) return;

    const verdict = await verify.run({});
    setVerification((open) => open && { verdict }); // a dialog that was closed meanwhile stays closed
  };

  const showOlder = (page: AuditPage) => {
    if (query.loading) return;
    if (limit < maxLines) {
      setParams({ limit: Math.min(maxLines, limit + step) });
      return;
    }

    // A period ends before its last instant, and lines can share a millisecond.
    const oldestShown = Date.parse(page.Lines?.at(-1)?.Time ?? "");
    setParams({ limit: "", until: new Date(oldestShown + 1).toJSON() });
  };

  const filterFlags = filterNames.map((name) => flag(`--${name}`, value(name)));
  const needsLimitFlag = limit !== step || value("since") !== "";

  return (
    <Page
      title="Audit"
      command={["audit", "ls", filterFlags, all && "--all", needsLimitFlag && ["--limit", String(limit)]]}
      actions={
        <>
          <button type="button" onClick={query.reload}>
            <RefreshCw />
            Refresh
          </button>
          <button type="button" onClick={startVerifying}>
            <ShieldCheck />
            Verify trail
          </button>
        </>
      }
    >
      <Filters value={value} onChange={(changes) => setParams({ ...changes, limit: "" })} onRepeat={query.reload} />
      <Load query={results}>
        {(page) => (
          <>
            <Warnings warnings={page.Gaps} />
            <Notes notes={page.Notes} />
            <Lines
              lines={page.Lines}
              empty={
                <Empty title="No lines match">
                  {page.Brief && <p>The results of single hosts and other events are hidden.</p>}
                  <a href="/audit">Clear the filters</a>
                </Empty>
              }
            />
            <div class="row audit-end">
              <Extent page={page} />
              {page.Result.More && (
                <button type="button" onClick={() => showOlder(page)}>
                  {limit < maxLines ? "Show older lines" : "Continue with older lines"}
                </button>
              )}
            </div>
          </>
        )}
      </Load>
      {verification && <Verification {...verification} problem={verify.problem} onClose={() => setVerification(undefined)} />}
    </Page>
  );
}

/** Says what the list covers, with the times as the server understood them. */
function Extent({ page: { Lines: lines, Period: period, Result: result } }: { page: AuditPage }) {
  const time = (prefix: string, at?: string) =>
    at && (
      <>
        {prefix} <Time at={seconds(at)} absolute />
      </>
    );

  return (
    <p class="muted" role="status">
      {result.More && "The newest "}
      {count(lines?.length ?? 0, "line")}
      {time(" from", period.Since)}
      {time(" before", period.Until)}, read on {result.Voter}
      {time(". Its trail starts at", result.Oldest)}.
    </p>
  );
}
