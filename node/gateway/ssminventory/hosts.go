package ssminventory

// This file serves GetInventory, which lists the hosts that match some filters, in pages that are
// sorted by host ID. To "survey" is to query the whole fleet, and keep the result for later pages.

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
	"fleet/node/spec/patchspec"
)

func getInventory(ctx context.Context, c *call.Call, req *model.GetInventoryRequest) (*model.GetInventoryResult, error) {
	types, err := surveyTypes(ctx, c)
	if err != nil {
		return nil, err
	}
	selection, err := types.selection(req.Filters)
	if err != nil {
		return nil, err
	}

	if len(req.Aggregators) > 0 {
		if len(req.ResultAttributes) > 0 {
			return nil, awsjson.Errorf("InvalidResultAttributeException", "specify either ResultAttributes or Aggregators")
		}
		return aggregateInventory(ctx, c, selection, req.Aggregators)
	}

	name := instanceType
	if len(req.ResultAttributes) > 0 {
		name = req.ResultAttributes[0].TypeName
	}
	t, err := types.find(name)
	if err != nil {
		return nil, err
	}
	hosts, err := inventoryPage(ctx, c, t, selection.hostConditionSQL(), LastHostInToken(req.NextToken))
	if err != nil {
		return nil, err
	}

	result := new(model.GetInventoryResult)
	hosts, result.NextToken, err = listing.Page(c, hosts, func(h *hostInventory) string { return h.id })
	if err != nil {
		return nil, err
	}

	for _, h := range hosts {
		entity := model.InventoryResultEntity{Id: h.id, Data: map[string]model.InventoryResultItem{}}
		if h.CaptureTime != "" || len(h.Content) > 0 {
			entity.Data[t.Name] = h.InventoryResultItem
		}
		result.Entities = append(result.Entities, entity)
	}
	return result, nil
}

// inventoryPage reads the hosts that meet an SQL condition and follow a host ID. It returns more
// than a page of them, except on the last page.
func inventoryPage(
	ctx context.Context, c *call.Call, t *inventoryspec.Type, where string, after fleet.NodeID,
) (hosts []hostInventory, _ error) {
	size := c.PageSize() + 1 // the extra host shows that there is a next page

	// For the first page, one request is enough, and its warnings cover the whole fleet.
	if after == "" {
		selectHosts := fmt.Sprintf("SELECT node_id FROM node WHERE %s ORDER BY 1 LIMIT %d", where, size)
		return readInventory(ctx, c, t, selectHosts, sqlTrue)
	}

	// Searching the whole fleet for each later page would be slow, so they share a cached list of IDs.
	ids, err := SurveyHosts(ctx, c, where)
	if err != nil {
		return nil, err
	}
	first, listed := slices.BinarySearch(ids, after)
	if listed {
		first++
	}

	// A host in that list may no longer match, so one batch does not always fill the page.
	for batch := range slices.Chunk(ids[first:], size) {
		selectHosts := "SELECT node_id FROM node WHERE " + IDCondition(batch) + " AND " + where
		found, err := readInventory(ctx, c, t, selectHosts, sqlTrue, batch...)
		if err != nil {
			return nil, err
		}
		hosts = append(hosts, found...)
		if len(hosts) >= size {
			break
		}
	}
	return hosts, nil
}

// SurveyHosts returns the sorted IDs of the hosts that meet an SQL condition.
func SurveyHosts(ctx context.Context, c *call.Call, where string) ([]fleet.NodeID, error) {
	return call.CacheAcrossPages(c, "hosts", func() (ids []fleet.NodeID, err error) {
		sql := "SELECT node_id FROM node WHERE " + where + " ORDER BY 1"
		_, err = query.EachRow(ctx, c.API, sql, currentInventory, func(row patchspec.Row) {
			ids = append(ids, fleet.NodeID(row["node_id"]))
		})
		return ids, err
	})
}

// LastHostInToken extracts from a pagination token the ID of the last host on the previous
// page. The listing's sort keys must start with a host ID.
func LastHostInToken(token string) fleet.NodeID {
	text, _, _ := strings.Cut(awsjson.Position(token), "\x00")
	if id, err := fleet.ParseNodeID(text); err == nil {
		return id
	}
	return "" // the first page, or an invalid token that pagination rejects later
}
