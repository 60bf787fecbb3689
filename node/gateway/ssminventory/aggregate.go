package ssminventory

// This file serves GetInventory with Aggregators, which counts hosts instead of listing them. An
// aggregator has one of two forms:
//
//   - An Expression such as AWS:Application.Name counts the hosts that have each value. With a nested
//     aggregator such as AWS:Application.Version, it counts each combination of values.
//   - Groups are named lists of filters. Each counts the hosts that match and those that do not.

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/call"
	"fleet/node/gateway/listing"
	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/query"
	"fleet/node/spec/inventoryspec"
)

const (
	badAggregator       = "InvalidAggregatorException"
	badGroup            = "InvalidInventoryGroupException"
	maxInventoryNesting = 10
	maxInventoryCounts  = 50 // each is a query
)

// An inventoryCount describes one entity in an aggregated result. It holds either the fields
// of one chain of nested aggregators, outermost first, or the groups of one aggregator.
type inventoryCount struct {
	fields []inventoryField
	groups []model.InventoryGroup
}

// flattenAggregators returns one count for each innermost aggregator of a tree. For example, A with the
// nested aggregators B and C gives (A, B) and (A, C). outer has the fields of the enclosing aggregators.
func flattenAggregators(types inventoryTypes, outer []inventoryField, aggregators []model.InventoryAggregator) ([]inventoryCount, error) {
	var counts []inventoryCount
	for _, a := range aggregators {
		if len(a.Groups) > 0 {
			if a.Expression != "" || len(a.Aggregators) > 0 || len(outer) > 0 {
				return nil, awsjson.Errorf(badAggregator, "fleet does not support Groups together with an expression or nested aggregators")
			}
			counts = append(counts, inventoryCount{groups: a.Groups})
			continue
		}

		f, err := types.field(a.Expression, badAggregator)
		if err != nil {
			return nil, err
		}
		// Each entry of the result has the attribute Count, and one for each field.
		hasSameName := func(other inventoryField) bool { return other.Name == f.Name }
		if f.Name == "Count" || slices.ContainsFunc(outer, hasSameName) {
			return nil, awsjson.Errorf(badAggregator, "the result would have two attributes named %s", f.Name)
		}

		fields := append(slices.Clip(outer), f) // Clip keeps sibling aggregators from sharing an array
		if len(a.Aggregators) == 0 {
			counts = append(counts, inventoryCount{fields: fields})
		} else {
			nested, err := flattenAggregators(types, fields, a.Aggregators)
			if err != nil {
				return nil, err
			}
			counts = append(counts, nested...)
		}

		if len(fields) > maxInventoryNesting || len(counts) > maxInventoryCounts {
			return nil, awsjson.Errorf(badAggregator,
				"the limits are %d levels and %d innermost aggregators", maxInventoryNesting, maxInventoryCounts)
		}
	}
	return counts, nil
}

func aggregateInventory(
	ctx context.Context, c *call.Call, s *inventorySelection, aggregators []model.InventoryAggregator,
) (*model.GetInventoryResult, error) {
	counts, err := flattenAggregators(s.types, nil, aggregators)
	if err != nil {
		return nil, err
	}

	// Select the page first, so that only its queries run. Equal sort keys keep the order of the request.
	result := new(model.GetInventoryResult)
	counts, result.NextToken, err = listing.PageOfRepeats(c, counts, func(*inventoryCount) string { return "" })
	if err != nil {
		return nil, err
	}

	for _, count := range counts {
		var entity model.InventoryResultEntity
		if count.groups != nil {
			entity.Data, err = countInventoryGroups(ctx, c, s, count.groups)
		} else {
			entity.Data, err = countInventoryValues(ctx, c, s, count.fields)
		}
		if err != nil {
			return nil, err
		}
		result.Entities = append(result.Entities, entity)
	}
	return result, nil
}

// countInventory runs a query and returns its rows as text. It fails if they would be truncated.
func countInventory(ctx context.Context, c *call.Call, sql string) ([][]string, error) {
	answer, err := query.Ask(ctx, c.API, fleet.QueryInventoryRequest{Query: sql, MaxRows: inventoryspec.MaxRows})
	if err != nil {
		return nil, err
	}
	if answer.More {
		return nil, awsjson.Errorf(badAggregator,
			"the result has more than %d entries: add filters, or use fewer expressions", len(answer.Rows))
	}
	warnOfInventory(c, answer)
	return query.Texts(answer), nil
}

// valueCountsQuery returns the SQL for countInventoryValues. For fields of two types, it has the form:
//
//	SELECT count(DISTINCT t1.node_id), t1.A, t2.B FROM table1 t1, table2 t2
//	WHERE t1.node_id IN (<selected hosts>) AND <filters on t1 and t2> AND t2.node_id = t1.node_id
//	GROUP BY t1.A, t2.B ORDER BY 1 DESC, t1.A, t2.B
func valueCountsQuery(s *inventorySelection, fields []inventoryField) string {
	first := fields[0].typ
	id := s.types.alias(first) + ".node_id"

	var columns, tables []string
	conditions := []string{id + " IN (SELECT node_id FROM node WHERE " + s.hostConditionSQL() + ")"}
	for _, f := range fields {
		alias := s.types.alias(f.typ)
		columns = append(columns, f.sql(alias+"."))

		// Join each table once, so that the fields of one type come from the same row.
		if slices.Contains(tables, s.aliasedTable(f.typ)) {
			continue
		}
		tables = append(tables, s.aliasedTable(f.typ))
		conditions = append(conditions, s.rowConditionSQL(f.typ))
		if f.typ != first {
			conditions = append(conditions, alias+".node_id = "+id)
		}
	}

	list := strings.Join(columns, ", ")
	return "SELECT count(DISTINCT " + id + "), " + list +
		" FROM " + strings.Join(tables, ", ") +
		" WHERE " + sqlAnd(conditions) +
		" GROUP BY " + list +
		" ORDER BY 1 DESC, " + list
}

// countInventoryValues counts the hosts that have each combination of values, in the rows that match the filters.
func countInventoryValues(
	ctx context.Context, c *call.Call, s *inventorySelection, fields []inventoryField,
) (map[string]model.InventoryResultItem, error) {
	rows, err := countInventory(ctx, c, valueCountsQuery(s, fields))
	if err != nil {
		return nil, err
	}

	first := fields[0].typ // the result is named after the outermost aggregator's type
	item := model.InventoryResultItem{
		TypeName:      first.Name,
		SchemaVersion: inventoryspec.SchemaVersionOf(first.Name),
		Content:       []map[string]string{},
	}
	for _, row := range rows {
		entry := map[string]string{"Count": row[0]}
		for i, f := range fields {
			entry[f.Name] = row[i+1]
		}
		item.Content = append(item.Content, entry)
	}
	return map[string]model.InventoryResultItem{first.Name: item}, nil
}

// groupCountsQuery returns the SQL for countInventoryGroups. It selects the hosts once, into the table
// "chosen", and then gives one row for each group: its name, and the numbers of hosts outside and inside it.
func groupCountsQuery(s *inventorySelection, groups []model.InventoryGroup) (string, error) {
	const (
		withChosen = "WITH chosen AS MATERIALIZED (SELECT node_id FROM node WHERE %s) %s"
		countGroup = "SELECT %s, count(*) FILTER (WHERE NOT member), count(*) FILTER (WHERE member) FROM (%s)"
	)

	var queries []string
	seen := map[string]bool{}
	for _, g := range groups {
		if seen[g.Name] {
			return "", awsjson.Errorf(badGroup, "more than one group is named %q", g.Name)
		}
		seen[g.Name] = true

		members, err := s.types.selection(g.Filters)
		if err != nil {
			return "", err
		}
		membership := "SELECT " + members.hostConditionSQL() + " AS member FROM chosen"
		queries = append(queries, fmt.Sprintf(countGroup, query.Literal(g.Name), membership))
	}

	allGroups := strings.Join(queries, " UNION ALL ")
	return fmt.Sprintf(withChosen, s.hostConditionSQL(), allGroups), nil
}

// countInventoryGroups counts, for each group, how many of the selected hosts match its filters and how many do not.
func countInventoryGroups(
	ctx context.Context, c *call.Call, s *inventorySelection, groups []model.InventoryGroup,
) (map[string]model.InventoryResultItem, error) {
	sql, err := groupCountsQuery(s, groups)
	if err != nil {
		return nil, err
	}
	rows, err := countInventory(ctx, c, sql)
	if err != nil {
		return nil, err
	}

	data := map[string]model.InventoryResultItem{}
	for _, row := range rows {
		group, notMatching, matching := row[0], row[1], row[2]
		data[group] = model.InventoryResultItem{
			TypeName:      group,
			SchemaVersion: defaultSchemaVersion,
			Content:       []map[string]string{{"notMatchingCount": notMatching}, {"matchingCount": matching}},
		}
	}
	return data, nil
}
