import { useLocation } from "preact-iso";
import type { DocumentRow } from "../../../api.gen";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { useSearch } from "../../ui/forms";
import { Card, Output, Page } from "../../ui/Page";
import { Empty, Load } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { operand } from "../../ui/text";
import { href } from "../../ui/url";
import { Time } from "../../ui/values";
import { DeleteButton, EditButton, NewButton } from "../edit/kinds";

export const Documents = ({ path: [name] }: { path: string[] }) => (name ? <Document name={name} /> : <List />);

function RunButton({ name }: { name: string }) {
  const may = useMay();
  if (!may("SendCommand")) return null;

  return (
    <a class="button" aria-label={`Run ${name}`} href={href(["run"], { document: name })}>
      Run
    </a>
  );
}

const columns: Column<DocumentRow>[] = [
  { title: "Name", class: "wrap", cell: (d) => <a href={href(["documents", d.Name])}>{d.Name}</a> },
  { title: "Version", class: "wide number", cell: (d) => d.Version },
  { title: "Changed", class: "wide", cell: (d) => <Time at={d.Modified} /> },
  { title: "By", class: "wide", cell: (d) => d.Operator },
  { title: "Actions", class: "actions", cell: (d) => <RunButton name={d.Name} /> },
];

function List() {
  const { request, box } = useSearch("Search documents");
  const query = useQuery("documents.list", request, { every: 15, keep: true });

  return (
    <Page title="Documents" command={["document", "ls"]} actions={<NewButton kind="document" primary />}>
      {box}
      <Load query={query}>
        {(page) => (
          <Table
            label="Documents"
            rows={page.Documents}
            columns={columns}
            rowKey={(d) => d.Name}
            paging={page.Paging}
            empty={
              <Empty title={request.Text ? "No documents match" : "No documents"} limited={!request.Text}>
                <p>A document is a script with parameters, which roles can allow by name.</p>
              </Empty>
            }
          />
        )}
      </Load>
    </Page>
  );
}

function Document({ name }: { name: string }) {
  const { route } = useLocation();
  const query = useQuery("drafts.open", { Type: "Document", Name: name });

  return (
    <Page
      title={name}
      parent={{ title: "Documents", href: "/documents" }}
      command={["document", "show", operand(`${name}:$LATEST`), "--content"]}
      actions={
        query.data && (
          <>
            <RunButton name={name} />
            <EditButton kind="document" name={name} />
            <DeleteButton kind="document" name={name} onDone={() => route("/documents")} />
          </>
        )
      }
    >
      <Load query={query}>
        {(d) => (
          <Card title={`Newest version: ${d?.Version}`}>
            <Output text={d?.Text ?? ""} />
          </Card>
        )}
      </Load>
    </Page>
  );
}
