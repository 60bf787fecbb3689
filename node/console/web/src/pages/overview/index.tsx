import { Page } from "../../ui/Page";
import { useParams } from "../../ui/url";
import { Attention } from "./Attention";
import { Figures } from "./Figures";
import { HostMap } from "./HostMap";
import { useSources } from "./sources";
import { Trends } from "./Trends";
import { Upcoming } from "./Upcoming";
import "./overview.css";

/** A map of more hosts takes the whole width. */
const maxBeside = 4000;

export function Overview(_: { path: string[] }) {
  const [params] = useParams();
  const sources = useSources(params.get("group") ?? "");
  const hostCount = sources.hosts.data?.IDs?.length ?? 0;

  return (
    <Page title="Overview" command="status">
      <Figures sources={sources} />
      <div class={hostCount > maxBeside ? "overview-row stacked" : "overview-row"}>
        <Attention sources={sources} />
        <HostMap sources={sources} />
      </div>
      <div class="overview-row thirds">
        <Trends sources={sources} />
        <Upcoming query={sources.upcoming} />
      </div>
    </Page>
  );
}
