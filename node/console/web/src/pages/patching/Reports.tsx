import { Download } from "lucide-preact";
import type { PatchReportHost, PatchRunRow } from "../../../api.gen";
import { useAction, useQuery } from "../../api/hooks";
import { download } from "../../ui/download";
import { Facts, Page } from "../../ui/Page";
import { Cut, Empty, Failure, Load, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { counts, date, flag, operand } from "../../ui/text";
import { href, usePage, useParams } from "../../ui/url";
import { Status, sentence, Time } from "../../ui/values";
import { PatchPage } from "./shared";

export const reportHref = (id: string) => href(["patching", "reports", id]);

const runColumns: Column<PatchRunRow>[] = [
  { title: "Started", cell: (r) => <a href={reportHref(r.RunId)}>{date(r.Started)}</a> },
  { title: "Started by", class: "wide", cell: (r) => (r.Window ? `Window ${r.Window}` : r.Operator) },
  {
    title: "Result",
    class: "wrap",
    cell: (r) =>
      [
        r.Undo && "undo",
        counts(
          Object.fromEntries(
            Object.entries(r.Outcomes ?? {}).map(([outcome, n]) => [
              sentence(outcome).toLowerCase().replace("success", "succeeded"),
              n,
            ]),
          ),
        ),
        r.Reason,
      ]
        .filter(Boolean)
        .join("; "),
  },
];

export function Reports() {
  const Window = useParams()[0].get("window") ?? "";
  const query = useQuery("patch.runs", { Window }, { every: 15 });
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
              empty={<Empty title={`No patch runs${Window && ` of ${Window}`} in the last 30 days`} />}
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
  ...["Cause", "Changes", "Left to do"].map((title, i) => ({
    title,
    class: "wrap",
    cell: (h: PatchReportHost) => h.Cells?.[i + 2],
  })),
];

const formats = { html: "text/html", csv: "text/csv" };

export function Report({ id }: { id: string }) {
  const query = useQuery("patch.report", { ID: id, Page: usePage() }, { every: 15, keep: true });
  const file = useAction("patch.reportFile");
  const save = async (Format: keyof typeof formats) => {
    const text = await file.run({ ID: id, Format });
    if (text) download(`patch-report-${id.slice(0, 8)}.${Format}`, `${formats[Format]};charset=utf-8`, [text]);
  };
  const r = query.data;
  return (
    <Page
      title={`Report ${id.slice(0, 8)}`}
      parent={{ title: "Patching", href: "/patching/reports" }}
      command={["patch", "report", operand(id)]}
      status={
        r && (r.Problem ? <Status value="Needs attention" tone="warn" /> : <Status value={r.Run.Ended ? "Success" : "Running"} />)
      }
      actions={
        r &&
        (["html", "csv"] as const).map((format) => (
          <button key={format} type="button" onClick={() => save(format)}>
            <Download />
            {format.toUpperCase()}
          </button>
        ))
      }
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
                Operator: Run.Operator,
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
              empty={<Empty title="The run reached no host that you can read" />}
            />
          </>
        )}
      </Load>
    </Page>
  );
}
