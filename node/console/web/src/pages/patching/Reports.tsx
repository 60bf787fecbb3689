import { Download } from "lucide-preact";
import type { PatchReport, PatchReportHost, PatchRunRow } from "../../../api.gen";
import { useAction, useQuery } from "../../api/hooks";
import { download } from "../../ui/download";
import { titleOf } from "../../ui/names";
import { Facts, Page } from "../../ui/Page";
import { Cut, Empty, Failure, Load, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { counts, date, flag, operand } from "../../ui/text";
import { href, usePage, useParams } from "../../ui/url";
import { Status, sentence, Time } from "../../ui/values";
import { PatchPage } from "./shared";

export const reportHref = (id: string) => href(["patching", "reports", id]);

const outcomeWords = (outcome: string) => sentence(outcome).toLowerCase().replace("success", "succeeded");

function resultOf(run: PatchRunRow): string {
  const outcomes = Object.entries(run.Outcomes ?? {}).map(([outcome, n]) => [outcomeWords(outcome), n]);
  const hosts = counts(Object.fromEntries(outcomes));
  return [run.Undo && "undo", hosts, run.Reason].filter(Boolean).join("; ");
}

const runColumns: Column<PatchRunRow>[] = [
  { title: "Started", cell: (r) => <a href={reportHref(r.RunId)}>{date(r.Started)}</a> },
  { title: "Started by", class: "wide", cell: (r) => (r.Window ? `Window ${r.Window}` : r.Operator) },
  { title: "Result", class: "wrap", cell: resultOf },
];

export function Reports() {
  const [params] = useParams();
  const Window = params.get("window") ?? "";
  const query = useQuery("patch.runs", { Window }, { every: 15 });
  const ofWindow = Window ? ` of ${Window}` : "";

  return (
    <PatchPage tab="reports" command={["patch", "report", "--since", "30d", flag("--window", Window)]}>
      <Load query={query}>
        {({ Runs, Total }) => (
          <>
            <Table
              label="Patch runs"
              rows={Runs}
              columns={runColumns}
              rowKey={(r) => r.RunId}
              empty={<Empty title={`No patch runs${ofWindow} in the last 30 days`} />}
            />
            <Cut shown={Runs} total={Total} noun="runs" />
          </>
        )}
      </Load>
    </PatchPage>
  );
}

const hostColumns: Column<PatchReportHost>[] = [
  { title: "Host", cell: (h) => <a href={href(["hosts", h.ID, "patches"])}>{h.Cells?.[0]}</a> },
  { title: "Outcome", cell: (h) => <Status value={h.Cells?.[1] ?? ""} /> },
  { title: "Cause", class: "wrap", cell: (h) => h.Cells?.[2] },
  { title: "Changes", class: "wrap", cell: (h) => h.Cells?.[3] },
  { title: "Left to do", class: "wrap", cell: (h) => h.Cells?.[4] },
];

const formats = [
  { extension: "html", type: "text/html;charset=utf-8" },
  { extension: "csv", type: "text/csv;charset=utf-8" },
];

function ReportStatus({ report }: { report: PatchReport }) {
  if (report.Problem) return <Status value="Needs attention" tone="warn" />;
  return <Status value={report.Run.Ended ? "Success" : "Running"} />;
}

export function Report({ id }: { id: string }) {
  const page = usePage();
  const query = useQuery("patch.report", { ID: id, Page: page }, { every: 15, keep: true });
  const report = query.data;

  const file = useAction("patch.reportFile");
  const save = async (extension: string, type: string) => {
    const text = await file.run({ ID: id, Format: extension });
    if (text) download(`patch-report-${id.slice(0, 8)}.${extension}`, type, [text]);
  };
  const downloadButtons = formats.map(({ extension, type }) => (
    <button key={extension} type="button" onClick={() => save(extension, type)}>
      <Download />
      {extension.toUpperCase()}
    </button>
  ));

  return (
    <Page
      title={`Report ${id.slice(0, 8)}`}
      parent={{ title: "Patching", href: "/patching/reports" }}
      command={["patch", "report", operand(id)]}
      status={report && <ReportStatus report={report} />}
      actions={report && downloadButtons}
    >
      <Failure problem={file.problem} />
      <Load query={query}>
        {({ Run, Summary, Hosts, Paging, Notes: notes }) => (
          <>
            <Notes notes={notes} />
            <Facts
              facts={{
                Result: Summary,
                Window: Run.Window,
                Operator: titleOf(Run.Operator),
                Started: <Time at={Run.Started} absolute />,
                Ended: !!Run.Ended && <Time at={Run.Ended} absolute />,
              }}
            />
            <Table
              label="Hosts"
              rows={Hosts}
              columns={hostColumns}
              rowKey={(h) => h.ID}
              paging={Paging}
              empty={<Empty title="The run reached no host" limited />}
            />
          </>
        )}
      </Load>
    </Page>
  );
}
