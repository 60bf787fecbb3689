import "./audit.css";
import { Download, RefreshCw, ShieldCheck } from "lucide-preact";
import { useState } from "preact/hooks";
import type { AuditPage, AuditVerdict } from "../../../api.gen";
import { useAction, useQuery } from "../../api/hooks";
import { Page } from "../../ui/Page";
import { Empty, Load, Notes, Warnings } from "../../ui/states";
import { count, flag } from "../../ui/text";
import { useParams } from "../../ui/url";
import { Time } from "../../ui/values";
import { Export } from "./Export";
import { Filters, filterNames } from "./Filters";
import { Lines, seconds } from "./Lines";
import { maxLines, searchOf, untilOlderThan } from "./search";
import { Verification } from "./Verification";

const linesPerStep = 100; // shown at first, and added by each click on "Show older lines"

/** Verifies the audit trail on request. It returns the dialog with the result, while that is open. */
function useVerification() {
  const verify = useAction("audit.verify");
  // It is undefined while the dialog is closed, and has no verdict while the call is in progress.
  const [shown, setShown] = useState<{ verdict?: AuditVerdict }>();

  const start = async () => {
    setShown({});
    if (verify.busy) return; // the dialog was reopened, and the earlier call will fill it in

    const verdict = await verify.run({});
    setShown((open) => open && { verdict }); // a dialog that was closed meanwhile stays closed
  };

  const dialog = shown && <Verification {...shown} problem={verify.problem} onClose={() => setShown(undefined)} />;
  return { start, dialog };
}

export function Audit(_: { path: string[] }) {
  const [params, setParams] = useParams();
  const value = (name: string) => params.getAll(name).join(",").trim();
  const askedLimit = Number.parseInt(value("limit"), 10) || linesPerStep;
  const limit = Math.min(maxLines, Math.max(1, askedLimit));
  const all = value("all") !== "";

  const request = searchOf(value, limit);
  const query = useQuery("audit.search", request, { keep: true });
  // The lines of the previous search are not shown under an invalid filter.
  const results = query.problem?.kind === "invalid" ? { ...query, data: undefined } : query;

  const verification = useVerification();
  const [exporting, setExporting] = useState(false);

  const showOlder = (page: AuditPage) => {
    if (query.loading) return;
    if (limit < maxLines) {
      setParams({ limit: Math.min(maxLines, limit + linesPerStep) });
      return;
    }

    // The list cannot grow any further, so a new search ends where this one did.
    const oldestShown = page.Lines?.at(-1);
    if (oldestShown) setParams({ limit: "", until: untilOlderThan(oldestShown) });
  };

  const filterFlags = filterNames.map((name) => flag(`--${name}`, value(name)));
  const needsLimitFlag = limit !== linesPerStep || value("since") !== "";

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
          <button type="button" onClick={verification.start}>
            <ShieldCheck />
            Verify trail
          </button>
          <button type="button" onClick={() => setExporting(true)}>
            <Download />
            Signed export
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
              search={request}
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
      {verification.dialog}
      {exporting && <Export since={value("since")} until={value("until")} onClose={() => setExporting(false)} />}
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
