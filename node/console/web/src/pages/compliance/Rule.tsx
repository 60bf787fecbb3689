import type { ComplianceRulePage, ComplianceVerdict } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Choice, SearchBox } from "../../ui/forms";
import { Card, Facts, Page } from "../../ui/Page";
import { Empty, Load, Notes, Notice } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { flag, number } from "../../ui/text";
import { href, searchFor, usePage, useParams } from "../../ui/url";
import { HostLink, Status } from "../../ui/values";
import { useSlowPoll } from "../overview/sources";
import { DayPicker, patchRule, verdictColumns } from "./parts";

const columns: Column<ComplianceVerdict>[] = [
  { title: "Host", cell: (v) => (v.InstanceId ? <HostLink name={v.Name} id={v.InstanceId} /> : v.Name) },
  ...verdictColumns<ComplianceVerdict>((v) => v),
];

export function Rule({ name }: { name: string }) {
  const [params, setParams] = useParams();
  const [at, status, text] = [params.get("at") ?? "", params.get("status") ?? "", params.get("q") ?? ""];
  const page = usePage();
  const every = useSlowPoll();
  const query = useQuery(
    "compliance.rule",
    { Rule: name, At: at, Status: status, Text: text, Page: page },
    { every: at ? 0 : every, keep: true, delay: text ? 300 : 0 },
  );
  return (
    <Page
      title={name}
      parent={{ title: "Compliance", href: href(["compliance"], { at, patches: name === patchRule && 1 }) }}
      command={["compliance", "--evidence", name === patchRule && "--patches", flag("--at", at)]}
      actions={<DayPicker />}
    >
      <Load query={query}>
        {(p) => {
          const choice = (value: string, title: string, n: number) =>
            [value, p.Rule.Problem ? title : `${title} ${number(n)}`] as const;
          return (
            <>
              <Definition page={p} at={at} />
              {p.Rule.Problem && (
                <Notice tone="bad">
                  <strong>The rule cannot be evaluated</strong>
                  <p>{p.Rule.Problem}</p>
                </Notice>
              )}
              <Notes notes={p.Rule.Warnings} />
              <div class="row">
                <SearchBox label="Search hosts by name" value={text} onChange={(q) => setParams({ q, page: "" })} />
                <Choice
                  label="Status"
                  value={status}
                  options={[
                    ["", "All"],
                    choice("NON_COMPLIANT", "Non-compliant", p.Rule.NonCompliant.Count),
                    choice("UNKNOWN", "Unknown", p.Rule.Unknown.Count),
                    choice("COMPLIANT", "Compliant", p.Rule.Compliant),
                  ]}
                  onChange={(status) => setParams({ status, page: "" })}
                />
              </div>
              <Table
                label="Hosts"
                rows={p.Hosts}
                columns={columns}
                rowKey={(v) => v.InstanceId || v.Name}
                paging={p.Paging}
                empty={<Empty title={status || text ? "No hosts match" : "The rule has no result for any host"} />}
              />
            </>
          );
        }}
      </Load>
    </Page>
  );
}

function Definition({ page: { Rule: rule, Query: sql }, at }: { page: ComplianceRulePage; at: string }) {
  const [source, link] = rule.Association
    ? ["Open the association", href(["associations", rule.Association])]
    : sql
      ? ["Open in Query", href(["query"], { sql, at })]
      : ["Open Patching", "/patching"];
  const { Set: violators, Cut } = rule.NonCompliant;
  return (
    <Card title={rule.Title || rule.Rule} actions={<a href={link}>{source}</a>}>
      <Facts
        facts={{
          Severity: <Status value={rule.Severity} />,
          Version: rule.Version || undefined,
          "Non-compliant hosts": Cut
            ? violators
            : violators && <a href={href(["hosts"], { q: searchFor(violators) })}>{violators}</a>,
        }}
      />
      {sql && (
        <pre class="output rule-query" tabIndex={0}>
          {sql.trim()}
        </pre>
      )}
    </Card>
  );
}
