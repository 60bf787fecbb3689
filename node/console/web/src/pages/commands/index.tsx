import { Play } from "lucide-preact";
import { useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Check, Field } from "../../ui/forms";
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
  const value = (name: string) => params.get(name)?.trim() ?? "";
  const askedLimit = Number.parseInt(value("limit"), 10) || defaultLimit;
  const limit = Math.min(askedLimit, maxLimit);

  const request = {
    Status: value("status"),
    Node: value("node"),
    Operator: value("operator"),
    Document: value("document"),
    Since: value("since"),
    Until: value("until"),
    Limit: limit,
    All: params.has("all"),
  };
  const query = useQuery("commands.list", request, { every: 5, delay: 200, keep: true });

  // All filters except the host apply while they are typed. useFilters explains the exception.
  const { field, apply, submit } = useFilters();
  const live = (name: string) => ({ ...field(name), onChange: (text: string) => apply({ [name]: text }) });
  const filtered = filters.some((name) => params.get(name));

  const selectedStatuses = request.Status ? [request.Status] : [];
  const statuses = query.data?.Statuses ?? selectedStatuses;
  const statusOptions = statuses.map((status) => [status, sentence(status)] as const);

  const showMore = () => setParams({ limit: Math.min(limit * 5, maxLimit) });
  const moreButton = (
    <button type="button" class="link" onClick={showMore}>
      Show more
    </button>
  );

  const may = useMay();
  return (
    <Page
      title="Commands"
      command={[
        "command",
        "ls",
        filters.map((name) => flag(`--${name}`, value(name))),
        request.All && "--all",
        limit !== defaultLimit && ["--limit", String(limit)],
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
        <Field label="Status" {...live("status")} options={[["", "Any"], ...statusOptions]} />
        <Field label="Host" {...field("node")} />
        <Field label="Operator" {...live("operator")} />
        <Field label="Document" {...live("document")} />
        <Field label="Since" {...live("since")} placeholder="24h, monday 9:30" />
        <Field label="Until" {...live("until")} placeholder="yesterday" />
        <button type="submit">Filter</button>
      </form>
      <Check label="Include sessions" checked={request.All} onChange={(on) => setParams({ all: on && 1 })} />
      <History
        query={query}
        more={limit < maxLimit ? moreButton : "Set Until to see older ones."}
        empty={filtered ? <NoMatches /> : <NoCommands />}
      />
    </Page>
  );
}

const NoMatches = () => (
  <Empty title="No commands match">
    <a href="/commands">Show all commands</a>
  </Empty>
);

const NoCommands = () => (
  <Empty title="No commands yet">
    A command runs a script or a document on hosts.
    <Command words={["run", "--all", "--", "uname", "-r"]} />
  </Empty>
);
