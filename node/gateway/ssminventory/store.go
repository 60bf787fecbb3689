package ssminventory

// This file stores and deletes custom inventory. Hosts report their inventory to the voters, the servers
// that answer queries. Only a host can report its own, so a change takes two steps: a command makes the
// change on the host, and the host is then asked to report again.

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/lazyregexp"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/patchspec"
	"fleet/node/ssm"
)

const (
	maxInventoryPut  = 128 << 10   // bytes, as encoded in the signed request
	inventoryTimeout = time.Minute // for the results of the command
	badContent       = "InvalidItemContentException"
	tooLarge         = "ItemSizeLimitExceededException"
	badDelete        = "InvalidInventoryRequestException"
)

// collectorProblem matches an error in collecting a single inventory type. Such an
// error means that the host's report itself was received.
var collectorProblem = lazyregexp.New(`^(AWS|Fleet|Custom):`)

// changeInventory runs inventoryspec.StoreDocument on hosts, and returns the unsuccessful results.
// When it returns, the changes on the successful hosts are visible to queries.
func changeInventory(
	ctx context.Context, c *call.Call, requestID string, ids []string, parameters map[string][]string,
) (command string, failed []fleet.InvocationEvent, _ error) {
	options := run.Options{Comment: c.Op.Name, DeliverWithin: run.MinDelivery}
	cmd, err := run.BuiltIn(inventoryspec.StoreDocument, parameters, options)
	if err != nil {
		return "", nil, err
	}
	hosts := operator.Map(ids, func(id string) fleet.NodeView { return fleet.NodeView{InstanceId: fleet.NodeID(id)} })
	notes, err := cmd.Bind(ctx, c.API, targets.Listed(hosts))
	if err != nil {
		return "", nil, err
	}
	c.Warn(notes...)

	sent, err := cmd.Send(client.WithRequestID(ctx, requestID), c.API)
	if err != nil { // these operations do not have the error codes of SendCommand
		err = awserr.Recode(err, fleet.Invalid, awsjson.Validation)
		return "", nil, awserr.Recode(err, fleet.NotFound, awsjson.Validation)
	}

	var changed []fleet.NodeView
	watch := fleet.WatchCommandRequest{CommandId: fleet.CommandID(sent.CommandId)}
	err = run.Wait(ctx, c.API, watch, inventoryTimeout, func(i *fleet.InvocationEvent) error {
		if i.Status == "Success" {
			changed = append(changed, fleet.NodeView{InstanceId: i.InstanceId})
		} else {
			failed = append(failed, *i)
		}
		return nil
	})
	if err != nil {
		return "", nil, err
	}

	if err := collectChanges(ctx, c, changed); err != nil {
		return "", nil, err
	}
	return sent.CommandId, failed, nil
}

// collectChanges makes hosts report their inventory again, so that queries see their changes.
func collectChanges(ctx context.Context, c *call.Call, hosts []fleet.NodeView) error {
	collected, err := query.Collect(ctx, c.API, hosts)
	if err != nil {
		return err
	}
	for _, n := range collected.Nodes {
		if n.Problem != "" && !collectorProblem.MatchString(n.Problem) {
			return fleet.Errorf(fleet.Unavailable, "%s has made the change, but has not reported it yet: %s", n.Name, n.Problem)
		}
	}
	return nil
}

func inventoryFailure(command string, i fleet.InvocationEvent) string {
	return i.Name + ": " + cmp.Or(i.Reason, i.StatusDetails) + " (command " + command + ")"
}

// encodeItemsParameter validates items, and returns them as the value of a command's parameter.
func encodeItemsParameter(items []inventoryspec.Item) (string, error) {
	for _, item := range items {
		_, err := item.Encode()
		if fleet.KindOf(err) == fleet.TooLarge {
			return "", awsjson.Errorf(tooLarge, "%v", err)
		}
		if err != nil {
			return "", awsjson.Errorf(badContent, "%v", err)
		}
	}

	// In a command's parameter, "{{" would start a reference, so write its second brace as a JSON escape.
	// The text travels as a JSON string, so measure it after encoding it again.
	text := strings.ReplaceAll(shapes.Encode(items), "{{", `{\u007b`)
	if size := len(shapes.Encode(text)); size > maxInventoryPut {
		return "", awsjson.Errorf("TotalSizeLimitExceededException",
			"the items take %d bytes in a command; the limit is %d", size, maxInventoryPut)
	}
	return text, nil
}

// Store stores items on the host with an ID. If where is a condition such as "ComplianceType=Custom:X",
// they replace only the entries that match it. SSM's error codes differ between operations, so the
// caller passes those for an unusable host (badHost) and for too many custom types (tooMany).
func Store(ctx context.Context, c *call.Call, id string, items []inventoryspec.Item, where, badHost, tooMany string) error {
	text, err := encodeItemsParameter(items)
	if err != nil {
		return err
	}

	const brief = false // the ping status is needed
	n, err := targeting.FindNode(ctx, c, id, brief)
	if err != nil {
		return awserr.Recode(err, fleet.NotFound, badHost)
	}
	if n.PingStatus != fleet.PingOnline {
		return awsjson.Errorf(badHost, "%s is offline: fleet stores these items on the host itself", n.Name)
	}

	parameters := map[string][]string{"Items": {text}, "Where": {where}}
	command, failed, err := changeInventory(ctx, c, c.RequestID, []string{string(n.InstanceId)}, parameters)
	if err != nil {
		return err
	}
	if len(failed) > 0 {
		code := badHost
		switch failed[0].ResponseCode {
		case inventoryspec.ExitTooLarge:
			code = tooLarge
		case inventoryspec.ExitTooManyTypes:
			code = tooMany
		}
		return awsjson.Errorf(code, "cannot store the items on %s", inventoryFailure(command, failed[0]))
	}
	return checkInventoryTables(ctx, c, n.InstanceId, items, tooMany)
}

// checkInventoryTables fails if a type or attribute that a host stored has no table or column
// on the voters. That happens when a fleet-wide limit on custom types or attributes is
// reached.
func checkInventoryTables(ctx context.Context, c *call.Call, id fleet.NodeID, items []inventoryspec.Item, tooMany string) error {
	tables, err := query.CustomTables(ctx, c.API, id)
	if err != nil {
		return err
	}

	for _, item := range items {
		i := slices.IndexFunc(tables, func(t inventoryspec.Type) bool { return t.Name == item.TypeName })
		if i < 0 {
			return awsjson.Errorf(tooMany,
				"the host has stored %s, but it cannot be read: the fleet has too many custom types", item.TypeName)
		}
		for _, entry := range item.Content {
			for name, value := range entry {
				if value != "" && findAttribute(&tables[i], name) == nil {
					return awsjson.Errorf(badContent,
						"the host has stored %s, but its attribute %q cannot be read: the type has reached the limit of %d attributes",
						item.TypeName, name, inventoryspec.MaxAttributes)
				}
			}
		}
	}
	return nil
}

// parseItem validates and converts an item of PutInventory. earlier has the request's previous items.
func parseItem(item model.InventoryItem, earlier []inventoryspec.Item) (inventoryspec.Item, error) {
	if err := inventoryspec.CheckCustomName(item.TypeName); err != nil {
		return inventoryspec.Item{}, awsjson.Errorf(badType, "%v", err)
	}
	if strings.EqualFold(item.TypeName, ComplianceType) {
		return inventoryspec.Item{}, awsjson.Errorf(badType, "%s is reserved: use PutComplianceItems", ComplianceType)
	}
	for _, other := range earlier {
		if strings.EqualFold(other.TypeName, item.TypeName) {
			return inventoryspec.Item{}, awsjson.Errorf(badType, "more than one item has the type %s", item.TypeName)
		}
	}

	if item.SchemaVersion != defaultSchemaVersion {
		return inventoryspec.Item{}, awsjson.Errorf("UnsupportedInventorySchemaVersionException",
			"fleet does not support the schema version %s: use %s, which can have any attributes", item.SchemaVersion, defaultSchemaVersion)
	}
	captured, err := time.Parse(time.RFC3339, item.CaptureTime)
	if err != nil {
		return inventoryspec.Item{}, awsjson.Errorf(badContent, "invalid CaptureTime: %v", err)
	}
	if item.Content == nil {
		return inventoryspec.Item{}, awsjson.Errorf(badContent, "%s has no Content: send an empty list to remove its entries", item.TypeName)
	}
	return inventoryspec.Item{TypeName: item.TypeName, Captured: captured, Content: item.Content}, nil
}

func putInventory(ctx context.Context, c *call.Call, req *model.PutInventoryRequest) (*model.PutInventoryResult, error) {
	var items []inventoryspec.Item
	for _, sent := range req.Items {
		item, err := parseItem(sent, items)
		if err != nil {
			return nil, err
		}
		items = append(items, item)
	}

	const allEntries = ""
	err := Store(ctx, c, req.InstanceId, items, allEntries, ssm.InvalidInstanceId, "CustomSchemaCountLimitExceededException")
	return &model.PutInventoryResult{}, err
}

func deleteInventory(ctx context.Context, c *call.Call, req *model.DeleteInventoryRequest) (*model.DeleteInventoryResult, error) {
	if err := inventoryspec.CheckCustomName(req.TypeName); err != nil {
		return nil, awsjson.Errorf(badType, "%v", err)
	}
	if req.SchemaDeleteOption == "DisableSchema" {
		return nil, awsjson.Errorf("InvalidOptionException", "fleet does not support DisableSchema: use DeleteSchema")
	}

	var ids []string
	sql := hostsWithType(req.TypeName)
	const now = "" // instead of a past day
	answer, err := query.EachRow(ctx, c.API, sql, now, func(row patchspec.Row) {
		ids = append(ids, row["node_id"])
	})
	if err != nil {
		return nil, err
	}
	if len(ids) == 0 {
		return nil, awsjson.Errorf(badType, "no host has the inventory type %s", req.TypeName)
	}

	summary := model.InventoryDeletionSummaryItem{Version: defaultSchemaVersion, Count: len(ids), RemainingCount: len(ids)}
	result := &model.DeleteInventoryResult{TypeName: req.TypeName}
	if !req.DryRun {
		result.DeletionId, err = deleteFromHosts(ctx, c, req, ids, answer.Unknown)
		if err != nil {
			return nil, err
		}
		summary.RemainingCount = 0
	}

	result.DeletionSummary = &model.InventoryDeletionSummary{
		TotalCount:     summary.Count,
		RemainingCount: summary.RemainingCount,
		SummaryItems:   []model.InventoryDeletionSummaryItem{summary},
	}
	return result, nil
}

// hostsWithType returns the SQL query for the sorted IDs of the hosts that report a type.
func hostsWithType(name string) string {
	return "SELECT node_id FROM report WHERE type = " + query.Literal(name) + " COLLATE BINARY ORDER BY 1"
}

// deleteFromHosts deletes a type on the hosts with the sorted ids, and returns the ID of the command.
// unknown has the hosts without current inventory. If one of them has the type, nothing is deleted,
// because the type would remain there.
func deleteFromHosts(
	ctx context.Context, c *call.Call, req *model.DeleteInventoryRequest, ids []string, unknown []fleet.UnknownFacts,
) (string, error) {
	var offline []fleet.UnknownFacts
	for _, host := range unknown {
		if _, hasType := slices.BinarySearch(ids, string(host.InstanceId)); hasType {
			offline = append(offline, host)
		}
	}
	if len(offline) > 0 {
		return "", awsjson.Errorf(badDelete, "nothing was deleted: %s with this type cannot be reached, such as %s",
			operator.Count(len(offline), "host"), offline[0].Name)
	}

	parameters := map[string][]string{"Remove": {req.TypeName}}
	command, failed, err := changeInventory(ctx, c, cmp.Or(req.ClientToken, c.RequestID), ids, parameters)
	if err != nil {
		return "", err
	}
	if len(failed) > 0 {
		return "", awsjson.Errorf(badDelete, "the type remains on %d of %d hosts, such as %s",
			len(failed), len(ids), inventoryFailure(command, failed[0]))
	}

	left, err := query.Ask(ctx, c.API, fleet.QueryInventoryRequest{Query: hostsWithType(req.TypeName)})
	if err != nil {
		return "", err
	}
	if len(left.Rows) > 0 {
		return "", awsjson.Errorf(badDelete, "the type is still reported by %s (command %s)",
			operator.Count(len(left.Rows), "host"), command)
	}
	return command, nil
}
