import { useState } from "preact/hooks";
import { useQuery } from "../../api/hooks";
import { SearchBox } from "../../ui/forms";
import { Card } from "../../ui/Page";
import { Load, Notice } from "../../ui/states";

export function Schema({ onTable }: { onTable(name: string): void }) {
  const query = useQuery("query.schema", {});
  const [search, setSearch] = useState("");
  const matches = (item: { Name: string }) => item.Name.toLowerCase().includes(search.trim().toLowerCase());
  return (
    <Card title="Tables">
      <SearchBox label="Search tables and columns" value={search} onChange={setSearch} />
      <Load query={query}>
        {({ Tables, Problem }) => {
          const tables = Tables?.filter((t) => matches(t) || t.Columns?.some(matches)) ?? [];
          return (
            <div class="query-schema">
              {Problem && <Notice>Custom tables are not shown: {Problem.Message}</Notice>}
              {!tables.length && <p class="muted">No table or column matches.</p>}
              {tables.map((t) => (
                <details key={t.Name} open={!matches(t)}>
                  <summary class="mono">{t.Name}</summary>
                  <p class="muted">{t.Help}</p>
                  <button type="button" class="link" onClick={() => onTable(t.Name)}>
                    Insert {t.Name}
                  </button>
                  <dl>
                    {t.Columns?.filter((c) => matches(t) || matches(c)).map((c) => (
                      <div key={c.Name}>
                        <dt>
                          <code>{c.Name}</code> <span class="muted">{c.Kind}</span>
                        </dt>
                        <dd class="muted">{c.Help}</dd>
                      </div>
                    ))}
                  </dl>
                </details>
              ))}
            </div>
          );
        }}
      </Load>
    </Card>
  );
}
