import { useLocation } from "preact-iso";
import type { DocumentRow } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Card, Output, Page } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { operand } from "../../ui/text";
import { href, usePage } from "../../ui/url";
import { Time } from "../../ui/values";
import { DeleteButton, EditButton, kinds, NewButton } from "../edit/kinds";
import { PatchPage } from "./shared";

const columns: Column<DocumentRow>[] = [
  { title: "Name", class: "wrap", cell: (b) => <a href={href(["patching", "baselines", b.Name])}>{b.Name}</a> },
  { title: "Version", class: "wide number", cell: (b) => b.Version },
  { title: "Changed", cell: (b) => <Time at={b.Modified} /> },
  { title: "By", class: "wide", cell: (b) => b.Operator },
];

export function Baselines() {
  const query = useQuery("patch.baselines", { Page: usePage() }, { every: 15, keep: true });
  return (
    <PatchPage tab="baselines" command={["baseline", "ls"]}>
      <div class="page-head">
        <p class="muted">A baseline defines which updates a host must have. Hosts that have none use a predefined one.</p>
        <NewButton kind="baseline" />
      </div>
      <Load query={query}>
        {(page) => (
          <Table
            label="Baselines"
            rows={page.Documents}
            columns={columns}
            rowKey={(b) => b.Name}
            paging={page.Paging}
            empty={<Empty title="No stored baselines" limited />}
          />
        )}
      </Load>
    </PatchPage>
  );
}

export function Baseline({ name }: { name: string }) {
  const { route } = useLocation();
  const { type, parent } = kinds.baseline;
  const query = useQuery("drafts.open", { Type: type, Name: name });

  return (
    <Page
      title={name}
      parent={parent}
      command={["baseline", "show", operand(name), "--content"]}
      actions={
        query.data && (
          <>
            <EditButton kind="baseline" name={name} />
            <DeleteButton kind="baseline" name={name} onDone={() => route(parent.href)} />
          </>
        )
      }
    >
      <Load query={query}>
        {(baseline) => (
          <Card title={`Newest version: ${baseline?.Version}`}>
            <Output text={baseline?.Text ?? ""} />
          </Card>
        )}
      </Load>
    </Page>
  );
}
