import { Play } from "lucide-preact";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Field } from "../../ui/forms";
import { Command, Page } from "../../ui/Page";
import { Empty } from "../../ui/states";
import { flag } from "../../ui/text";
import { useFilters, useParams } from "../../ui/url";
import { sentence } from "../../ui/values";
import { CommandPage } from "./CommandPage";
import { defaultLimit, History } from "./History";

export const Commands = ({ path }: { path: string[] }) => (path[0] ? <CommandPage id={path[0]} /> : <CommandList />);

const filters = ["status", "node", "operator", "document", "since", "until"];
const maxLimit = 500;

function CommandList() {
  const [params, setParams] = useParams();
  const [Status, Node, Operator, Document, Since, Until] = filters.map((name) => params.get(name)?.trim() ?? "");
  const Limit = Math.min(Number.parseInt(params.get("limit") ?? "", 10) || defaultLimit, maxLimit);
  const query = useQuery(
    "commands.list",
    { Status, Node, Operator, Document, Since, Until, Limit },
    { every: 5, delay: 200, keep: true },
  );
  const { field, apply, submit } = useFilters();
  const live = (name: string) => ({ ...field(name), onChange: (text: string) => apply({ [name]: text }) });
  const may = useMay();
  const statuses = query.data?.Statuses ?? (Status ? [Status] : []);
  return (
    <Page
      title="Commands"
      command={[
        "command",
        "ls",
        filters.map((name) => flag(`--${name}`, params.get(name)?.trim())),
        Limit !== defaultLimit && ["--limit", String(Limit)],
      ]}
      actions={
        may("SendCommand") && (
          <a class="button" href="/run">
            <Play />
            Run a command
          </a>
        )
      }
    >
      <form class="filters" onSubmit={submit}>
        <Field label="Status" {...live("status")} options={[["", "Any"], ...statuses.map((s) => [s, sentence(s)] as const)]} />
        <Field label="Host" {...field("node")} />
        <Field label="Operator" {...live("operator")} />
        <Field label="Document" {...live("document")} />
        <Field label="Since" {...live("since")} placeholder="24h, monday 9:30" />
        <Field label="Until" {...live("until")} placeholder="yesterday" />
        <button type="submit">Filter</button>
      </form>
      <History
        query={query}
        more={
          Limit < maxLimit ? (
            <button type="button" class="link" onClick={() => setParams({ limit: Math.min(Limit * 5, maxLimit) })}>
              Show more
            </button>
          ) : (
            "Set Until to see older ones."
          )
        }
        empty={
          filters.some((name) => params.get(name)) ? (
            <Empty title="No commands match">
              <a href="/commands">Show all commands</a>
            </Empty>
          ) : (
            <Empty title="No commands yet">
              A command runs a script or a document on hosts.
              <Command words={["run", "--all", "--", "uname", "-r"]} />
            </Empty>
          )
        }
      />
    </Page>
  );
}
